//! The leader of a partition in one leader epoch. It tracks the progress of its followers, and derives the high
//! watermark.
//!
//! The high watermark is the smallest log end offset in the maximal ISR. Eligible followers that are caught up and
//! about to join also count: otherwise a joining follower might never reach the high watermark. It does not advance
//! while the ISR is smaller than `min.insync.replicas`. Source: `Partition.maybeIncrementLeaderHW`, `maybeExpandIsr`,
//! `maybeShrinkIsr`.

mod nearest;

use std::collections::BTreeMap;

use milena_metadata::PartitionRegistration;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};

use crate::alter_partition::InSyncReplica;
use crate::context::{Context, Settings};
use crate::follower::FollowerFetch;
use crate::in_sync::InSync;
use crate::remote_replica::{FollowerLog, RemoteReplica};

pub use nearest::ClientMetadata;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// The first leader epoch of this leadership.
    pub(crate) since: LeaderEpoch,
    pub(crate) epoch_start_offset: Offset,
    pub(crate) in_sync: InSync,
    /// Whether another broker may have led before this leadership.
    pub(crate) has_predecessor: bool,
    followers: BTreeMap<i32, RemoteReplica>,
}

impl Leader {
    pub(crate) fn new(
        registration: &PartitionRegistration,
        local: i32,
        log_end_offset: Offset,
        context: &Context<'_>,
    ) -> Leader {
        let mut leader = Leader {
            since: registration.leader_epoch,
            epoch_start_offset: log_end_offset,
            in_sync: InSync::new(&registration.isr),
            has_predecessor: false,
            followers: BTreeMap::new(),
        };
        leader.on_metadata(registration, local, context);
        leader
    }

    /// Applies newer metadata of the same leader epoch. Its ISR replaces the known ISR and any pending change.
    pub(crate) fn on_metadata(&mut self, registration: &PartitionRegistration, local: i32, context: &Context<'_>) {
        // The controller took these replicas out of sync. They may have lost records, so each must fetch before it can join again.
        for id in self.in_sync.maximal().iter().filter(|id| !registration.isr.contains(id)) {
            self.followers.remove(id);
        }

        self.in_sync = InSync::new(&registration.isr);
        self.followers.retain(|id, _| registration.replicas.contains(id));
        for &id in registration.replicas.iter().filter(|id| **id != local) {
            let is_in_sync = registration.isr.contains(&id);
            self.followers.entry(id).or_insert_with(|| RemoteReplica::new(is_in_sync, context.now));
        }
    }

    /// Whether a follower with this broker epoch may fetch: it is a replica, and no newer incarnation of it is known.
    pub(crate) fn accepts(&self, fetch: &FollowerFetch, context: &Context<'_>) -> bool {
        let Some(follower) = self.followers.get(&fetch.replica_id) else { return false };
        let registered = context.brokers.get(fetch.replica_id).map_or(-1, |broker| broker.epoch);
        fetch.broker_epoch >= follower.broker_epoch.max(registered)
    }

    pub(crate) fn on_fetch(&mut self, fetch: &FollowerFetch, log_end_offset: Offset, context: &Context<'_>) {
        if let Some(follower) = self.followers.get_mut(&fetch.replica_id) {
            // A restarted broker may be far behind. Producers wait for it only after it has caught up again.
            if follower.broker_epoch != fetch.broker_epoch && !self.in_sync.may_contain(fetch.replica_id) {
                follower.last_caught_up_ms = Timestamp::MIN;
            }
            follower.on_fetch(fetch, log_end_offset, context.now);
        }
    }

    /// Resets the state of a follower, unless it may be in sync. Returns whether it was reset.
    pub(crate) fn forget(&mut self, id: i32, context: &Context<'_>) -> bool {
        let Some(follower) = self.followers.get_mut(&id) else { return false };
        if self.in_sync.may_contain(id) {
            return false;
        }

        *follower = RemoteReplica::new(false, context.now);
        true
    }

    /// Records the start and end offsets of a follower's log, even if that log diverges.
    pub(crate) fn on_offsets(&mut self, fetch: &FollowerFetch) {
        if let Some(follower) = self.followers.get_mut(&fetch.replica_id) {
            follower.offsets = Some((fetch.log_start_offset, fetch.fetch_offset));
        }
    }

