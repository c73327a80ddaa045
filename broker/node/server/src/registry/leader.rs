//! Handles SchemaLog as the leader of the registry's partition, or as the coordinator of a group.
//!
//! This broker need not run a registry. It serves only the topic in its own `schema.registry.topic`, so that CLUSTER_ACTION does
//! not allow writes to other topics.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use milena_coordinator::Client;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_protocol::{Chunk, TopicIdPartition, errors};
use milena_replica::env::spawn_blocking;
use milena_replica::fetch::Copies;
use milena_replica::fetch::read::checked;
use milena_replica::replica::partition::{
    AccessError, Acks, AppendFailure, FetchSpec, Found, Isolation, Partition, PartitionError, Preconditions,
};
use milena_storage::{AppendError, AppendOrigin};
use tokio::time::timeout;
use uuid::Uuid;

use super::api::{self, Failure, Position, SchemaLogRequest, SchemaLogResponse, Span};
use super::batches;
use crate::node::Node;

/// Time limit for the replication of an append. It outlasts the session of a dead follower.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a read waits for the high watermark of a new leader.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum bytes of one read, unless its first batch is larger.
const READ_BYTES_MAX: i32 = 1 << 20;

/// Handles the body of a request, and returns the body of the response. The caller has checked CLUSTER_ACTION.
pub(crate) async fn serve(node: &Node, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    let is_small = api::split(body).is_some_and(|(json, _)| json.len() <= api::REQUEST_BYTES_MAX);
    let (schema_request, batch) = is_small.then(|| api::decode(body)).flatten().ok_or(ResponseError::InvalidRequest)?;
    let (head, payload) = handle(node, schema_request, batch).await;
    Ok(api::encode(&head, &payload))
}

pub(super) async fn handle(node: &Node, schema_request: SchemaLogRequest, batch: &[u8]) -> (SchemaLogResponse, Bytes) {
    let without_batches = |response: SchemaLogResponse| (response, Bytes::new());
    let result = match schema_request {
        SchemaLogRequest::Read { topic_id, from } => Box::pin(read(node, topic_id, from)).await,
        SchemaLogRequest::Append { at, broker, turn_timeout_ms } => {
            Box::pin(append(node, at, broker, Duration::from_millis(turn_timeout_ms), batch)).await.map(without_batches)
        }
        SchemaLogRequest::Members { group } => Box::pin(members(node, &group)).await.map(without_batches),
    };
    result.unwrap_or_else(|failure| without_batches(SchemaLogResponse::Failed(failure)))
}

async fn read(node: &Node, topic_id: u128, from: Option<Position>) -> Result<(SchemaLogResponse, Bytes), Failure> {
    let partition = hosted(node, topic_id)?;
    let leader_epoch = partition.check_leader(-1).map_err(|error| failed(node, &error))?;
    let id = TopicIdPartition::new(partition.topic_id, 0);
    if !Box::pin(node.successors.doubtful(|| BTreeSet::from([id]))).await.is_empty() {
        return Err(failed(node, &"another broker may lead the partition of the schema topic now"));
    }
    if let Some(wait) = partition.until_visible() {
        let waited = timeout(VISIBLE_TIMEOUT, wait.done()).await;
        let visible = waited.map_err(|_| failed(node, &AccessError::OffsetNotAvailable))?;
        visible.map_err(|error| failed(node, &error))?;
    }

    let log_start = partition.log_start_offset();
    let start = from.map_or(log_start, |from| from.offset);
    let spec = FetchSpec {
        current_leader_epoch: leader_epoch,
        fetch_offset: start,
        last_fetched_epoch: from.filter(|from| from.leader_epoch != leader_epoch).map_or(-1, |from| from.record_epoch),
        max_bytes: READ_BYTES_MAX,
        isolation: Isolation::ReadCommitted,
        min_one_batch: true,
        now: node.now(),
    };
    let fetched = match partition.fetch(spec).await {
        Err(PartitionError::Refused(AccessError::OffsetOutOfRange)) if from.is_some() => {
            return Ok((SchemaLogResponse::Diverged, Bytes::new()));
        }
        fetched => fetched.map_err(|error| failed(node, &error))?,
    };
    let stable = fetched.last_stable_offset;
    let (bytes, offset) = match fetched.found {
        Found::Nothing => (Bytes::new(), stable.max(start)),
        Found::Local(local) => {
            let chunk =
                checked(&partition, *local, &mut Copies::for_client()).await.map_err(|error| failed(node, &error))?;
            let bytes = in_memory(&partition, chunk).await.map_err(|error| failed(node, &error))?;
            let end = batches::end_of(&bytes, stable).filter(|end| *end > start);
            (bytes, end.ok_or_else(|| failed(node, &format!("the batch at offset {start} is corrupt")))?)
        }
        Found::Diverging(_) => return Ok((SchemaLogResponse::Diverged, Bytes::new())),
        Found::Downloading | Found::OtherReplica(_) => {
            return Err(failed(node, &"the records of the schema topic are in remote storage"));
        }
    };
    let end = Position { topic_id, offset, record_epoch: partition.epoch_at(offset - 1), leader_epoch };

    // This broker may have become a follower and truncated the log since the read was planned.
    partition.check_leader(leader_epoch).map_err(|error| failed(node, &error))?;
    let aborted =
        fetched.aborted.iter().flatten().map(|it| (it.producer_id, it.first_offset, it.last_offset)).collect();
    Ok((SchemaLogResponse::Read(Span { start, end, log_start, is_at_end: offset >= stable, aborted }), bytes))
}

