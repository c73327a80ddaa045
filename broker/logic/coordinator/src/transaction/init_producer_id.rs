//! InitProducerId with a transactional id: the producer gets an epoch that fences every earlier one.
//!
//! An ongoing transaction is aborted first, and the caller is told to retry. A producer that sends its current id and
//! epoch (KIP-360) raises its own epoch. It is fenced if another producer has raised the epoch since. Source:
//! `TransactionCoordinator.handleInitProducerId`, `TransactionMetadata.prepareIncrementProducerEpoch`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::types::NO_PRODUCER_EPOCH;
use milena_protocol::{ProducerEpoch, ProducerId};

use super::record::{TransactionLogValue, TransactionRecord};
use super::request::TransactionReply;
use super::settings::TransactionSettings;
use super::state::TransactionState;
use super::transition::{LAST_EPOCH, Transaction};
use super::{TransactionShard, refuse};
use crate::shard::{Moment, Outcome, ProducerIdAndEpoch};

impl TransactionShard {
    pub(super) fn init_producer_id(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
        new_producer_id: Option<ProducerId>,
    ) -> Outcome<Self> {
        if transactional_id.is_empty() {
            return refuse(ResponseError::InvalidRequest);
        }
        if timeout_ms <= 0 || timeout_ms > at.settings.transaction_max_timeout_ms {
            return refuse(ResponseError::InvalidTransactionTimeout);
        }
        let Some(transaction) = self.transactions.get(&transactional_id) else {
            let Some(producer_id) = new_producer_id else { return Outcome::reply(TransactionReply::NeedsProducerId) };
            let producer = ProducerIdAndEpoch { producer_id, producer_epoch: 0 };
            let value = TransactionLogValue::initial(producer, timeout_ms, 0, at.wall);
            return initialized(transactional_id, value, NO_PRODUCER_EPOCH);
        };
        if transaction.state.awaits_markers() {
            return refuse(ResponseError::ConcurrentTransactions);
        }
        if expected.is_some_and(|expected| !is_valid_producer(transaction, expected)) {
            return refuse(ResponseError::ProducerFenced);
        }
        match transaction.state {
            TransactionState::Ongoing => {
                let mut outcome = self.abort_and_fence(at, transactional_id, transaction, new_producer_id);
                if outcome.reply == Some(TransactionReply::Done) {
                    outcome.reply = Some(TransactionReply::Error(ResponseError::ConcurrentTransactions));
                }
                outcome
            }
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort => {
                let (producer, last_epoch) = match next_producer(transaction, expected, new_producer_id) {
                    Ok(Some(next)) => next,
                    Ok(None) => return Outcome::reply(TransactionReply::NeedsProducerId),
                    Err(error) => return refuse(error),
                };
                initialized(transactional_id, transaction.initialized(producer, timeout_ms, at.wall), last_epoch)
            }
            TransactionState::PrepareCommit
            | TransactionState::PrepareAbort
            | TransactionState::Dead
            | TransactionState::PrepareEpochFence => refuse(ResponseError::ConcurrentTransactions),
        }
    }
}

/// Whether `expected` can belong to this transactional id. It must have the current producer id, or the previous id
/// with exhausted epochs: the producer may have missed the new id.
fn is_valid_producer(transaction: &Transaction, expected: ProducerIdAndEpoch) -> bool {
    expected.producer_id == transaction.value.producer_id
        || expected.producer_id == transaction.value.previous_producer_id && expected.producer_epoch >= LAST_EPOCH
}

/// Returns the producer's next id and epoch, and the epoch that a retry of this request would have. `None` if a new
/// producer id is needed and none was given.
fn next_producer(
    transaction: &Transaction,
    expected: Option<ProducerIdAndEpoch>,
    new_producer_id: Option<ProducerId>,
) -> Result<Option<(ProducerIdAndEpoch, ProducerEpoch)>, ResponseError> {
    let current = transaction.producer();
    let last_epoch = match expected.map(|expected| expected.producer_epoch) {
        None => NO_PRODUCER_EPOCH,
        Some(epoch) if epoch == current.producer_epoch => epoch,
        Some(epoch) if epoch == transaction.last_producer_epoch() => return Ok(Some((current, epoch))),
        Some(_) => return Err(ResponseError::ProducerFenced),
    };
    let producer = match new_producer_id {
        _ if !transaction.is_exhausted() => {
            ProducerIdAndEpoch { producer_epoch: current.producer_epoch + 1, ..current }
        }
        Some(producer_id) => ProducerIdAndEpoch { producer_id, producer_epoch: 0 },
        None => return Ok(None),
    };
    Ok(Some((producer, last_epoch)))
}

fn initialized(
    transactional_id: Arc<str>,
    value: TransactionLogValue,
    last_epoch: ProducerEpoch,
) -> Outcome<TransactionShard> {
    let value = TransactionLogValue { last_producer_epoch: last_epoch, ..value };
    Outcome {
        reply: Some(TransactionReply::Producer(value.producer())),
        records: vec![TransactionRecord { transactional_id, value: Some(value) }],
        ..Outcome::default()
    }
}
