//! The lock of a log dir on the real disk: held against other processes and against other parts of this one.
//!
//! Two kinds of lock are taken, which are independent on Linux: `fcntl`, which Kafka takes through Java's
//! `FileChannel.tryLock`, and `flock`, the only lock that earlier versions of this broker take. `fcntl` has two traps:
//! it always succeeds for the process that holds the lock, and the lock is released as soon as that process closes any
//! descriptor of the file. So a file that this process has locked is not opened again.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::FlockOperation::NonBlockingLockExclusive;
use rustix::io::Errno;

use super::{DiskLock, platform};

/// The files that this process has locked.
static LOCKED: Mutex<BTreeSet<FileId>> = Mutex::new(BTreeSet::new());

/// Device and inode.
type FileId = (u64, u64);

/// A locked file; dropping it releases the lock. The file stays: another process may hold it open, and would lock a file without a name.
#[derive(Debug)]
pub(super) struct OsLock {
    id: FileId,
    file: Option<File>,
}

impl DiskLock for OsLock {}

impl Drop for OsLock {
    fn drop(&mut self) {
        let mut locked = LOCKED.lock();
        drop(self.file.take());
        locked.remove(&self.id);
    }
}

/// Create the file if it is missing and lock it; `WouldBlock` if it is locked already.
pub(super) fn lock(path: &Path) -> io::Result<OsLock> {
    let mut locked = LOCKED.lock();
    loop {
        if file_id(path)?.is_some_and(|id| locked.contains(&id)) {
            return Err(io::Error::from(io::ErrorKind::WouldBlock));
        }
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        lock_both(&file)?;
        let metadata = file.metadata()?;
        let id = (metadata.dev(), metadata.ino());
        // Kafka removes its lock file at shutdown. A lock on a removed file protects nothing.
        if file_id(path)? == Some(id) {
            locked.insert(id);
            return Ok(OsLock { id, file: Some(file) });
        }
    }
}

fn file_id(path: &Path) -> io::Result<Option<FileId>> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some((metadata.dev(), metadata.ino()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn lock_both(file: &File) -> io::Result<()> {
    rustix::fs::flock(file, NonBlockingLockExclusive)?;
    if platform::flock_is_fcntl(file) {
        return Ok(());
    }
    match rustix::fs::fcntl_lock(file, NonBlockingLockExclusive) {
        // POSIX allows either error if another process holds the lock.
        Err(Errno::ACCESS | Errno::AGAIN) => Err(io::Error::from(io::ErrorKind::WouldBlock)),
        // A file system without such locks: no Kafka can hold one there.
        Ok(()) | Err(Errno::NOLCK | Errno::NOSYS | Errno::OPNOTSUPP | Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the lock is one of real files")]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_locked_once_until_the_lock_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let held = lock(&path).unwrap();
        for _ in 0..2 {
            assert_eq!(lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        }
        drop(held);
        assert!(path.exists(), "the file stays for those who have it open");
        drop(lock(&path).unwrap());
    }

    #[test]
    fn a_file_that_was_replaced_is_another_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let _held = lock(&path).unwrap();
        fs::remove_file(&path).unwrap();
        drop(lock(&path).unwrap());
    }
}
