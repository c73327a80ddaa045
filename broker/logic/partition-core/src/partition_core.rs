//! The state of one partition, and every transition of it.

mod invariants;
mod leading;

use milena_metadata::PartitionRegistration;
use milena_protocol::types::ProducerEpoch;
use milena_protocol::{BrokenInvariant, LeaderEpoch, Offset, invariant};
use milena_storage::leader_epochs::EpochEndOffset;
use milena_storage::{LogPosition, TransactionalWriter};

use crate::acks::Acks;
use crate::alter_partition::AlterPartition;
use crate::batch_order::{self, SequenceGap};
use crate::context::{Context, Settings};
use crate::fetched_partition::{FetchPosition, FetchedPartition};
use crate::follower::{FetchOutcome, Follower, FollowerAction, FollowerFetch, Membership};
use crate::leader::Leader;
use crate::published::{AccessError, AckWait, Published, Standing};

/// The actions that the caller must take after an event, in this order. It then publishes [`PartitionCore::published`].
#[must_use]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// This broker leads from now on: the log begins this epoch (`Log::start_leader_epoch`).
    pub start_leader_epoch: Option<LeaderEpoch>,
    /// The high watermark has changed (`Log::on_high_watermark`). Waiting fetches may complete.
    pub high_watermark: Option<Offset>,
    /// The leader's log starts here (`Log::increment_log_start_offset`).
    pub log_start_offset: Option<Offset>,
    /// Records wait for a sync of the log.
    pub sync: bool,
    /// Send this request to the controller, and report the outcome with [`PartitionCore::on_alter_partition`].
    pub alter_partition: Option<AlterPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    Led(Leader),
    Followed(Follower),
    Failed,
    Stopped,
    Deleted,
}

/// How new metadata changes the leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EpochChange {
    None,
    /// The epoch grows by one.
    Next,
    /// The epoch grows by more than one.
    Skipped,
}

/// One partition on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCore {
    local: i32,
    settings: Settings,
    role: Role,
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    log: LogPosition,
    high_watermark: Offset,
    /// Decreases when a replica is added: that replica may have copied records, but not yet their marker.
    cleaned_everywhere: Offset,
    /// The leadership has ended, but the metadata that says so has not been applied yet.
    has_resigned: bool,
}

impl PartitionCore {
    /// Creates a partition whose log is open on broker `local`, and whose leader is not known yet. `high_watermark`
    /// comes from the checkpoint.
    pub fn new(local: i32, settings: Settings, log: LogPosition, high_watermark: Offset) -> PartitionCore {
        PartitionCore {
            local,
            settings,
            role: Role::Followed(Follower::new(-1)),
            leader_epoch: -1,
            partition_epoch: -1,
            log,
            high_watermark: high_watermark.clamp(log.log_start_offset, log.log_end_offset),
            cleaned_everywhere: 0,
            has_resigned: false,
        }
    }

    /// The state that readers and waiting requests see.
    pub fn published(&self) -> Published {
        debug_assert!(matches!(self.role, Role::Failed | Role::Stopped | Role::Deleted) || self.check_order().is_ok());
        let standing = match &self.role {
            Role::Led(_) if self.has_resigned || self.epoch_ahead().is_some() => Standing::Followed { leader: -1 },
            Role::Led(_) => Standing::Led,
            Role::Followed(follower) => Standing::Followed { leader: follower.leader },
            Role::Failed => Standing::Failed,
            Role::Stopped => Standing::Stopped,
            Role::Deleted => Standing::Deleted,
        };
        let leader = if let Role::Led(leader) = &self.role { Some(leader) } else { None };
        Published {
            standing,
            leader_epoch: self.leader_epoch,
            leads_since: leader.map_or(-1, |leader| leader.since),
            epoch_start_offset: leader.map_or(-1, |leader| leader.epoch_start_offset),
            high_watermark: self.high_watermark,
            flushed: self.log.flushed,
            cleaned_everywhere: self.cleaned_everywhere,
            has_enough_in_sync: leader.is_some_and(|leader| leader.has_enough_in_sync(&self.settings)),
        }
    }

