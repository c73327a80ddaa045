//! The state of a log's idempotent and transactional producers. Pure: no files, no clock.
//!
//! A retry of one of a producer's last five batches is recognised as a duplicate. A gap in the sequence, an older epoch
//! or a write outside an open transaction is rejected. The first unstable offset is the first offset of the oldest
//! transaction that is open, or decided above the high watermark. Source: `ProducerStateManager`, `ProducerStateEntry`,
//! `ProducerAppendInfo`. Absent: `.snapshot` files ([`crate::snapshot`]), and requests to coordinators, which the
//! broker sends.

mod entry;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_PRODUCER_EPOCH, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::append_origin::AppendOrigin;
use crate::error::{
    InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequence, ProducerStateError, TransactionCoordinatorFenced,
};
use crate::transaction_index::AbortedTransaction;
use crate::verification::{TransactionalWriter, Verification, VerificationGuard, Verifications};

pub use entry::{BATCHES_RETAINED, BatchMetadata, ProducerStateEntry};

/// A producer with old timestamps must be idle for this long before it expires. By default, clients retry for at most five minutes.
const IDLE_MS_MIN: i64 = 300_000;

/// A marker that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTxn {
    /// Whether the transaction is committed; else it is aborted.
    pub committed: bool,
    /// Epoch of the coordinator that wrote it.
    pub coordinator_epoch: i32,
    /// Timestamp of the control record.
    pub timestamp: Timestamp,
}

/// The result of checking a batch against the producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// To be appended.
    New,
    /// It is in the log already.
    Duplicate(BatchMetadata),
}

/// The producers of one log.
#[derive(Clone, Debug, Default)]
pub struct ProducerState {
    producers: BTreeMap<ProducerId, ProducerStateEntry>,
    /// Open transactions: first offset -> producer.
    ongoing: BTreeMap<Offset, ProducerId>,
    /// Decided transactions whose marker is not below the high watermark yet: first offset -> marker offset.
    unreplicated: BTreeMap<Offset, Offset>,
    /// Transactions that may begin soon.
    verifications: Verifications,
    /// The stop offset of a mirror, while the producers may be those of its source.
    stop_offset: Option<Offset>,
}

impl ProducerState {
    /// From the entries of a `.snapshot`. Their timestamps do not show which producers are idle, so none expires here.
    pub fn from_snapshot(entries: impl IntoIterator<Item = (ProducerId, ProducerStateEntry)>) -> ProducerState {
        let mut state = ProducerState::default();
        for (producer_id, entry) in entries {
            if let Some(first_offset) = entry.current_txn_first_offset {
                state.ongoing.insert(first_offset, producer_id);
            }
            state.producers.insert(producer_id, entry);
        }
        state
    }

    /// Sets the stop offset of the log's mirror. This state must be the one at `offset`. A state after the stop offset
    /// has no producer of the source.
    pub(crate) fn set_stop_offset(&mut self, stop_offset: Option<Offset>, offset: Offset) {
        self.stop_offset = stop_offset.filter(|stop_offset| offset <= *stop_offset);
        self.advance_to(offset);
    }

