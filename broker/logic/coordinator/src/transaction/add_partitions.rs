//! Adds partitions to a transaction, or verifies that they are in it.
//!
//! A partition is recorded in the transaction log before the transaction writes to it. So the coordinator always knows
//! which partitions need markers. Source: `TransactionCoordinator.handleAddPartitionsToTransaction`,
//! `handleVerifyPartitionsInTransaction`.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::partitions::{self, Partitions};
use super::record::TransactionRecord;
use super::request::TransactionReply;
use super::settings::TransactionSettings;
use super::state::TransactionState;
use super::transition::Transaction;
use super::{EPOCH_BUMP_VERSION, TransactionShard, refuse};
use crate::shard::{Moment, Outcome, ProducerIdAndEpoch};

impl TransactionShard {
    pub(super) fn add_partitions(
        &self,
        at: Moment<'_, TransactionSettings>,
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        more: &Partitions,
        version: i16,
    ) -> Outcome<Self> {
        // Check this before the producer id: the producer may already use its next id, which is stored only after the
        // markers are written.
        if self.transactions.get(&transactional_id).is_some_and(|transaction| transaction.state.awaits_markers()) {
            return refuse(ResponseError::ConcurrentTransactions);
        }
        let transaction = match self.writable(&transactional_id, producer) {
            Ok(transaction) => transaction,
            Err(error) => return refuse(error),
        };
        // Without a new epoch, the request may be about the next transaction, which only a newer coordinator knows. A record proves
        // that there is no such coordinator: a former leader cannot replicate it.
        let is_known = transaction.state == TransactionState::Ongoing
            && transaction.partitions().is_some_and(|known| partitions::contain(known, more));
        if is_known && version >= EPOCH_BUMP_VERSION {
            return Outcome::reply(TransactionReply::Done);
        }
        let value = transaction.extended(more, version, at.wall);
        Outcome {
            reply: Some(TransactionReply::Done),
            records: vec![TransactionRecord { transactional_id, value: Some(value) }],
            ..Outcome::default()
        }
    }

    pub(super) fn verify_partitions(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        requested: &Partitions,
    ) -> Outcome<Self> {
        let (known, error) = match self.writable(transactional_id, producer) {
            Ok(transaction) => (transaction.partitions(), ResponseError::TransactionAbortable),
            Err(error) => (None, error),
        };
        let mut missing = requested.clone();
        if let Some(known) = known {
            partitions::remove(&mut missing, known);
        }
        let errors = missing.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(|partition| ((Arc::clone(topic), *partition), error))
        });
        Outcome::reply(TransactionReply::Verified(errors.collect()))
    }

    /// Returns the transaction if this producer may write to it now.
    fn writable(&self, transactional_id: &str, producer: ProducerIdAndEpoch) -> Result<&Transaction, ResponseError> {
        if transactional_id.is_empty() {
            return Err(ResponseError::InvalidRequest);
        }
        let transaction = self.transactions.get(transactional_id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        if transaction.value.producer_id != producer.producer_id {
            return Err(ResponseError::InvalidProducerIdMapping);
        }
        if transaction.value.producer_epoch != producer.producer_epoch {
            return Err(ResponseError::ProducerFenced);
        }
        match transaction.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
                Err(ResponseError::ConcurrentTransactions)
            }
            _ => Ok(transaction),
        }
    }
}
