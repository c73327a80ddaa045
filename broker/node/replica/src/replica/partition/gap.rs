//! Replicas of a tiered partition whose log starts after the tier's end.
//!
//! Such a replica has a *gap*: an operator has removed a segment. A follower then copies its log again. `tiering/gap.rs` says what a
//! leader does.

use milena_metadata::record::Tier;
use milena_partition_core::{FollowerFetch, FollowerLog};
use milena_protocol::{LeaderEpoch, Offset};

use super::{AccessError, Partition, PartitionError};

impl Partition {
    /// Whether a follower has a gap that this leader can fill, and no election counts on its log.
    pub(super) fn must_copy_again(&self, fetch: &FollowerFetch) -> bool {
        let has_gap = |tier: Tier| (self.reader.log_start_offset()..fetch.log_start_offset).contains(&tier.end());
        let is_eligible = || {
            let image = self.host.newest_image();
            let registration = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
            registration.is_none_or(|it| it.elr.contains(&fetch.replica_id))
        };
        self.tier().is_some_and(has_gap) && !is_eligible()
    }

    /// Whether this log has lost its oldest segments, and a follower would restart its log after them. The follower
    /// would drop its own copy of these records, or later lead without them.
    pub(super) fn must_wait_for_head(&self, fetch: &FollowerFetch) -> bool {
        self.reader.lost_from().is_some() && fetch.fetch_offset <= self.reader.log_start_offset()
    }

    /// Whether a follower with a gap must stay out of the ISR while this leader has a gap too. The follower could be
    /// elected instead of the replica that has the records.
    pub(super) fn must_stay_out(&self, fetch: &FollowerFetch) -> bool {
        let start = self.reader.log_start_offset();
        let Some(tier) = self.tier().filter(|tier| tier.end() < start.min(fetch.log_start_offset)) else {
            return false;
        };
        let in_sync: Vec<FollowerLog> = self.follower_logs().into_iter().filter(|it| it.is_in_sync).collect();
        in_sync.iter().all(|it| it.id != fetch.replica_id) && in_sync.iter().any(|it| it.may_have(&(tier.end()..start)))
    }

    /// What each follower has reported about its log.
    pub(crate) fn follower_logs(&self) -> Vec<FollowerLog> {
        self.core.lock().follower_logs()
    }

    /// Requests that the controller replace this broker as the leader of `leader_epoch`.
    pub(crate) fn give_way(&self, leader_epoch: LeaderEpoch) {
        self.tier_state.give_way(leader_epoch);
        self.host.unreported.add([self.topic_id]);
    }

    /// How far a follower may raise its log start towards the leader's. It must not skip records that the tier lacks.
    ///
    /// # Errors
    /// `OffsetNotAvailable` if the tier ends below the leader's log start, and the leader's log does not overlap with
    /// this log.
    pub(super) fn start_to_follow(
        &self,
        leaders_start: Offset,
        fetch_offset: Offset,
    ) -> Result<Offset, PartitionError> {
        let end = self.tier().map(|tier| tier.end().max(self.reader.log_start_offset()));
        match end.filter(|end| *end < leaders_start) {
            Some(_) if leaders_start >= fetch_offset => Err(AccessError::OffsetNotAvailable.into()),
            end => Ok(end.unwrap_or(leaders_start)),
        }
    }
}
