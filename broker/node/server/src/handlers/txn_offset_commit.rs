//! TxnOffsetCommit (key 28): stores offsets that take effect when the transaction is committed.
//!
//! Versions 0-6: v2 leader epoch, v3 flexible, group metadata (KIP-447), v4 TRANSACTION_ABORTABLE, v5 adds the group's partition of
//! `__consumer_offsets` to the transaction (KIP-890); older clients have done that by AddOffsetsToTxn, which is verified.
//! v6 names topics by their ids (KIP-1319).
//! Source: `KafkaApis.handleTxnOffsetCommitRequest`, `CoordinatorPartitionWriter.maybeStartTransactionVerification`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, txn_offset_commit_request::TxnOffsetCommitRequestTopic,
    txn_offset_commit_response::TxnOffsetCommitResponseTopic,
};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::group::request::{GroupReply, GroupRequest, transactional_response, transactional_topic};
use milena_coordinator::transaction::request::Partitions;
use milena_metadata::image::MetadataImage;
use milena_protocol::types::NO_SEQUENCE;
use milena_replica::replica::partition::AppendFailure;
use milena_storage::{AppendOrigin, TransactionalWriter};

use super::context::Context;
use super::support::partitions::{allowed_topic, partition_by_name};
use super::support::permission::{OnGroup, OnTopic, OnTransactionalId};
use super::support::wire::topic_name;
use crate::coordinators::{Deferred, OFFSETS_TOPIC, TransactionSupport};

/// Clients before this version break on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const KNOWS_LOADING: i16 = 2;
const ABORTABLE: i16 = 4;
const ADDS_PARTITION: i16 = 5;
const TOPIC_IDS: i16 = 6;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: TxnOffsetCommitRequest,
    write: OnTransactionalId,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> Deferred<TxnOffsetCommitResponse> {
    let allowed = write.check(context, &request.transactional_id);
    if let Err(error) = allowed.and_then(|()| read_group.check(context, &request.group_id)) {
        return Deferred::Now(transactional_response(&request, error.code()));
    }
    let image = context.node.image();
    let refused = take_refused(context, read_topic, &image, &mut request.topics);
    let version = context.version;
    let finish = move |response: TxnOffsetCommitResponse| {
        let mut topics = merge(refused, response.topics);
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if version < KNOWS_LOADING && partition.error_code == ResponseError::CoordinatorLoadInProgress.code() {
                partition.error_code = ResponseError::CoordinatorNotAvailable.code();
            }
        }
        TxnOffsetCommitResponse::default().with_topics(topics)
    };
    if request.topics.is_empty() {
        return Deferred::Now(finish(TxnOffsetCommitResponse::default()));
    }
    if request.group_id.is_empty() {
        return Deferred::Now(finish(transactional_response(&request, ResponseError::InvalidGroupId.code())));
    }
    let origin = match admit(context, &image, &request).await {
        Ok(origin) => origin,
        Err(error) => return Deferred::Now(finish(transactional_response(&request, error.code()))),
    };

    let (group, mut failed) = (request.group_id.clone(), transactional_response(&request, 0));
    let group_request = GroupRequest::TxnOffsetCommit { client: context.client(), request };
    let reply = context.node.coordinators.groups.call_as(&group, group_request, origin).await;
    reply.map(move |reply| match reply {
        Ok(GroupReply::TxnOffsetCommit(response)) => finish(response),
        Ok(reply) => unreachable!("unexpected reply: {reply:?}"),
        Err(error) => {
            for partition in failed.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
                partition.error_code = error.code();
            }
            finish(failed)
        }
    })
}

