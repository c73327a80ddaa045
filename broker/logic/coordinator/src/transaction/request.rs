//! What can be asked of the transactions in one partition of `__transaction_state`, and what is answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::TransactionState as DescribedTransaction;
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use milena_protocol::ProducerId;
use milena_protocol::control_record::TransactionResult;

pub use super::list::{InvalidPattern, TransactionFilter};
pub use super::partitions::Partitions;
use crate::shard::ProducerIdAndEpoch;

/// A question to the transactions of one partition.
///
/// Refusals are the codes of the newest version: answers to InitProducerId below v4, and to AddPartitionsToTxn, AddOffsetsToTxn and EndTxn
/// below v2, say INVALID_PRODUCER_EPOCH for PRODUCER_FENCED.
#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// InitProducerId with a transactional id.
    InitProducerId {
        /// `transactional.id`.
        transactional_id: Arc<str>,
        /// `transaction.timeout.ms` of the client.
        transaction_timeout_ms: i32,
        /// What the producer has now (KIP-360), if anything.
        expected: Option<ProducerIdAndEpoch>,
        /// An id that nobody has: given when the first answer was [`TransactionReply::NeedsProducerId`].
        new_producer_id: Option<ProducerId>,
    },
    /// AddPartitionsToTxn of a client (v0-3), AddOffsetsToTxn (the group's partition of `__consumer_offsets`), and what Produce v12+
    /// and TxnOffsetCommit v5+ imply (KIP-890).
    AddPartitions {
        /// The transaction.
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        /// What it is about to write to.
        partitions: Partitions,
        /// `transaction.version` that the client speaks: 2 for what Produce and TxnOffsetCommit imply, else 0.
        client_transaction_version: i16,
    },
    /// Whether partitions belong to the ongoing transaction (AddPartitionsToTxn v4+ with `verify_only`).
    VerifyPartitions {
        /// The transaction.
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        /// What it writes to.
        partitions: Partitions,
    },
    /// EndTxn.
    EndTransaction {
        /// The transaction.
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        /// How it ends.
        result: TransactionResult,
        /// `transaction.version` that the client speaks: 2 from v5 on, else 0.
        client_transaction_version: i16,
        /// As in `InitProducerId`: for an epoch that is exhausted.
        new_producer_id: Option<ProducerId>,
    },
    /// The runtime's answer to [`TransactionEffect::AbortTimedOut`].
    AbortTimedOut {
        /// As in the effect.
        transactional_id: Arc<str>,
        /// As in the effect.
        producer: ProducerIdAndEpoch,
        /// As in `InitProducerId`: for an epoch that is exhausted.
        new_producer_id: Option<ProducerId>,
    },
    /// The runtime wrote the markers of an effect to these partitions (or found that they no longer need any).
    MarkersWritten {
        /// The transaction.
        transactional_id: Arc<str>,
        /// As in the effect.
        producer: ProducerIdAndEpoch,
        /// As in the effect: what an earlier coordinator wrote says nothing about this one's transactions.
        coordinator_epoch: i32,
        /// Those that are done.
        partitions: Partitions,
    },
    /// DescribeTransactions, for one id.
    Describe {
        /// The transaction.
        transactional_id: Arc<str>,
    },
    /// ListTransactions, for every partition that this broker leads.
    List(Arc<TransactionFilter>),
}

impl TransactionRequest {
    /// The same question with a producer id that nobody has: what follows on [`TransactionReply::NeedsProducerId`].
    #[must_use]
    pub fn with_new_producer_id(mut self, producer_id: ProducerId) -> Self {
        match &mut self {
            Self::InitProducerId { new_producer_id, .. }
            | Self::EndTransaction { new_producer_id, .. }
            | Self::AbortTimedOut { new_producer_id, .. } => *new_producer_id = Some(producer_id),
            _ => {}
        }
        self
    }
}

/// The answer to a [`TransactionRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionReply {
    /// InitProducerId and EndTransaction: what the producer goes on with.
    Producer(ProducerIdAndEpoch),
    /// Ask again with a producer id that nobody has.
    NeedsProducerId,
    /// AddPartitions: all are in the transaction. MarkersWritten, AbortTimedOut: taken note of.
    Done,
    /// VerifyPartitions: an error for each partition that has one.
    Verified(BTreeMap<(Arc<str>, i32), ResponseError>),
    /// Refused.
    Error(ResponseError),
    /// Describe.
    Described(DescribedTransaction),
    /// List: what passes the filter, its pattern aside.
    Listed(Vec<ListedTransaction>),
}

/// What the runtime does for transactions once it is committed that they are to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEffect {
    /// Write a marker to every partition, again and again until it is written or the partition is gone; then ask
    /// [`TransactionRequest::MarkersWritten`], for all or some at a time, and again if that is refused.
    WriteMarkers {
        /// The transaction.
        transactional_id: Arc<str>,
        /// Producer and epoch that the markers carry.
        producer: ProducerIdAndEpoch,
        /// The coordinator's epoch: the leader epoch of its partition.
        coordinator_epoch: i32,
        /// How the transaction ended.
        result: TransactionResult,
        /// 0-2, for WriteTxnMarkers v2.
        transaction_version: i16,
        /// Where.
        partitions: Partitions,
    },
    /// A transaction takes too long: ask [`TransactionRequest::AbortTimedOut`], as if it came from a client. If that is refused there will be
    /// another effect.
    AbortTimedOut {
        /// The transaction.
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
    },
}
