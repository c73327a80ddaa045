//! Produce (key 0): append record batches to partitions this broker leads.
//!
//! Versions 0-13: v0-2 carry message sets, which become one batch (as in Kafka 3.9, they may also carry batches), v1
//! throttle time, v2 log append time, v3 transactional id, v5 log start offset, v8 record errors (KIP-467), v9
//! flexible, v10 current leader in the response (KIP-951), v11 TRANSACTION_ABORTABLE, v12 implicit transaction
//! partitions (KIP-890), v13 topic ids (KIP-516).
//!
//! Order of checks, as in `KafkaApis.handleProduceRequest`: transactional id, topic authorization, existence, batch
//! format; then acks, internal topics, the transaction, schema ids, leadership, min in-sync replicas, a mirror, size,
//! batch, producer state. With `acks=0` there is no response: an error closes the connection instead. A partition that is
//! named twice appears once in the response, and only its last batch is appended.

mod order;
mod schemas;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metrics::activity::Subject;
use milena_partition_core::SentBatch;
use milena_protocol::produce_request::{ProducePartition, ProduceRequest, ProduceTopic};
use milena_protocol::{BatchHeader, LeaderEpoch, Timestamp, TopicIdPartition};
use milena_storage::error::ProducerStateError;
use milena_storage::validate::{ValidationError, check_produce};
use milena_storage::{AppendError, AppendOrigin, TransactionalWriter};
use uuid::Uuid;

use self::order::Order;
use self::transaction::{Admissions, Batch};
use super::context::{Context, Head};
use super::support::endpoints::{Endpoint, advertised, current_leader};
use super::support::errors::code_of;
use super::support::partitions::hosted;
use super::support::permission::{OnTopic, OnTransactionalId};
use super::support::wire::text;
use super::{Reply, encode};
use crate::node::Node;
use milena_metadata::decide::is_internal;
use milena_replica::metrics::traffic::Counted;
use milena_replica::replica::partition::{AckWait, Acks, AppendFailure, Appended, Partition, Preconditions};

/// First version whose records are batches.
const BATCHES: i16 = 3;
/// First version whose clients know KAFKA_STORAGE_ERROR. Older clients would give up on the records, so they get
/// NOT_LEADER_OR_FOLLOWER and retry, as with Kafka up to 2.7.
const STORAGE_ERROR: i16 = 4;
const TOPIC_IDS: i16 = 13;
/// First version whose response has record errors and an error message.
const RECORD_ERRORS: i16 = 8;
/// First version whose response names the current leader.
const CURRENT_LEADER: i16 = 10;
/// The one client that may write to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";
/// The errors that Kafka does not count as failed requests.
const UNCOUNTED_ERRORS: [ResponseError; 6] = [
    ResponseError::UnknownTopicOrPartition,
    ResponseError::NotLeaderOrFollower,
    ResponseError::MessageTooLarge,
    ResponseError::RecordListTooLarge,
    ResponseError::CorruptMessage,
    ResponseError::KafkaStorageError,
];

/// The result of the append to one partition.
struct PartitionResult {
    index: i32,
    outcome: Outcome,
    /// For NOT_LEADER_OR_FOLLOWER from v10 on.
    current_leader: Option<(i32, LeaderEpoch)>,
}

enum Outcome {
    Refused(ProduceError),
    Appended { appended: Appended, partition: Arc<Partition> },
}

#[derive(Clone)]
struct ProduceError {
    code: i16,
    message: Option<String>,
    record_errors: Vec<(i32, String)>,
    log_start_offset: i64,
}

impl From<ResponseError> for ProduceError {
    fn from(error: ResponseError) -> Self {
        Self { code: error.code(), message: None, record_errors: Vec::new(), log_start_offset: -1 }
    }
}

/// The results for one topic, in the order of the request.
struct TopicResult {
    name: TopicName,
    /// The topic id from the request. Nil before v13.
    topic_id: Uuid,
    known_id: Option<Uuid>,
    partitions: Vec<PartitionResult>,
}

