//! The leader's side of replication: the fetches of followers, and changes of the ISR.

use super::{Effects, PartitionCore, Role};
use crate::alter_partition::{AlterPartition, AlterPartitionOutcome};
use crate::context::Context;
use crate::follower::FollowerFetch;
use crate::leader::ClientMetadata;
use crate::published::AccessError;
use crate::reading::{ReadPosition, read_position};
use crate::remote_replica::FollowerLog;
use milena_protocol::Offset;
use milena_storage::leader_epochs::EpochEndOffset;

impl PartitionCore {
    /// Handles a follower's fetch. `epoch_end` is this log's end offset for the `last_fetched_epoch`. The fetch offset
    /// counts as progress only if the logs agree. The follower may then read up to the log end.
    ///
    /// # Errors
    /// Those of [`crate::Published::check_leader`]; `NotLeader` also if the broker is not a replica or has a stale broker
    /// epoch; `OffsetOutOfRange`.
    pub fn on_follower_fetch(
        &mut self,
        fetch: &FollowerFetch,
        epoch_end: Option<EpochEndOffset>,
        context: &Context<'_>,
    ) -> Result<(ReadPosition, Effects), AccessError> {
        self.published().check_leader(fetch.leader_epoch)?;
        let Role::Led(leader) = &mut self.role else { return Err(AccessError::NotLeader) };
        if !leader.accepts(fetch, context) {
            return Err(AccessError::NotLeader);
        }

        leader.on_offsets(fetch);
        let log = self.log;
        let position = read_position(fetch.fetch_offset, fetch.last_fetched_epoch, log.log_start_offset, epoch_end)?;
        if fetch.fetch_offset > log.log_end_offset && position == ReadPosition::Agrees {
            return Err(AccessError::OffsetOutOfRange);
        }

        let mut effects = Effects::default();
        // The follower's records below this log's start may differ. It drops them when it learns that start.
        let may_differ = fetch.fetch_offset == log.log_start_offset && fetch.log_start_offset < fetch.fetch_offset;
        if position == ReadPosition::Agrees && !may_differ {
            leader.on_fetch(fetch, log.log_end_offset, context);
            if leader.may_join(fetch.replica_id, self.high_watermark, context) {
                let mut wanted = leader.in_sync.committed().to_vec();
                wanted.push(fetch.replica_id);
                self.propose(&wanted, context, &mut effects);
            }
            self.advance(context, &mut effects);
        }
        Ok((position, effects))
    }

    /// The response that makes a follower empty its log and copy this one from its start. `None` if the follower may be
    /// in sync, because an election relies on its records.
    pub fn send_back(&mut self, fetch: &FollowerFetch, context: &Context<'_>) -> Option<ReadPosition> {
        self.published().check_leader(fetch.leader_epoch).ok()?;
        let Role::Led(leader) = &mut self.role else { return None };
        if !leader.accepts(fetch, context) || !leader.forget(fetch.replica_id, context) {
            return None;
        }

        let end =
            EpochEndOffset { leader_epoch: fetch.last_fetched_epoch.max(0), end_offset: self.log.log_start_offset };
        Some(ReadPosition::Diverges(end))
    }

    /// Whether this broker leads, and knows a fetch of this follower. It forgets the fetch when the controller removes the follower
    /// from the ISR.
    pub fn remembers_fetch_of(&self, follower: i32) -> bool {
        matches!(&self.role, Role::Led(leader) if leader.remembers_fetch_of(follower))
    }

    /// Whether this broker leads, and a replication throttle may delay this follower, because the high watermark does
    /// not wait for it. Only a fetch of the follower turns this false.
    pub fn may_throttle(&self, follower: i32, context: &Context<'_>) -> bool {
        let Role::Led(leader) = &self.role else { return false };
        !leader.may_wait_for(follower, self.log.log_end_offset, &self.settings, context)
    }

    /// The offsets that each follower has reported. Empty unless this broker leads.
    pub fn follower_logs(&self) -> Vec<FollowerLog> {
        if let Role::Led(leader) = &self.role { leader.follower_logs().collect() } else { Vec::new() }
    }

