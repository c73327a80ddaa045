//! Whether partitions belong to a producer's transaction (KIP-890).
//!
//! With `transaction.version` 2, a write adds its partition implicitly. Older clients must add the partition first. The
//! broker verifies that, because their transaction would otherwise hang forever. Source: `AddPartitionsToTxnManager`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::{Partitions, TransactionReply, TransactionRequest};

use milena_storage::Verification;

use super::Coordinators;
use super::remote_brokers::{Errors, all};

/// What the client that writes to a transaction can do (`TransactionSupportedOperation`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionSupport {
    /// It has added the partition, and knows INVALID_TXN_STATE.
    Verify,
    /// It has added the partition, and knows TRANSACTION_ABORTABLE.
    VerifyAbortable,
    /// Writing adds the partition.
    AddPartition,
}

impl Coordinators {
    /// Adds partitions to a transaction, or verifies that they are in it. Returns an error for each partition that
    /// fails.
    pub async fn add_or_verify(
        &self,
        transactional_id: &str,
        producer: ProducerIdAndEpoch,
        partitions: Partitions,
        support: TransactionSupport,
    ) -> BTreeMap<(Arc<str>, i32), ResponseError> {
        let for_client = |errors: Errors| {
            errors.into_iter().map(|(partition, error)| (partition, support.for_client(error))).collect()
        };
        let coordinator = self.transactions.coordinator_of(transactional_id);
        if let Some(broker_id) = coordinator.filter(|broker| *broker != self.brokers.id) {
            let verify_only = support != TransactionSupport::AddPartition;
            let call = self.brokers.add_to_transaction(broker_id, transactional_id, producer, &partitions, verify_only);
            return for_client(call.await);
        }
        let name = Arc::from(transactional_id);
        let request = match support {
            TransactionSupport::AddPartition => TransactionRequest::AddPartitions {
                transactional_id: name,
                producer,
                partitions: partitions.clone(),
                client_transaction_version: 2,
            },
            TransactionSupport::Verify | TransactionSupport::VerifyAbortable => TransactionRequest::VerifyPartitions {
                transactional_id: name,
                producer,
                partitions: partitions.clone(),
            },
        };
        match self.transactions.call(transactional_id, request).await.wait().await {
            Ok(TransactionReply::Done) => BTreeMap::new(),
            Ok(TransactionReply::Verified(errors)) => for_client(errors),
            Ok(TransactionReply::Error(error)) | Err(error) => for_client(all(&partitions, error)),
            Ok(reply) => unreachable!("unexpected reply: {reply:?}"),
        }
    }
}

impl TransactionSupport {
    /// The kind of verification that this client's writes need.
    pub fn verification(self) -> Verification {
        match self {
            Self::AddPartition => Verification::Implicit,
            Self::Verify | Self::VerifyAbortable => Verification::Explicit,
        }
    }

    /// Maps an error to a code that this client knows.
    fn for_client(self, error: ResponseError) -> ResponseError {
        match error {
            ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
            ResponseError::TransactionAbortable if self == Self::Verify => ResponseError::InvalidTxnState,
            error => error,
        }
    }
}