pub(super) async fn handle(
    context: &Context<'_>,
    body: BytesMut,
    write_transaction: OnTransactionalId,
    write_topic: OnTopic,
) -> Reply {
    let request = match ProduceRequest::decode(body, context.version) {
        Ok(request) => request,
        Err(error) => return Reply::Close(error.to_string()),
    };
    let ProduceRequest { acks, timeout_ms, .. } = request;
    context.connection.state.has_produced.store(true, Ordering::Relaxed);

    let now = context.node.now();
    let topics = append_all(context, request, now, write_transaction, write_topic).await;
    if acks == 0 {
        return match topics.iter().flat_map(|topic| &topic.partitions).find_map(|result| error_code(&result.outcome)) {
            Some(code) => Reply::Close(format!("a produce request with acks=0 failed with error {code}")),
            None => Reply::Nothing,
        };
    }

    let head = context.head();
    let waits = topics.iter().flat_map(|topic| &topic.partitions).any(|result| match &result.outcome {
        Outcome::Appended { appended, .. } => appended.wait.is_some(),
        Outcome::Refused(_) => false,
    });
    if !waits {
        return encode(head, &make_response(head, context.node, &context.connection.listener, topics));
    }

    let node = Arc::clone(context.node);
    let listener = Arc::clone(&context.connection.listener);
    // The timeout starts now, and not when the earlier responses have been sent.
    let deadline = tokio::time::Instant::now() + Duration::from_millis(timeout_ms.max(0) as u64);
    Reply::Later(Box::pin(async move {
        let topics = await_acks(topics, deadline).await;
        encode(head, &make_response(head, &node, &listener, topics))
    }))
}

fn error_code(outcome: &Outcome) -> Option<i16> {
    match outcome {
        Outcome::Refused(refusal) => Some(refusal.code),
        Outcome::Appended { .. } => None,
    }
}

async fn append_all(
    context: &Context<'_>,
    request: ProduceRequest,
    now: Timestamp,
    write_transaction: OnTransactionalId,
    write_topic: OnTopic,
) -> Vec<TopicResult> {
    let image = context.node.image();
    let ProduceRequest { transactional_id, acks, mut topics, .. } = request;

    let is_transactional =
        topics.iter().flat_map(|topic| &topic.partitions).any(|partition| transactional_header(partition).is_some());
    let mut request_error =
        check_request(context, &topics, is_transactional, transactional_id.as_deref(), write_transaction).err();

    for topic in &mut topics {
        topic.partitions = keep_last_of_each(std::mem::take(&mut topic.partitions));
    }
    let found: Vec<_> = topics.iter().map(|topic| find_topic(context, &image, topic, write_topic)).collect();

    let mut admissions = Admissions::new();
    if request_error.is_none()
        && is_transactional
        && let Some(transactional_id) = &transactional_id
    {
        let batches = transactional_batches(context, &topics, &found);
        match transaction::admit(context, transactional_id, &batches).await {
            Ok(admitted) => admissions = admitted,
            Err(error) => request_error = Some(error),
        }
    }

    let mut topic_results = Vec::with_capacity(topics.len());
    for (ProduceTopic { name, topic_id, partitions }, topic) in topics.into_iter().zip(found) {
        let mut results = Vec::with_capacity(partitions.len());
        for partition in partitions {
            let index = partition.index;
            let bytes = partition.records.as_deref().map_or(0, <[u8]>::len);
            let header = partition.records.as_deref().and_then(|records| BatchHeader::parse(records).ok());
            let writer = header.filter(BatchHeader::has_producer_id).map(|header| TransactionalWriter::of(&header));
            let batch = writer.map(|writer| SentBatch::new(&name, topic_id, index, writer));
            let mut order = Order { context, batch, held_with: None };
            let appended = match &request_error {
                Some(error) => Err(error.clone()),
                None => append(context, topic, partition, &admissions, &mut order, acks, now).await.map_err(|error| {
                    let message = error.message.or_else(|| mirror_message(context, topic.ok()?, index, error.code));
                    ProduceError { message, ..error }
                }),
            };
            let appended = order.conclude(appended);
            let outcome = match appended {
                Ok((appended, partition)) => Outcome::Appended { appended, partition },
                Err(error) => {
                    record_error(context, topic.ok(), bytes, &error);
                    Outcome::Refused(error)
                }
            };
            results.push(PartitionResult { index, outcome, current_leader: None });
        }

        // As in Kafka, the response omits a topic without partitions.
        if results.is_empty() {
            continue;
        }
        let name =
            if context.version >= TOPIC_IDS { TopicName::default() } else { TopicName(StrBytes::from_string(name)) };
        topic_results.push(TopicResult {
            name,
            topic_id,
            known_id: topic.ok().map(|topic| topic.id),
            partitions: results,
        });
    }
    topic_results
}