    /// Shrinks and expands the ISR, and resends a change whose outcome is unknown. Call it at least every half
    /// `replica.lag.time.max.ms`, and when a broker comes or goes.
    pub fn on_tick(&mut self, context: &Context<'_>) -> Effects {
        let mut effects = Effects::default();
        let Role::Led(leader) = &mut self.role else { return effects };
        if leader.in_sync.is_changing() {
            effects.alter_partition = leader.in_sync.send_again();
        } else {
            let lagging = leader.lagging(self.log.log_end_offset, &self.settings, context);
            if lagging.is_empty() {
                self.expand_isr(context, &mut effects);
            } else {
                let mut wanted = leader.in_sync.committed().to_vec();
                wanted.retain(|id| !lagging.contains(id));
                self.propose(&wanted, context, &mut effects);
            }
        }
        self.advance(context, &mut effects);
        effects
    }

    /// Proposes followers that could not join at their last fetch, because their broker was fenced or another change
    /// was pending. They do not fetch an idle partition again.
    pub(super) fn expand_isr(&mut self, context: &Context<'_>, effects: &mut Effects) {
        let Role::Led(leader) = &self.role else { return };
        let joining = leader.joining(self.high_watermark, self.log.log_end_offset, &self.settings, context);
        if !joining.is_empty() {
            let wanted = [leader.in_sync.committed(), joining.as_slice()].concat();
            self.propose(&wanted, context, effects);
        }
    }

    fn propose(&mut self, wanted: &[i32], context: &Context<'_>, effects: &mut Effects) {
        let Role::Led(leader) = &mut self.role else { return };
        let new_isr = wanted.iter().map(|id| leader.member(*id, context)).collect();
        let change = AlterPartition { leader_epoch: self.leader_epoch, partition_epoch: self.partition_epoch, new_isr };
        leader.in_sync.propose(change.clone());
        effects.alter_partition = Some(change);
    }

    /// Applies the outcome of `change`. Ignores it if newer metadata has arrived since.
    pub fn on_alter_partition(
        &mut self,
        change: &AlterPartition,
        outcome: &AlterPartitionOutcome,
        context: &Context<'_>,
    ) -> Effects {
        let mut effects = Effects::default();
        let is_current = change.leader_epoch == self.leader_epoch && change.partition_epoch == self.partition_epoch;
        let Role::Led(leader) = &mut self.role else { return effects };
        if !is_current {
            return effects;
        }

        match outcome {
            AlterPartitionOutcome::Committed { leader_epoch, partition_epoch, isr }
                if *leader_epoch == self.leader_epoch && *partition_epoch >= self.partition_epoch =>
            {
                self.partition_epoch = *partition_epoch;
                leader.in_sync = crate::in_sync::InSync::new(isr);
                self.expand_isr(context, &mut effects);
            }
            AlterPartitionOutcome::NotAttempted => leader.in_sync.roll_back(),
            AlterPartitionOutcome::Superseded | AlterPartitionOutcome::Committed { .. } => leader.in_sync.superseded(),
            AlterPartitionOutcome::Unknown => leader.in_sync.outcome_unknown(),
        }
        self.advance(context, &mut effects);
        effects
    }

    /// The follower that this consumer should read from; `None` for this broker.
    pub fn preferred_read_replica(
        &self,
        client: &ClientMetadata<'_>,
        fetch_offset: Offset,
        context: &Context<'_>,
    ) -> Option<i32> {
        let Role::Led(leader) = &self.role else { return None };
        leader.preferred_read_replica(self.local, client, fetch_offset, context)
    }

    /// The lowest log start offset of the replicas on unfenced brokers. DeleteRecords waits for it and returns it.
    ///
    /// # Errors
    /// Those of [`crate::Published::check_leader`].
    pub fn low_watermark(&self, context: &Context<'_>) -> Result<Offset, AccessError> {
        self.published().check_leader(-1)?;
        let Role::Led(leader) = &self.role else { return Err(AccessError::NotLeader) };
        Ok(leader.low_watermark(self.log.log_start_offset, context))
    }
}