    /// Checks the invariants that must hold after every event.
    ///
    /// # Errors
    /// The caller must call [`PartitionCore::on_broken`] before it publishes.
    pub fn check_order(&self) -> Result<(), BrokenInvariant> {
        let LogPosition { log_start_offset: start, log_end_offset: end, flushed, .. } = self.log;
        let high_watermark = self.high_watermark;
        let cleaned = self.cleaned_everywhere;
        invariant!(
            (start..=end).contains(&high_watermark),
            "the high watermark {high_watermark} is outside {start} to {end}"
        );
        invariant!(flushed <= end, "the recovery point {flushed} is above the log end {end}");
        invariant!(cleaned <= end, "the end of the compacted part, offset {cleaned}, is above the log end {end}");
        self.check_role()
    }

    /// The newest leader epoch of the log, if this broker was elected in an older epoch. The log then comes from
    /// another cluster, or the metadata from a backup. Replicas could not distinguish new records from old ones, so the
    /// broker serves the partition only after the controller has raised its leader epoch.
    pub fn epoch_ahead(&self) -> Option<LeaderEpoch> {
        (matches!(self.role, Role::Led(_)) && self.log.last_epoch > self.leader_epoch).then_some(self.log.last_epoch)
    }

    /// The partition epoch on which this state is based.
    pub fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    /// The log's position as last reported.
    pub fn log(&self) -> LogPosition {
        self.log
    }

    /// The maximal ISR: every replica that the controller may consider in sync. Empty unless this broker leads.
    pub fn maximal_in_sync(&self) -> Vec<i32> {
        if let Role::Led(leader) = &self.role { leader.in_sync.maximal() } else { Vec::new() }
    }

    /// Applies the partition's metadata. Ignores it unless its partition epoch is newer.
    pub fn on_metadata(&mut self, registration: &PartitionRegistration, context: &Context<'_>) -> Effects {
        let is_over = matches!(self.role, Role::Failed | Role::Stopped | Role::Deleted);
        if is_over || registration.partition_epoch <= self.partition_epoch {
            return Effects::default();
        }

        let epoch_change = if registration.leader_epoch <= self.leader_epoch {
            EpochChange::None
        } else if registration.leader_epoch == self.leader_epoch + 1 {
            EpochChange::Next
        } else {
            EpochChange::Skipped
        };
        self.partition_epoch = registration.partition_epoch;
        self.leader_epoch = registration.leader_epoch;

        if registration.leader == self.local {
            self.make_leader(registration, epoch_change, context)
        } else {
            self.make_follower(registration, epoch_change);
            Effects::default()
        }
    }

    fn make_leader(
        &mut self,
        registration: &PartitionRegistration,
        epoch_change: EpochChange,
        context: &Context<'_>,
    ) -> Effects {
        let mut effects = Effects::default();
        if let Role::Led(leader) = &mut self.role
            && epoch_change == EpochChange::None
        {
            leader.on_metadata(registration, self.local, context);
            self.expand_isr(context, &mut effects);
        } else {
            let log_end_offset = self.log.log_end_offset;
            let mut leader = Leader::new(registration, self.local, log_end_offset, context);
            // A leader that also leads the next epoch has led without a break. Another broker may have led a skipped epoch.
            if let Role::Led(before) = &mut self.role
                && epoch_change == EpochChange::Next
            {
                leader.since = before.since;
                leader.has_predecessor = before.has_predecessor;
            } else {
                leader.has_predecessor = self.may_succeed_another(registration);
            }
            self.role = Role::Led(leader);
            effects.start_leader_epoch = Some(self.leader_epoch);
            effects.sync = self.is_sync_due();
        }

        self.advance(context, &mut effects);
        effects
    }

