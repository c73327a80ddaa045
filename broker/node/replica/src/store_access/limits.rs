//! Limits for requests to the store. Both read their limit again at each use, because an operator can change it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// How often a throttled transfer checks whether the limit has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Limits how many tasks do something at once. They enter in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    queue: tokio::sync::Mutex<()>,
    inside: Mutex<i32>,
    has_left: Notify,
}

/// A permit of a [`Gate`]. Dropping it lets the next task enter.
#[derive(Debug)]
pub(crate) struct GatePermit<'a>(&'a Gate);

impl Gate {
    /// Cancel-safe.
    pub(crate) async fn enter(&self, limit: impl Fn() -> i32) -> GatePermit<'_> {
        let _first = self.queue.lock().await;
        while *self.inside.lock() >= limit() {
            self.has_left.notified().await;
        }
        *self.inside.lock() += 1;
        GatePermit(self)
    }
}

impl Drop for GatePermit<'_> {
    fn drop(&mut self) {
        *self.0.inside.lock() -= 1;
        self.0.has_left.notify_one();
    }
}

/// Limits bytes per second. A transfer begins when the time that the previous one takes at this rate has passed.
#[derive(Debug, Default)]
pub(super) struct RateLimiter {
    /// The bytes of the last transfer, and when it began.
    last: tokio::sync::Mutex<Option<(usize, Instant)>>,
}

impl RateLimiter {
    /// Cancel-safe.
    pub(super) async fn admit(&self, bytes: usize, rate: impl Fn() -> i64) {
        let mut last = self.last.lock().await;
        while let Some((bytes, began)) = *last {
            let cost = Duration::from_micros(bytes as u64 * 1_000_000 / rate().max(1) as u64);
            match cost.saturating_sub(began.elapsed()) {
                Duration::ZERO => break,
                rest => sleep(rest.min(POLL_INTERVAL)).await,
            }
        }
        *last = Some((bytes, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_gate_admits_the_next_when_one_leaves() {
        let gate = Gate::default();
        let (first, _second) = (gate.enter(|| 2).await, gate.enter(|| 2).await);
        assert!(gate.enter(|| 2).now_or_never().is_none());
        drop(first);
        assert!(gate.enter(|| 2).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_keep_to_the_rate() {
        let (pace, began) = (RateLimiter::default(), Instant::now());
        for _ in 0..4 {
            pace.admit(2_000, || 1_000).await;
        }
        assert_eq!(began.elapsed().as_secs(), 6);
    }
}