    pub(crate) fn remembers_fetch_of(&self, id: i32) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.offsets.is_some())
    }

    pub(crate) fn follower_logs(&self) -> impl Iterator<Item = FollowerLog> {
        self.followers.iter().map(|(id, follower)| FollowerLog {
            id: *id,
            is_in_sync: self.in_sync.committed().contains(id),
            offsets: follower.offsets.map(|(start, end)| start..end),
        })
    }

    /// The log grows beyond `end_before`.
    pub(crate) fn on_append(&mut self, end_before: Offset, context: &Context<'_>) {
        self.followers.values_mut().for_each(|follower| follower.on_append(end_before, context.now));
    }

    /// Whether the follower may be in sync: its broker is active, and it has fetched in its present incarnation (KIP-841, 903).
    fn is_eligible(id: i32, follower: &RemoteReplica, context: &Context<'_>) -> bool {
        context.brokers.get(id).is_some_and(|broker| broker.is_active() && follower.broker_epoch == broker.epoch)
    }

    pub(crate) fn has_enough_in_sync(&self, settings: &Settings) -> bool {
        // A minimum above the replication factor could never be met (KAFKA-15583).
        let replicas = self.followers.len() + 1;
        self.in_sync.committed().len() >= (settings.min_in_sync_replicas.max(1) as usize).min(replicas)
    }

    pub(crate) fn has_follower(&self, id: i32) -> bool {
        self.followers.contains_key(&id)
    }

    /// Whether every follower in the maximal in-sync set has everything below `offset`.
    pub(crate) fn in_sync_followers_reach(&self, offset: Offset) -> bool {
        self.followers.iter().all(|(id, follower)| follower.log_end_offset >= offset || !self.in_sync.may_contain(*id))
    }

    /// The smallest log end offset of the replicas that hold back the high watermark. `own_end_offset` counts for the
    /// leader: it is the flushed offset if only flushed records count, and else `log_end_offset`.
    pub(crate) fn committed_end_offset(
        &self,
        own_end_offset: Offset,
        log_end_offset: Offset,
        settings: &Settings,
        context: &Context<'_>,
    ) -> Offset {
        let mut committed = own_end_offset;
        for (&id, follower) in self.followers.iter().filter(|(_, follower)| follower.log_end_offset < own_end_offset) {
            let is_in_sync = self.in_sync.may_contain(id)
                || (follower.is_caught_up(log_end_offset, context.now, settings.replica_lag_time_max_ms)
                    && Self::is_eligible(id, follower, context));
            if is_in_sync {
                committed = committed.min(follower.log_end_offset);
            }
        }
        committed
    }

    /// Whether [`Leader::committed_end_offset`] counts this follower, or may begin to do so before its next fetch. A
    /// broker can become eligible at any time, so eligibility does not matter here.
    pub(crate) fn may_wait_for(
        &self,
        id: i32,
        log_end_offset: Offset,
        settings: &Settings,
        context: &Context<'_>,
    ) -> bool {
        let is_caught_up =
            |it: &RemoteReplica| it.is_caught_up(log_end_offset, context.now, settings.replica_lag_time_max_ms);
        self.in_sync.may_contain(id) || self.followers.get(&id).is_some_and(is_caught_up)
    }

    /// Whether a follower may join the ISR. It needs all committed records, and all records of earlier epochs.
    pub(crate) fn may_join(&self, id: i32, high_watermark: Offset, context: &Context<'_>) -> bool {
        let Some(follower) = self.followers.get(&id) else { return false };
        !self.in_sync.is_changing()
            && !self.in_sync.committed().contains(&id)
            && follower.log_end_offset >= high_watermark.max(self.epoch_start_offset)
            && Self::is_eligible(id, follower, context)
    }

    /// The followers that may join the ISR and are caught up.
    pub(crate) fn joining(
        &self,
        high_watermark: Offset,
        log_end_offset: Offset,
        settings: &Settings,
        context: &Context<'_>,
    ) -> Vec<i32> {
        let mut joining = Vec::new();
        for (&id, follower) in &self.followers {
            let is_caught_up = follower.is_caught_up(log_end_offset, context.now, settings.replica_lag_time_max_ms);
            if is_caught_up && self.may_join(id, high_watermark, context) {
                joining.push(id);
            }
        }
        joining
    }

    /// In-sync followers that have not caught up for `replica.lag.time.max.ms`.
    pub(crate) fn lagging(&self, log_end_offset: Offset, settings: &Settings, context: &Context<'_>) -> Vec<i32> {
        let mut lagging = Vec::new();
        for &id in self.in_sync.committed() {
            if let Some(follower) = self.followers.get(&id)
                && !follower.is_caught_up(log_end_offset, context.now, settings.replica_lag_time_max_ms)
            {
                lagging.push(id);
            }
        }
        lagging
    }

    /// A member of a proposed ISR, with the broker epoch of its last fetch.
    pub(crate) fn member(&self, broker_id: i32, context: &Context<'_>) -> InSyncReplica {
        let broker_epoch = match self.followers.get(&broker_id) {
            // The follower has not fetched in this leader epoch, so its broker epoch comes from the metadata.
            Some(follower) if follower.broker_epoch == -1 => {
                context.brokers.get(broker_id).map_or(-1, |broker| broker.epoch)
            }
            Some(follower) => follower.broker_epoch,
            None => context.broker_epoch,
        };
        InSyncReplica { broker_id, broker_epoch }
    }

    /// The offset below which this replica and all followers have compacted. Offline and new followers count too.
    pub(crate) fn cleaned_everywhere(&self, cleaned: Offset) -> Offset {
        self.followers.values().map(|follower| follower.cleaned).fold(cleaned, Offset::min)
    }

    /// The lowest log start offset of this replica and its followers on unfenced brokers. DeleteRecords returns it.
    pub(crate) fn low_watermark(&self, log_start_offset: Offset, context: &Context<'_>) -> Offset {
        let is_alive = |id: &i32| context.brokers.get(*id).is_some_and(|broker| !broker.fenced);
        let followers =
            self.followers.iter().filter(|(id, _)| is_alive(id)).map(|(_, follower)| follower.log_start_offset);
        followers.fold(log_start_offset, Offset::min)
    }
}
