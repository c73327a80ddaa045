//! Ends transactions. One record fixes the result, and then a marker is written to every partition.
//!
//! ```text
//!  EndTxn, timeout, InitProducerId -> Prepare* in the log -> markers -> Complete* in the log
//! ```
//!
//! With `transaction.version` 2 (KIP-890), every end raises the producer's epoch, so that a late request cannot enter
//! the next transaction. A producer that missed the response repeats EndTxn with its old epoch, and gets the same
//! response.
//!
//! | the producer's epoch | abort, was before | abort, is current | commit, was before | commit, is current |
//! |---|---|---|---|---|
//! | Empty | fenced | ends | fenced | ends |
//! | CompleteAbort | same reply | ends | fenced | ends |
//! | CompleteCommit | invalid | ends | same reply | ends |
//!
//! A former coordinator sees a transaction of its successor as empty. It cannot replicate the record that ends it, so
//! the producer retries at the successor.
//!
//! While markers are being written, an EndTxn of `transaction.version` 2 gets CONCURRENT_TRANSACTIONS before its
//! producer id and epoch are checked. The producer already has its next epoch or its next producer id from the
//! response, and may end its next transaction before these markers are written.
//!
//! Source: `TransactionCoordinator.endTransaction`, `endTransactionWithTV1`, `TransactionMetadata`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::control_record::TransactionResult;
use milena_protocol::types::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};
use milena_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::partitions::{self, Partitions};
use super::record::{TransactionLogValue, TransactionRecord};
use super::request::{TransactionEffect, TransactionReply};
use super::settings::TransactionSettings;
use super::state::TransactionState;
use super::timers::has_timed_out;
use super::transition::{LAST_EPOCH, Transaction};
use super::{EPOCH_BUMP_VERSION, TransactionShard, TransactionSoft, refuse};
use crate::shard::{Moment, Outcome, ProducerIdAndEpoch};

impl TransactionShard {
    /// EndTxn.
    pub(super) fn end_transaction(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        result: TransactionResult,
        version: i16,
        new_producer_id: Option<ProducerId>,
    ) -> Outcome<Self> {
        if transactional_id.is_empty() {
            return refuse(ResponseError::InvalidRequest);
        }
        let Some(transaction) = self.transactions.get(&transactional_id) else {
            return refuse(ResponseError::InvalidProducerIdMapping);
        };
        let verdict = if version >= EPOCH_BUMP_VERSION {
            verdict(transaction, producer, result)
        } else {
            verdict_without_epoch_bump(transaction, producer, result)
        };
        match verdict {
            Ok(Verdict::HasEnded) => {
                let mut outcome = Outcome::reply(TransactionReply::Producer(transaction.producer()));
                // Without a new epoch, the request may be about the next transaction, which only a newer coordinator knows.
                // A former leader cannot replicate this record, and so never confirms that commit.
                if version < EPOCH_BUMP_VERSION {
                    outcome
                        .records
                        .push(TransactionRecord { transactional_id, value: Some(transaction.value.clone()) });
                }
                outcome
            }
            Ok(Verdict::Ends) => self.end(at, transactional_id, transaction, result, version, new_producer_id),
            Err(error) => refuse(error),
        }
    }

    /// Aborts a transaction, and fences its producer by raising the epoch. The reply is `Done` or `NeedsProducerId`.
    /// A producer that has asked for this itself may continue from `last_producer_epoch`.
    pub(super) fn abort_and_fence(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        transaction: &Transaction,
        last_producer_epoch: ProducerEpoch,
        new_producer_id: Option<ProducerId>,
    ) -> Outcome<Self> {
        let outcome = if at.image.features.transaction_version() >= EPOCH_BUMP_VERSION {
            let version = EPOCH_BUMP_VERSION;
            self.end(at, transactional_id, transaction, TransactionResult::Abort, version, new_producer_id)
        } else {
            let epoch = transaction.value.producer_epoch.saturating_add(1);
            let value = transaction.prepared(TransactionResult::Abort, epoch, NO_PRODUCER_ID, 0, at.wall);
            self.prepare(transactional_id, TransactionLogValue { last_producer_epoch, ..value }, at.wall)
        };
        match outcome.reply {
            Some(TransactionReply::Producer(_)) => Outcome { reply: Some(TransactionReply::Done), ..outcome },
            _ => outcome,
        }
    }

    /// Aborts a transaction that has exceeded its timeout.
    pub(super) fn abort_timed_out(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        new_producer_id: Option<ProducerId>,
    ) -> Outcome<Self> {
        match self.transactions.get(&transactional_id) {
            Some(transaction) if transaction.producer() == producer && has_timed_out(transaction, at.wall) => {
                self.abort_and_fence(at, transactional_id, transaction, NO_PRODUCER_EPOCH, new_producer_id)
            }
            // It has ended meanwhile.
            _ => Outcome::reply(TransactionReply::Done),
        }
    }

    /// Notes that these partitions have their markers. The last one completes the transaction.
    pub(super) fn markers_written(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        coordinator_epoch: i32,
        marked: Partitions,
    ) -> Outcome<Self> {
        let done = Outcome::reply(TransactionReply::Done);
        let Some(transaction) = self.transactions.get(&transactional_id) else { return done };
        let is_awaited = coordinator_epoch == self.coordinator_epoch
            && transaction.producer() == producer
            && transaction.state.awaits_markers();
        if !is_awaited {
            return done;
        }
        let is_last = transaction.partitions().is_none_or(|open| partitions::contain(&marked, open));
        if is_last {
            let value = Some(transaction.value.completed(at.wall));
            Outcome { records: vec![TransactionRecord { transactional_id, value }], ..done }
        } else {
            Outcome { soft: vec![TransactionSoft::MarkersWritten(transactional_id, marked)], ..done }
        }
    }

