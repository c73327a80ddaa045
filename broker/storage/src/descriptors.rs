//! Limits the resources that the logs of a process hold: .log files, index files read into memory, and copies of the newest batches.
//!
//! Each segment has slots that are empty until its first read or write. When a pool exceeds its limit, it empties the
//! slots that were not used recently (second chance). A thread that still uses an evicted file keeps it open through
//! its own `Arc`, so the limit applies to idle files. Index files are never kept open, and only small ones are cached.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::copies::Copies;
use crate::disk::{Disk, may_wait};
use crate::log_file::LogFile;

/// Memory for the copies of the newest batches of all logs.
const ALL_COPIES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A thread that holds a slot for longer than this probably waits for the device.
const SLOT_LOCK_TIMEOUT: Duration = Duration::from_micros(100);

/// Bounds the open files and the cached index files of all logs of a process.
#[derive(Debug)]
pub struct Descriptors {
    files: Pool<Arc<LogFile>>,
    indexes: Pool<Arc<[u8]>>,
    copies: Pool<Arc<Mutex<Copies>>>,
}

impl Descriptors {
    /// At most `open_files_max` idle files stay open and `index_bytes_max` bytes of index files in memory.
    pub fn new(open_files_max: usize, index_bytes_max: usize) -> Arc<Descriptors> {
        Arc::new(Descriptors {
            files: Pool::new(open_files_max),
            indexes: Pool::new(index_bytes_max),
            copies: Pool::new(ALL_COPIES_BYTES_MAX),
        })
    }

    /// Files held open at the moment.
    pub fn open_files(&self) -> usize {
        self.files.held.lock().weight
    }

    pub(crate) fn files(&self) -> &Pool<Arc<LogFile>> {
        &self.files
    }

    pub(crate) fn indexes(&self) -> &Pool<Arc<[u8]>> {
        &self.indexes
    }

    pub(crate) fn copies(&self) -> &Pool<Arc<Mutex<Copies>>> {
        &self.copies
    }
}

/// Caches one value between uses.
#[derive(Debug)]
pub(crate) struct Slot<T> {
    value: Mutex<Option<T>>,
    used: AtomicBool,
}

impl<T> Default for Slot<T> {
    fn default() -> Slot<T> {
        Slot { value: Mutex::new(None), used: AtomicBool::new(false) }
    }
}

impl<T> Slot<T> {
    /// Drops the value. Call it when the value no longer matches the disk.
    pub(crate) fn clear(&self) {
        *self.value.lock() = None;
    }

    /// Changes the value if there is one, and forgets it unless `keep` returns true. This does not count as a use.
    pub(crate) fn retain(&self, keep: impl FnOnce(&mut T) -> bool) {
        drop(self.value.lock().take_if(|value| !keep(value)));
    }
}

/// Keeps the values of many slots within one bound.
#[derive(Debug)]
pub(crate) struct Pool<T> {
    weight_max: usize,
    held: Mutex<Held<T>>,
}

#[derive(Debug)]
struct Held<T> {
    weight: usize,
    queue: VecDeque<(Weak<Slot<T>>, usize)>,
    /// The length of the queue after the last sweep.
    swept: usize,
}

impl<T> Held<T> {
    /// Removes the entries of dropped slots, and all but the newest entry of a refilled slot. Light entries could
    /// otherwise accumulate for ever below the limit.
    fn sweep(&mut self) {
        let mut seen = BTreeSet::new();
        for (slot, weight) in std::mem::take(&mut self.queue).into_iter().rev() {
            if slot.strong_count() > 0 && seen.insert(slot.as_ptr()) {
                self.queue.push_front((slot, weight));
            } else {
                self.weight -= weight;
            }
        }
        self.swept = self.queue.len();
    }
}

impl<T: Clone> Pool<T> {
    fn new(weight_max: usize) -> Pool<T> {
        Pool { weight_max, held: Mutex::new(Held { weight: 0, queue: VecDeque::new(), swept: 0 }) }
    }

