//! Runs disk operations in parallel, because one thread cannot fill a disk's queue.

use std::thread;

use crate::env::has_one_thread;

/// Maximum threads of one call.
const THREADS: usize = 16;

/// Runs `work` for every item, and blocks until all are done. The calling thread handles the first share of the items,
/// and any share for which the system refuses a thread.
pub(super) fn in_parallel<T: Sync>(items: &[T], work: impl Fn(&T) + Sync) {
    if items.len() <= 1 || has_one_thread() {
        return items.iter().for_each(work);
    }
    let (first, others) = items.split_at(items.len().div_ceil(THREADS));
    thread::scope(|scope| {
        for share in others.chunks(first.len()) {
            let work = &work;
            if thread::Builder::new().spawn_scoped(scope, move || share.iter().for_each(work)).is_err() {
                share.iter().for_each(work);
            }
        }
        first.iter().for_each(&work);
    });
}

/// Runs each closure on its own thread, and blocks until all are done.
pub(super) fn on_separate_threads<'a>(pieces: impl Iterator<Item = Box<dyn FnOnce() + Send + 'a>>) {
    if has_one_thread() {
        return pieces.for_each(|work| work());
    }
    thread::scope(|scope| {
        for work in pieces {
            scope.spawn(work);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn every_item_is_worked_on_once() {
        for count in [0, 1, 2, 15, 16, 17, 1000] {
            let items: Vec<AtomicU64> = (0..count).map(|_| AtomicU64::new(0)).collect();
            in_parallel(&items, |item| {
                item.fetch_add(1, Ordering::SeqCst);
            });
            assert!(items.iter().all(|item| item.load(Ordering::SeqCst) == 1), "{count} items");
        }
    }
}
