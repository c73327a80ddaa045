//! Reads and appends to the schema registry's topic, for the registry of any broker.
//!
//! A registry [`read`]s to the end, decides, and [`append`]s on the condition that the log still ends there. Each call goes to the
//! leader of partition 0, so this broker needs no replica. Call them on the broker's runtime. All are cancel-safe, except that
//! a cancelled append may still be committed.
//!
//! This module does not know what the records mean, and runs no task.

mod api;
mod batches;
pub(crate) mod leader;

use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::ListPartitionReassignmentsRequest;
use milena_metadata::acl::{AclOperation, ResourceType};
use milena_metadata::authorizer::Action;
use milena_metadata::decide::OFFSETS_TOPIC;
use milena_metadata::image::MetadataImage;
use milena_protocol::principal::{Groups, Principal};
use milena_protocol::records::BatchBuilder;
use milena_protocol::{Codec, Level, errors};
use milena_replica::brokers::SCHEMA_LOG;
use tokio::time::sleep;

pub use crate::registry_topic::complete as complete_topic;
use crate::{audit::DecidingGroups, node::Node, registry_topic};
pub use api::{Failure, Position};
use api::{SchemaLogRequest, SchemaLogResponse};
pub use batches::{Batches, Replayed};

/// Time limit for every request other than an append.
const TIMEOUT: Duration = Duration::from_secs(6);
/// Time limit for an append.
const APPEND_TIMEOUT: Duration = leader::COMMIT_TIMEOUT.saturating_add(TIMEOUT);

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// The topic does not exist.
    NoTopic,
    /// The log no longer has the records that were read before: the topic was recreated, or has lost records.
    Diverged,
    /// The next committed batches, which may be none.
    Batches(Batches),
}

/// The result of an append that the leader did not refuse.
#[derive(Debug)]
pub enum Appended {
    /// The records are committed, and end here.
    Committed(Position),
    /// Nothing was appended: the log ends elsewhere, or another broker has its turn.
    Conflict,
    /// The records may or may not be committed, for this reason.
    Unknown(String),
    /// Nothing was appended, because the batch exceeds the topic's size limit. The text includes the remedy.
    TooLarge(String),
}

/// A user of the registry.
#[derive(Debug)]
pub struct Caller {
    /// Its identity.
    pub principal: Principal,
    /// The groups in its token.
    pub groups: Groups,
    /// Its address.
    pub host: IpAddr,
    /// The ACLs for groups that have decided its request.
    pub deciding_groups: DecidingGroups,
}

/// Reads the batches after `from`, or from the start of the log. A result that is at the end includes everything that
/// was committed before this call.
pub async fn read(node: &Node, from: Option<Position>) -> Result<Read, Failure> {
    let name = node.config.schema_topic();
    if node.image().topics.by_name(name).is_none() {
        // Another broker may just have created the topic. Any request to the controller waits for its newest metadata.
        let nothing = ListPartitionReassignmentsRequest::default().with_topics(Some(Vec::new()));
        let submitted = Box::pin(node.submit((0, nothing), TIMEOUT)).await;
        submitted
            .map_err(|error| Failure::retriable(format!("the controller returned {}", errors::name(error.code()))))?;
    }
    let Some(topic_id) = node.image().topics.by_name(name).map(|topic| topic.id.as_u128()) else {
        return Ok(Read::NoTopic);
    };
    if from.is_some_and(|from| from.topic_id != topic_id) {
        return Ok(Read::Diverged);
    }

    match call(node, || leader_of(node), SchemaLogRequest::Read { topic_id, from }, &[], TIMEOUT).await? {
        (SchemaLogResponse::Read(span), bytes) => Ok(Read::Batches(Batches { span, bytes })),
        (SchemaLogResponse::Diverged, _) => Ok(Read::Diverged),
        (other, _) => Err(other.into_failure()),
    }
}

