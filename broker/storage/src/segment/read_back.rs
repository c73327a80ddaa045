//! Finds the write-back errors that Linux has forgotten.
//!
//! Linux notes a write-back error in the inode. It may drop the inode of a closed file, and a later sync then succeeds. The
//! file's cached pages go with the inode, so a read then shows what the device has. A sync therefore also reads the bytes
//! whose file was closed since they were written. If they differ, the sync has failed.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::disk::{DiskFile, PIECE_BYTES};
use crate::log_file::LogFile;
use crate::scan::{BatchScan, ScanError};

/// Tracks the batches of a .log that may not have reached the device. All positions are batch boundaries.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedBatches {
    /// The bytes below have reached the device, or this process did not write them.
    start: u64,
    /// The file was closed after the bytes below were written.
    closed_at: u64,
    /// The open file through which the later bytes were written.
    file: Weak<LogFile>,
}

impl UnconfirmedBatches {
    pub(super) fn starting_at(start: u64) -> Self {
        Self { start, ..Self::default() }
    }

    /// Call it with the file of each append and each sync. `size` excludes that append.
    pub(super) fn note_file(&mut self, file: &Arc<LogFile>, size: u64) {
        if self.file.as_ptr() != Arc::as_ptr(file) {
            self.closed_at = size;
            self.file = Arc::downgrade(file);
        }
    }

    /// The bytes below `end` that must be read back.
    pub(super) fn in_doubt(&self, end: u64) -> Range<u64> {
        self.start..self.closed_at.min(end)
    }

    pub(super) fn confirm(&mut self, end: u64) {
        self.start = self.start.max(end);
    }

    pub(super) fn truncate(&mut self, size: u64) {
        self.start = self.start.min(size);
        self.closed_at = self.closed_at.min(size);
    }
}

/// Checks that `bytes` of a .log are intact batches.
pub(super) fn check_batches(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<()> {
    let mut scan = BatchScan::new(file, bytes.end).starting_at(bytes.start, PIECE_BYTES);
    loop {
        match scan.next() {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(()),
            Err(ScanError::Bad { .. }) => return Err(lost()),
            Err(ScanError::Disk(error)) => return Err(error),
        }
    }
}

/// The entries that were appended to a `.txnindex` since its last sync. That file is closed after each write, and has no
/// checksums of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnconfirmedAborts {
    position: u64,
    len: usize,
    checksum: u32,
}

impl UnconfirmedAborts {
    /// Adds `entries`, which were written at `position`.
    pub(super) fn extended(earlier: Option<Self>, position: u64, entries: &[u8]) -> Self {
        let earlier = earlier.unwrap_or(Self { position, len: 0, checksum: 0 });
        Self { len: earlier.len + entries.len(), checksum: crc32c::crc32c_append(earlier.checksum, entries), ..earlier }
    }

    pub(super) fn check(self, file: &dyn DiskFile) -> io::Result<()> {
        let mut bytes = vec![0; self.len];
        file.read_exact_at(&mut bytes, self.position)?;
        if crc32c::crc32c(&bytes) == self.checksum { Ok(()) } else { Err(lost()) }
    }
}

fn lost() -> io::Error {
    io::Error::other("the disk has lost bytes that were written to this file")
}
