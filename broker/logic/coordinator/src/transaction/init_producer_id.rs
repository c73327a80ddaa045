//! InitProducerId with a transactional id: the producer gets an epoch that fences every earlier one.
//!
//! An ongoing transaction is aborted first, and the caller is told to retry. A producer that sends its current id and
//! epoch (KIP-360) raises its own epoch. It is fenced if another producer has raised the epoch since, and then changes
//! nothing. The record keeps the request's id and epoch, so that a retry gets the same response. Source:
//! `TransactionCoordinator.handleInitProducerId`, `TransactionMetadata.prepareIncrementProducerEpoch`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::ProducerId;
use milena_protocol::types::NO_PRODUCER_EPOCH;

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
        let transaction = self.transactions.get(&transactional_id);
        let last_producer_epoch = expected.map_or(NO_PRODUCER_EPOCH, |expected| expected.producer_epoch);
        let mut is_retry = false;
        if let Some(transaction) = transaction {
            if transaction.state.awaits_markers() {
                return refuse(ResponseError::ConcurrentTransactions);
            }
            if let Some(expected) = expected.filter(|expected| *expected != transaction.producer()) {
                if !was_last(transaction, expected) {
                    return refuse(ResponseError::ProducerFenced);
                }
                is_retry = true;
            }
            if transaction.state == TransactionState::Ongoing {
                let mut outcome =
                    self.abort_and_fence(at, transactional_id, transaction, last_producer_epoch, new_producer_id);
                if outcome.reply == Some(TransactionReply::Done) {
                    outcome.reply = Some(TransactionReply::Error(ResponseError::ConcurrentTransactions));
                }
                return outcome;
            }
        }

        let current = transaction.map(Transaction::producer);
        let producer = match (current, new_producer_id) {
            (Some(current), _) if is_retry && current.producer_epoch <= LAST_EPOCH => current,
            (Some(current), _) if current.producer_epoch < LAST_EPOCH => {
                ProducerIdAndEpoch { producer_epoch: current.producer_epoch + 1, ..current }
            }
            (_, Some(producer_id)) => ProducerIdAndEpoch { producer_id, producer_epoch: 0 },
            (_, None) => return Outcome::reply(TransactionReply::NeedsProducerId),
        };
        let version = transaction.map_or(0, |transaction| transaction.value.client_transaction_version);
        let value = TransactionLogValue {
            previous_producer_id: expected.or(current).unwrap_or(producer).producer_id,
            last_producer_epoch,
            ..TransactionLogValue::initial(producer, timeout_ms, version, at.wall)
        };
        Outcome {
            reply: Some(TransactionReply::Producer(producer)),
            records: vec![TransactionRecord { transactional_id, value: Some(value) }],
            ..Outcome::default()
        }
    }
}

/// Whether the current producer had `expected` before, and may have missed the response with its new id and epoch.
fn was_last(transaction: &Transaction, expected: ProducerIdAndEpoch) -> bool {
    let value = &transaction.value;
    [value.producer_id, value.previous_producer_id].contains(&expected.producer_id)
        && expected.producer_epoch == transaction.last_producer_epoch()
}
