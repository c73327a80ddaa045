//! A partition of a mirrored topic. Until it has a stop offset, its leader appends only the source's batches.
//!
//! The log learns the [`MirrorPhase`] under the append lock, from the same metadata as its leader epoch. The stop raises that epoch,
//! so no replica gets a record after the stop offset before it knows that offset. [`crate::mirroring`] moves the log start.
//!
//! | subject | rule |
//! |---|---|
//! | clients | During the cutover, Produce returns `NOT_ENOUGH_REPLICAS` and AddPartitionsToTxn returns `COORDINATOR_LOAD_IN_PROGRESS`. Java and librdkafka retry both. |
//! | ordering | A later batch does not overtake one that was rejected during the cutover. |
//! | producer ids | The log discards the state of the source's producers when an append or a replay reaches the stop offset. If the log ends at that offset, a clean shutdown writes an empty producer snapshot for Kafka. |
//! | formats 0 and 1 | A message in format 0 or 1 never begins a leader epoch. A follower whose log has no leader epoch truncates it to the stop offset. |
//! | gaps | Offset gaps are always inside a segment, never between segments, and reads and log recovery accept them there. `milena repair` reports them as losses if the copy was never compacted. |
//! | retention | `retention.*` is disabled until the cutover. Compaction continues. Local retention continues, but keeps the last batch for comparison. |
//! | log start offset | A tiered log commits a new log start offset to the cluster metadata before it applies that offset. |
//!
//! After `--stop --force`, a replica may have uncommitted mirrored records beyond the cutover offset. If it becomes the
//! leader, it recognizes them by their leader epoch, and truncates them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use milena_metadata::image::MetadataImage;
use milena_metadata::mirror::MirrorState;
use milena_partition_core::{FollowerFetch, ReadPosition};
use milena_protocol::control_record::TransactionResult;
use milena_protocol::types::{NO_LEADER_EPOCH, ProducerEpoch, ProducerId};
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::leader_epochs::EpochEndOffset;
use milena_storage::{
    AppendError, AppendInfo, Log, LogConfig, LogReader, MirrorPhase, Reason, Replicated, StorageError,
};
use uuid::Uuid;

use super::{AccessError, Acks, AppendFailure, Partition, PartitionError};
use crate::metrics::traffic::Counted;

/// The states in which a leader copies.
const COPYING: [MirrorState; 3] = [MirrorState::Mirroring, MirrorState::Stopping, MirrorState::Ending];

/// What a leader remembers about its mirror. It changes under the append lock.
#[derive(Debug, Default)]
pub(super) struct Mirrored {
    /// The leader epoch in which the copy has ended.
    ended_in: Option<LeaderEpoch>,
    /// This broker is elected, but leads only after [`Partition::truncate_to_lead`].
    awaits_truncation: bool,
}

/// The mirror phase of a partition in this metadata.
pub(in crate::replica) fn mirror_phase(image: &MetadataImage, topic_id: Uuid, index: i32) -> MirrorPhase {
    if image.mirrors.refuses_writes(topic_id, index).is_some() {
        return MirrorPhase::Copying;
    }
    image.mirrors.partition(topic_id, index).stop_offset.map_or(MirrorPhase::None, MirrorPhase::Stopped)
}

/// A topic's configuration for one of its partitions. Only a mirrored partition gets a copy of its own.
pub(in crate::replica) fn in_phase(config: &Arc<LogConfig>, mirror: MirrorPhase) -> Arc<LogConfig> {
    if config.mirror == mirror { Arc::clone(config) } else { Arc::new(LogConfig { mirror, ..(**config).clone() }) }
}

impl Partition {
    /// Appends the source's batches in this leader epoch, and returns the new log end. It may append only the first
    /// batches. There may be a gap between `at` and the first batch.
    ///
    /// # Errors
    /// `UnexpectedAppendOffset` if the log does not end at `at`, or the first batch begins below it; `Validation` for a
    /// wrong checksum or order; `NotEnoughReplicas`, `NotLeader`, `NotCopying`, and disk errors. Nothing was appended.
    pub async fn append_mirrored(
        &self,
        leader_epoch: LeaderEpoch,
        at: Offset,
        mut records: BytesMut,
        now: Timestamp,
    ) -> Result<Offset, AppendFailure> {
        let validator = self.validator(&records).await;
        let bytes = &mut records[..];
        let stamped = validator.run(move |_| Replicated::stamped(bytes, leader_epoch)).map_err(AppendError::from)?;
        let (mut log, _) = self.lock_to_append(Some(leader_epoch), Acks::All).await?;
        self.check_mirror(leader_epoch, &COPYING)?;

        self.predict_write(&log, stamped.records(), now);
        let result = self.write(|| log.append_mirrored(&stamped, at, leader_epoch, now)).await;
        Ok(self.on_mirrored(&mut log, result)?)
    }

