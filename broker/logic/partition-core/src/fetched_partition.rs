//! One partition of a leader's Fetch response, together with the position for which the leader read it.
//!
//! A follower may have several fetches of a partition in flight, and the first response changes its log. So the
//! follower can open a response only while its log is still at that position.

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::{LeaderEpoch, Offset};

use crate::follower::{FetchOutcome, FollowerFetch};

/// Where a follower's log ends, and which leader it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset.
    pub fetch_offset: Offset,
    /// The newest epoch of its log, -1 if it has none.
    pub last_fetched_epoch: LeaderEpoch,
}

impl FollowerFetch {
    /// The position that the response to this fetch must have.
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

/// The leader's response for one partition, with the batches `B`. Only
/// [`PartitionCore::on_fetch_response`](crate::PartitionCore::on_fetch_response) opens it.
#[derive(Clone, Copy, Debug)]
pub struct FetchedPartition<B> {
    read_for: FetchPosition,
    outcome: FetchOutcome,
    batches: B,
}

impl<B> FetchedPartition<B> {
    /// A response that the leader read for the position `read_for`.
    pub fn new(read_for: FetchPosition, outcome: FetchOutcome, batches: B) -> Self {
        Self { read_for, outcome, batches }
    }

    /// Returns the outcome and the batches, if the leader read them for a log at `position`.
    pub(crate) fn open(self, position: FetchPosition) -> Option<(FetchOutcome, B)> {
        (self.read_for == position).then_some((self.outcome, self.batches))
    }
}