    /// The markers that a prepared transaction still waits for.
    pub(super) fn markers(&self, transactional_id: &Arc<str>, prepared: &TransactionLogValue) -> TransactionEffect {
        TransactionEffect::WriteMarkers {
            transactional_id: Arc::clone(transactional_id),
            producer: prepared.producer(),
            coordinator_epoch: self.coordinator_epoch,
            result: if prepared.transaction_status == TransactionState::PrepareCommit.id() {
                TransactionResult::Commit
            } else {
                TransactionResult::Abort
            },
            transaction_version: prepared.client_transaction_version,
            partitions: prepared.transaction_partitions.clone().unwrap_or_default(),
        }
    }

    fn end(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        transaction: &Transaction,
        result: TransactionResult,
        version: i16,
        new_producer_id: Option<ProducerId>,
    ) -> Outcome<Self> {
        let epoch = transaction.value.producer_epoch;
        let (epoch, next_producer_id) = match new_producer_id {
            _ if version < EPOCH_BUMP_VERSION => (epoch, NO_PRODUCER_ID),
            _ if !transaction.is_exhausted() => (epoch + 1, NO_PRODUCER_ID),
            Some(next_producer_id) => (epoch.saturating_add(1), next_producer_id),
            None => return Outcome::reply(TransactionReply::NeedsProducerId),
        };
        self.prepare(transactional_id, transaction.prepared(result, epoch, next_producer_id, version, at.wall), at.wall)
    }

    /// Records the transaction's result. A transaction without partitions needs no markers, and completes at once.
    fn prepare(&self, transactional_id: Arc<str>, prepared: TransactionLogValue, wall: Timestamp) -> Outcome<Self> {
        let completed = prepared.completed(wall);
        let reply = Some(TransactionReply::Producer(completed.producer()));
        let has_partitions = prepared.transaction_partitions.as_ref().is_some_and(|partitions| !partitions.is_empty());
        let (value, effects) = if has_partitions {
            let markers = self.markers(&transactional_id, &prepared);
            (prepared, vec![markers])
        } else {
            (completed, Vec::new())
        };
        let records = vec![TransactionRecord { transactional_id, value: Some(value) }];
        Outcome { reply, records, effects, ..Outcome::default() }
    }
}

/// The meaning of a valid EndTxn.
enum Verdict {
    /// The request ends the transaction.
    Ends,
    /// The request is a retry: the transaction has already ended with this result.
    HasEnded,
}

/// `transaction.version` 2: the epoch tells a repeated request from the next one.
fn verdict(
    transaction: &Transaction,
    producer: ProducerIdAndEpoch,
    result: TransactionResult,
) -> Result<Verdict, ResponseError> {
    use TransactionState as State;
    if transaction.state.awaits_markers() {
        return Err(ResponseError::ConcurrentTransactions);
    }
    let value = &transaction.value;
    let is_current = producer.producer_epoch == value.producer_epoch;
    // An older client's EndTxn does not raise the epoch. A producer that is one epoch behind has then been fenced.
    let raises_epoch = value.client_transaction_version >= EPOCH_BUMP_VERSION;
    let is_before = raises_epoch && producer.producer_epoch.checked_add(1) == Some(value.producer_epoch);
    let is_repeated_over_ids = raises_epoch
        && value.previous_producer_id == producer.producer_id
        && producer.producer_epoch == LAST_EPOCH
        && value.producer_epoch == 0;
    let is_repeated = is_before || is_repeated_over_ids;
    if value.producer_id != producer.producer_id && !is_repeated_over_ids {
        return Err(ResponseError::InvalidProducerIdMapping);
    }
    match (transaction.state, result) {
        _ if is_current => Ok(Verdict::Ends),
        (State::CompleteCommit, TransactionResult::Commit) | (State::CompleteAbort, TransactionResult::Abort)
            if is_repeated =>
        {
            Ok(Verdict::HasEnded)
        }
        (State::CompleteCommit, TransactionResult::Abort) if is_repeated => Err(ResponseError::InvalidTxnState),
        // This includes the commit of a transaction that the coordinator has aborted, for example after its timeout.
        _ => Err(ResponseError::ProducerFenced),
    }
}

/// Older clients keep their epoch: a repeated request looks like the first.
fn verdict_without_epoch_bump(
    transaction: &Transaction,
    producer: ProducerIdAndEpoch,
    result: TransactionResult,
) -> Result<Verdict, ResponseError> {
    use TransactionState as State;
    if transaction.value.producer_id != producer.producer_id {
        return Err(ResponseError::InvalidProducerIdMapping);
    }
    if transaction.value.producer_epoch != producer.producer_epoch {
        return Err(ResponseError::ProducerFenced);
    }
    match (transaction.state, result) {
        (State::Ongoing, _) => Ok(Verdict::Ends),
        (State::CompleteCommit, TransactionResult::Commit) | (State::CompleteAbort, TransactionResult::Abort) => {
            Ok(Verdict::HasEnded)
        }
        (State::PrepareCommit | State::PrepareAbort, _) => Err(ResponseError::ConcurrentTransactions),
        _ => Err(ResponseError::InvalidTxnState),
    }
}
