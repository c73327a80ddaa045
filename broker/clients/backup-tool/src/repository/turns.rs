//! Limits the concurrent requests for chunks. On a slow link, concurrent chunks would all time out.
//!
//! After a timeout, one request runs at a time. Each quick success then doubles the number. A request that has timed out
//! always runs alone.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use milena_object_store::REQUEST_TIMEOUT;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The most concurrent requests.
const PERMITS: u32 = 64;

#[derive(Debug)]
pub(super) struct Turns {
    permits: Semaphore,
    /// The permits that a request takes: a power of two.
    cost: AtomicU32,
    /// Requests wait here in order, so that each reads the cost only when it is the next.
    queue: Mutex<()>,
}

/// The right to run one request.
#[derive(Debug)]
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    permit: SemaphorePermit<'a>,
    began: Instant,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { permits: Semaphore::new(PERMITS as usize), cost: AtomicU32::new(1), queue: Mutex::new(()) }
    }

    pub(super) async fn take(&self, has_timed_out: bool) -> Turn<'_> {
        let _next = self.queue.lock().await;
        let cost = if has_timed_out { PERMITS } else { self.cost.load(Relaxed) };
        let permit = self.permits.acquire_many(cost).await.expect("the semaphore is never closed");
        Turn { turns: self, permit, began: Instant::now() }
    }

    pub(super) fn on_timeout(&self) {
        self.cost.store(PERMITS, Relaxed);
    }
}

impl Turn<'_> {
    /// A success counts only for the concurrency at which it ran, and only if twice the time would be far from a timeout.
    pub(super) fn on_success(self) {
        let cost = self.permit.num_permits() as u32;
        if self.began.elapsed() < REQUEST_TIMEOUT / 4 {
            _ = self.turns.cost.compare_exchange(cost, cost.div_ceil(2), Relaxed, Relaxed);
        }
    }
}
