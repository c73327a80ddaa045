//! Limits the threads that read from one volume, which may hang.
//!
//! A read waits asynchronously for a permit. Once a caller has given up, further reads fail at once, until a blocked
//! read ends.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_protocol::{FileRange, FileSource};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::env;

/// Threads that may wait for one volume. The runtime has 512 for all purposes.
const THREADS_MAX: usize = 32;
/// How long a read waits for a thread: the default `request.timeout.ms` of clients.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

/// A read timed out, the volume hangs, or the reading thread panicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the disk is not responding")]
pub struct Unresponsive;

/// The reads of one volume.
#[derive(Debug)]
pub(crate) struct Readers {
    threads: Semaphore,
    /// Whether a caller has stopped waiting since the last read ended.
    has_given_up: AtomicBool,
}

/// One thread may block on the volume until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn(Arc<Readers>);

impl env::Permit for Turn {}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.has_given_up.store(false, Ordering::Relaxed);
        self.0.threads.add_permits(1);
    }
}

impl Default for Readers {
    fn default() -> Self {
        Self { threads: Semaphore::new(THREADS_MAX), has_given_up: AtomicBool::new(false) }
    }
}

impl Readers {
    /// Waits until one more thread may block. Cancel-safe.
    pub(crate) async fn turn(self: &Arc<Self>) -> Result<Turn, Unresponsive> {
        if self.are_stuck() {
            return Err(Unresponsive);
        }
        // `acquire` may yield although there is a permit.
        let permit = match self.threads.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => Box::pin(timeout(TURN_TIMEOUT, self.threads.acquire())).await.ok().and_then(Result::ok),
        };
        permit.ok_or_else(|| self.give_up())?.forget();
        Ok(Turn(Arc::clone(self)))
    }

    /// Runs `read` on another thread. The thread keeps its permit even if this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unresponsive> {
        env::spawn_blocking(self.turn().await?, read).await.map_err(|_| Unresponsive)
    }

    /// Notes that a caller has stopped waiting.
    pub(crate) fn give_up(&self) -> Unresponsive {
        self.has_given_up.store(true, Ordering::Relaxed);
        Unresponsive
    }

    /// Wraps a range so that it fails with `WouldBlock` while reads are stuck. A response may have got the range before
    /// the volume hung, and on a network volume even bytes in the page cache may block the thread that sends them.
    pub(crate) fn unless_stuck(self: &Arc<Self>, range: FileRange) -> FileRange {
        FileRange { source: Arc::new(UnlessStuck { file: range.source, readers: Arc::clone(self) }), ..range }
    }

    fn are_stuck(&self) -> bool {
        self.has_given_up.load(Ordering::Relaxed) && self.threads.available_permits() < THREADS_MAX
    }
}

#[derive(Debug)]
struct UnlessStuck {
    file: Arc<dyn FileSource>,
    readers: Arc<Readers>,
}

impl FileSource for UnlessStuck {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        if self.readers.are_stuck() { None } else { self.file.descriptor() }
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        if self.readers.are_stuck() {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, Unresponsive));
        }
        self.file.read_exact_at(buffer, position)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_storage::disk::Open;
    use milena_storage::{Disk as _, SimDisk};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_and_sends_fail_after_a_timeout_until_a_blocked_read_ends() {
        let (readers, disk) = (Arc::<Readers>::default(), SimDisk::new(1));
        disk.create_dir_all(Path::new("/data")).unwrap();
        let file = disk.open(Path::new("/data/file"), Open::Create).unwrap();
        file.write_all_at(b"four", 0).unwrap();
        let range = readers.unless_stuck(FileRange { source: file, position: 0, len: 4 });
        let send = || range.source.read_exact_at(&mut [0; 4], 0).map_err(|error| error.kind());

        let mut blocked = Vec::new();
        for _ in 0..THREADS_MAX {
            blocked.push(readers.turn().await.unwrap());
        }
        assert_eq!(send(), Ok(()));
        assert_eq!(readers.run(|| ()).await, Err(Unresponsive));
        assert_eq!(send(), Err(io::ErrorKind::WouldBlock));

        blocked.pop();
        assert_eq!((readers.run(|| ()).await, send()), (Ok(()), Ok(())));
    }
}
