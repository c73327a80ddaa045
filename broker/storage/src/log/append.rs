//! Appends to a log: one batch from a client or a coordinator, or batches as the leader stored them.
//!
//! The batch is validated first, which needs no log ([`Prepared`]). The append then checks the producer's sequence, assigns the offset and writes the batch with one
//! call; it touches the disk otherwise only when a segment is full. A failed append leaves no trace: on a full disk the
//! partial batch is cut off, and a broken disk takes the log offline. Source: `UnifiedLog.append`,
//! `analyzeAndValidateProducerState`, `maybeRoll`.

use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::record_batch::{BatchHeader, BatchView, batches};
use milena_protocol::types::{
    LeaderEpoch, NO_LEADER_EPOCH, NO_TIMESTAMP, Offset, ProducerId, Timestamp, TopicPartition,
};

use super::Log;
use crate::append_origin::AppendOrigin;
use crate::checkpoint::PARTITION_METADATA;
use crate::disk::without_waiting;
use crate::error::{AppendError, DiskError, ProducerStateError, ReadError, UnexpectedAppendOffset};
use crate::log_config::{LogConfig, MirrorPhase};
use crate::producer_state::{Checked, EndTxn};
use crate::replay::{self, end_txn_of};
use crate::segment::{Segment, WIDE_GAP};
use crate::sync::sync_file;
use crate::transaction_index::AbortedTransaction;
use crate::validate::{self, ValidateConfig, Validated, ValidationError};
use crate::verification::{TransactionalWriter, Verification, VerificationGuard};

/// A batch that has been validated, or the reason why it is refused. Making it needs no append lock.
#[derive(Debug)]
pub struct Prepared {
    records: BytesMut,
    validated: Result<Validated, ValidationError>,
    origin: AppendOrigin,
    now: Timestamp,
}

/// Batches that a follower has fetched, checked. Making it needs no append lock.
#[derive(Debug)]
pub struct Replicated<'a> {
    pub(super) records: &'a [u8],
    pub(super) headers: Vec<BatchHeader>,
}

impl<'a> Replicated<'a> {
    /// Check batches as their leader stored them. A trailing partial batch is left out, and so are batches that might not fit into
    /// one segment with the first: the follower fetches them again.
    ///
    /// # Errors
    /// A checksum or the order of the offsets is wrong.
    pub fn new(records: &'a [u8]) -> Result<Self, ValidationError> {
        let (mut headers, mut whole_bytes) = validate::check_replicated(records)?;
        let first_offset = headers.first().map_or(0, |header| header.base_offset);
        let near = headers.partition_point(|header| header.last_offset().saturating_sub(first_offset) < WIDE_GAP);
        for header in headers.drain(near.max(1).min(headers.len())..) {
            whole_bytes -= header.size_in_bytes();
        }
        Ok(Self { records: records.get(..whole_bytes).unwrap_or_default(), headers })
    }

    /// The whole batches.
    pub fn records(&self) -> &[u8] {
        self.records
    }

    /// The offset of the first record; `None` without a whole batch.
    pub fn first_offset(&self) -> Option<Offset> {
        self.headers.first().map(|header| header.base_offset)
    }

    /// The largest leader epoch; `None` without a whole batch.
    pub fn newest_epoch(&self) -> Option<LeaderEpoch> {
        self.headers.iter().map(|header| header.leader_epoch).max()
    }

    /// Whether an offset between the first batch's first and the last batch's last has no record.
    pub fn has_gap(&self) -> bool {
        let (Some(first), Some(last)) = (self.headers.first(), self.headers.last()) else { return false };
        let records: i64 = self.headers.iter().map(|header| i64::from(header.records_count)).sum();
        records < last.next_offset().saturating_sub(first.base_offset)
    }
}

