//! The functions of `linux` for other systems. Nothing counts as cached, as on NFS under Linux.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;

use super::Open;

/// A page cache whose contents are unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageCache;

impl PageCache {
    pub(crate) fn of(_: BorrowedFd<'_>) -> Self {
        Self
    }

    #[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "the signature is that for Linux")]
    pub(crate) fn first_missing(self, _: BorrowedFd<'_>, position: u64, _len: usize) -> Option<u64> {
        Some(position)
    }
}

/// Reads nothing, because any read may wait for the device.
pub fn read_resident(_: BorrowedFd<'_>, _buffer: &mut [u8], _position: u64) -> usize {
    0
}

/// Returns false, so that the caller reads the bytes.
pub fn make_resident(_: BorrowedFd<'_>, _position: u64, _len: usize) -> bool {
    false
}

/// Reads through the page cache. The scrubber opens a file by its name to see that it still has one.
#[expect(clippy::disallowed_methods, reason = "this is a part of the real disk")]
pub(super) fn open_direct(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(super) fn open_cached(_: &Path, _: Open) -> Option<File> {
    None
}

pub(super) fn allocate_after(_: &File, _written: Range<u64>) {}

/// On macOS this is `F_FULLFSYNC`, which also flushes the drive's cache.
pub(super) fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

#[expect(clippy::unnecessary_wraps, reason = "the signature is that for Linux")]
pub(super) fn write_back(_: &File, _bytes: Range<u64>) -> io::Result<()> {
    Ok(())
}

/// BSD keeps both kinds of lock in one table.
pub(super) fn flock_is_fcntl(_: &File) -> bool {
    true
}
