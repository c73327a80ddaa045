//! The record of `__transaction_state`: the state of one transactional id (`TransactionLog`).

mod codec;

use std::sync::Arc;

use milena_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::partitions::Partitions;

/// The state of a transactional id, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionRecord {
    /// `transactional.id`
    pub transactional_id: Arc<str>,
    /// `None`: the id has expired.
    pub value: Option<TransactionLogValue>,
}

/// What Kafka's `TransactionLogValue` holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionLogValue {
    pub producer_id: ProducerId,
    pub previous_producer_id: ProducerId,
    pub next_producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The epoch with which the producer may repeat its InitProducerId (KIP-360).
    pub last_producer_epoch: ProducerEpoch,
    pub next_producer_epoch: ProducerEpoch,
    pub transaction_timeout_ms: i32,
    /// Empty 0, Ongoing 1, PrepareCommit 2, PrepareAbort 3, CompleteCommit 4, CompleteAbort 5, Dead 6, PrepareEpochFence 7.
    pub transaction_status: i8,
    /// `None` while the transaction is Empty.
    pub transaction_partitions: Option<Partitions>,
    pub transaction_last_update_timestamp_ms: Timestamp,
    pub transaction_start_timestamp_ms: Timestamp,
    /// The `transaction.version` that the client used.
    pub client_transaction_version: i16,
}
