//! TxnOffsetCommit (key 28): offsets that count when the transaction is committed.
//!
//! Versions 0-5: v2 leader epoch, v3 flexible, group metadata (KIP-447), v4 TRANSACTION_ABORTABLE, v5 adds the group's partition of
//! `__consumer_offsets` to the transaction (KIP-890); older clients have done that by AddOffsetsToTxn, which is verified.
//! Source: `KafkaApis.handleTxnOffsetCommitRequest`, `CoordinatorPartitionWriter.maybeStartTransactionVerification`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_coordinator::transaction::request::Partitions;
use milena_metadata::image::MetadataImage;
use milena_protocol::types::NO_SEQUENCE;
use milena_replica::replica::partition::AppendFailure;
use milena_storage::{AppendOrigin, TransactionalWriter};

use super::context::Context;
use super::support::partitions::{partition_by_name, take_refused};
use super::support::permission::{OnGroup, OnTopic, OnTransactionalId};
use crate::coordinators::{Answer, OFFSETS_TOPIC, TransactionSupport};

/// Clients before this version break on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const KNOWS_LOADING: i16 = 2;
const ABORTABLE: i16 = 4;
const ADDS_PARTITION: i16 = 5;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: TxnOffsetCommitRequest,
    write: OnTransactionalId,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> Answer<TxnOffsetCommitResponse> {
    let allowed = write.check(context, &request.transactional_id);
    if let Err(error) = allowed.and_then(|()| read_group.check(context, &request.group_id)) {
        return Answer::Now(each(&request.topics)(error));
    }
    let image = context.node.image();
    let mut refused = Vec::new();
    let mut known = Vec::with_capacity(request.topics.len());
    for mut topic in std::mem::take(&mut request.topics) {
        let (indexes, error) =
            take_refused(context, read_topic, &image, &topic.name, &mut topic.partitions, |row| row.partition_index);
        if !indexes.is_empty() {
            refused.push(rows(topic.name.clone(), indexes, error));
        }
        known.extend(Some(topic).filter(|topic| !topic.partitions.is_empty()));
    }
    if known.is_empty() {
        return Answer::Now(TxnOffsetCommitResponse::default().with_topics(refused));
    }
    request.topics = known;
    let version = context.version;
    let finish = move |mut response: TxnOffsetCommitResponse| {
        for row in refused {
            match response.topics.iter_mut().find(|topic| topic.name == row.name) {
                Some(topic) => topic.partitions.extend(row.partitions),
                None => response.topics.push(row),
            }
        }
        for row in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if version < KNOWS_LOADING && row.error_code == ResponseError::CoordinatorLoadInProgress.code() {
                row.error_code = ResponseError::CoordinatorNotAvailable.code();
            }
        }
        response
    };
    let all = each(&request.topics);
    if request.group_id.is_empty() {
        return Answer::Now(finish(all(ResponseError::InvalidGroupId)));
    }
    let origin = match admit(context, &image, &request).await {
        Ok(origin) => origin,
        Err(error) => return Answer::Now(finish(all(error))),
    };
    let group = request.group_id.clone();
    let asked = GroupRequest::TxnOffsetCommit { client: context.client(), request };
    let reply = context.node.coordinators.groups.ask_as(&group, asked, origin).await;
    reply.map(|reply| match reply {
        Ok(GroupReply::TxnOffsetCommit(response)) => finish(response),
        Ok(reply) => unreachable!("{reply:?} answers another question"),
        Err(error) => finish(all(error)),
    })
}

/// The group's partition must be in the transaction, or the marker would never reach it. There is nothing to ask while it has offsets of it.
/// If the transaction ends between the question and the append, the guard in the answer is void and nothing is appended.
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
    // Whatever keeps this broker from the partition, another one has the group.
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

fn rows(name: TopicName, indexes: Vec<i32>, error: ResponseError) -> TxnOffsetCommitResponseTopic {
    let rows = indexes.into_iter().map(|index| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error.code())
    });
    TxnOffsetCommitResponseTopic::default().with_name(name).with_partitions(rows.collect())
}

/// The same error for every partition of the request.
fn each(
    topics: &[TxnOffsetCommitRequestTopic],
) -> impl FnOnce(ResponseError) -> TxnOffsetCommitResponse + Send + 'static + use<> {
    let indexes: Vec<(TopicName, Vec<i32>)> = topics
        .iter()
        .map(|topic| (topic.name.clone(), topic.partitions.iter().map(|partition| partition.partition_index).collect()))
        .collect();
    move |error| {
        let topics = indexes.into_iter().map(|(name, indexes)| rows(name, indexes, error));
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    }
}
