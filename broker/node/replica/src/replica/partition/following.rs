//! The follower's side of a partition: which fetch it sends, and how it applies the response to its log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_integrity::Integrity;
use milena_partition_core::{
    FetchOutcome, FetchPosition, FetchedBatches, FetchedPartition, FollowerAction, FollowerFetch,
};
use milena_protocol::{Offset, Timestamp};
use milena_storage::leader_epochs::EpochEndOffset;
use milena_storage::{AppendError, Log, Replicated, StorageError};

use super::{AccessError, AppendFailure, Partition, PartitionError, invariants};
use crate::env::{self, FewTasks};

/// A leader's response for one partition.
#[derive(Debug, Clone, Copy)]
pub enum LeaderResponse<'a> {
    /// Batches from the end of this log on, perhaps none.
    Records {
        /// The batches as the leader stores them. The last one may be incomplete.
        records: &'a [u8],
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's first offset.
        log_start_offset: Offset,
        /// The leader's log has no batch from the fetch offset up to this one.
        gap_end: Offset,
        /// All replicas have compacted their logs up to this offset.
        cleaned_everywhere: Offset,
    },
    /// The logs diverge, or the leader does not have the fetch offset.
    Other(FetchOutcome),
}

/// Whether a leader's response was of use to the follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseEffect {
    /// The response was applied, or dropped as outdated.
    Handled,
    /// The response could not be applied, and the next fetch would get it again.
    NoProgress,
}

/// A leader's response whose batches are validated.
struct ValidatedResponse<'a> {
    outcome: FetchOutcome,
    batches: Option<Replicated<'a>>,
    /// Whether `outcome` has a lower log start than the leader sent, because the tier lacks the records between them.
    is_start_held_back: bool,
}

/// While this exists, checkpoints list the recovery point that the partition will have after a truncation. So the first truncation
/// of a response writes the checkpoint for all of them. If no truncation follows, the checkpoint is too low until it is next written,
/// as it is after any sync.
#[derive(Debug)]
pub struct ExpectedTruncation(Arc<Partition>);

impl Drop for ExpectedTruncation {
    fn drop(&mut self) {
        self.0.expected_truncation.store(Offset::MAX, Ordering::SeqCst);
    }
}

impl Partition {
    /// The leader's id and the fetch to send to it. Returns `None` while this replica is not a follower, must sync
    /// before it reports its position, waits for a rebuild, is in a hung log dir, or must stay out of the ISR.
    pub fn next_fetch(&self) -> Option<(i32, FollowerFetch)> {
        let waits = self.repair_state.is_paused.load(Ordering::SeqCst);
        // Kafka's controller would add a replica to the ISR although it cannot elect it, and would then elect no other
        // replica.
        let stays_out =
            |it: &Integrity| !it.may_replicate() || (it.lacks_records() && self.host.newest_image().is_joined());
        if waits || self.progress().hangs() || self.host.integrity.of(self.id(), stays_out) {
            return None;
        }
        self.host.with_context(|context| self.core.lock().next_fetch(context))
    }

    /// Whether the follower's throttle may delay the next fetch.
    pub fn lags(&self) -> bool {
        self.core.lock().lags()
    }

    /// Sets whether a fetch has passed the follower's throttle, and has no response yet.
    pub fn set_fetch_admitted(&self, is_admitted: bool) {
        self.core.lock().set_fetch_admitted(is_admitted);
    }

    /// How many committed records this follower lacks.
    pub fn lag(&self) -> i64 {
        self.core.lock().lag()
    }

    /// Schedules a fetch, which tells the leader how far this follower has compacted its log.
    pub fn report_compaction(&self) {
        self.host.following.mark_due(self);
    }

    /// Whether an append of these batches would wait for a sync. Returns `None` if the append lock is busy.
    pub fn expects_sync_for(&self, records: &[u8], now: Timestamp) -> Option<bool> {
        self.log.try_lock().ok().map(|log| !records.is_empty() && log.expects_sync_for(records, now))
    }

    /// Call it when the leader responds that the two logs diverge after the end of this epoch.
    pub fn expect_truncation(self: &Arc<Self>, leaders: EpochEndOffset) -> ExpectedTruncation {
        let own_end = self.reader.end_offset_for_epoch(leaders.leader_epoch).map_or(Offset::MAX, |own| own.end_offset);
        self.expected_truncation.store(leaders.end_offset.min(own_end).max(0), Ordering::SeqCst);
        ExpectedTruncation(Arc::clone(self))
    }

    /// The recovery point, or the lower offset of an [`ExpectedTruncation`].
    #[expect(clippy::unnecessary_wraps, reason = "other checkpoints omit some partitions")]
    pub(crate) fn recovery_point_to_checkpoint(&self) -> Option<Offset> {
        let limit = self.expected_truncation.load(Ordering::SeqCst);
        Some(self.recovery_point().min(limit))
    }