    fn make_follower(&mut self, registration: &PartitionRegistration, epoch_change: EpochChange) {
        let membership = if registration.is_electable(self.local) {
            Membership::Electable
        } else if registration.adding_replicas.contains(&self.local) {
            Membership::Added
        } else {
            Membership::Behind
        };

        match &mut self.role {
            Role::Followed(follower) if epoch_change == EpochChange::None => {
                // Within one leader epoch, a follower can stay `Added`, but cannot become it.
                let is_added_again = membership == Membership::Added && follower.membership != Membership::Added;
                follower.membership = if is_added_again { Membership::Behind } else { membership };
            }
            role => {
                let mut follower = Follower::new(registration.leader);
                // The removal of a replica begins a leader epoch, so this covers a removal that the broker has missed.
                follower.membership = membership;
                *role = Role::Followed(follower);
            }
        }
    }

    /// Whether another broker may have led before this election. A reassignment can leave a follower as the only replica.
    fn may_succeed_another(&self, registration: &PartitionRegistration) -> bool {
        let has_followed = matches!(&self.role, Role::Followed(follower) if follower.leader >= 0);
        registration.leader_epoch > 0 && (registration.replicas.len() > 1 || has_followed)
    }

    /// Lets [`PartitionCore::on_metadata`] apply the current partition epoch again. An elected broker whose log
    /// conflicts with remote storage first reports a partition without a leader, and the real metadata after its log
    /// has restarted.
    pub fn expect_metadata_again(&mut self) {
        self.partition_epoch = -1;
    }

    /// Sets whether the leadership has ended before [`PartitionCore::on_metadata`] reports it. Meanwhile requests see
    /// no leader, and no append is acknowledged. This does not change the log, so it needs no append lock.
    pub fn set_resigned(&mut self, has_resigned: bool) {
        self.has_resigned = has_resigned;
    }

    /// Applies new settings.
    pub fn on_settings(&mut self, settings: Settings, context: &Context<'_>) -> Effects {
        self.settings = settings;
        self.on_log(self.log, context)
    }

    /// The topic is deleted.
    pub fn on_deleted(&mut self) {
        self.role = Role::Deleted;
    }

    /// The log dir has failed, or the log is corrupt. Only a restart ends this state.
    pub fn on_failed(&mut self) {
        if !matches!(self.role, Role::Stopped | Role::Deleted) {
            self.role = Role::Failed;
        }
    }

    /// [`PartitionCore::check_order`] has failed. The high watermark returns to the last one that was published.
    pub fn on_broken(&mut self, high_watermark: Offset) {
        self.high_watermark = high_watermark.min(self.log.log_end_offset);
        self.on_failed();
    }

    /// This broker is shutting down. It stops leading, and waiting requests fail.
    pub fn on_stopped(&mut self) {
        if self.role != Role::Deleted {
            self.role = Role::Stopped;
        }
    }

    /// The log was changed: by an append, a sync, a truncation or retention.
    pub fn on_log(&mut self, log: LogPosition, context: &Context<'_>) -> Effects {
        let end_before = self.log.log_end_offset;
        if let Role::Led(leader) = &mut self.role
            && log.log_end_offset > end_before
        {
            leader.on_append(end_before, context);
        }
        self.log = log;
        self.cleaned_everywhere = self.cleaned_everywhere.min(log.log_end_offset);

        let mut effects = Effects { sync: self.is_sync_due(), ..Effects::default() };
        self.set_high_watermark(self.high_watermark.clamp(log.log_start_offset, log.log_end_offset), &mut effects);
        self.advance(context, &mut effects);
        effects
    }

    fn is_sync_due(&self) -> bool {
        let unflushed = self.log.log_end_offset - self.log.flushed;
        unflushed > 0 && unflushed >= self.settings.flush_messages
    }

