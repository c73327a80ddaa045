//! One row of a leader's answer, sealed with the position that the leader read it for.
//!
//! A follower may have several fetches of a partition in flight, and the answer to the first changes its log. So a row opens only
//! for a log that is still at the row's position.

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{LeaderEpoch, Offset};

use crate::follower::{FetchOutcome, FollowerFetch};

/// Where a follower's log ends, and which leader it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader epoch in which it follows.
    pub leader_epoch: LeaderEpoch,
    /// Its log end.
    pub fetch_offset: Offset,
    /// The newest epoch of its log, -1 if it has none.
    pub last_fetched_epoch: LeaderEpoch,
}

impl FollowerFetch {
    /// The position that an answer must name.
    pub fn position(&self) -> FetchPosition {
        let Self { leader_epoch, fetch_offset, last_fetched_epoch, .. } = *self;
        FetchPosition { leader_epoch, fetch_offset, last_fetched_epoch }
    }

    /// The fetch that the follower would send after it has appended the batches up to `last`. A leader may read for it ahead of
    /// time, but must not count it as the follower's progress.
    #[must_use]
    pub fn after(&self, last: &BatchHeader) -> Self {
        Self { fetch_offset: last.next_offset(), last_fetched_epoch: last.leader_epoch, ..*self }
    }
}

/// What a leader answered for one partition, with the batches `B`. Only
/// [`PartitionCore::on_fetch_response`](crate::PartitionCore::on_fetch_answer) opens it.
#[derive(Clone, Copy, Debug)]
pub struct FetchedPartition<B> {
    read_for: FetchPosition,
    outcome: FetchOutcome,
    batches: B,
}

impl<B> FetchedPartition<B> {
    /// A row that the leader read for the position `read_for`.
    pub fn new(read_for: FetchPosition, outcome: FetchOutcome, batches: B) -> Self {
        Self { read_for, outcome, batches }
    }

    /// The answer and its batches, if the row was read for a log at `position`.
    pub(crate) fn open(self, position: FetchPosition) -> Option<(FetchOutcome, B)> {
        (self.read_for == position).then_some((self.outcome, self.batches))
    }
}
