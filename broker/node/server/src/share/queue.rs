//! The fetches that compete for the records of one window.
//!
//! Only one of them can acquire a record, so only the oldest watches for records. When it leaves the queue, it wakes the
//! next one, which then looks for itself. So an append wakes two fetches, however many wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_replica::replica::waiters::FetchWaiter;
use parking_lot::Mutex;

/// The waiters by their number, so the oldest is first.
#[derive(Debug, Default)]
pub(super) struct FetchQueue(Mutex<BTreeMap<u64, Arc<FetchWaiter>>>);

/// A fetch stays in the queue until this is dropped.
#[derive(Debug)]
pub(super) struct Queued {
    queue: Arc<FetchQueue>,
    number: u64,
}

impl FetchQueue {
    pub(super) fn join(self: &Arc<Self>, waiter: &Arc<FetchWaiter>) -> Queued {
        self.0.lock().insert(waiter.number(), Arc::clone(waiter));
        Queued { queue: Arc::clone(self), number: waiter.number() }
    }
}

impl Queued {
    pub(super) fn is_in(&self, queue: &Arc<FetchQueue>) -> bool {
        Arc::ptr_eq(&self.queue, queue)
    }

    /// Whether this fetch must watch for records. If not, it is woken when it must.
    pub(super) fn is_first(&self) -> bool {
        self.queue.0.lock().first_key_value().is_some_and(|(first, _)| *first == self.number)
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let mut waiters = self.queue.0.lock();
        waiters.remove(&self.number);
        if let Some((first, next)) = waiters.first_key_value()
            && *first > self.number
        {
            next.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_the_first_fetch_wakes_another_when_it_leaves() {
        let (queue, waiters) = (Arc::<FetchQueue>::default(), [(); 4].map(|()| FetchWaiter::new()));
        let woken = || waiters.each_ref().map(|waiter| waiter.woken().now_or_never().is_some());
        let [first, second, third, fourth] = waiters.each_ref().map(|waiter| queue.join(waiter));
        assert!(first.is_first() && !second.is_first());

        drop(second);
        assert_eq!(woken(), [false; 4]);
        drop(first);
        assert_eq!(woken(), [false, false, true, false]);
        assert!(third.is_first() && !fourth.is_first());
    }
}
