//! AddPartitionsToTxn (key 24): adds partitions to a transaction before the producer writes to them.
//!
//! Versions 0-5: clients send v0-3, with one transaction. Brokers send v4+, with many transactions, to add or only to
//! verify partitions (KIP-890). If one partition does not exist or is mirrored, no partition of its transaction is
//! added. Source: `KafkaApis.handleAddPartitionsToTxnRequest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::transaction::request::{Partitions, TransactionReply, TransactionRequest};

use super::context::Context;
use super::support::coordinator_calls::map_concurrently;
use super::support::errors::fenced_since;
use super::support::permission::{OnCluster, OnTopic, OnTransactionalId};
use super::support::wire::topic_name;
use crate::coordinators::Deferred;
use milena_metadata::decide::is_internal;
use milena_metadata::mirror::MirrorState;

/// First version that knows PRODUCER_FENCED.
const PRODUCER_FENCED: i16 = 2;
/// First version that brokers send.
const MANY_TRANSACTIONS: i16 = 4;

type Errors = BTreeMap<(Arc<str>, i32), ResponseError>;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AddPartitionsToTxnRequest,
    write_transaction: OnTransactionalId,
    write_topic: OnTopic,
    cluster_action: OnCluster,
) -> Deferred<AddPartitionsToTxnResponse> {
    let response = AddPartitionsToTxnResponse::default();
    if context.version >= MANY_TRANSACTIONS {
        if let Err(error) = cluster_action.check(context) {
            return Deferred::Now(response.with_error_code(error.code()));
        }
        let result_of = |transaction: AddPartitionsToTxnTransaction| async move {
            let topics = add(context, &transaction, |_| Ok(())).await;
            let result = AddPartitionsToTxnResult::default().with_transactional_id(transaction.transactional_id);
            result.with_topic_results(topics)
        };
        let results = map_concurrently(request.transactions, result_of).await;
        return Deferred::Now(response.with_results_by_transaction(results));
    }
    let transaction = AddPartitionsToTxnTransaction::default()
        .with_transactional_id(request.v3_and_below_transactional_id)
        .with_producer_id(request.v3_and_below_producer_id)
        .with_producer_epoch(request.v3_and_below_producer_epoch)
        .with_topics(request.v3_and_below_topics);
    let allowed = write_transaction.check(context, &transaction.transactional_id);
    let authorize = |topic: &str| {
        allowed?;
        // Clients do not write to internal topics themselves.
        if is_internal(topic) {
            Err(ResponseError::TopicAuthorizationFailed)
        } else {
            write_topic.check(context, topic)
        }
    };
    // Without a partition, the response has no field for the error.
    let is_empty = transaction.topics.iter().all(|topic| topic.partitions.is_empty());
    if allowed.is_err() && is_empty {
        return Deferred::Now(response);
    }
    Deferred::Now(response.with_results_by_topic_v3_and_below(add(context, &transaction, authorize).await))
}