    /// Commits the transactions of these producers that are still open, for an undelete. May be repeated.
    ///
    /// # Errors
    /// As [`Partition::abort_mirrored_transactions`].
    pub async fn commit_mirrored_transactions(
        &self,
        leader_epoch: LeaderEpoch,
        producers: &[(ProducerId, ProducerEpoch)],
        now: Timestamp,
    ) -> Result<(), AppendFailure> {
        let (mut log, _) = self.lock_to_append(Some(leader_epoch), Acks::Leader).await?;
        let mut open = log.open_transactions();
        open.retain(|(producer_id, producer_epoch, _)| producers.contains(&(*producer_id, *producer_epoch)));
        if open.is_empty() {
            return Ok(());
        }
        self.core.lock().check_append(Some(leader_epoch), Acks::All)?;
        self.check_mirror(leader_epoch, &[MirrorState::Forced])?;

        let result = self.write(|| log.end_transactions(&open, TransactionResult::Commit, leader_epoch, now)).await;
        self.on_mirrored(&mut log, result)?;
        Ok(())
    }

    /// Aborts the open transactions of a forced cut-over, and returns them as [`Partition::open_transactions`] does.
    ///
    /// # Errors
    /// `NotCopying` unless the cut-over is forced; `NotEnoughReplicas`, `NotLeader`, and disk errors.
    pub async fn abort_mirrored_transactions(
        &self,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<Vec<(ProducerId, ProducerEpoch, Offset)>, AppendFailure> {
        let (mut log, _) = self.lock_to_append(Some(leader_epoch), Acks::Leader).await?;
        let open = log.open_transactions();
        if open.is_empty() {
            return Ok(open);
        }
        self.core.lock().check_append(Some(leader_epoch), Acks::All)?;
        self.check_mirror(leader_epoch, &[MirrorState::Forced])?;

        let result = self.write(|| log.abort_open_transactions(leader_epoch, now)).await;
        self.on_mirrored(&mut log, result)?;
        Ok(open)
    }

    /// Ends the copy in this leader epoch, and returns the log end. `None` while a transaction is open. May be repeated.
    ///
    /// # Errors
    /// `NotLeader`; `NotCopying` unless the topic is in the state `Ending` or `Forced`.
    pub async fn end_mirror(&self, leader_epoch: LeaderEpoch) -> Result<Option<Offset>, PartitionError> {
        let (log, _) = self.lock_to_append(Some(leader_epoch), Acks::Leader).await?;
        if !matches!(self.mirror_state(), Some(MirrorState::Ending | MirrorState::Forced)) {
            return Err(AccessError::NotCopying.into());
        }
        if !log.open_transactions().is_empty() {
            return Ok(None);
        }
        self.mirrored.lock().ended_in = Some(leader_epoch);
        Ok(Some(log.log_end_offset()))
    }

    /// The producer, its epoch and the first offset of each open transaction, committed or not.
    pub async fn open_transactions(&self) -> Vec<(ProducerId, ProducerEpoch, Offset)> {
        self.lock().await.open_transactions()
    }

    /// As [`Log::last_aborts`].
    ///
    /// # Errors
    /// Disk errors.
    pub async fn last_aborts(&self) -> Result<(Offset, Offset), PartitionError> {
        self.with_log(|log| self.read(|_| log.last_aborts())).await
    }

    /// The last batch of the log, committed or not. `None` if the log on this disk has no record.
    ///
    /// # Errors
    /// Disk errors.
    pub async fn last_batch(&self) -> Result<Option<Bytes>, PartitionError> {
        self.with_log(|_| self.read(LogReader::last_batch)).await
    }

    /// Whether clients may change the log. Appends check this again under the append lock.
    ///
    /// # Errors
    /// `Mirrored`, or `MirrorStopping` during the cut-over.
    pub fn check_writable(&self) -> Result<(), AccessError> {
        if self.config.load().mirror == MirrorPhase::Copying { Err(self.client_write_error()) } else { Ok(()) }
    }

    /// Whether consumers may see the log and its offsets.
    ///
    /// # Errors
    /// `Restoring` until the partition's restore has finished.
    pub fn check_readable(&self) -> Result<(), AccessError> {
        let is_restoring = self.config.load().mirror == MirrorPhase::Copying
            && self.host.newest_image().mirrors.restore_id(self.topic_id).is_some();
        if is_restoring { Err(AccessError::Restoring) } else { Ok(()) }
    }

    fn client_write_error(&self) -> AccessError {
        match self.mirror_state() {
            Some(MirrorState::Mirroring | MirrorState::Paused | MirrorState::Failed) => AccessError::Mirrored,
            // Without a state, the log is about to receive its stop offset.
            Some(MirrorState::Stopping | MirrorState::Ending | MirrorState::Forced | MirrorState::Stopped) | None => {
                AccessError::MirrorStopping
            }
        }
    }

    /// Whether a batch that does not come from the source may be appended.
    pub(super) fn admit(&self, log: &Log) -> Result<(), AccessError> {
        match log.config().mirror {
            MirrorPhase::None | MirrorPhase::Stopped(_) => Ok(()),
            MirrorPhase::Copying => Err(self.client_write_error()),
        }
    }

    /// The state of its topic, while the log and the newest metadata both lack a stop offset.
    fn mirror_state(&self) -> Option<MirrorState> {
        let state = self.host.newest_image().mirrors.refuses_writes(self.topic_id, self.topic_partition.partition);
        state.filter(|_| self.config.load().mirror == MirrorPhase::Copying)
    }

    fn check_mirror(&self, leader_epoch: LeaderEpoch, states: &[MirrorState]) -> Result<(), AccessError> {
        let has_ended = self.mirrored.lock().ended_in == Some(leader_epoch);
        let is_allowed = !has_ended && self.mirror_state().is_some_and(|state| states.contains(&state));
        if is_allowed { Ok(()) } else { Err(AccessError::NotCopying) }
    }

    fn on_mirrored(&self, log: &mut Log, result: Result<AppendInfo, AppendError>) -> Result<Offset, AppendError> {
        let info = self.on_appended(log, result)?;
        self.count(Counted::MessagesIn, u64::try_from(info.records).unwrap_or(0));
        self.count(Counted::BytesIn, info.bytes as u64);
        Ok(info.log_end_offset)
    }

    /// Whether this broker leads in this epoch, and its topic is in a state in which leaders copy.
    pub(crate) fn check_copying(&self, leader_epoch: LeaderEpoch) -> Result<(), AccessError> {
        if self.published().check_leader(-1)? != leader_epoch {
            return Err(AccessError::NotLeader);
        }
        self.mirror_state().filter(|state| COPYING.contains(state)).map(drop).ok_or(AccessError::NotCopying)
    }

    /// Whether the copy may restart at another offset: neither the disk nor the tier has a record.
    pub(crate) fn check_mirror_is_empty(&self, leader_epoch: LeaderEpoch) -> Result<(), AccessError> {
        self.check_copying(leader_epoch)?;
        self.check_mirror(leader_epoch, &COPYING)?;
        let is_empty = self.reader.log_start_offset() == self.reader.log_end_offset()
            && self.tier().is_none_or(|tier| tier.start == tier.end());
        if is_empty { Ok(()) } else { Err(AccessError::OffsetOutOfRange) }
    }

    /// Moves the start and the end of an empty log to `offset`.
    pub(crate) async fn move_empty_mirror(
        &self,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        let start = |log: &mut Log| -> Result<(), PartitionError> {
            self.check_mirror_is_empty(leader_epoch)?;
            if offset != log.log_end_offset() {
                self.start_at(log, offset, now, write_checkpoints)?;
                log.start_leader_epoch(leader_epoch)?;
            }
            Ok(())
        };
        self.with_log(start).await?;
        self.notify_log_start();
        Ok(())
    }

    /// Quarantines the records below `end`, and raises the log start to it.
    pub(crate) async fn quarantine_mirrored(
        &self,
        leader_epoch: LeaderEpoch,
        end: Offset,
        now: Timestamp,
        reason: Reason,
    ) -> Result<(), PartitionError> {
        let quarantine = |log: &mut Log| -> Result<(), PartitionError> {
            self.check_copying(leader_epoch)?;
            Ok(log.raise_start_and_quarantine(end, now, reason)?)
        };
        self.with_log(quarantine).await?;
        self.directory().note_quarantined();
        self.notify_log_start();
        Ok(())
    }

    /// Sets the log's mirror phase. Call it under the append lock, before the same metadata is applied to the core.
    pub(super) fn follow_mirror(&self, log: &mut Log, image: &MetadataImage) {
        let phase = mirror_phase(image, self.topic_id, self.topic_partition.partition);
        if phase != log.config().mirror {
            let config = in_phase(log.config(), phase);
            self.config.store(Arc::clone(&config));
            log.set_config(config);
        }
    }

    /// The stop offset, if the log has records of the source beyond it. An earlier leader has copied them, and they were not
    /// committed before a forced cut-over.
    pub(super) fn passed_stop_offset(&self, log: &Log, image: &MetadataImage) -> Option<Offset> {
        let mirrored = image.mirrors.partition(self.topic_id, self.topic_partition.partition);
        let (offset, epoch) = mirrored.stop_offset.zip(mirrored.stop_epoch)?;
        let is_uncommitted = (self.high_watermark()..log.log_end_offset()).contains(&offset);
        (is_uncommitted && log.position().last_epoch <= epoch).then_some(offset)
    }

    /// Returns the previous value. Call it under the append lock.
    pub(super) fn set_awaits_truncation(&self, awaits_truncation: bool) -> bool {
        let before = std::mem::replace(&mut self.mirrored.lock().awaits_truncation, awaits_truncation);
        self.host.has_pending_truncations.fetch_or(awaits_truncation, Ordering::AcqRel);
        before
    }

    /// Truncates the log of an elected replica that has the source's records beyond the stop offset, and then leads.
    /// Otherwise clients would encounter the source's producer ids and open transactions. Blocks. For
    /// `write_checkpoints`, see [`Partition::truncate_to`].
    ///
    /// # Errors
    /// Disk errors. Maintenance tries again.
    pub fn truncate_to_lead(
        &self,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if !self.mirrored.lock().awaits_truncation {
            return Ok(());
        }
        // This attempt may fail, or come before the metadata is published.
        self.host.has_pending_truncations.store(true, Ordering::Release);
        self.with_log_blocking(|log| {
            let image = self.host.image();
            let is_current = image.offset >= self.metadata_offset.load(Ordering::Relaxed);
            let registration = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
            let Some(registration) = registration.filter(|it| it.leader == self.host.id && is_current) else {
                return Ok(());
            };

            if let Some(offset) = self.passed_stop_offset(log, &image) {
                let (name, end) = (&self.topic_partition, log.log_end_offset());
                self.truncate(log, offset, now, write_checkpoints)?;
                self.on_log_changed(log);
                tracing::info!(
                    target: "kafka.log.LogManager",
                    "Truncated {name} from offset {end} to {offset}, because mirroring from the source cluster \
                     stopped at offset {offset}. The removed records were not committed in this cluster"
                );
            }
            self.lead_or_follow(log, registration, &image)?;
            self.host.unreported.add([self.topic_id]);
            self.host.caught_up.send_replace(());
            Ok(())
        })
    }

    /// Makes a follower truncate to the stop offset if it has messages of formats 0 and 1 after it. These have no
    /// leader epoch that could show the divergence. Below the stop offset, all replicas have the source's records.
    pub(super) fn diverges_at_stop(&self, log: &Log, fetch: &FollowerFetch) -> Option<ReadPosition> {
        let end_offset = log.config().mirror.stop_offset()?;
        let diverges = fetch.last_fetched_epoch == NO_LEADER_EPOCH
            && fetch.fetch_offset > end_offset.max(fetch.log_start_offset)
            && self.check_leader(fetch.leader_epoch).is_ok();
        diverges.then_some(ReadPosition::Diverges(EpochEndOffset { leader_epoch: 0, end_offset }))
    }
}
