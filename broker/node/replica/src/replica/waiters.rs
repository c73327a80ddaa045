//! The long poll of a fetch. One waiter is in the lists of all its partitions until enough bytes have arrived, another
//! change must be reported to the client, or the deadline passes. Nothing polls.
//!
//! A partition tells its waiters how many bytes became readable. A waiter wakes only when it has enough bytes, and then
//! leaves the list. A session also learns which of its partitions has changed. Source: `kafka.server.DelayedFetch`.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// One waiting fetch, or the fetches of one session.
#[derive(Debug)]
pub struct FetchWaiter {
    number: u64,
    missing_bytes: AtomicI64,
    /// The slots whose partitions have changed since they were watched.
    changed: Mutex<Vec<usize>>,
    woken: Notify,
}

impl FetchWaiter {
    /// Creates a waiter whose count of missing bytes is 0.
    pub fn new() -> Arc<Self> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self { number, missing_bytes: AtomicI64::new(0), changed: Mutex::default(), woken: Notify::new() })
    }

    /// Identifies the waiter. An older waiter has a lower number.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Wakes the waiter, whatever its count is.
    pub fn wake(&self) {
        self.woken.notify_one();
    }

    /// The count before a read, for [`FetchWaiter::expect`] after it.
    pub fn count(&self) -> i64 {
        self.missing_bytes.load(Ordering::Acquire)
    }

    /// Records that a read still needs `missing_bytes`. `count` is the count before that read, so the bytes that have
    /// arrived since are subtracted.
    pub fn expect(&self, count: i64, missing_bytes: i64) {
        let more = missing_bytes - count;
        if self.missing_bytes.fetch_add(more, Ordering::AcqRel) + more <= 0 {
            self.woken.notify_one();
        }
    }

    /// Waits until the waiter is woken. An earlier wake-up is not lost. Cancel-safe.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }

    /// Sets the count before a read. Fewer bytes than that do not wake the waiter during the read.
    pub(crate) fn set_count(&self, bytes: i64) {
        self.missing_bytes.store(bytes, Ordering::Release);
    }

    /// Takes the changed slots. They must be watched again.
    pub(crate) fn take_changed(&self) -> Vec<usize> {
        std::mem::take(&mut self.changed.lock())
    }

    pub(crate) fn has_changed(&self, slot: usize) -> bool {
        self.changed.lock().contains(&slot)
    }

    /// Counts new bytes, and returns whether the waiter still needs more.
    fn arrived(&self, bytes: impl FnOnce() -> i64) -> bool {
        // Most fetches wait for a single byte. They are woken without counting the new bytes.
        let takes_any = self.count() <= 1;
        let bytes = if takes_any { 1 } else { bytes() };
        self.missing_bytes.fetch_sub(bytes, Ordering::AcqRel) > bytes && !takes_any
    }
}

/// The waiters of one partition.
#[derive(Debug, Default)]
pub struct FetchWaiters {
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Each waiter by its number, with the slot that the next change marks as changed.
    entries: BTreeMap<u64, (Weak<FetchWaiter>, Option<usize>)>,
    /// The number of entries when dropped waiters were last removed.
    living: usize,
}

impl FetchWaiters {
    /// Adds a waiter, unless it is in the list already. It leaves the list when it is woken or dropped.
    pub fn add(&self, waiter: &Arc<FetchWaiter>) {
        self.enter(waiter, None);
    }

    /// As [`FetchWaiters::add`], and the next change marks `slot` as changed.
    pub(crate) fn watch(&self, waiter: &Arc<FetchWaiter>, slot: usize) {
        self.enter(waiter, Some(slot));
    }

    fn enter(&self, waiter: &Arc<FetchWaiter>, slot: Option<usize>) {
        let Waiting { entries, living } = &mut *self.waiting.lock();
        entries.entry(waiter.number).or_insert_with(|| (Arc::downgrade(waiter), None)).1 = slot;

        // Otherwise an idle partition would accumulate the dropped waiters of all earlier fetches.
        if entries.len() > 2 * *living + 8 {
            entries.retain(|_, (waiter, _)| waiter.strong_count() > 0);
            *living = entries.len();
        }
    }

