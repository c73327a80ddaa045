//! Keeps work that has become slow from stalling a thread of the runtime.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Partition;

/// Work that takes longer than this is slow.
const SLOW: Duration = Duration::from_millis(1);

/// Remembers whether one kind of work was slow the last time: a disk stalls, or batches take long to decompress.
///
/// Fast work runs where it is called: handing it to another thread would cost more than the work. After slow work, the next
/// call first lets the runtime move the thread's other tasks to another thread, until one is fast again.
#[derive(Debug, Default)]
pub(super) struct Pace {
    was_slow: AtomicBool,
}

impl Pace {
    /// Runs `work` on this thread. Needs a multi-threaded runtime.
    pub(super) fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.was_slow() { crate::env::blocking(|| self.measure(work)) } else { self.measure(work) }
    }

    fn was_slow(&self) -> bool {
        self.was_slow.load(Ordering::Relaxed)
    }

    fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        self.was_slow.store(started.elapsed() > SLOW, Ordering::Relaxed);
        result
    }
}

impl Partition {
    /// Appends to the log as [`Pace::run`] would, but never blocks the last free thread of the runtime. Once `write` has begun,
    /// nothing is awaited.
    pub(super) async fn write<T>(&self, write: impl FnOnce() -> T) -> T {
        let progress = self.progress();
        let write = || {
            let _write = progress.begin_write();
            self.writes.measure(write)
        };
        if !self.writes.was_slow()
            && !progress.hangs()
            && let Some(_writing) = self.host.workers.begin_writing()
        {
            return write();
        }

        let _thread = Box::pin(progress.thread()).await;
        crate::env::blocking(write)
    }
}