impl Prepared {
    /// Validate a batch against the configuration of its log. [`Log::append_prepared`] returns the error, so that the caller's own checks can come first.
    pub fn new(
        records: BytesMut,
        topic_partition: &TopicPartition,
        config: &LogConfig,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Prepared {
        Self::inspected(records, &ValidateConfig::new(topic_partition, config), origin, now, None)
    }

    /// As [`Prepared::new`]. If the batch is valid, the `inspector` has seen all its records.
    pub fn inspected(
        mut records: BytesMut,
        config: &ValidateConfig<'_>,
        origin: AppendOrigin,
        now: Timestamp,
        inspector: Option<validate::Inspector<'_>>,
    ) -> Prepared {
        let validated = validate::prepare_inspected(&mut records, config, origin, now, inspector);
        Prepared { records, validated, origin, now }
    }

    /// Shows the records to an `inspector` again.
    ///
    /// # Errors
    /// The batch is invalid.
    pub fn inspect(
        &self,
        config: &ValidateConfig<'_>,
        inspector: validate::Inspector<'_>,
    ) -> Result<(), ValidationError> {
        validate::inspect(&self.records, config, inspector)
    }

    /// Whether the batch has passed the checks that need no log.
    pub fn is_valid(&self) -> bool {
        self.validated.is_ok()
    }

    /// The batch as it will be stored, apart from its offset and leader epoch.
    pub fn records(&self) -> &[u8] {
        &self.records
    }

    /// The header and the origin of a valid batch that belongs to a transaction, or ends one.
    pub fn transactional(&self) -> Option<(BatchHeader, AppendOrigin)> {
        let header = &self.validated.as_ref().ok()?.header;
        header.attributes.is_transactional().then_some((*header, self.origin))
    }

    /// The producer of a valid batch of a client, if it is idempotent.
    pub fn writer(&self) -> Option<TransactionalWriter> {
        let header = &self.validated.as_ref().ok()?.header;
        (self.origin.is_client() && header.has_producer_id()).then(|| TransactionalWriter::of(header))
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// Offset of the first record (of the original batch if `duplicate`); -1 if an old client sent no whole message.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// Largest timestamp of the batch.
    pub max_timestamp: Timestamp,
    /// The broker's time with `LogAppendTime`, or of the original batch if `duplicate`; else -1.
    pub log_append_time: Timestamp,
    /// First offset of the log.
    pub log_start_offset: Offset,
    /// End of the log after the append, exclusive.
    pub log_end_offset: Offset,
    /// The batch was in the log already; nothing was written.
    pub duplicate: bool,
    /// Records appended.
    pub records: i64,
    /// Bytes appended.
    pub bytes: usize,
}

impl Log {
    /// Whether the transaction coordinator must verify a writer before its batch is appended. Returns the guard to append the batch with, or `None` if the
    /// transaction is already open in this log.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`: the batch is refused whatever the coordinator says.
    pub fn begin_verification(
        &mut self,
        writer: TransactionalWriter,
        kind: Verification,
        now: Timestamp,
    ) -> Result<Option<VerificationGuard>, ProducerStateError> {
        self.forget_source_producers();
        self.producers.begin_verification(writer, kind, self.log_end_offset, now)
    }

    /// The first offset of this producer's open transaction.
    pub fn transaction_start(&self, producer_id: ProducerId) -> Option<Offset> {
        self.producers.producer(producer_id)?.current_txn_first_offset
    }

    /// After an unclean election, a leader's log may end below the stop offset of its mirror. The leader must still
    /// accept this cluster's producers, so it forgets those of the source.
    fn forget_source_producers(&mut self) {
        self.producers.advance_to(Offset::MAX);
    }

    /// Whether an append of these batches is expected to wait for a sync: of the topic id, or before a roll. It needs no disk.
    pub fn expects_sync_for(&self, records: &[u8], now: Timestamp) -> bool {
        if self.is_topic_id_unsynced {
            return true;
        }
        let is_unsynced = self.recovery_point < self.log_end_offset || self.unsynced.has_names();
        let roll_syncs = self.is_oldest_name_unsynced || (is_unsynced && self.reader.is_compacted());
        if !roll_syncs {
            return false;
        }

        let timestamp = batches(records).flatten().map(|batch| batch.header().max_timestamp).max();
        let should_roll =
            || self.should_roll(records.len(), timestamp.unwrap_or(NO_TIMESTAMP), self.log_end_offset, now);
        without_waiting(should_roll).unwrap_or(true)
    }

    /// Validate a batch, assign the next offset and append it. `records` is exactly one batch, or what [`AppendOrigin::OldClient`] allows.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_as_leader(
        &mut self,
        records: BytesMut,
        leader_epoch: LeaderEpoch,
        origin: AppendOrigin,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        let prepared = Prepared::new(records, &self.topic_partition, &self.config, origin, now);
        self.append_prepared(prepared, leader_epoch)
    }

    /// Assign the next offset to a validated batch and append it.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_prepared(
        &mut self,
        prepared: Prepared,
        leader_epoch: LeaderEpoch,
    ) -> Result<AppendInfo, AppendError> {
        let Prepared { mut records, validated, origin, now } = prepared;
        let mut validated = match validated {
            Err(ValidationError::NoBatch) if origin == AppendOrigin::OldClient => {
                return Ok(AppendInfo { first_offset: -1, ..self.nothing_appended() });
            }
            validated => validated?,
        };
        if self.is_offline {
            return Err(AppendError::Offline);
        }

        self.forget_source_producers();
        validate::assign_offset_and_epoch(&mut records, &mut validated, self.log_end_offset, leader_epoch);
        let header = validated.header;
        let marker = BatchView::parse(&records).ok().and_then(|batch| end_txn_of(&batch));

        if let Checked::Duplicate(batch) = self.check_producer(&header, marker, origin)? {
            return Ok(AppendInfo {
                first_offset: batch.first_offset(),
                last_offset: batch.last_offset,
                max_timestamp: batch.timestamp,
                log_append_time: batch.timestamp,
                log_start_offset: self.log_start_offset,
                log_end_offset: self.log_end_offset,
                duplicate: true,
                records: 0,
                bytes: 0,
            });
        }

        self.roll_if_needed(records.len(), header.max_timestamp, header.last_offset(), now)?;
        self.write(&records, now)?;
        if let (Some(marker), AppendOrigin::Marker { number: Some(number), .. }) = (marker, origin) {
            self.last_markers.apply(&header, &marker, number);
        }
        self.note_appended([(leader_epoch, header.base_offset)], header.next_offset())?;

        Ok(AppendInfo {
            first_offset: header.base_offset,
            last_offset: header.last_offset(),
            max_timestamp: header.max_timestamp,
            log_append_time: validated.log_append_time,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            duplicate: false,
            records: i64::from(header.records_count),
            bytes: records.len(),
        })
    }

