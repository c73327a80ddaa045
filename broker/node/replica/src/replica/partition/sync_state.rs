//! Whether a partition is in the committer's queue. The log knows which records are synced.

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Default)]
pub(super) struct SyncState {
    is_requested: AtomicBool,
    /// A copy of [`milena_storage::Log::is_marked_synced`] for readers without the append lock.
    pub(super) is_marked: AtomicBool,
}

impl SyncState {
    /// Returns true if the caller must add the partition to the queue.
    pub(super) fn request(&self) -> bool {
        !self.is_requested.swap(true, Ordering::AcqRel)
    }

    /// Call it before the sync handle is taken, so that a later append requests another sync.
    pub(super) fn begin(&self) {
        self.is_requested.store(false, Ordering::Release);
    }
}