/// Removes the partitions that the client may not use or that do not exist, and returns their error responses. The
/// remaining topics get both their name and their id.
fn take_refused(
    context: &Context<'_>,
    read: OnTopic,
    image: &MetadataImage,
    topics: &mut Vec<TxnOffsetCommitRequestTopic>,
) -> Vec<TxnOffsetCommitResponseTopic> {
    let mut refused = Vec::new();
    topics.retain_mut(|topic| {
        let id = (context.version >= TOPIC_IDS).then_some(topic.topic_id);
        let found = match allowed_topic(context, read, image, id, &topic.name) {
            Ok(found) => found,
            Err(error) => {
                refused.push(transactional_topic(topic, error.code()));
                return false;
            }
        };
        (topic.name, topic.topic_id) = (topic_name(&found.name), found.id);
        let partitions: Vec<_> = topic
            .partitions
            .extract_if(.., |partition| !found.partitions.contains_key(&partition.partition_index))
            .collect();
        if !partitions.is_empty() {
            let unknown = TxnOffsetCommitRequestTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(found.id)
                .with_partitions(partitions);
            refused.push(transactional_topic(&unknown, ResponseError::UnknownTopicOrPartition.code()));
        }
        !topic.partitions.is_empty()
    });
    refused
}

/// As in Kafka, refused partitions come first, and then each topic appears once.
fn merge(
    refused: Vec<TxnOffsetCommitResponseTopic>,
    others: Vec<TxnOffsetCommitResponseTopic>,
) -> Vec<TxnOffsetCommitResponseTopic> {
    if refused.is_empty() {
        return others;
    }
    let mut topics: Vec<TxnOffsetCommitResponseTopic> = Vec::new();
    let mut positions = BTreeMap::new();
    for topic in refused.into_iter().chain(others) {
        let position = *positions.entry((topic.topic_id, topic.name.clone())).or_insert(topics.len());
        match topics.get_mut(position) {
            Some(first) => first.partitions.extend(topic.partitions),
            None => topics.push(topic),
        }
    }
    topics
}

/// Verifies that the group's partition is in the transaction, because otherwise it would never get the marker. The
/// coordinator is not asked if the partition already has offsets of this transaction. If the transaction ends between
/// the verification and the append, the returned guard is invalid and nothing is appended.
async fn admit(
    context: &Context<'_>,
    image: &MetadataImage,
    request: &TxnOffsetCommitRequest,
) -> Result<AppendOrigin, ResponseError> {
    let support = match context.version {
        ADDS_PARTITION.. => TransactionSupport::AddPartition,
        _ if !context.node.settings().transaction_partition_verification_enable => {
            return Ok(AppendOrigin::Coordinator);
        }
        ABORTABLE => TransactionSupport::VerifyAbortable,
        _ => TransactionSupport::Verify,
    };
    let coordinators = &context.node.coordinators;
    let partition = coordinators.groups.partition_of(image, &request.group_id).ok_or(ResponseError::NotCoordinator)?;
    let producer = ProducerIdAndEpoch { producer_id: request.producer_id.0, producer_epoch: request.producer_epoch };
    let writer = TransactionalWriter {
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        base_sequence: NO_SEQUENCE,
    };
    // If this broker cannot use the partition, for any reason, it is not the group's coordinator.
    let offsets = partition_by_name(context, image, OFFSETS_TOPIC, partition);
    let offsets = offsets.map_err(|_| ResponseError::NotCoordinator)?;
    let guard = match offsets.begin_verification(writer, support.verification(), context.node.now()).await {
        Ok(guard) => guard,
        Err(AppendFailure::Partition(_)) => return Err(ResponseError::NotCoordinator),
        Err(AppendFailure::Log(_)) => return Err(ResponseError::InvalidProducerEpoch),
    };
    let origin = AppendOrigin::VerifiedCoordinator(guard);
    if guard.is_none() {
        return Ok(origin);
    }
    let partitions = Partitions::from([(Arc::from(OFFSETS_TOPIC), [partition].into())]);
    let errors = coordinators.add_or_verify(&request.transactional_id, producer, partitions, support).await;
    errors.into_values().next().map_or(Ok(origin), Err)
}
