//! The process's clocks, threads and random seed. The broker reads clocks and hands work to other threads through this
//! module.

mod guarded_clock;
mod permits;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use milena_protocol::Timestamp;
use milena_storage::env::{Clock, DiskJob, DiskThreads, Env};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

pub use guarded_clock::GuardedClock;
pub use permits::{FewTasks, Permit, Threads};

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

    fn uptime(&self) -> Duration {
        milena_system::uptime().unwrap_or_else(|| self.monotonic())
    }
}

/// Disk jobs on the runtime's blocking threads, which are started when needed and end when idle.
#[derive(Debug)]
pub struct BlockingThreads {
    runtime: Handle,
}

impl DiskThreads for BlockingThreads {
    fn run(&self, _log_dir: usize, job: DiskJob) {
        // The handle is not needed: a job reports its result through its own callback.
        drop(self.runtime.spawn_blocking(job));
    }
}

/// Whether this runtime has only one thread, as in a simulated node. Work for another thread then runs inline.
pub(crate) fn has_one_thread() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
}

/// Runs blocking work on this thread. The thread's other tasks move to another thread.
pub fn blocking<T>(_permit: impl Permit, work: impl FnOnce() -> T) -> T {
    if has_one_thread() { work() } else { tokio::task::block_in_place(work) }
}

/// Runs blocking work on the runtime's blocking pool. The work continues if this future is dropped, and keeps its
/// permit until it ends.
///
/// # Errors
/// The work panicked.
pub async fn spawn_blocking<T: Send + 'static>(
    permit: impl Permit + Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let work = move || {
        let _permit = permit;
        work()
    };
    if has_one_thread() { Ok(work()) } else { tokio::task::spawn_blocking(work).await }
}

/// Runs long work on a new thread of low priority. Returns `None` if the thread cannot be started, or if it panics.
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
        // The caller may have stopped waiting.
        _ = done.send(work());
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).ok()?;
    result.await.ok()
}

/// The environment of a real process. Must be called inside the runtime whose blocking threads will run the disk jobs.
pub fn system() -> Env {
    Env {
        clock: Arc::new(SystemClock { started: Instant::now() }),
        disk_threads: Arc::new(BlockingThreads { runtime: Handle::current() }),
        seed: rand::random(),
    }
}
