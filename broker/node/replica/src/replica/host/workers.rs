//! Keeps one thread of the runtime free for sockets and timers, while the others write or compute.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::env::{self, Threads};

/// Counts the threads of the runtime whose work may take long.
#[derive(Debug)]
pub struct Workers {
    busy: AtomicUsize,
    busy_max: usize,
    /// Limits the long computations, and with them their memory.
    computations: Threads,
    /// Slow validations have their own queues, so that no other request waits behind a flood of them.
    pub(in crate::replica) small_validations: Threads,
    pub(in crate::replica) large_validations: Threads,
}

/// A thread of the runtime may write or compute until this is dropped.
#[derive(Debug)]
pub(in crate::replica) struct Busy<'a>(&'a AtomicUsize);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Workers {
    /// Takes the number of threads from the current runtime.
    pub(super) fn new() -> Self {
        let threads = Handle::try_current().map_or(Semaphore::MAX_PERMITS, |runtime| runtime.metrics().num_workers());
        Self {
            busy: AtomicUsize::new(0),
            busy_max: threads - 1,
            computations: Threads::new(threads),
            small_validations: Threads::new(threads),
            large_validations: Threads::new(threads),
        }
    }

    /// Returns `None` if the calling thread is the last free one.
    pub(in crate::replica) fn occupy(&self) -> Option<Busy<'_>> {
        let before = self.busy.fetch_add(1, Ordering::Relaxed);
        let busy = Busy(&self.busy);
        (before < self.busy_max).then_some(busy)
    }

    /// Runs a long computation on this thread. The runtime moves the thread's other tasks to another thread.
    pub async fn compute<T>(&self, work: impl FnOnce() -> T) -> T {
        env::blocking(self.computations.permit().await, work)
    }
}
