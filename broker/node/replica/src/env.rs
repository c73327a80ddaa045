//! The process's clocks, threads and seed: the one place where the broker reads a clock and the one door to threads.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use milena_protocol::Timestamp;
use milena_storage::env::{Clock, DiskJob, DiskThreads, Env};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

/// The machine's clocks.
#[derive(Debug)]
pub struct SystemClock {
    started: Instant,
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as Timestamp)
    }

    fn monotonic(&self) -> Duration {
        self.started.elapsed()
    }
}

/// Disk jobs on the runtime's blocking threads, which are started when needed and end when idle.
#[derive(Debug)]
pub struct BlockingThreads {
    runtime: Handle,
}

impl DiskThreads for BlockingThreads {
    fn run(&self, _log_dir: usize, job: DiskJob) {
        // Nobody waits for the handle: a job reports by its own callback.
        drop(self.runtime.spawn_blocking(job));
    }
}

/// Whether this runtime has one thread only, as that of a simulated node. Whatever another thread would do is then done where it is asked for.
pub(crate) fn has_one_thread() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
}

/// Does work that may take long on this thread, whose other tasks move to another one.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    if has_one_thread() { work() } else { tokio::task::block_in_place(work) }
}

/// Does work that may take long on a thread that serves nobody. It goes on when this is dropped.
///
/// # Errors
/// It panicked.
pub async fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if has_one_thread() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

/// Does work that takes long on a thread of its own, which lets those that serve clients go first. `None` if the system has no
/// thread for it, or if it panics.
pub(crate) async fn in_background<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if has_one_thread() {
        return Some(work());
    }
    let (done, result) = tokio::sync::oneshot::channel();
    let run = move || {
        milena_system::lower_priority_of_thread();
        // Whoever waited may have gone.
        _ = done.send(work());
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).ok()?;
    result.await.ok()
}

/// The environment of a real process; must be called within the runtime that lends its threads.
pub fn system() -> Env {
    Env {
        clock: Arc::new(SystemClock { started: Instant::now() }),
        disk_threads: Arc::new(BlockingThreads { runtime: Handle::current() }),
        seed: rand::random(),
    }
}