/// Appends keys and values as one batch with `acks=all`, if the log ends `at` this position. After a conflict, the
/// leader keeps this broker in its queue of writers for `turn_timeout`.
///
/// # Errors
/// Nothing was appended.
pub async fn append(
    node: &Node,
    at: Position,
    records: &[(Vec<u8>, Option<Vec<u8>>)],
    turn_timeout: Duration,
) -> Result<Appended, Failure> {
    leader_of(node)?;
    let (name, now) = (node.config.schema_topic(), node.now());
    let build = |mut batch: BatchBuilder| {
        for (key, value) in records {
            batch.append(now, Some(key.as_slice()), value.as_deref(), []);
        }
        batch.build().map_err(|error| Failure::fatal(error.to_string()))
    };
    // A record escapes its schema, which can double its size. Every client can read gzip.
    let limit = node.log_config(&node.image(), name).max_message_bytes as usize;
    let mut batch = build(BatchBuilder::new())?;
    if batch.len() > limit {
        batch = build(BatchBuilder::new().compression(Codec::Gzip, Level::DEFAULT))?;
    }
    if batch.len() > limit {
        let remedy = format!("Raise max.message.bytes of the topic {name} (currently {limit})");
        return Ok(Appended::TooLarge(format!(
            "The change to the schema registry needs {} bytes in the topic. {remedy}.",
            batch.len()
        )));
    }

    let schema_request =
        SchemaLogRequest::Append { at, broker: node.id, turn_timeout_ms: turn_timeout.as_millis() as u64 };
    match call(node, || leader_of(node), schema_request, &batch, APPEND_TIMEOUT).await {
        Ok((SchemaLogResponse::Committed(end), _)) => Ok(Appended::Committed(end)),
        Ok((SchemaLogResponse::Conflict, _)) => Ok(Appended::Conflict),
        Ok((SchemaLogResponse::Unknown(reason), _)) => Ok(Appended::Unknown(reason)),
        Ok((other, _)) => Err(other.into_failure()),
        Err(failure) if failure.is_retriable => Ok(Appended::Unknown(failure.message)),
        Err(failure) => Err(failure),
    }
}

/// Creates the topic unless it exists.
pub async fn create_topic(node: &Node) -> Result<(), Failure> {
    node.mirrors.check_name_is_free(&node.image(), node.config.schema_topic()).map_err(Failure::fatal)?;
    let created = Box::pin(registry_topic::create(node, node.config.schema_topic())).await;
    created.map_err(|reason| Failure::retriable(format!("the schema registry's topic cannot be created: {reason}")))
}

/// Why the topic could lose schemas, and how to fix that. `None` if the topic is suitable or does not exist.
pub fn unfitness(node: &Node) -> Option<String> {
    let (image, name) = (node.image(), node.config.schema_topic());
    let partitions = image.topics.by_name(name)?.partition_count();
    if partitions != 1 {
        return Some(format!(
            "the topic {name} has {partitions} partitions, but the schema registry reads only the first one. Copy the \
             schemas into a topic with one partition, and set schema.registry.topic to that topic"
        ));
    }
    node.log_config(&image, name).cleanup_policy.delete.then(|| {
        format!(
            "the cleanup.policy of the topic {name} deletes old schemas. Run milena configs --alter --topic {name} \
             --add-config cleanup.policy=compact"
        )
    })
}

/// Describes another writer of the topic: a mirror, or a registry in `schema.registry.group.id`. `None` if there is
/// none.
pub async fn other_writer(node: &Node) -> Result<Option<String>, Failure> {
    let (image, name, group) = (node.image(), node.config.schema_topic(), node.config.schema_group());
    if image.topics.by_name(name).is_some_and(|topic| image.mirrors.is_restoring(topic.id)) {
        return Ok(Some(format!("the topic {name} is being restored. Finish its restore to allow writes")));
    }
    if image.topics.by_name(name).is_some_and(|topic| image.mirrors.refuses_writes(topic.id, 0).is_some()) {
        return Ok(Some(format!(
            "the topic {name} is mirrored from another cluster. Stop its mirror to allow writes in this cluster"
        )));
    }
    if image.topics.by_name(OFFSETS_TOPIC).is_none() {
        return Ok(None);
    }

    let coordinator = || {
        let coordinator = node.coordinators.groups.coordinator_of(group);
        coordinator.ok_or_else(|| Failure::retriable("the group has no coordinator"))
    };
    let failure =
        match call(node, coordinator, SchemaLogRequest::Members { group: group.to_owned() }, &[], TIMEOUT).await {
            Ok((SchemaLogResponse::Members(0), _)) => return Ok(None),
            Ok((SchemaLogResponse::Members(_), _)) => {
                return Ok(Some(format!(
                    "another schema registry is running in the group {group}. Stop it to allow writes to this registry"
                )));
            }
            Ok((other, _)) => other.into_failure(),
            Err(failure) => failure,
        };
    let message =
        format!("cannot check whether another schema registry is running in the group {group}: {}", failure.message);
    Err(Failure { message, is_retriable: failure.is_retriable })
}