    /// The value in `slot`, or the one that `load` makes together with its weight.
    pub(crate) fn get<E>(&self, slot: &Arc<Slot<T>>, load: impl FnOnce() -> Result<(T, usize), E>) -> Result<T, E> {
        let guard = if may_wait() { Some(slot.value.lock()) } else { slot.value.try_lock_for(SLOT_LOCK_TIMEOUT) };
        let Some(mut guard) = guard else { return load().map(|(value, _)| value) };
        if let Some(value) = guard.as_ref() {
            slot.used.store(true, Ordering::Relaxed);
            return Ok(value.clone());
        }
        let (value, weight) = load()?;
        *guard = Some(value.clone());
        drop(guard);
        self.hold(slot, weight);
        Ok(value)
    }

    fn hold(&self, slot: &Arc<Slot<T>>, weight: usize) {
        let mut dropped = Vec::new();
        let mut held = self.held.lock();
        held.weight += weight;
        held.queue.push_back((Arc::downgrade(slot), weight));
        if held.queue.len() > held.swept * 2 {
            held.sweep();
        }

        // Each entry is visited at most twice: for its second chance, and to empty it.
        let mut visits_left = held.queue.len() * 2;
        while held.weight > self.weight_max && visits_left > 0 {
            visits_left -= 1;
            let Some((candidate, weight)) = held.queue.pop_front() else { break };
            let Some(live) = candidate.upgrade() else {
                held.weight -= weight;
                continue;
            };
            let in_use = live.used.swap(false, Ordering::Relaxed);
            match live.value.try_lock() {
                Some(mut value) if !in_use || value.is_none() => {
                    dropped.push(value.take());
                    held.weight -= weight;
                }
                _ => held.queue.push_back((candidate, weight)),
            }
        }
        drop(held);
        // Closing a file may be slow, so it happens outside the lock.
        drop(dropped);
    }
}

/// A disk, and the limits on its open files and cached data.
#[derive(Clone, Debug)]
pub(crate) struct BoundedDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) descriptors: Arc<Descriptors>,
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    fn get(pool: &Pool<u32>, slot: &Arc<Slot<u32>>, value: u32) -> u32 {
        pool.get(slot, || Ok::<_, Infallible>((value, 1))).unwrap()
    }

    #[test]
    fn never_holds_more_than_its_bound_and_reloads_what_was_dropped() {
        let pool = Pool::new(3);
        let slots: Vec<_> = (0..10).map(|_| Arc::new(Slot::default())).collect();
        for round in 0..3 {
            for slot in &slots {
                get(&pool, slot, round);
                assert!(pool.held.lock().weight <= 3);
                assert!(slots.iter().filter(|slot| slot.value.lock().is_some()).count() <= 3);
            }
        }
    }

    #[test]
    fn what_is_used_between_two_evictions_stays() {
        let pool = Pool::new(2);
        let (hot, slots): (Arc<Slot<u32>>, Vec<_>) =
            (Arc::new(Slot::default()), (0..5).map(|_| Arc::new(Slot::default())).collect());
        get(&pool, &hot, 1);
        for slot in &slots {
            get(&pool, slot, 2);
            assert_eq!(get(&pool, &hot, 99), 1);
        }
    }

    /// Each segment that had ever existed kept an entry.
    #[test]
    fn entries_do_not_gather_below_the_bound() {
        let (pool, refilled) = (Pool::new(usize::MAX), Arc::new(Slot::default()));
        for _ in 0..1_000 {
            get(&pool, &Arc::new(Slot::default()), 1);
            refilled.clear();
            get(&pool, &refilled, 1);
        }
        let held = pool.held.lock();
        assert!(held.queue.len() <= 4 && held.weight == held.queue.len(), "{held:?}");
    }

    #[test]
    fn the_weight_of_dropped_slots_is_given_back() {
        let pool = Pool::new(2);
        for _ in 0..10 {
            get(&pool, &Arc::new(Slot::default()), 1);
        }
        let kept = Arc::new(Slot::default());
        get(&pool, &kept, 5);
        assert!(pool.held.lock().weight <= 2);
        assert_eq!(get(&pool, &kept, 6), 5);
    }

    #[test]
    fn a_thread_that_may_not_wait_passes_a_slot_that_is_being_loaded() {
        let (pool, slot) = (Pool::new(2), Arc::new(Slot::default()));
        let load = || Ok::<_, Infallible>((crate::disk::without_waiting(|| get(&pool, &slot, 1)) + 1, 1));
        assert_eq!(pool.get(&slot, load), Ok(2));
        assert_eq!(get(&pool, &slot, 9), 2);
    }
}