async fn add(
    context: &Context<'_>,
    transaction: &AddPartitionsToTxnTransaction,
    authorize: impl Fn(&str) -> Result<(), ResponseError>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = context.node.image();
    let partitions = partitions(&transaction.topics);
    let exists = |topic: &str, index: i32| {
        image.topics.by_name(topic).is_some_and(|topic| topic.partitions.contains_key(&index))
    };
    let all = |error: &dyn Fn(&str, i32) -> Option<ResponseError>| -> Errors {
        let each = partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)));
        each.filter_map(|(topic, index)| Some(((Arc::clone(topic), index), error(topic, index)?))).collect()
    };
    let denied: BTreeMap<&str, ResponseError> =
        partitions.keys().filter_map(|topic| Some((&**topic, authorize(topic).err()?))).collect();
    // A broker sends only partitions that have passed its own checks, and its metadata may be newer.
    let mirror_error = |topic: &str, index: i32| {
        let topic = image.topics.by_name(topic).filter(|_| context.version < MANY_TRANSACTIONS)?;
        image.mirrors.refuses_writes(topic.id, index).map(error_of_mirror)
    };
    let error_of = |topic: &str, index: i32| {
        let unknown = (!exists(topic, index)).then_some(ResponseError::UnknownTopicOrPartition);
        let read_only = mirror_error(topic, index).filter(|error| *error == ResponseError::PolicyViolation);
        denied.get(topic).copied().or(unknown).or(read_only)
    };
    if !denied.is_empty() || !all(&error_of).is_empty() {
        return topic_results(
            &each_once(&partitions),
            &all(&|topic, index| error_of(topic, index).or(Some(ResponseError::OperationNotAttempted))),
        );
    }
    // Every partition gets the retriable error: librdkafka aborts the transaction at OPERATION_NOT_ATTEMPTED.
    if let Some(error) = all(&mirror_error).into_values().next() {
        return topic_results(&each_once(&partitions), &all(&|_, _| Some(error)));
    }
    let transactional_id = Arc::from(&**transaction.transactional_id);
    let producer =
        ProducerIdAndEpoch { producer_id: transaction.producer_id.0, producer_epoch: transaction.producer_epoch };
    let transaction_request = if transaction.verify_only {
        TransactionRequest::VerifyPartitions { transactional_id, producer, partitions: partitions.clone() }
    } else {
        let client_transaction_version = if context.version >= MANY_TRANSACTIONS { 2 } else { 0 };
        let partitions = partitions.clone();
        TransactionRequest::AddPartitions { transactional_id, producer, partitions, client_transaction_version }
    };
    let reply = context
        .node
        .coordinators
        .transactions
        .call(&transaction.transactional_id, transaction_request)
        .await
        .wait()
        .await;
    let errors = match reply {
        Ok(TransactionReply::Verified(errors)) => errors,
        Ok(TransactionReply::Error(error)) | Err(error) => all(&|_, _| Some(error)),
        Ok(_) => Errors::new(),
    };
    let known =
        errors.into_iter().map(|(partition, error)| (partition, fenced_since(context.version, PRODUCER_FENCED, error)));
    if transaction.verify_only {
        return topic_results(&each_once(&partitions), &known.collect());
    }
    // In this case Kafka returns a partition as often as the request names it.
    topic_results(&transaction.topics, &known.collect())
}

/// During a cutover, this returns an error that both Java and librdkafka retry after their usual backoff.
fn error_of_mirror(state: MirrorState) -> ResponseError {
    match state {
        MirrorState::Mirroring | MirrorState::Paused | MirrorState::Failed => ResponseError::PolicyViolation,
        MirrorState::Stopping | MirrorState::Ending | MirrorState::Forced | MirrorState::Stopped => {
            ResponseError::CoordinatorLoadInProgress
        }
    }
}

/// The partitions without duplicates.
fn partitions(topics: &[AddPartitionsToTxnTopic]) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics {
        partitions.entry(Arc::from(&**topic.name)).or_default().extend(&topic.partitions);
    }
    partitions
}

fn each_once(partitions: &Partitions) -> Vec<AddPartitionsToTxnTopic> {
    let topics = partitions.iter().map(|(topic, indexes)| {
        AddPartitionsToTxnTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(indexes.iter().copied().collect())
    });
    topics.collect()
}

fn topic_results(topics: &[AddPartitionsToTxnTopic], errors: &Errors) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = topics.iter().map(|AddPartitionsToTxnTopic { name, partitions, .. }| {
        let topic: Arc<str> = Arc::from(name.as_str());
        let results = partitions.iter().map(|index| {
            let error = errors.get(&(Arc::clone(&topic), *index));
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(error.map_or(0, ResponseError::code))
        });
        AddPartitionsToTxnTopicResult::default().with_name(name.clone()).with_results_by_partition(results.collect())
    });
    topics.collect()
}