impl Caller {
    /// Authorizes an operation on a resource that a request names, and logs the decision.
    pub fn may(&self, node: &Node, operation: AclOperation, resource_type: ResourceType, name: &str) -> bool {
        let Some(authorizer) = &node.config.authorizer else { return true };
        let (image, action) = (node.image(), self.action(operation, resource_type));
        let rule = authorizer.decide(&image, action, name);
        node.authorizer_log.write(&*node.clock, "SchemaRegistry", action, name, rule);
        self.deciding_groups.add(rule);
        rule.allows()
    }

    /// Authorizes without logging. It is used to filter a list.
    pub fn may_describe(&self, node: &Node, image: &MetadataImage, topic: &str) -> bool {
        let action = self.action(AclOperation::Describe, ResourceType::Topic);
        node.config.authorizer.as_ref().is_none_or(|authorizer| authorizer.decide(image, action, topic).allows())
    }

    fn action(&self, operation: AclOperation, resource_type: ResourceType) -> Action<'_> {
        Action { principal: &self.principal, groups: &self.groups, host: self.host, operation, resource_type }
    }
}

fn leader_of(node: &Node) -> Result<i32, Failure> {
    let (image, name) = (node.image(), node.config.schema_topic());
    let leader = image.topics.partition(name, 0).filter(|partition| partition.has_leader()).map(|it| it.leader);
    leader.ok_or_else(|| Failure::retriable(format!("the partition {name}-0 has no leader")))
}

/// Calls the broker that `find` returns. Gives up when `find` returns another broker, because a broker that hangs never
/// responds.
async fn call(
    node: &Node,
    find: impl Fn() -> Result<i32, Failure> + Send + Sync,
    schema_request: SchemaLogRequest,
    payload: &[u8],
    timeout: Duration,
) -> Result<(SchemaLogResponse, Bytes), Failure> {
    let mut changes = node.replicas.changes();
    let broker = find()?;
    let pending = async {
        if broker == node.id {
            Ok(Box::pin(leader::handle(node, schema_request, payload)).await)
        } else {
            Box::pin(call_remote(node, broker, &api::encode(&schema_request, payload))).await
        }
    };
    let is_replaced = |_: &i64| find().ok() != Some(broker);
    tokio::select! {
        biased;
        response = pending => response,
        _ = changes.wait_for(is_replaced) => Err(Failure::retriable(format!("broker {broker} is no longer the leader"))),
        () = sleep(timeout) => Err(Failure::retriable(format!("broker {broker} did not respond"))),
    }
}

async fn call_remote(node: &Node, broker: i32, body: &[u8]) -> Result<(SchemaLogResponse, Bytes), Failure> {
    let response = node.brokers.call(broker, SCHEMA_LOG, 0, body).await;
    let mut response =
        response.map_err(|error| Failure::retriable(format!("broker {broker} cannot be reached: {error}")))?;
    let code = response.try_get_i16().unwrap_or(-1);
    if code != 0 {
        return Err(Failure::fatal(format!("broker {broker} returned {}", errors::name(code))));
    }
    let (head, payload) = api::decode(&response).ok_or_else(|| Failure::fatal("the response is malformed"))?;
    Ok((head, response.slice_ref(payload)))
}
