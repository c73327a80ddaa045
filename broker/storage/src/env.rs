//! The environment that the broker passes to the lower layers: clocks, a seed and disk threads.
//!
//! The broker builds these once and passes them down; the simulation builds others. Nothing here reads a clock, draws randomness or knows tokio.

mod steps;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::types::Timestamp;

pub use steps::{ClockSteps, STEP_MS_MIN, TimeBounds};

/// The clocks. Leases and timeouts use the monotonic one only.
pub trait Clock: Send + Sync + Debug {
    /// Wall clock, milliseconds since the epoch.
    fn now(&self) -> Timestamp;
    /// Time since some fixed moment; never goes back.
    fn monotonic(&self) -> Duration;

    /// As [`Clock::monotonic`], but it also counts the time in which the machine was suspended.
    fn uptime(&self) -> Duration {
        self.monotonic()
    }

    /// The range in which the true time lies, if a recent step of the wall clock may be an error.
    fn bounds(&self) -> TimeBounds {
        let now = self.now();
        TimeBounds { earliest: now, latest: now }
    }
}

/// A job for a disk thread.
pub type DiskJob = Box<dyn FnOnce() + Send>;

/// Runs work that may wait for a disk. This is the only access to threads. A job reports its completion through its own
/// callback.
pub trait DiskThreads: Send + Sync + Debug {
    /// Run `job` on a thread of log dir number `log_dir`. Jobs may run in parallel and in any order.
    fn run(&self, log_dir: usize, job: DiskJob);

    /// As [`DiskThreads::run`], for a job that only computes. A hanging disk must not delay it.
    fn compute(&self, log_dir: usize, job: DiskJob) {
        self.run(log_dir, job);
    }

    /// Whether the process has threads at all. A simulated one has none, and its controller is a task like all others.
    fn are_there(&self) -> bool {
        true
    }
}

/// Runs every job at once, on the caller's thread: for tests and simulation.
#[derive(Clone, Copy, Debug, Default)]
pub struct InlineThreads;

impl DiskThreads for InlineThreads {
    fn run(&self, _log_dir: usize, job: DiskJob) {
        job();
    }
}

/// A clock for tests, whose time does not advance.
#[derive(Debug, Default)]
pub struct ManualClock {
    now_ms: Timestamp,
}

impl ManualClock {
    /// A clock that always returns `now`.
    pub fn new(now: Timestamp) -> ManualClock {
        ManualClock { now_ms: now }
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        self.now_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.now().unsigned_abs())
    }
}

/// The clocks, the disk threads and the seed of a process.
#[derive(Clone, Debug)]
pub struct Env {
    pub clock: Arc<dyn Clock>,
    /// The threads that may wait for a disk.
    pub disk_threads: Arc<dyn DiskThreads>,
    /// Where all randomness of this process comes from.
    pub seed: u64,
}