    /// Reports new readable bytes. `count_bytes` is called only if a waiter needs the number.
    pub fn arrived(&self, count_bytes: impl FnOnce() -> i64) {
        let bytes = LazyCell::new(count_bytes);
        self.notify(|waiter| waiter.arrived(|| *bytes));
    }

    /// Wakes all waiters, for example after a change of the leader or the log start, or when the log fails or is
    /// deleted.
    pub fn wake_all(&self) {
        self.notify(|_| false);
    }

    fn notify(&self, keeps_waiting: impl Fn(&FetchWaiter) -> bool) {
        self.waiting.lock().entries.retain(|_, (waiter, slot)| {
            let Some(waiter) = waiter.upgrade() else { return false };
            if let Some(slot) = slot.take() {
                waiter.changed.lock().push(slot);
            }
            let stays = keeps_waiting(&waiter);
            if !stays {
                waiter.woken.notify_one();
            }
            stays
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_woken(waiter: &FetchWaiter) -> bool {
        use std::future::Future;
        let mut woken = std::pin::pin!(waiter.woken());
        woken.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_ready()
    }

    fn missing(bytes: i64) -> Arc<FetchWaiter> {
        let waiter = FetchWaiter::new();
        waiter.expect(waiter.count(), bytes);
        waiter
    }

    /// Bytes that came while a fetch read were forgotten when it then said how many it missed: it slept to its deadline.
    #[test]
    fn what_arrives_during_a_read_counts() {
        for missed_before in [0, 1, 1_000] {
            let (waiters, waiter) = (FetchWaiters::default(), FetchWaiter::new());
            waiter.missing_bytes.store(missed_before, Ordering::Relaxed);
            waiters.add(&waiter);
            let count = waiter.count();
            waiters.arrived(|| 100);
            waiter.expect(count, 100);
            assert!(is_woken(&waiter), "{missed_before}");
        }
    }

    #[test]
    fn bytes_are_not_counted_for_those_who_wait_for_any() {
        let (waiters, waiter) = (FetchWaiters::default(), missing(1));
        waiters.add(&waiter);
        waiters.arrived(|| panic!("nobody needs the number"));
        assert!(is_woken(&waiter));
    }

    #[test]
    fn a_slot_is_marked_once_and_a_session_that_nobody_uses_leaves_the_list() {
        let (waiters, waiter) = (FetchWaiters::default(), missing(100));
        waiters.watch(&waiter, 7);
        waiters.arrived(|| 10);
        waiters.arrived(|| 10);
        assert_eq!((waiter.count(), waiter.take_changed()), (80, vec![7]));
        waiter.set_count(0);
        waiters.watch(&waiter, 7);
        waiters.arrived(|| 10);
        assert!(waiters.waiting.lock().entries.is_empty() && waiter.has_changed(7));
    }

    #[test]
    fn wakes_when_the_bytes_of_all_its_partitions_reach_the_minimum() {
        let (one, other) = (FetchWaiters::default(), FetchWaiters::default());
        let waiter = missing(100);
        one.add(&waiter);
        other.add(&waiter);
        one.arrived(|| 60);
        assert!(!is_woken(&waiter));
        other.arrived(|| 40);
        assert!(is_woken(&waiter));
    }

    #[test]
    fn the_dead_do_not_gather() {
        let waiters = FetchWaiters::default();
        for _ in 0..1000 {
            waiters.add(&missing(1));
        }
        assert!(waiters.waiting.lock().entries.len() <= 16);
    }

    /// A fetch that wants more bytes than it allows its partition to send wakes with every append and waits again. It
    /// stood in the list once more each time, and each append counted for all of its places.
    #[test]
    fn who_waits_again_stands_here_once() {
        let waiters = FetchWaiters::default();
        let waiter = missing(100);
        for _ in 0..3 {
            waiters.add(&waiter);
        }
        waiters.arrived(|| 99);
        assert!(!is_woken(&waiter));
        assert_eq!(waiters.waiting.lock().entries.len(), 1);
    }

    #[test]
    fn a_wake_for_all_reaches_those_who_miss_bytes() {
        let waiters = FetchWaiters::default();
        let waiter = missing(i64::MAX);
        waiters.add(&waiter);
        waiters.wake_all();
        assert!(is_woken(&waiter));
    }
}
