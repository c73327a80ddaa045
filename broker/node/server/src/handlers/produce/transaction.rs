//! Verifies with the transaction coordinator that the partitions of a Produce request are in the transaction (KIP-890).
//!
//! From v12 on, a write adds its partition to the transaction. Older clients send AddPartitionsToTxn first, and the
//! broker verifies that, because a partition that the coordinator does not know would never get a marker. Only a batch
//! that begins the transaction in its partition needs a request to the coordinator. Source:
//! `ReplicaManager.handleProduceAppend`, `maybeSendPartitionsToTransactionCoordinator`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::Partitions;
use milena_metadata::image::TopicImage;
use milena_protocol::{BatchHeader, TopicIdPartition};
use milena_replica::replica::partition::AppendFailure;
use milena_storage::{AppendOrigin, TransactionalWriter};
use milena_utils::Backoff;
use tokio::time::Instant;

use super::super::context::Context;
use super::super::support::partitions::hosted;
use super::{ProduceError, error_of_append};
use crate::coordinators::TransactionSupport;

/// First version that knows TRANSACTION_ABORTABLE.
const ABORTABLE: i16 = 11;
/// First version that adds partitions by writing.
const ADDS_PARTITION: i16 = 12;
/// The backoff doubles from this value up to the configured one. Markers in local partitions are written faster than
/// the configured backoff.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

/// How each transactional batch of a request may be appended.
pub(super) type Admissions = BTreeMap<TopicIdPartition, Result<AppendOrigin, ProduceError>>;

/// A transactional batch and its partition.
pub(super) struct Batch<'a> {
    pub(super) topic: &'a TopicImage,
    pub(super) index: i32,
    pub(super) header: BatchHeader,
}

/// Asks the coordinator about the batches that begin the transaction in their partitions.
///
/// # Errors
/// For the whole request, if its batches come from more than one producer.
pub(super) async fn admit(
    context: &Context<'_>,
    transactional_id: &str,
    batches: &[Batch<'_>],
) -> Result<Admissions, ProduceError> {
    let support = match context.version {
        ADDS_PARTITION.. => TransactionSupport::AddPartition,
        ABORTABLE => TransactionSupport::VerifyAbortable,
        _ => TransactionSupport::Verify,
    };

    let producer_of = |batch: &Batch<'_>| (batch.header.producer_id, batch.header.producer_epoch);
    let Some((producer_id, producer_epoch)) = batches.first().map(producer_of) else { return Ok(Admissions::new()) };
    if batches.iter().any(|batch| producer_of(batch) != (producer_id, producer_epoch)) {
        let message = Some("Transactional records contained more than one producer ID".to_owned());
        return Err(ProduceError { message, ..ResponseError::InvalidProducerIdMapping.into() });
    }

    let settings = context.node.settings();
    if support != TransactionSupport::AddPartition && !settings.transaction_partition_verification_enable {
        return Ok(Admissions::new());
    }
    let duration = |millis: i32| Duration::from_millis(millis.max(0).unsigned_abs().into());
    let backoff = duration(settings.add_partitions_to_txn_retry_backoff_ms);
    let backoff_max = duration(settings.add_partitions_to_txn_retry_backoff_max_ms);
    drop(settings);

    let producer = ProducerIdAndEpoch { producer_id, producer_epoch };
    let started = Instant::now();
    let mut pauses = Backoff::new(FIRST_BACKOFF.min(backoff), backoff);
    loop {
        let (admissions, is_ending) = admit_once(context, transactional_id, producer, batches, support).await;
        // The previous transaction is about to end. Waiting here is cheaper than a retry of the whole request by the
        // producer.
        if !is_ending || support != TransactionSupport::AddPartition || started.elapsed() >= backoff_max {
            return Ok(admissions);
        }
        tokio::time::sleep(pauses.next_pause()).await;
    }
}

/// One attempt. Also returns whether the coordinator is still ending the previous transaction.
async fn admit_once(
    context: &Context<'_>,
    transactional_id: &str,
    producer: ProducerIdAndEpoch,
    batches: &[Batch<'_>],
    support: TransactionSupport,
) -> (Admissions, bool) {
    let mut admissions = Admissions::new();
    let mut unverified = Partitions::new();
    for Batch { topic, index, header } in batches {
        let begun = match hosted(context, topic.id, *index) {
            Ok(partition) => partition
                .begin_verification(TransactionalWriter::of(header), support.verification(), context.node.now())
                .await
                .map_err(|failure: AppendFailure| error_of_append(&failure, -1)),
            Err(error) => Err(error.into()),
        };
        if let Ok(Some(_)) = begun {
            unverified.entry(Arc::clone(&topic.name)).or_default().insert(*index);
        }
        admissions.insert(TopicIdPartition::new(topic.id, *index), begun.map(AppendOrigin::Verified));
    }
    if unverified.is_empty() {
        return (admissions, false);
    }

    let errors = context.node.coordinators.add_or_verify(transactional_id, producer, unverified, support).await;
    let is_ending = errors.values().any(|error| *error == ResponseError::ConcurrentTransactions);
    for Batch { topic, index, .. } in batches {
        if let Some(error) = errors.get(&(Arc::clone(&topic.name), *index)) {
            admissions.insert(TopicIdPartition::new(topic.id, *index), Err(error_of_coordinator(*error, support)));
        }
    }
    (admissions, is_ending)
}

/// Translates a coordinator's error for the producer. Old producers do not retry all retriable coordinator errors, so
/// those become NOT_ENOUGH_REPLICAS.
fn error_of_coordinator(error: ResponseError, support: TransactionSupport) -> ProduceError {
    let underlying = match error {
        ResponseError::InvalidTxnState => {
            let message = Some("Partition was not added to the transaction".to_owned());
            return ProduceError { message, ..error.into() };
        }
        ResponseError::CoordinatorLoadInProgress => "COORDINATOR_LOAD_IN_PROGRESS",
        ResponseError::CoordinatorNotAvailable => "COORDINATOR_NOT_AVAILABLE",
        ResponseError::NotCoordinator => "NOT_COORDINATOR",
        ResponseError::ConcurrentTransactions if support != TransactionSupport::AddPartition => {
            "CONCURRENT_TRANSACTIONS"
        }
        error => return error.into(),
    };
    let message =
        format!("Unable to verify the partition has been added to the transaction. Underlying error: {underlying}");
    ProduceError { message: Some(message), ..ResponseError::NotEnoughReplicas.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_pass_are_told_as_too_few_replicas() {
        use TransactionSupport::{AddPartition, Verify};
        for (error, support, told) in [
            (ResponseError::NotCoordinator, AddPartition, ResponseError::NotEnoughReplicas),
            (ResponseError::ConcurrentTransactions, Verify, ResponseError::NotEnoughReplicas),
            (ResponseError::ConcurrentTransactions, AddPartition, ResponseError::ConcurrentTransactions),
            (ResponseError::InvalidTxnState, Verify, ResponseError::InvalidTxnState),
            (ResponseError::InvalidProducerEpoch, AddPartition, ResponseError::InvalidProducerEpoch),
        ] {
            assert_eq!(error_of_coordinator(error, support).code, told.code(), "{error:?}");
        }
    }
}
