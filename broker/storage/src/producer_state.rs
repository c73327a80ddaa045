//! What a log knows of its idempotent and transactional producers. Pure: no files, no clock.
//!
//! Promise: the last five batches of each producer are recognised when they come again; a gap, an older epoch or a write outside an open transaction is
//! refused; the first unstable offset is the first offset of the oldest transaction that is open, or decided above the high watermark.
//! Source: `ProducerStateManager`, `ProducerStateEntry`, `ProducerAppendInfo`. Absent: `.snapshot` files ([`crate::snapshot`]), and asking
//! coordinators, which is the broker's.

use std::collections::BTreeMap;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{
    NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use crate::append_origin::AppendOrigin;
use crate::error::{
    InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequence, ProducerStateError, TransactionCoordinatorFenced,
};
use crate::transaction_index::AbortedTransaction;
use crate::verification::{TransactionalWriter, Verification, VerificationGuard, Verifications};

/// Batches remembered per producer: a client has at most five requests in flight.
pub const BATCHES_RETAINED: usize = 5;
const NO_COORDINATOR_EPOCH: i32 = -1;

/// A batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMetadata {
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Largest timestamp.
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    /// What a header says of its batch.
    pub fn of(header: &BatchHeader) -> BatchMetadata {
        BatchMetadata {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    /// Sequence of its first record; wraps below 0.
    pub fn first_sequence(&self) -> i32 {
        if self.last_sequence < 0 {
            return NO_SEQUENCE;
        }
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        (if first < 0 { first + i64::from(i32::MAX) + 1 } else { first }) as i32
    }

    /// Offset of its first record.
    pub fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerStateEntry {
    /// Epoch of its last batch or marker.
    pub producer_epoch: ProducerEpoch,
    /// Coordinator epoch of its last marker, -1 if none.
    pub coordinator_epoch: i32,
    /// Timestamp of its last batch or marker: expiry counts from here.
    pub last_timestamp: Timestamp,
    /// First offset of its open transaction.
    pub current_txn_first_offset: Option<Offset>,
    /// Its last batches of this epoch, oldest first; at most [`BATCHES_RETAINED`].
    batches: Vec<BatchMetadata>,
}

impl Default for ProducerStateEntry {
    fn default() -> ProducerStateEntry {
        ProducerStateEntry {
            producer_epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
            last_timestamp: NO_TIMESTAMP,
            current_txn_first_offset: None,
            batches: Vec::new(),
        }
    }
}

impl ProducerStateEntry {
    /// The last batches of this epoch, oldest first.
    pub fn batches(&self) -> &[BatchMetadata] {
        &self.batches
    }

    /// Sequence of the last record, -1 if no batch of this epoch is known.
    pub fn last_sequence(&self) -> i32 {
        self.batches.last().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// After which sequence the batch must come; -1 if its epoch begins with it.
    fn last_sequence_of(&self, header: &BatchHeader) -> i32 {
        if header.producer_epoch == self.producer_epoch { self.last_sequence() } else { NO_SEQUENCE }
    }

    /// Whether the transaction of this epoch is open.
    fn has_open(&self, producer_epoch: ProducerEpoch) -> bool {
        self.current_txn_first_offset.is_some() && self.producer_epoch == producer_epoch
    }

    pub(crate) fn push(&mut self, batch: BatchMetadata) {
        if self.batches.len() == BATCHES_RETAINED {
            self.batches.remove(0);
        }
        self.batches.push(batch);
    }

    pub(crate) fn set_batches(&mut self, batches: Vec<BatchMetadata>) {
        self.batches = batches;
    }

    fn find_duplicate(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        if header.producer_epoch != self.producer_epoch {
            return None;
        }
        let (first, last) = (header.base_sequence, header.last_sequence());
        self.batches.iter().find(|batch| batch.first_sequence() == first && batch.last_sequence == last).copied()
    }
}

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

/// What the check of a batch found.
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
}

impl ProducerState {
    /// From the entries of a `.snapshot`, those expired at `now` left out.
    pub fn from_snapshot(
        entries: impl IntoIterator<Item = (ProducerId, ProducerStateEntry)>,
        now: Timestamp,
        expiration_ms: i64,
    ) -> ProducerState {
        let mut state = ProducerState::default();
        for (producer_id, entry) in entries {
            if is_expired(&entry, now, expiration_ms) {
                continue;
            }
            if let Some(first_offset) = entry.current_txn_first_offset {
                state.ongoing.insert(first_offset, producer_id);
            }
            state.producers.insert(producer_id, entry);
        }
        state
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// All producers, ordered by id.
    pub fn producers(&self) -> &BTreeMap<ProducerId, ProducerStateEntry> {
        &self.producers
    }

    /// One producer.
    pub fn producer(&self, producer_id: ProducerId) -> Option<&ProducerStateEntry> {
        self.producers.get(&producer_id)
    }

    pub(crate) fn producer_mut(&mut self, producer_id: ProducerId) -> Option<&mut ProducerStateEntry> {
        self.producers.get_mut(&producer_id)
    }

    /// See [`crate::Log::begin_verification`]. `offset` is where the batch would stand.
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

    /// A data batch stands in the log: a fact, whatever its sequence.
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
        if header.attributes.is_transactional() && entry.current_txn_first_offset.is_none() {
            entry.current_txn_first_offset = Some(header.base_offset);
            self.ongoing.insert(header.base_offset, header.producer_id);
        }
    }

    /// A marker stands in the log. Answers the entry for `.txnindex` if it aborts a transaction that has data here.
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
        if let Some(first_offset) = entry.current_txn_first_offset.take() {
            self.ongoing.remove(&first_offset);
            self.unreplicated.insert(first_offset, header.base_offset);
        }
        aborted
    }

    /// The entry for `.txnindex` that a marker gives rise to: it aborts a transaction that has data here.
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

    /// Forget producers that wrote nothing for `expiration_ms` and have no open transaction.
    pub fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        self.producers.retain(|_, entry| !is_expired(entry, now, expiration_ms));
        self.verifications.expire(now, expiration_ms);
    }
}

fn is_expired(entry: &ProducerStateEntry, now: Timestamp, expiration_ms: i64) -> bool {
    entry.current_txn_first_offset.is_none() && now.saturating_sub(entry.last_timestamp) >= expiration_ms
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
        // Nothing is known of it, perhaps because retention removed its records: any sequence begins.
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

#[cfg(test)]
mod tests {
    use milena_protocol::record_batch::Attributes;

    use super::*;

    const PRODUCER: ProducerId = 7;

    fn batch(base_offset: Offset, producer_epoch: ProducerEpoch, base_sequence: i32, count: i32) -> BatchHeader {
        BatchHeader {
            base_offset,
            batch_length: 49,
            leader_epoch: 0,
            crc: 0,
            attributes: Attributes::default(),
            last_offset_delta: count - 1,
            base_timestamp: 100,
            max_timestamp: 100 + base_offset,
            producer_id: PRODUCER,
            producer_epoch,
            base_sequence,
            records_count: count,
        }
    }

    fn transactional(mut header: BatchHeader) -> BatchHeader {
        header.attributes = header.attributes.with_transactional(true);
        header
    }

    fn after(batches: &[BatchHeader]) -> ProducerState {
        let mut state = ProducerState::default();
        for header in batches {
            assert_eq!(state.check_data(header, AppendOrigin::Client), Ok(Checked::New));
            state.apply_data(header);
        }
        state
    }

    #[test]
    fn recognises_each_of_the_last_five_batches_and_no_sixth() {
        let batches: Vec<_> = (0..6).map(|index| batch(index * 2, 0, index as i32 * 2, 2)).collect();
        let state = after(&batches);
        for header in &batches[1..] {
            let expected = Checked::Duplicate(BatchMetadata::of(header));
            assert_eq!(state.check_data(header, AppendOrigin::Client), Ok(expected));
        }
        let oldest = state.check_data(&batches[0], AppendOrigin::Client);
        assert!(matches!(oldest, Err(ProducerStateError::OutOfOrderSequence(_))), "{oldest:?}");
    }

    #[test]
    fn rejects_a_batch_with_a_gap_in_sequence() {
        let state = after(&[batch(0, 0, 0, 3)]);
        let gap = state.check_data(&batch(3, 0, 4, 1), AppendOrigin::Client);
        assert!(matches!(gap, Err(ProducerStateError::OutOfOrderSequence(error)) if error.last_sequence == 2));
        assert_eq!(state.check_data(&batch(3, 0, 4, 1), AppendOrigin::Coordinator), Ok(Checked::New));
    }

    #[test]
    fn an_unknown_producer_may_begin_anywhere_and_a_new_epoch_at_zero() {
        let state = after(&[batch(0, 3, 17, 1)]);
        assert_eq!(state.check_data(&batch(1, 4, 0, 1), AppendOrigin::Client), Ok(Checked::New));
        let late = state.check_data(&batch(1, 4, 1, 1), AppendOrigin::Client);
        assert!(matches!(late, Err(ProducerStateError::OutOfOrderSequence(_))));
        let old = state.check_data(&batch(1, 2, 18, 1), AppendOrigin::Client);
        assert!(matches!(old, Err(ProducerStateError::InvalidProducerEpoch(_))));
    }

    #[test]
    fn sequences_wrap_also_inside_a_batch() {
        let wrapping = batch(0, 0, i32::MAX - 1, 4);
        let state = after(&[wrapping]);
        assert_eq!(state.producer(PRODUCER).unwrap().last_sequence(), 1);
        assert_eq!(state.check_data(&batch(4, 0, 2, 1), AppendOrigin::Client), Ok(Checked::New));
        let again = state.check_data(&wrapping, AppendOrigin::Client);
        assert_eq!(again, Ok(Checked::Duplicate(BatchMetadata::of(&wrapping))));
        let state = after(&[batch(0, 0, i32::MAX, 1)]);
        assert_eq!(state.check_data(&batch(1, 0, 0, 1), AppendOrigin::Client), Ok(Checked::New));
    }

    #[test]
    fn a_transaction_is_unstable_until_its_marker_is_below_the_high_watermark() {
        let mut state = after(&[transactional(batch(5, 0, 0, 2))]);
        assert_eq!(state.first_unstable_offset(), Some(5));
        let outside = state.check_data(&batch(7, 0, 2, 1), AppendOrigin::Client);
        assert!(matches!(outside, Err(ProducerStateError::InvalidTxnState(_))));
        let marker = EndTxn { committed: false, coordinator_epoch: 1, timestamp: 200 };
        let aborted = state.apply_marker(&batch(7, 0, -1, 1), &marker).unwrap();
        assert_eq!((aborted.first_offset, aborted.last_offset, aborted.last_stable_offset), (5, 7, 8));
        state.on_high_watermark(7);
        assert_eq!(state.first_unstable_offset(), Some(5));
        state.on_high_watermark(8);
        assert_eq!(state.first_unstable_offset(), None);
    }

    #[test]
    fn a_marker_of_a_replaced_coordinator_is_fenced() {
        let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
        let marker = |coordinator_epoch| EndTxn { committed: true, coordinator_epoch, timestamp: 0 };
        assert_eq!(state.apply_marker(&batch(1, 0, -1, 1), &marker(4)), None);
        let zombie = state.check_marker(&batch(2, 0, -1, 1), &marker(3), 0);
        assert!(matches!(zombie, Err(ProducerStateError::TransactionCoordinatorFenced(_))));
        assert_eq!(state.check_marker(&batch(2, 1, -1, 1), &marker(4), 0), Ok(()));
    }

    #[test]
    fn from_version_2_on_a_marker_never_ends_the_transaction_after_its_own() {
        let open = after(&[transactional(batch(0, 3, 0, 1))]);
        let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
        let late = open.check_marker(&batch(1, 3, -1, 1), &marker, 2);
        assert!(matches!(late, Err(ProducerStateError::InvalidProducerEpoch(_))));
        assert_eq!(open.check_marker(&batch(1, 3, -1, 1), &marker, 0), Ok(()));
        assert_eq!(open.check_marker(&batch(1, 4, -1, 1), &marker, 2), Ok(()));
        let mut ended = open;
        ended.apply_marker(&batch(1, 4, -1, 1), &marker);
        assert_eq!(ended.check_marker(&batch(2, 4, -1, 1), &marker, 2), Ok(()), "written once more");
    }

    /// Begins the verification of a batch and gives the origin with which it may then be appended.
    fn verified(state: &mut ProducerState, header: &BatchHeader, kind: Verification) -> AppendOrigin {
        AppendOrigin::Verified(state.begin_verification(TransactionalWriter::of(header), kind, 0, 0).unwrap())
    }

    #[test]
    fn a_transaction_begins_only_with_the_guard_of_its_own_verification() {
        let mut state = ProducerState::default();
        let refused = |checked| matches!(checked, Err(ProducerStateError::InvalidTxnState(_)));
        let first = transactional(batch(0, 0, 0, 1));
        assert!(refused(state.check_data(&first, AppendOrigin::Verified(None))));
        let stale = verified(&mut state, &first, Verification::Explicit);
        assert_eq!(verified(&mut state, &first, Verification::Explicit), stale);
        // A timeout ends the transaction while its coordinator is asked.
        let marker = EndTxn { committed: false, coordinator_epoch: 0, timestamp: 0 };
        state.apply_marker(&batch(0, 0, -1, 1), &marker);
        assert!(refused(state.check_data(&first, stale)));
        let fresh = verified(&mut state, &first, Verification::Explicit);
        assert!(refused(state.check_data(&first, stale)));
        assert_eq!(state.check_data(&first, fresh), Ok(Checked::New));
        state.apply_data(&first);
        let second = transactional(batch(1, 0, 1, 1));
        assert_eq!(verified(&mut state, &second, Verification::Explicit), AppendOrigin::Verified(None));
        assert_eq!(state.check_data(&second, AppendOrigin::Verified(None)), Ok(Checked::New));
    }

    #[test]
    fn while_a_batch_is_tried_again_a_later_one_does_not_take_its_place() {
        let mut state = ProducerState::default();
        let [first, second] = [0, 1].map(|sequence| transactional(batch(0, 0, sequence, 1)));
        verified(&mut state, &first, Verification::Explicit);
        let origin = verified(&mut state, &second, Verification::Explicit);
        assert!(matches!(state.check_data(&second, origin), Err(ProducerStateError::OutOfOrderSequence(_))));
        assert_eq!(state.check_data(&first, origin), Ok(Checked::New));
    }

    #[test]
    fn a_producer_that_adds_partitions_by_writing_begins_at_zero_everywhere() {
        let fifth = transactional(batch(0, 0, 5, 1));
        for (kind, is_new) in [(Verification::Explicit, true), (Verification::Implicit, false)] {
            let mut state = ProducerState::default();
            let origin = verified(&mut state, &fifth, kind);
            assert_eq!(state.check_data(&fifth, origin).is_ok(), is_new, "{kind:?}");
        }
    }

    #[test]
    fn a_late_marker_leaves_the_verification_of_the_next_transaction_alone() {
        let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
        let next = transactional(batch(2, 1, 0, 1));
        let origin = verified(&mut state, &next, Verification::Implicit);
        let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
        state.apply_marker(&batch(1, 1, -1, 1), &marker);
        assert_eq!(state.check_data(&next, origin), Ok(Checked::New));
    }

    #[test]
    fn a_marker_with_a_new_epoch_forgets_the_batches() {
        let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
        let marker = EndTxn { committed: true, coordinator_epoch: 0, timestamp: 0 };
        state.apply_marker(&batch(1, 1, -1, 1), &marker);
        let entry = state.producer(PRODUCER).unwrap();
        assert_eq!((entry.producer_epoch, entry.last_sequence()), (1, -1));
        assert_eq!(state.check_data(&batch(2, 1, 0, 1), AppendOrigin::Client), Ok(Checked::New));
    }

    #[test]
    fn producers_expire_after_their_last_timestamp_unless_a_transaction_is_open() {
        let mut state = after(&[batch(0, 0, 0, 1)]);
        state.expire(199, 100);
        assert!(!state.is_empty());
        state.expire(200, 100);
        assert!(state.is_empty());
        let mut state = after(&[transactional(batch(0, 0, 0, 1))]);
        state.expire(i64::MAX, 100);
        assert!(!state.is_empty());
    }
}