    /// Notes that the log has reached `offset`. The first call at or after the stop offset forgets the source's
    /// producers.
    pub(crate) fn advance_to(&mut self, offset: Offset) {
        if self.stop_offset.take_if(|stop_offset| offset >= *stop_offset).is_some() {
            // Only an unclean election leaves a transaction open here. Without its producer no marker could end it.
            self.producers.retain(|_, entry| entry.current_txn_first_offset.is_some());
        }
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// All producers, ordered by id.
    pub fn producers(&self) -> &BTreeMap<ProducerId, ProducerStateEntry> {
        &self.producers
    }

    pub fn producer(&self, producer_id: ProducerId) -> Option<&ProducerStateEntry> {
        self.producers.get(&producer_id)
    }

    pub(crate) fn producer_mut(&mut self, producer_id: ProducerId) -> Option<&mut ProducerStateEntry> {
        self.producers.get_mut(&producer_id)
    }

    /// See [`crate::Log::begin_verification`]. `offset` is the offset that the batch would get.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`
    pub fn begin_verification(
        &mut self,
        writer: TransactionalWriter,
        kind: Verification,
        offset: Offset,
        now: Timestamp,
    ) -> Result<Option<VerificationGuard>, ProducerStateError> {
        let TransactionalWriter { producer_id, producer_epoch, .. } = writer;
        if let Some(entry) = self.producers.get(&producer_id) {
            if producer_epoch < entry.producer_epoch {
                let current_epoch = entry.producer_epoch;
                return Err(InvalidProducerEpoch { producer_id, offset, producer_epoch, current_epoch }.into());
            }
            if entry.has_open(producer_epoch) {
                return Ok(None);
            }
        }
        Ok(Some(self.verifications.begin(writer, kind, now)))
    }

    /// Whether a data batch of a producer may be appended at `header.base_offset`. Sequences are checked for clients only.
    ///
    /// # Errors
    /// [`ProducerStateError`]; nothing has changed.
    pub fn check_data(&self, header: &BatchHeader, origin: AppendOrigin) -> Result<Checked, ProducerStateError> {
        let unknown = ProducerStateEntry::default();
        let entry = self.producers.get(&header.producer_id).unwrap_or(&unknown);
        if origin.is_client()
            && let Some(duplicate) = entry.find_duplicate(header)
        {
            return Ok(Checked::Duplicate(duplicate));
        }

        check_epoch(entry, header)?;
        let invalid_txn_state =
            InvalidTxnState { producer_id: header.producer_id, offset: header.base_offset, first_offset: None };
        if let AppendOrigin::Verified(guard) | AppendOrigin::VerifiedCoordinator(guard) = origin
            && !entry.has_open(header.producer_epoch)
            && !self.verifications.admits(header.producer_id, guard)
        {
            return Err(invalid_txn_state.into());
        }

        if origin.is_client() {
            let sequence_max = self.verifications.sequence_max(header.producer_id, !entry.batches.is_empty());
            if sequence_max.is_some_and(|sequence_max| header.base_sequence > sequence_max) {
                return Err(out_of_order(entry, header).into());
            }
            check_sequence(entry, header)?;
        }

        if entry.current_txn_first_offset.is_some() && !header.attributes.is_transactional() {
            return Err(InvalidTxnState { first_offset: entry.current_txn_first_offset, ..invalid_txn_state }.into());
        }
        Ok(Checked::New)
    }

    /// Whether a marker may be appended. From `transaction.version` 2 on its epoch is above that of the transaction: one with the epoch of an open
    /// transaction belongs to the one before.
    ///
    /// # Errors
    /// [`ProducerStateError`]; nothing has changed.
    pub fn check_marker(
        &self,
        header: &BatchHeader,
        marker: &EndTxn,
        transaction_version: i16,
    ) -> Result<(), ProducerStateError> {
        let Some(entry) = self.producers.get(&header.producer_id) else { return Ok(()) };
        check_epoch(entry, header)?;
        if transaction_version >= 2
            && entry.has_open(header.producer_epoch)
            && header.producer_epoch < ProducerEpoch::MAX
        {
            return Err(stale_epoch(entry, header).into());
        }
        if entry.coordinator_epoch > marker.coordinator_epoch {
            return Err(TransactionCoordinatorFenced {
                producer_id: header.producer_id,
                coordinator_epoch: marker.coordinator_epoch,
                current_epoch: entry.coordinator_epoch,
            }
            .into());
        }
        Ok(())
    }

    /// Applies a data batch that is in the log, without checking its sequence.
    pub fn apply_data(&mut self, header: &BatchHeader) {
        if header.attributes.is_transactional() {
            self.verifications.on_data(header);
        }
        let entry = self.producers.entry(header.producer_id).or_default();
        if entry.producer_epoch != header.producer_epoch {
            entry.batches.clear();
            entry.producer_epoch = header.producer_epoch;
        }
        entry.push(BatchMetadata::of(header));
        entry.last_timestamp = header.max_timestamp;
        entry.idle_since = None;
        if header.attributes.is_transactional() && entry.current_txn_first_offset.is_none() {
            entry.current_txn_first_offset = Some(header.base_offset);
            self.ongoing.insert(header.base_offset, header.producer_id);
        }
    }

    /// Applies a marker that is in the log. Returns the entry for `.txnindex` if it aborts a transaction that has data
    /// here.
    pub fn apply_marker(&mut self, header: &BatchHeader, marker: &EndTxn) -> Option<AbortedTransaction> {
        let aborted = self.aborted_by(header, marker);
        self.verifications.on_marker(header);
        let entry = self.producers.entry(header.producer_id).or_default();
        if entry.producer_epoch != header.producer_epoch {
            entry.batches.clear();
            entry.producer_epoch = header.producer_epoch;
        }
        entry.coordinator_epoch = marker.coordinator_epoch;
        entry.last_timestamp = marker.timestamp;
        entry.idle_since = None;
        if let Some(first_offset) = entry.current_txn_first_offset.take() {
            self.ongoing.remove(&first_offset);
            self.unreplicated.insert(first_offset, header.base_offset);
        }
        aborted
    }

    /// The entry for `.txnindex`, if the marker aborts a transaction that has data here.
    pub(crate) fn aborted_by(&self, header: &BatchHeader, marker: &EndTxn) -> Option<AbortedTransaction> {
        let first_offset = self.producers.get(&header.producer_id)?.current_txn_first_offset?;
        let other = self.ongoing.iter().find(|&(_, &producer_id)| producer_id != header.producer_id);
        (!marker.committed).then_some(AbortedTransaction {
            producer_id: header.producer_id,
            first_offset,
            last_offset: header.base_offset,
            last_stable_offset: other.map_or(header.base_offset + 1, |(&first_offset, _)| first_offset),
        })
    }

    /// A copy that gives the same [`ProducerState::aborted_by`] for batches of these producers. Its cost does not depend on the others.
    pub(crate) fn of_only(&self, producer_ids: impl Iterator<Item = ProducerId>) -> ProducerState {
        let mut copy = ProducerState::default();
        for producer_id in producer_ids {
            if let Some(entry) = self.producers.get(&producer_id) {
                copy.producers.entry(producer_id).or_insert_with(|| entry.clone());
                copy.ongoing.extend(entry.current_txn_first_offset.map(|first_offset| (first_offset, producer_id)));
            }
        }
        // The oldest transaction of the others holds the last stable offset back.
        copy.ongoing.extend(self.ongoing.iter().find(|(_, producer_id)| !copy.producers.contains_key(producer_id)));
        copy
    }

    /// The high watermark moved: transactions decided below it are stable.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        if !self.unreplicated.is_empty() {
            self.unreplicated.retain(|_, &mut marker_offset| marker_offset >= high_watermark);
        }
    }

    /// First offset of the oldest transaction that is open, or decided but not below the high watermark.
    pub fn first_unstable_offset(&self) -> Option<Offset> {
        let ongoing = self.ongoing.first_key_value().map(|(&offset, _)| offset);
        let unreplicated = self.unreplicated.first_key_value().map(|(&offset, _)| offset);
        match (ongoing, unreplicated) {
            (Some(left), Some(right)) => Some(left.min(right)),
            (left, right) => left.or(right),
        }
    }

    /// Forgets idle producers whose last timestamp is `expiration_ms` old, unless a transaction is open. A producer chooses its
    /// timestamps, so it counts as idle only from the first call after its last batch.
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.producers.retain(|_, entry| {
            let idle_ms = now.saturating_sub(*entry.idle_since.get_or_insert(now));
            entry.current_txn_first_offset.is_some()
                || idle_ms < IDLE_MS_MIN.min(expiration_ms)
                || now.saturating_sub(entry.last_timestamp) < expiration_ms
        });
        self.verifications.expire(now, expiration_ms);
    }
}