/// The checks that fail every partition of the request. Kafka looks for transactional batches before anything else
/// (`RequestUtils`), so one malformed batch, or one transactional batch without a transactional id, fails them all.
fn check_request(
    context: &Context<'_>,
    topics: &[ProduceTopic],
    is_transactional: bool,
    transactional_id: Option<&str>,
    write_transaction: OnTransactionalId,
) -> Result<(), ProduceError> {
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        let records = partition.records.as_deref().unwrap_or_default();
        if let Err(error @ ValidationError::MalformedFirstBatch(_)) = check_produce(records, context.version) {
            return Err(error_of_validation(&error, -1));
        }
    }

    if is_transactional {
        let transactional_id = transactional_id.ok_or(ResponseError::TransactionalIdAuthorizationFailed)?;
        write_transaction.check(context, transactional_id)?;
    }
    Ok(())
}

/// The topic to write to. A client without permission does not learn whether a name exists.
fn find_topic<'a>(
    context: &Context<'_>,
    image: &'a MetadataImage,
    requested: &ProduceTopic,
    write: OnTopic,
) -> Result<&'a TopicImage, ResponseError> {
    if context.version >= TOPIC_IDS {
        let topic = image.topics.by_id(requested.topic_id).ok_or(ResponseError::UnknownTopicId)?;
        return write.check(context, &topic.name).map(|()| &**topic);
    }
    write.check(context, &requested.name)?;
    image.topics.by_name(&requested.name).map(|topic| &**topic).ok_or(ResponseError::UnknownTopicOrPartition)
}

/// Records an error for the doctor and the console.
fn record_error(context: &Context<'_>, topic: Option<&TopicImage>, bytes: usize, error: &ProduceError) {
    let node = context.node;
    let client = &context.connection.state.connected;
    node.counters.clients.on_error(node.now(), client, (context.key, error.code), || {
        let Some(topic) = topic else { return (None, String::new()) };
        let detail = if error.code == ResponseError::MessageTooLarge.code() && error.message.is_none() {
            let limit = node.log_config(&node.image(), &topic.name).max_message_bytes;
            format!("the batch has {bytes} bytes, and max.message.bytes is {limit}")
        } else {
            let first = error.record_errors.first().map(|(_, text)| text);
            first.or(error.message.as_ref()).cloned().unwrap_or_default()
        };
        (Some(Subject::Topic(topic.name.to_string())), detail)
    });
}

/// The header of a batch that belongs to a transaction.
fn transactional_header(partition: &ProducePartition) -> Option<BatchHeader> {
    let header = BatchHeader::parse(partition.records.as_deref()?).ok()?;
    header.attributes.is_transactional().then_some(header)
}

/// The transactional batches to verify with the coordinator. Omits those that fail an earlier check.
fn transactional_batches<'a>(
    context: &Context<'_>,
    topics: &[ProduceTopic],
    found: &[Result<&'a TopicImage, ResponseError>],
) -> Vec<Batch<'a>> {
    let mut batches = Vec::new();
    for (ProduceTopic { partitions, .. }, topic) in topics.iter().zip(found) {
        let Ok(topic) = *topic else { continue };
        for partition in partitions.iter().filter(|partition| topic.partitions.contains_key(&partition.index)) {
            let header = transactional_header(partition).filter(BatchHeader::has_producer_id);
            let is_valid = check_produce(partition.records.as_deref().unwrap_or_default(), context.version).is_ok();
            if is_valid && let Some(header) = header {
                batches.push(Batch { topic, index: partition.index, header });
            }
        }
    }
    batches
}

/// Keeps only the last batch of a partition that is named more than once.
fn keep_last_of_each(partitions: Vec<ProducePartition>) -> Vec<ProducePartition> {
    if partitions.len() < 2 {
        return partitions;
    }

    let last: BTreeMap<i32, usize> =
        partitions.iter().enumerate().map(|(position, partition)| (partition.index, position)).collect();
    let mut position = 0;
    let mut kept = partitions;
    kept.retain(|partition| {
        let is_last = last.get(&partition.index) == Some(&position);
        position += 1;
        is_last
    });
    kept
}

