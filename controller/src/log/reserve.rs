//! Disk space that the metadata log reserves, so that a full disk can still be emptied: deleting a topic needs a record
//! too.
//!
//! The reserve is a file of filler bytes. When a write fails for lack of space, the file is shortened and the write is
//! retried. Partitions on the same disk would use up any free space, so the rest of the file stays for later writes.
//! Until the reserve is full again, the controller rejects operations that make the metadata larger. The file is not
//! synced: it is refilled after a crash.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use milena_storage::disk::{Disk, Open};

const FILE: &str = "reserve";
/// Enough for the deletion of tens of thousands of topics.
const RESERVE_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 1 << 20 };
/// A block of most file systems.
const PIECE_BYTES: u64 = RESERVE_BYTES / 256;

/// Whether the reserve is in use. The controller's writer reads this to decide which operations it accepts.
#[derive(Debug, Default)]
pub(crate) struct ReserveStatus(AtomicBool);

impl ReserveStatus {
    pub(crate) fn is_in_use(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

pub(super) struct Reserve {
    path: PathBuf,
    status: Arc<ReserveStatus>,
    /// Length of the file.
    bytes: u64,
}

impl Reserve {
    pub(super) fn new(dir: &Path) -> Self {
        Self { path: dir.join(FILE), status: Arc::default(), bytes: 0 }
    }

    pub(super) fn status(&self) -> Arc<ReserveStatus> {
        Arc::clone(&self.status)
    }

    /// Refills the reserve if the disk has space for a second, full reserve. Otherwise its size stays the same.
    pub(super) fn refill(&mut self, disk: &dyn Disk) {
        if self.bytes == RESERVE_BYTES {
            return;
        }
        let filled = self.fill(disk);

        if let Err(error) = &filled {
            if !self.status.is_in_use() {
                tracing::warn!(
                    "Cannot reserve disk space for the metadata log in {}. New topics, partitions and producer ids \
                     are rejected until space is freed: {error}",
                    self.path.display()
                );
            }
            self.cut(disk, self.bytes);
        } else if self.status.is_in_use() {
            tracing::info!("Disk space is reserved for the metadata log again: topics can be created");
        }
        self.status.0.store(filled.is_err(), Ordering::Release);
    }

    /// Frees at least `bytes` of the reserve, or all that is left. Returns false if the reserve is empty.
    pub(super) fn release(&mut self, disk: &dyn Disk, bytes: u64) -> bool {
        if self.bytes == 0 {
            return false;
        }
        if !self.status.0.swap(true, Ordering::AcqRel) {
            tracing::error!(
                "The disk of the metadata log is full, and the log is using the space that it had reserved for this \
                 case. New topics, partitions and producer ids are rejected; deletions and config changes still \
                 work. Free disk space: the node stops when the reserve is used up"
            );
        }
        self.cut(disk, self.bytes.saturating_sub(bytes.next_multiple_of(PIECE_BYTES)));
        true
    }

    fn fill(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.open(&self.path, Open::Create)?;
        self.bytes = file.len()?.min(RESERVE_BYTES);
        if self.bytes < RESERVE_BYTES {
            // Write a full reserve: space for only the missing part does not show that the disk is no longer full.
            file.write_all_at(&incompressible(), self.bytes)?;
        }
        if file.len()? > RESERVE_BYTES {
            file.truncate(RESERVE_BYTES)?;
        }
        self.bytes = RESERVE_BYTES;
        Ok(())
    }

    /// Shortens the file. Removes it if that fails, because some file systems need free space for a truncation.
    fn cut(&mut self, disk: &dyn Disk, bytes: u64) {
        let is_cut = bytes > 0 && disk.open(&self.path, Open::Write).and_then(|file| file.truncate(bytes)).is_ok();
        self.bytes = if is_cut { bytes } else { 0 };
        if !is_cut {
            // The next write of the log reports a disk that has failed.
            let _ = disk.remove_file(&self.path);
        }
    }
}

/// Bytes that a file system cannot compress.
fn incompressible() -> Vec<u8> {
    let (mut state, mut bytes) = (0x9e37_79b9_7f4a_7c15_u64, Vec::with_capacity(RESERVE_BYTES as usize));
    for _ in 0..RESERVE_BYTES / 8 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes
}