    /// Moves the high watermark forward as far as it may go.
    fn advance(&mut self, context: &Context<'_>, effects: &mut Effects) {
        let log_end_offset = self.log.log_end_offset;
        if let Role::Led(leader) = &self.role {
            self.cleaned_everywhere = leader.cleaned_everywhere(self.log.cleaned);
        }

        match &self.role {
            Role::Led(leader) if leader.has_enough_in_sync(&self.settings) => {
                let own_end_offset = if self.settings.counts_flushed() { self.log.flushed } else { log_end_offset };
                let committed = leader.committed_end_offset(own_end_offset, log_end_offset, &self.settings, context);
                self.set_high_watermark(self.high_watermark.max(committed), effects);
            }
            Role::Followed(follower) => {
                let leaders_start = follower.leader_log_start_offset;
                if leaders_start > self.log.log_start_offset && leaders_start <= log_end_offset {
                    effects.log_start_offset = Some(leaders_start);
                }
                let known = follower.leader_high_watermark.min(log_end_offset);
                self.set_high_watermark(self.high_watermark.max(known), effects);
            }
            Role::Led(_) | Role::Failed | Role::Stopped | Role::Deleted => {}
        }
    }

    fn set_high_watermark(&mut self, high_watermark: Offset, effects: &mut Effects) {
        if high_watermark != self.high_watermark {
            self.high_watermark = high_watermark;
            effects.high_watermark = Some(high_watermark);
        }
    }
}

/// The leader's side of Produce.
impl PartitionCore {
    /// Checks that records may be appended, and returns the leader epoch. `expected_epoch` is the leader epoch in which
    /// a coordinator created the records.
    ///
    /// # Errors
    /// Those of [`Published::check_leader`]; `NotLeader` for another epoch than expected; `NotEnoughReplicas` for
    /// `acks=all`.
    pub fn check_append(&self, expected_epoch: Option<LeaderEpoch>, acks: Acks) -> Result<LeaderEpoch, AccessError> {
        let published = self.published();
        let leader_epoch = published.check_leader(-1)?;
        if expected_epoch.is_some_and(|expected| expected != leader_epoch) {
            return Err(AccessError::NotLeader);
        }
        if acks == Acks::All && !published.has_enough_in_sync {
            return Err(AccessError::NotEnoughReplicas);
        }
        Ok(leader_epoch)
    }

    /// The gap that the batch of an idempotent producer would leave. `last` is the log's `last_sequence` of the producer.
    pub fn gap_before(&self, writer: TransactionalWriter, last: Option<(ProducerEpoch, i32)>) -> Option<SequenceGap> {
        batch_order::leaves_gap(writer, last).then(|| SequenceGap {
            expected: batch_order::expected(writer, last),
            leader_epoch: self.leader_epoch,
            has_previous_leader: matches!(&self.role, Role::Led(leader) if leader.has_predecessor),
        })
    }

    /// The condition for acknowledging records that end at `end_offset`; `None` if they can be acknowledged now. Call
    /// it after [`PartitionCore::on_log`], under the same append lock. A duplicate waits too, because its first append
    /// may not be safe yet.
    pub fn acknowledgement(&self, acks: Acks, end_offset: Offset) -> Option<AckWait> {
        let must_flush = self.log.flushed < end_offset && (self.settings.counts_flushed() || self.is_sync_due());
        let flushed = (acks != Acks::None && must_flush).then_some(end_offset);
        let high_watermark = (acks == Acks::All && self.high_watermark < end_offset).then_some(end_offset);

        // After a resignation during the append, the wait ends at once, with an error.
        let waits = flushed.is_some() || high_watermark.is_some() || self.has_resigned;
        waits.then_some(AckWait {
            leader_epoch: self.leader_epoch,
            high_watermark,
            flushed,
            needs_in_sync: high_watermark.is_some(),
        })
    }
}

