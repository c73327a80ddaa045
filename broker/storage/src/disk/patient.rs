//! A disk that waits for a file descriptor.
//!
//! Many changes of a log take several steps, and cannot be left half done. A call that fails for lack of a descriptor has
//! changed nothing that matters, so it is repeated here, below all of them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::{DirEntry, Disk, DiskFile, DiskLock, Inodes, Metadata, Open, Space, may_wait};
use crate::error::is_out_of_descriptors;

/// How long one call waits before it returns its error.
const WAIT_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// One warning is logged for this many pauses.
const PAUSES_PER_WARNING: u64 = 1000;

/// Repeats the calls of another disk that fail with EMFILE or ENFILE.
#[derive(Debug)]
pub struct PatientDisk {
    disk: Arc<dyn Disk>,
    sleep: fn(Duration),
    pauses: AtomicU64,
}

impl PatientDisk {
    /// `sleep` blocks the calling thread.
    pub fn new(disk: Arc<dyn Disk>, sleep: fn(Duration)) -> Self {
        Self { disk, sleep, pauses: AtomicU64::new(0) }
    }

    fn retry<T>(&self, path: &Path, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut waited = Duration::ZERO;
        loop {
            let error = match call() {
                Err(error) if is_out_of_descriptors(&error) && waited < WAIT_MAX => error,
                result => return result,
            };
            if !may_wait() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            if self.pauses.fetch_add(1, Ordering::Relaxed).is_multiple_of(PAUSES_PER_WARNING) {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "Waiting for a file descriptor to open {}: {error}. Raise the limit of open files",
                    path.display()
                );
            }

            let pause = waited.clamp(PAUSE_MIN, PAUSE_MAX);
            (self.sleep)(pause);
            waited += pause;
        }
    }
}

impl Disk for PatientDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        self.retry(path, || self.disk.open(path, how))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.retry(from, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.retry(path, || self.disk.remove_file(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.retry(path, || self.disk.create_dir_all(path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.retry(path, || self.disk.create_private_dir(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.retry(path, || self.disk.remove_dir_all(path))
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.retry(path, || self.disk.read_dir(path))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.retry(path, || self.disk.metadata(path))
    }

    /// The error comes from opening the directory, so no failed sync is repeated.
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.retry(path, || self.disk.sync_dir(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.retry(path, || self.disk.lock(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.retry(path, || self.disk.space(path))
    }

    fn inodes(&self, path: &Path) -> Option<Inodes> {
        self.disk.inodes(path)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::disk::{SimDisk, without_waiting};

    /// The result and the number of calls, if the first `failures` calls fail with `errno`.
    fn outcome(errno: i32, failures: u32) -> (Result<(), Option<i32>>, u32) {
        let (disk, calls) = (PatientDisk::new(Arc::new(SimDisk::new(1)), |_| {}), Cell::new(0));
        let call = || {
            calls.set(calls.get() + 1);
            if calls.get() > failures { Ok(()) } else { Err(io::Error::from_raw_os_error(errno)) }
        };
        (disk.retry(Path::new("/"), call).map_err(|error| error.raw_os_error()), calls.get())
    }

    #[test]
    fn only_a_lack_of_descriptors_is_waited_for_and_not_for_ever() {
        assert_eq!(outcome(libc::EMFILE, 200), (Ok(()), 201));
        assert_eq!(outcome(libc::ENFILE, 1), (Ok(()), 2));
        assert_eq!(outcome(libc::EIO, 1), (Err(Some(libc::EIO)), 1));
        assert_eq!(outcome(libc::EMFILE, u32::MAX).0, Err(Some(libc::EMFILE)));
        assert_eq!(without_waiting(|| outcome(libc::EMFILE, 1)), (Err(None), 1));
    }
}