    /// Append batches as their leader stored them; a trailing partial batch is left out. Appends nothing if there is no whole batch.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_as_follower(&mut self, records: &[u8], now: Timestamp) -> Result<AppendInfo, AppendError> {
        if self.is_offline {
            return Err(AppendError::Offline);
        }
        self.append_replicated(&Replicated::new(records)?, now)
    }

    /// As [`Log::append_as_follower`], for batches that are already checked.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_replicated(
        &mut self,
        replicated: &Replicated<'_>,
        now: Timestamp,
    ) -> Result<AppendInfo, AppendError> {
        if self.is_offline {
            return Err(AppendError::Offline);
        }
        let Replicated { records, headers } = replicated;
        let (Some(first), Some(last)) = (headers.first(), headers.last()) else {
            return Ok(self.nothing_appended());
        };
        if first.base_offset < self.log_end_offset {
            let first_offset = first.base_offset;
            let log_end_offset = self.log_end_offset;
            return Err(UnexpectedAppendOffset { first_offset, log_end_offset }.into());
        }

        let max_timestamp = headers.iter().map(|header| header.max_timestamp).max().unwrap_or(NO_TIMESTAMP);
        self.roll_if_needed(records.len(), max_timestamp, last.last_offset(), now)?;
        if i32::try_from(last.last_offset().saturating_sub(self.log_end_offset)).is_err() {
            self.roll_after_gap(first.base_offset, now)?;
        }

        self.write(records, now)?;
        self.note_appended(headers.iter().map(|header| (header.leader_epoch, header.base_offset)), last.next_offset())?;
        Ok(AppendInfo {
            first_offset: first.base_offset,
            last_offset: last.last_offset(),
            max_timestamp,
            records: headers.iter().map(|header| i64::from(header.records_count)).sum(),
            bytes: records.len(),
            ..self.nothing_appended()
        })
    }

    /// Begins a segment after a gap that is too wide for one segment (KAFKA-4451). Recovery accepts such a gap, so the
    /// records before it must be on stable storage: their loss in a power cut would not be noticed.
    fn roll_after_gap(&mut self, base_offset: Offset, now: Timestamp) -> Result<(), AppendError> {
        let synced = self.sync_handle().sync().map_err(|error| self.go_offline(error))?;
        self.on_synced(&synced, now);
        // Nor would the loss of the new segment be noticed, once another one follows it.
        self.begin_segment(base_offset, now)
            .and_then(|()| self.sync_names())
            .and_then(|()| self.write_snapshot())
            .map_err(|error| self.append_error(error))
    }

    fn nothing_appended(&self) -> AppendInfo {
        AppendInfo {
            first_offset: self.log_end_offset,
            last_offset: self.log_end_offset - 1,
            max_timestamp: NO_TIMESTAMP,
            log_append_time: NO_TIMESTAMP,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            duplicate: false,
            records: 0,
            bytes: 0,
        }
    }

    fn check_producer(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndTxn>,
        origin: AppendOrigin,
    ) -> Result<Checked, AppendError> {
        if !header.has_producer_id() {
            return Ok(Checked::New);
        }
        if let Some(marker) = marker {
            let (version, number) = match origin {
                AppendOrigin::Marker { transaction_version, number, .. } => (transaction_version, number),
                _ => (0, None),
            };
            self.producers.check_marker(header, &marker, version)?;
            return Ok(number.map_or(Checked::New, |number| self.last_markers.check(header, &marker, number)));
        }
        if header.attributes.is_control() {
            return Ok(Checked::New);
        }

        match self.producers.check_data(header, origin) {
            Err(ProducerStateError::OutOfOrderSequence(_)) if !self.is_history_complete => {
                self.complete_history().map_err(|error| match error {
                    ReadError::Disk(error) => self.append_error(error),
                    ReadError::Corrupt(error) | ReadError::Undecodable(error) => AppendError::Corrupt(error),
                    ReadError::OffsetOutOfRange(_) => AppendError::Offline,
                })?;
                Ok(self.producers.check_data(header, origin)?)
            }
            checked => Ok(checked?),
        }
    }

    /// Syncs `partition.metadata` before the first records are written. If a power cut kept the records without that
    /// file, a new topic with this name would get them.
    #[cold]
    fn sync_topic_id(&mut self) -> Result<(), AppendError> {
        let disk = self.location.disk();
        let dir = self.location.dir().to_path_buf();
        let synced = sync_file(disk, &dir.join(PARTITION_METADATA));
        let synced = synced.and_then(|()| disk.sync_dir(&dir).map_err(DiskError::new("sync", &dir)));
        synced.map_err(|error| {
            if error.is_out_of_descriptors() { self.append_error(error) } else { self.go_offline(error).into() }
        })?;
        self.is_topic_id_unsynced = false;
        self.is_oldest_name_unsynced = false;
        Ok(())
    }

    /// Writes all batches with one call, and applies them to the producer state.
    fn write(&mut self, records: &[u8], now: Timestamp) -> Result<(), AppendError> {
        if self.is_topic_id_unsynced {
            self.sync_topic_id()?;
        }

        let active = Arc::clone(self.active());
        let has_markers = batches(records).flatten().any(|batch| batch.header().attributes.is_control());
        if has_markers {
            self.write_with_markers(&active, records, now)
        } else {
            self.write_without_markers(&active, records, now)
        }
    }

    fn write_without_markers(&mut self, active: &Segment, records: &[u8], now: Timestamp) -> Result<(), AppendError> {
        active.append(records, self.config.index_interval_bytes, now).map_err(|error| {
            // Without a descriptor nothing was written, and there is nothing to cut off.
            if error.is_out_of_descriptors() { self.append_error(error) } else { self.undo_failed_append(error) }
        })?;

        for batch in batches(records).flatten() {
            replay::apply(&mut self.producers, batch.header(), None);
        }
        Ok(())
    }

    /// Writes the `.txnindex` entries of the aborted transactions before the batches, so that a crash cannot lose one.
    fn write_with_markers(&mut self, active: &Segment, records: &[u8], now: Timestamp) -> Result<(), AppendError> {
        let aborted = self.aborted_in(records);
        let had_transaction_index = active.has_transaction_index();
        let index_len_before =
            active.append_aborted_transactions(&aborted).map_err(|error| self.undo_failed_append(error))?;
        if !had_transaction_index && active.has_transaction_index() {
            self.unsynced.add_name();
        }

        if let Err(error) = active.append(records, self.config.index_interval_bytes, now) {
            // An abort without its marker could hide committed records. The next startup makes the index again.
            if index_len_before.is_some_and(|len| active.cut_transaction_index(len).is_err()) {
                return Err(self.go_offline(error).into());
            }
            return Err(self.undo_failed_append(error));
        }

        for batch in batches(records).flatten() {
            replay::apply(&mut self.producers, batch.header(), end_txn_of(&batch));
        }
        Ok(())
    }

    /// The transactions that markers among these batches abort.
    fn aborted_in(&self, records: &[u8]) -> Vec<AbortedTransaction> {
        let mut all = batches(records).flatten();
        if let (Some(only), None) = (all.next(), all.next()) {
            let marker = end_txn_of(&only);
            return marker.and_then(|marker| self.producers.aborted_by(only.header(), &marker)).into_iter().collect();
        }
        // A marker may abort a transaction that an earlier one of these batches began.
        let mut producers = self.producers.of_only(batches(records).flatten().map(|it| it.header().producer_id));
        let apply = |batch: BatchView<'_>| replay::apply(&mut producers, batch.header(), end_txn_of(&batch));
        batches(records).flatten().filter_map(apply).collect()
    }

    /// Removes the bytes of a failed write. The log goes offline if that fails, or if the error is not a full disk.
    fn undo_failed_append(&mut self, error: DiskError) -> AppendError {
        let is_cut = self.active().cut_partial_append().is_ok();
        if error.is_full() && is_cut {
            return AppendError::DiskFull(error);
        }
        self.is_offline = true;
        AppendError::Disk(error)
    }

    /// Publishes written batches, given by their leader epochs and base offsets.
    fn note_appended(
        &mut self,
        batches: impl IntoIterator<Item = (LeaderEpoch, Offset)>,
        next_offset: Offset,
    ) -> Result<(), AppendError> {
        let mut end = self.log_end_offset;
        for (leader_epoch, base_offset) in batches {
            if leader_epoch == NO_LEADER_EPOCH && self.config.mirror != MirrorPhase::None {
                // Followers cannot learn the epoch of a message of format 0 or 1. An epoch that began with it in this log alone
                // would look like a divergence.
                if self.leader_epochs.entries().last().is_some_and(|last| last.start_offset >= end) {
                    self.leader_epochs_unwritten |= Arc::make_mut(&mut self.leader_epochs).truncate_from_end(end);
                }
            } else if self.leader_epochs.latest() != Some(leader_epoch) {
                self.leader_epochs_unwritten |=
                    Arc::make_mut(&mut self.leader_epochs).assign(leader_epoch, base_offset);
            }
            end = base_offset.saturating_add(1);
        }

        self.log_end_offset = next_offset;
        self.publish();
        if self.broken_invariant.is_some() {
            return Err(AppendError::Offline);
        }

        // The records are in the log already, and these files can be made again from it: on a full disk the next append tries again.
        let epochs = if self.leader_epochs_unwritten { self.write_leader_epochs() } else { Ok(()) };
        let indexes = self.active().write_indexes_if_many();
        self.is_offline |= [epochs, indexes].iter().any(|result| matches!(result, Err(error) if !error.is_full()));
        Ok(())
    }

    fn roll_if_needed(
        &mut self,
        bytes: usize,
        max_timestamp: Timestamp,
        last_offset: Offset,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let result = match self.should_roll(bytes, max_timestamp, last_offset, now) {
            Ok(true) => self.roll_active(now),
            Ok(false) => self.write_missing_snapshot(),
            Err(error) => Err(error),
        };
        result.map_err(|error| self.append_error(error))
    }

    fn should_roll(
        &self,
        bytes: usize,
        max_timestamp: Timestamp,
        last_offset: Offset,
        now: Timestamp,
    ) -> Result<bool, DiskError> {
        let segment_ms = self.config.segment_ms_max().saturating_sub(self.roll_jitter_ms());
        self.active().should_roll(&self.config, segment_ms, bytes, max_timestamp, last_offset, now)
    }

    /// The error of an append that wrote nothing. A later append may succeed if disk space or descriptors were
    /// exhausted. Any other error takes the log offline.
    fn append_error(&mut self, error: DiskError) -> AppendError {
        if error.is_full() { AppendError::DiskFull(error) } else { self.go_offline(error).into() }
    }

    /// How much earlier than `segment.ms` the active segment rolls, at most `segment.jitter.ms`: constant for a segment, different between partitions.
    fn roll_jitter_ms(&self) -> i64 {
        let jitter_ms = self.config.segment_jitter_ms.min(self.config.segment_ms);
        if jitter_ms <= 0 {
            return 0;
        }
        let name = format!("{}/{}", self.topic_partition, self.active().base_offset());
        i64::from(crc32c::crc32c(name.as_bytes())) % jitter_ms
    }
}