/// The follower's side of replication.
impl PartitionCore {
    /// The next fetch, and the broker to send it to. `None` while this broker does not follow another, and while
    /// `flush.messages=1` holds back records that are not on stable storage: a fetch says that this replica has them.
    pub fn next_fetch(&self, context: &Context<'_>) -> Option<(i32, FollowerFetch)> {
        let Role::Followed(Follower { leader, .. }) = self.role else { return None };
        let is_held_back = self.settings.counts_flushed() && self.log.flushed < self.log.log_end_offset;
        if leader < 0 || is_held_back {
            return None;
        }

        let fetch = FollowerFetch {
            replica_id: self.local,
            broker_epoch: context.broker_epoch,
            leader_epoch: self.leader_epoch,
            fetch_offset: self.log.log_end_offset,
            last_fetched_epoch: self.log.last_epoch,
            log_start_offset: self.log.log_start_offset,
            cleaned: self.log.cleaned,
        };
        Some((leader, fetch))
    }

    /// Whether the follower's throttle may delay its next fetch: the leader has committed records that this follower
    /// lacks, or has not responded yet. A leader that waits for this follower reports no such records.
    pub fn lags(&self) -> bool {
        let Role::Followed(follower) = &self.role else { return false };
        !follower.has_admitted_fetch && !(0..=self.log.log_end_offset).contains(&follower.leader_high_watermark)
    }

    /// Sets whether a fetch has passed the follower's throttle. That fetch may make the leader wait for this follower,
    /// so it is repeated without delay if the connection breaks. [`PartitionCore::on_fetch_response`] resets this.
    pub fn set_fetch_admitted(&mut self, is_admitted: bool) {
        if let Role::Followed(follower) = &mut self.role {
            follower.has_admitted_fetch = is_admitted;
        }
    }

    /// The number of committed records that this follower lacks, as of the leader's last response.
    pub fn lag(&self) -> i64 {
        let Role::Followed(follower) = &self.role else { return 0 };
        (follower.leader_high_watermark - self.log.log_end_offset).max(0)
    }

    /// A copy of another replica's log has replaced this one. Its records are committed up to `high_watermark`.
    pub fn on_rebuilt(&mut self, log: LogPosition, high_watermark: Offset) {
        self.log = log;
        self.high_watermark = high_watermark.clamp(log.log_start_offset, log.log_end_offset);
        self.cleaned_everywhere = 0;
    }

    /// Handles the leader's response. `is_stale` says that the log may be older than this replica has reported, and
    /// `epoch_end` is the log's `end_offset_for_epoch`. Returns the action for the batches. Returns `None`, and changes
    /// nothing, if the response was read for another position or leader epoch. Report the log with
    /// [`PartitionCore::on_log`] after the action.
    pub fn on_fetch_response<B>(
        &mut self,
        fetched: FetchedPartition<B>,
        is_stale: bool,
        epoch_end: impl FnOnce(LeaderEpoch) -> Option<EpochEndOffset>,
        context: &Context<'_>,
    ) -> (Option<(FollowerAction, B)>, Effects) {
        let mut effects = Effects::default();
        let leader_epoch = self.leader_epoch;
        let log = self.log;
        let position =
            FetchPosition { leader_epoch, fetch_offset: log.log_end_offset, last_fetched_epoch: log.last_epoch };
        let Role::Followed(follower) = &mut self.role else { return (None, effects) };
        let Some((outcome, batches)) = fetched.open(position) else { return (None, effects) };

        if let FetchOutcome::Records { cleaned_everywhere, .. } = outcome {
            self.cleaned_everywhere = cleaned_everywhere.min(log.log_end_offset);
        }
        let action = follower.on_response(leader_epoch, &log, (&outcome, is_stale), epoch_end);
        if action == FollowerAction::None {
            self.advance(context, &mut effects);
        }
        (Some((action, batches)), effects)
    }
}

#[cfg(test)]
mod tests;
