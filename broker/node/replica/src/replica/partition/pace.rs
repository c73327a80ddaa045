//! Keeps slow work from stalling a thread of the runtime.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use milena_protocol::Timestamp;
use milena_storage::Log;

use super::Partition;

/// Work that takes longer than this is slow.
const SLOW: Duration = Duration::from_millis(1);

/// Predicts whether one kind of work will be slow: a disk stalls, or batches take long to decompress.
///
/// Fast work runs on the calling thread, because handing it to another thread would cost more than the work. After a
/// slow call, each call first lets the runtime move the thread's other tasks to another thread, until a call is fast
/// again.
#[derive(Debug, Default)]
pub(super) struct Pace {
    is_slow: AtomicBool,
}

impl Pace {
    fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        self.is_slow.store(started.elapsed() > SLOW, Ordering::Relaxed);
        result
    }
}

impl Partition {
    /// Validates batches. It never occupies the last free thread of the runtime.
    pub(super) fn validate<T>(&self, validate: impl FnOnce() -> T) -> T {
        if !self.checks.is_slow()
            && let Some(_busy) = self.host.workers.occupy()
        {
            return self.checks.measure(validate);
        }
        crate::env::blocking(|| self.checks.measure(validate))
    }

    /// Treats the next write as slow if these batches must wait for a sync.
    pub(super) fn predict_write(&self, log: &Log, records: &[u8], now: Timestamp) {
        if log.expects_sync_for(records, now) {
            self.writes.is_slow.store(true, Ordering::Relaxed);
        }
    }

    /// Appends to the log. It never blocks the last free thread of the runtime. Once `write` has begun, nothing is awaited.
    pub(super) async fn write<T>(&self, write: impl FnOnce() -> T) -> T {
        let progress = self.progress();
        let write = || {
            let _write = progress.begin_write();
            self.writes.measure(write)
        };
        if !self.writes.is_slow()
            && !progress.hangs()
            && let Some(_busy) = self.host.workers.occupy()
        {
            return write();
        }

        let _thread = Box::pin(progress.thread()).await;
        crate::env::blocking(write)
    }
}