async fn append(
    node: &Node,
    at: Position,
    broker: i32,
    turn_timeout: Duration,
    batch: &[u8],
) -> Result<SchemaLogResponse, Failure> {
    let partition = hosted(node, at.topic_id)?;
    let has_turn = node.registry_turns.lock().request_turn(broker, node.clock.monotonic(), turn_timeout);
    if !has_turn {
        return Ok(SchemaLogResponse::Conflict);
    }

    let now = node.now();
    let prepared = partition.prepare(BytesMut::from(batch), AppendOrigin::Client, now).await;
    let expected =
        Preconditions { leader_epoch: Some(at.leader_epoch), log_end_offset: Some(at.offset), must_wait: None };
    let result = partition.append_if(expected, prepared, Acks::All, now).await;
    if matches!(result, Err(AppendFailure::Log(AppendError::UnexpectedAppendOffset(_)))) {
        return Ok(SchemaLogResponse::Conflict);
    }
    node.registry_turns.lock().end(broker);

    let appended = match result {
        Ok(appended) => appended,
        Err(AppendFailure::Partition(error)) => return Err(failed(node, &error)),
        Err(AppendFailure::Log(AppendError::Validation(error))) => {
            return Err(Failure::fatal(format!("the schema topic rejected the records: {error}")));
        }
        Err(AppendFailure::Log(error)) => return Ok(SchemaLogResponse::Unknown(failed(node, &error).message)),
    };
    let end = Position { offset: appended.info.last_offset + 1, record_epoch: at.leader_epoch, ..at };
    let Some(wait) = appended.wait else { return Ok(SchemaLogResponse::Committed(end)) };
    Ok(match timeout(COMMIT_TIMEOUT, wait.done()).await {
        Ok(Ok(())) => SchemaLogResponse::Committed(end),
        Ok(Err(error)) => SchemaLogResponse::Unknown(failed(node, &error).message),
        Err(_) => {
            SchemaLogResponse::Unknown(failed(node, &"the replicas did not acknowledge the records in time").message)
        }
    })
}

async fn members(node: &Node, group: &str) -> Result<SchemaLogResponse, Failure> {
    // Version 0 describes an unknown group without an error.
    let client = Client { id: Arc::from(""), host: Arc::from(""), version: 0, requester: None };
    let request = GroupRequest::DescribeGroup { client, group: Arc::from(group) };
    match node.coordinators.groups.call(group, request).await.wait().await {
        Ok(GroupReply::DescribeGroup(described)) => Ok(SchemaLogResponse::Members(described.members.len())),
        Ok(reply) => unreachable!("unexpected reply: {reply:?}"),
        Err(error) => Err(failed(node, &errors::name(error.code()))),
    }
}

fn hosted(node: &Node, topic_id: u128) -> Result<Arc<Partition>, Failure> {
    let partition = node.replicas.get(Uuid::from_u128(topic_id), 0).map_err(|error| failed(node, &error))?;
    let (id, topic) = (node.id, &*partition.topic_partition.topic);
    if topic != node.config.schema_topic() {
        return Err(Failure::fatal(format!(
            "broker {id} leads the schema topic, and needs schema.registry.topic={topic} in its configuration"
        )));
    }
    Ok(partition)
}

async fn in_memory(partition: &Partition, chunk: Chunk) -> std::io::Result<Bytes> {
    match chunk {
        Chunk::Bytes(bytes) => Ok(bytes),
        Chunk::File(range) => {
            let read =
                spawn_blocking(partition.progress().scanners.permit().await, move || -> std::io::Result<Bytes> {
                    let mut bytes = vec![0; range.len];
                    range.source.read_exact_at(&mut bytes, range.position)?;
                    Ok(Bytes::from(bytes))
                });
            read.await.map_err(std::io::Error::other)?
        }
    }
}

fn failed(node: &Node, reason: &dyn Display) -> Failure {
    Failure::retriable(format!("broker {} reported: {reason}", node.id))
}