/// The error message for a partition that rejects producers because it is mirrored or being restored.
fn mirror_message(context: &Context<'_>, topic: &TopicImage, index: i32, code: i16) -> Option<String> {
    let rest = match ResponseError::try_from_code(code)? {
        ResponseError::PolicyViolation => "The topic is read-only until the mirror is stopped.",
        ResponseError::NotEnoughReplicas => "The topic accepts writes once the mirror has stopped.",
        _ => return None,
    };
    let image = context.node.image();
    image.mirrors.refuses_writes(topic.id, index)?;
    let Some(mirror) = image.mirrors.topic(topic.id)?.mirror.as_deref() else {
        return Some(format!("The topic {} accepts writes once its restore or undelete has finished.", topic.name));
    };
    Some(format!("The mirror {mirror} copies the topic {} from another cluster. {rest}", topic.name))
}

async fn append(
    context: &Context<'_>,
    topic: Result<&TopicImage, ResponseError>,
    partition: ProducePartition,
    admissions: &Admissions,
    order: &mut Order<'_>,
    acks: i16,
    now: Timestamp,
) -> Result<(Appended, Arc<Partition>), ProduceError> {
    let topic = topic?;
    if !topic.partitions.contains_key(&partition.index) {
        return Err(ResponseError::UnknownTopicOrPartition.into());
    }

    let records = partition.records.unwrap_or_default();
    check_produce(&records, context.version).map_err(|error| error_of_validation(&error, -1))?;
    let origin = match admissions.get(&TopicIdPartition::new(topic.id, partition.index)) {
        Some(admission) => admission.clone()?,
        None if context.version < BATCHES => AppendOrigin::OldClient,
        None => AppendOrigin::Client,
    };

    let acks = Acks::from_code(acks).ok_or(ResponseError::InvalidRequiredAcks)?;
    if is_internal(&topic.name) && context.client_id != ADMIN_CLIENT {
        return Err(ResponseError::InvalidTopicException.into());
    }

    let partition = hosted(context, topic.id, partition.index)?;
    let prepared = if partition.has_schema_validation() {
        Box::pin(schemas::prepare(context.node, &partition, records, origin, now)).await
    } else {
        Ok(partition.prepare(records, origin, now).await)
    };
    let mut must_wait = |gap| order.holds(topic, gap);
    let expected = Preconditions { must_wait: Some(&mut must_wait), ..Preconditions::default() };
    let refusal = match prepared {
        Ok(prepared) => match partition.append_if(expected, prepared, acks, now).await {
            Ok(appended) => return Ok((appended, partition)),
            Err(failure) => error_of_append(&failure, partition.log_start_offset()),
        },
        Err(refusal) => refusal,
    };
    let is_counted = !UNCOUNTED_ERRORS.iter().any(|error| error.code() == refusal.code);
    partition.count(Counted::FailedProduceRequests, is_counted.into());
    Err(refusal)
}

fn error_of_append(failure: &AppendFailure, log_start_offset: i64) -> ProduceError {
    let error = match failure {
        AppendFailure::Partition(error) => return code_of(error).into(),
        AppendFailure::Log(error) => error,
    };

    let code = match error {
        AppendError::Validation(error) => return error_of_validation(error, log_start_offset),
        AppendError::Producer(error) => {
            let code = match error {
                ProducerStateError::OutOfOrderSequence(_) => ResponseError::OutOfOrderSequenceNumber,
                ProducerStateError::InvalidProducerEpoch(_) => ResponseError::InvalidProducerEpoch,
                ProducerStateError::InvalidTxnState(_) => ResponseError::InvalidTxnState,
                ProducerStateError::TransactionCoordinatorFenced(_) => ResponseError::TransactionCoordinatorFenced,
            };
            return ProduceError { log_start_offset, ..code.into() };
        }
        AppendError::UnexpectedAppendOffset(_) => ResponseError::UnknownServerError,
        AppendError::Disk(error) => {
            tracing::error!(
                target: "kafka.server.ReplicaManager",
                "Error processing append operation: {error}. After an I/O error, check the disk"
            );
            ResponseError::KafkaStorageError
        }
        // The partition has already logged these errors.
        AppendError::DiskFull(_) | AppendError::Corrupt(_) | AppendError::Offline => ResponseError::KafkaStorageError,
    };
    code.into()
}