    /// Applies a response that the leader read at the position `read_for`. The response is dropped unless this log ends
    /// there. For `write_checkpoints`, see [`Partition::truncate_to`].
    ///
    /// # Errors
    /// Nothing was appended: the records are corrupt, the write failed, or the partition must wait
    /// (`OffsetNotAvailable`).
    pub async fn on_fetch_response(
        &self,
        read_for: FetchPosition,
        response: LeaderResponse<'_>,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<ResponseEffect, AppendFailure> {
        let ValidatedResponse { outcome, batches, is_start_held_back } = self.validate_response(read_for, response)?;
        let has_only_offsets = matches!(outcome, FetchOutcome::Records { batches: None, .. });
        let fetched = FetchedPartition::new(read_for, outcome, batches);

        let mut log = self.lock().await;
        if self.is_offline() {
            return Err(AccessError::Offline.into());
        }

        let is_stale = self.host.integrity.of(self.id(), |it| it.stale.is_some());
        let mut decision = None;
        self.decide(&mut log, |core, context| {
            let epoch_end = |epoch| self.reader.end_offset_for_epoch(epoch);
            let effects;
            (decision, effects) = core.on_fetch_response(fetched, is_stale, epoch_end, context);
            effects
        });
        let Some((action, batches)) = decision else { return Ok(ResponseEffect::Handled) };
        invariants::check_response(read_for.fetch_offset, log.log_end_offset())
            .map_err(|broken| self.on_broken_invariant(&broken))?;

        if let Some(restart) = self.restart_instead_of(action)? {
            self.modify_log_blocking(&mut log, |log| {
                if matches!(action, FollowerAction::TruncateTo(_)) && self.has_missed_election(log) {
                    self.truncate(log, log.log_start_offset(), now, &write_checkpoints)?;
                }
                self.restart(log, restart, now, write_checkpoints)
            })?;
            return Ok(ResponseEffect::Handled);
        }

        match action {
            // The leader responds at once until this log starts where the leader's log starts.
            FollowerAction::None if is_start_held_back => return Err(AccessError::OffsetNotAvailable.into()),
            FollowerAction::None if has_only_offsets => {}
            FollowerAction::None => return Ok(ResponseEffect::NoProgress),
            FollowerAction::Append => self.append_checked(&mut log, batches.as_ref(), now).await?,
            FollowerAction::TruncateTo(offset) if self.diverges_at(&log, offset, outcome) => {
                self.on_divergence(&mut log, offset, now, write_checkpoints)?;
            }
            FollowerAction::TruncateTo(offset) => self.truncate_to_leader(&mut log, offset, now, write_checkpoints)?,
            FollowerAction::StartAt(offset) => {
                self.modify_log_blocking(&mut log, |log| self.start_at(log, offset, now, write_checkpoints))?;
            }
            FollowerAction::StartAtAndAppend(offset) => {
                self.modify_log_blocking(&mut log, |log| self.start_at(log, offset, now, write_checkpoints))?;
                self.append_checked(&mut log, batches.as_ref(), now).await?;
            }
        }
        Ok(ResponseEffect::Handled)
    }

    /// Validates the batches without the append lock. If the leader truncated its log while it sent them, they are invalid.
    fn validate_response<'a>(
        &self,
        read_for: FetchPosition,
        response: LeaderResponse<'a>,
    ) -> Result<ValidatedResponse<'a>, AppendFailure> {
        match response {
            LeaderResponse::Other(outcome) => {
                Ok(ValidatedResponse { outcome, batches: None, is_start_held_back: false })
            }
            LeaderResponse::Records {
                records,
                high_watermark,
                log_start_offset: leaders_start,
                gap_end,
                cleaned_everywhere,
            } => {
                let log_start_offset = self.start_to_follow(leaders_start, read_for.fetch_offset)?;
                let is_start_held_back = log_start_offset < leaders_start;

                let replicated = self
                    .urgent_validator(records, FewTasks::OfReplication)
                    .run(|_| Replicated::new(records))
                    .map_err(AppendError::from)?;
                let batches = FetchedBatches::of(&replicated);
                let outcome =
                    FetchOutcome::Records { batches, high_watermark, log_start_offset, gap_end, cleaned_everywhere };
                Ok(ValidatedResponse { outcome, batches: Some(replicated), is_start_held_back })
            }
        }
    }

    /// Handles a log that has diverged at `offset`: it waits for a rebuild, is copied again, or is truncated.
    fn on_divergence(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        // Kafka does not serve the requests of a rebuild.
        if !self.host.newest_image().is_joined() {
            self.diverge();
            return Ok(());
        }

        if self.must_copy_whole_log(offset)? {
            self.modify_log_blocking(log, |log| self.quarantine_log(log, offset, now, write_checkpoints))
        } else {
            self.modify_log_blocking(log, |log| self.truncate(log, offset, now, write_checkpoints))
        }
    }

    fn truncate_to_leader(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        let end = self.reader.log_end_offset();
        if offset < end {
            let name = &self.topic_partition;
            tracing::info!(
                target: "kafka.server.ReplicaFetcherThread",
                "Truncating {name} from offset {end} to {offset}, where its log diverges from the leader's"
            );
        }
        self.modify_log_blocking(log, |log| self.truncate(log, offset, now, write_checkpoints))
    }

    /// Runs a change that blocks for the disk. The caller holds the append lock.
    fn modify_log_blocking(
        &self,
        log: &mut Log,
        change: impl FnOnce(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        match env::blocking(FewTasks::OfReplication, || self.modify_log(log, change)) {
            // A retry would fail again. The repair begins when the replica is offline.
            Err(StorageError::Corrupt(corruption)) => Err(self.on_corruption(&corruption)),
            changed => Ok(changed?),
        }
    }

    async fn append_checked(
        &self,
        log: &mut Log,
        replicated: Option<&Replicated<'_>>,
        now: Timestamp,
    ) -> Result<(), AppendFailure> {
        let Some(replicated) = replicated else { return Ok(()) };

        self.predict_write(log, replicated.records(), now);
        let result = self.write(|| log.append_replicated(replicated, now)).await;
        match &result {
            Ok(info) => {
                self.host.traffic.replication_bytes_in.add(info.bytes as u64);
                self.note_space_available();
            }
            Err(AppendError::DiskFull(error)) => self.note_full(error),
            Err(AppendError::Corrupt(corruption)) => _ = self.on_corruption(corruption),
            Err(_) => {}
        }

        self.on_log_changed(log);
        self.request_write_back(log);
        result?;
        Ok(())
    }
}
