//! Requests to the transactions of one partition of `__transaction_state`, and their replies.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::TransactionState as DescribedTransaction;
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedTransaction;
use milena_protocol::ProducerId;
use milena_protocol::control_record::TransactionResult;

pub use super::fate::{Fate, OpenTransaction};
pub use super::list::{InvalidPattern, TransactionFilter};
pub use super::partitions::Partitions;
use crate::shard::ProducerIdAndEpoch;

/// A request to the transactions of one partition.
///
/// Errors have the codes of the newest API version. Responses to InitProducerId below v4, and to AddPartitionsToTxn,
/// AddOffsetsToTxn and EndTxn below v2, must replace PRODUCER_FENCED with INVALID_PRODUCER_EPOCH.
#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// InitProducerId with a transactional id.
    InitProducerId {
        /// `transactional.id`.
        transactional_id: Arc<str>,
        /// `transaction.timeout.ms` of the client.
        transaction_timeout_ms: i32,
        /// The producer's current id and epoch (KIP-360), if it has any.
        expected: Option<ProducerIdAndEpoch>,
        /// An unused producer id. It is set after the reply [`TransactionReply::NeedsProducerId`].
        new_producer_id: Option<ProducerId>,
    },
    /// AddPartitionsToTxn of a client (v0-3), AddOffsetsToTxn (the group's partition of `__consumer_offsets`), and what Produce v12+
    /// and TxnOffsetCommit v5+ imply (KIP-890).
    AddPartitions {
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        /// `transaction.version` that the client uses: 2 for what Produce and TxnOffsetCommit imply, else 0.
        client_transaction_version: i16,
    },
    /// Whether partitions belong to the ongoing transaction (AddPartitionsToTxn v4+ with `verify_only`).
    VerifyPartitions { transactional_id: Arc<str>, producer: ProducerIdAndEpoch, partitions: Partitions },
    /// EndTxn.
    EndTransaction {
        transactional_id: Arc<str>,
        producer: ProducerIdAndEpoch,
        result: TransactionResult,
        /// `transaction.version` that the client uses: 2 from v5 on, else 0.
        client_transaction_version: i16,
        /// As in `InitProducerId`: for an epoch that is exhausted.
        new_producer_id: Option<ProducerId>,
    },
    /// The runtime sends this for [`TransactionEffect::AbortTimedOut`].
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
        transactional_id: Arc<str>,
        /// As in the effect.
        producer: ProducerIdAndEpoch,
        /// As in the effect. The markers of an earlier coordinator do not count for this one's transactions.
        coordinator_epoch: i32,
        /// The partitions that no longer need a marker.
        partitions: Partitions,
    },
    /// DescribeTransactions, for one id.
    Describe { transactional_id: Arc<str> },
    /// ListTransactions, for every partition that this broker leads.
    List(Arc<TransactionFilter>),
    /// What has become of these transactions, for every partition that this broker leads.
    FindFates(Arc<[OpenTransaction]>),
}

impl TransactionRequest {
    /// The same request with an unused producer id, for the retry after [`TransactionReply::NeedsProducerId`].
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

/// The reply to a [`TransactionRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionReply {
    /// InitProducerId and EndTransaction: the id and epoch that the producer must use next.
    Producer(ProducerIdAndEpoch),
    /// Send the request again with an unused producer id.
    NeedsProducerId,
    /// AddPartitions: all partitions are in the transaction. MarkersWritten, AbortTimedOut: the request was handled.
    Done,
    /// VerifyPartitions: an error for each partition that has one.
    Verified(BTreeMap<(Arc<str>, i32), ResponseError>),
    Error(ResponseError),
    Described(DescribedTransaction),
    /// List: the transactions that pass the filter. The pattern is not applied yet.
    Listed(Vec<ListedTransaction>),
    /// FindFates: the fates by their position in the request. A transaction of an unknown producer has none.
    Fates(BTreeMap<usize, Fate>),
}

/// Work for the runtime. It begins once the records before it are committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEffect {
    /// Write a marker to every partition, and retry until it is written or the partition is deleted. Then send
    /// [`TransactionRequest::MarkersWritten`], for all partitions or for some at a time. Repeat that request if it is
    /// rejected.
    WriteMarkers {
        transactional_id: Arc<str>,
        /// Producer and epoch that the markers carry.
        producer: ProducerIdAndEpoch,
        /// The coordinator's epoch: the leader epoch of its partition.
        coordinator_epoch: i32,
        /// How the transaction ended.
        result: TransactionResult,
        /// 0-2, for WriteTxnMarkers v2.
        transaction_version: i16,
        partitions: Partitions,
    },
    /// A transaction has timed out: send [`TransactionRequest::AbortTimedOut`] like a client's request. If that fails,
    /// the shard emits this effect again.
    AbortTimedOut { transactional_id: Arc<str>, producer: ProducerIdAndEpoch },
}