/// Codes and messages as in `LogValidator` and `ReplicaManager.appendToLocalLog`. Only errors of the append itself
/// report the log start offset; errors of earlier checks report -1.
fn error_of_validation(error: &ValidationError, log_start_offset: i64) -> ProduceError {
    ProduceError {
        code: error.code(),
        message: error.error_message(),
        record_errors: error.record_errors().collect(),
        log_start_offset: if error.reports_log_start_offset() { log_start_offset } else { -1 },
    }
}

/// Waits for every acknowledgement, all under one deadline.
async fn await_acks(mut topics: Vec<TopicResult>, deadline: tokio::time::Instant) -> Vec<TopicResult> {
    for result in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let Outcome::Appended { appended, .. } = &mut result.outcome else { continue };
        let Some(wait) = appended.wait.take() else { continue };
        if let Err(error) = await_ack(wait, deadline).await {
            result.outcome = Outcome::Refused(error.into());
        }
    }
    topics
}

async fn await_ack(wait: AckWait, deadline: tokio::time::Instant) -> Result<(), ResponseError> {
    match tokio::time::timeout_at(deadline, wait.done()).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(code_of(&error)),
        Err(_) => Err(ResponseError::RequestTimedOut),
    }
}

/// Sets the current leader of each partition that failed with NOT_LEADER_OR_FOLLOWER. Returns the endpoints of these
/// leaders.
fn add_current_leaders(node: &Node, listener: &str, topics: &mut [TopicResult]) -> Vec<NodeEndpoint> {
    let mut leaders = BTreeSet::new();
    for topic in topics {
        let Some(topic_id) = topic.known_id else { continue };
        for result in &mut topic.partitions {
            if error_code(&result.outcome) == Some(ResponseError::NotLeaderOrFollower.code()) {
                result.current_leader = current_leader(node, topic_id, result.index);
                leaders.extend(result.current_leader.map(|(leader, _)| leader).filter(|leader| *leader != node.id));
            }
        }
    }
    if leaders.is_empty() {
        return Vec::new();
    }

    let image = node.image();
    let brokers = leaders.into_iter().filter_map(|id| advertised(node, listener, image.brokers.get(id)?, None));
    let endpoint = |Endpoint { id, host, port, rack }| {
        NodeEndpoint::default().with_node_id(id).with_host(host).with_port(port).with_rack(rack)
    };
    brokers.map(endpoint).collect()
}

fn make_response(head: Head, node: &Node, listener: &str, mut topics: Vec<TopicResult>) -> ProduceResponse {
    let endpoints =
        if head.version < CURRENT_LEADER { Vec::new() } else { add_current_leaders(node, listener, &mut topics) };
    let responses = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|result| partition_response(head.version, result)).collect();
        let mut response = TopicProduceResponse::default().with_name(topic.name).with_partition_responses(partitions);
        if head.version >= TOPIC_IDS {
            response.topic_id = topic.topic_id;
        }
        response
    });
    ProduceResponse::default().with_responses(responses.collect()).with_node_endpoints(endpoints)
}

fn partition_response(version: i16, result: PartitionResult) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default().with_index(result.index);
    let mut response = match result.outcome {
        Outcome::Appended { appended: Appended { info, .. }, partition } => response
            .with_base_offset(info.first_offset)
            .with_log_append_time_ms(info.log_append_time)
            .with_log_start_offset(partition.log_start_offset()),
        Outcome::Refused(error) => with_error(response, version, error),
    };

    if version < 5 {
        response.log_start_offset = -1;
    }
    if let Some((leader, epoch)) = result.current_leader {
        response.current_leader = LeaderIdAndEpoch::default().with_leader_id(BrokerId(leader)).with_leader_epoch(epoch);
    }
    response
}

fn with_error(response: PartitionProduceResponse, version: i16, error: ProduceError) -> PartitionProduceResponse {
    let is_unknown_to_client = version < STORAGE_ERROR && error.code == ResponseError::KafkaStorageError.code();
    let code = if is_unknown_to_client { ResponseError::NotLeaderOrFollower.code() } else { error.code };
    let mut response = response
        .with_error_code(code)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(error.log_start_offset);

    if version >= RECORD_ERRORS {
        response.error_message = error.message.as_deref().map(text);
        let record_errors = error.record_errors.into_iter().map(|(index, message)| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(index)
                .with_batch_index_error_message(Some(text(&message)))
        });
        response.record_errors = record_errors.collect();
    }
    response
}
