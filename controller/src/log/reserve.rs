//! Room that the metadata log keeps for itself, so that a full disk can still be emptied: deleting a topic is a record, too.
//!
//! A file that holds nothing. When a write finds no room, a piece is cut off and the write is tried again. Partitions on the same disk
//! take all room that is left over, so the rest of the file stays for later writes. Until it is whole again the controller refuses
//! whatever makes the metadata larger. It is not synced: after a crash it is filled again.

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
/// Deletions of some ten thousand topics.
const RESERVE_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 1 << 20 };
/// A block of most file systems.
const PIECE_BYTES: u64 = RESERVE_BYTES / 256;

/// Whether the reserve is in use: shared with whoever decides what may still be written.
#[derive(Debug, Default)]
pub(crate) struct ReserveStatus(AtomicBool);

impl ReserveStatus {
    /// Whether the log lives on its reserve.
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

    /// Makes the reserve whole if the disk has room for another one. Otherwise it stays as it is.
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

    /// Gives at least so many bytes back to the disk, or all that are left. False if none are left.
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
            // Room for the missing piece alone does not show that the disk is no longer full.
            file.write_all_at(&incompressible(), self.bytes)?;
        }
        if file.len()? > RESERVE_BYTES {
            file.truncate(RESERVE_BYTES)?;
        }
        self.bytes = RESERVE_BYTES;
        Ok(())
    }

    /// Shortens the file. Removes it if that fails: some file systems need room for a truncation.
    fn cut(&mut self, disk: &dyn Disk, bytes: u64) {
        let is_cut = bytes > 0 && disk.open(&self.path, Open::Write).and_then(|file| file.truncate(bytes)).is_ok();
        self.bytes = if is_cut { bytes } else { 0 };
        if !is_cut {
            // The next write of the log reports a disk that has failed.
            let _ = disk.remove_file(&self.path);
        }
    }
}

/// Bytes that no file system makes smaller.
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