fn check_epoch(entry: &ProducerStateEntry, header: &BatchHeader) -> Result<(), InvalidProducerEpoch> {
    if header.producer_epoch < entry.producer_epoch {
        return Err(stale_epoch(entry, header));
    }
    Ok(())
}

fn stale_epoch(entry: &ProducerStateEntry, header: &BatchHeader) -> InvalidProducerEpoch {
    InvalidProducerEpoch {
        producer_id: header.producer_id,
        offset: header.base_offset,
        producer_epoch: header.producer_epoch,
        current_epoch: entry.producer_epoch,
    }
}

fn check_sequence(entry: &ProducerStateEntry, header: &BatchHeader) -> Result<(), OutOfOrderSequence> {
    if entry.producer_epoch == NO_PRODUCER_EPOCH {
        // The producer is unknown, perhaps because retention removed its records. It may begin with any sequence.
        return Ok(());
    }
    let last_sequence = entry.last_sequence_of(header);
    let follows = i64::from(header.base_sequence) == i64::from(last_sequence) + 1
        || (header.base_sequence == 0 && last_sequence == i32::MAX);
    if follows { Ok(()) } else { Err(out_of_order(entry, header)) }
}

fn out_of_order(entry: &ProducerStateEntry, header: &BatchHeader) -> OutOfOrderSequence {
    OutOfOrderSequence {
        producer_id: header.producer_id,
        offset: header.base_offset,
        sequence: header.base_sequence,
        last_sequence: entry.last_sequence_of(header),
    }
}
