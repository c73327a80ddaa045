//! The positions of a segment's newest batches, so that a read at the log end finds its position without a system call.
//!
//! The list is bounded, and drops the oldest batch first. A lookup may return "unknown", but never a wrong position,
//! because a truncation clears the list. Kafka does not have this.

use std::collections::VecDeque;

use milena_protocol::types::{Offset, Timestamp};

use super::BatchPosition;

const RECENT_BATCHES_MAX: usize = 64;
/// Bytes that were appended within this time have not been written back, so they are still in the page cache.
const JUST_WRITTEN_MS: u64 = 5_000;

/// The newest batches, oldest first.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// Base offset of the oldest of them.
    pub(super) first_offset: Offset,
    batches: VecDeque<RecentBatch>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RecentBatch {
    pub(super) base_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) position: u32,
    pub(super) size: u32,
}

/// All bytes from `position` on were appended at `time` or later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    pub(super) position: u64,
    pub(super) time: Timestamp,
}

impl Written {
    /// Whether the bytes from `position` on were appended moments ago.
    pub(crate) fn is_just_written(self, position: u64, now: Timestamp) -> bool {
        position >= self.position && now.abs_diff(self.time) < JUST_WRITTEN_MS
    }
}

/// The result of looking up an offset in the newest batches.
pub(super) enum RecentFind {
    At(BatchPosition),
    /// After the newest batch.
    Beyond,
    /// Before the oldest of them.
    Unknown,
}

impl Recent {
    pub(super) fn push(&mut self, batch: RecentBatch) {
        if self.batches.is_empty() {
            self.first_offset = batch.base_offset;
        } else if self.batches.len() == RECENT_BATCHES_MAX
            && let Some(oldest) = self.batches.pop_front()
        {
            self.first_offset = oldest.last_offset + 1;
        }
        self.batches.push_back(batch);
    }

    pub(super) fn find(&self, target: Offset) -> RecentFind {
        if self.batches.is_empty() || target < self.first_offset {
            return RecentFind::Unknown;
        }
        match self.batches.get(self.batches.partition_point(|batch| batch.last_offset < target)) {
            Some(&RecentBatch { base_offset, position, size, .. }) => {
                RecentFind::At(BatchPosition { base_offset, position: u64::from(position), size: u64::from(size) })
            }
            None => RecentFind::Beyond,
        }
    }

    pub(super) fn forget(&mut self) {
        self.batches = VecDeque::new();
    }
}
