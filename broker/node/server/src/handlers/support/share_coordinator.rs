//! Passes the partitions of a request to this broker's share coordinator (keys 83 to 87).
//!
//! Source: `ShareCoordinatorService`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::Millis;
use milena_coordinator::share_state::{SharePartitionKey, StateError, StateReply, StateRequest};
use uuid::Uuid;

use super::coordinator_calls::map_concurrently;
use crate::handlers::context::Context;

/// The share coordinator's reply for one partition.
pub(crate) struct PartitionReply {
    pub(crate) partition: i32,
    pub(crate) error_code: i16,
    pub(crate) error_message: Option<Arc<str>>,
    pub(crate) reply: StateReply,
}

impl PartitionReply {
    fn new(partition: i32, result: Result<StateReply, StateError>) -> Self {
        let (error_code, error_message, reply) = match result {
            Ok(reply) => (0, None, reply),
            Err(StateError { error, message }) => (error.code(), message, StateReply::default()),
        };
        Self { partition, error_code, error_message, reply }
    }

    /// The error message for the messages of the `kafka-protocol` crate.
    pub(crate) fn message(&self) -> Option<StrBytes> {
        self.error_message.as_deref().map(|message| StrBytes::from_string(message.to_owned()))
    }
}

/// The partitions of a request, by topic.
pub(crate) type Topics = Vec<(Uuid, Vec<(i32, StateRequest)>)>;

/// Returns one reply for each partition. If a partition is named twice, its last entry counts. As in Kafka, the result
/// is empty if the group id is empty, or if a topic has no partitions.
pub(crate) async fn call_share_coordinator(
    context: &Context<'_>,
    allowed: Result<(), ResponseError>,
    group: &str,
    topics: Topics,
) -> Vec<(Uuid, Vec<PartitionReply>)> {
    if let Err(denial) = allowed {
        let denial = StateError::from(denial);
        let denied = |(partition, _)| PartitionReply::new(partition, Err(denial.clone()));
        return topics
            .into_iter()
            .map(|(topic_id, partitions)| (topic_id, partitions.into_iter().map(denied).collect()))
            .collect();
    }
    if group.is_empty() || topics.iter().any(|(_, partitions)| partitions.is_empty()) {
        return Vec::new();
    }

    let (group, mut requests) = (Arc::<str>::from(group), BTreeMap::new());
    for (topic_id, partitions) in topics {
        for (partition, request) in partitions {
            requests.insert(SharePartitionKey { group: Arc::clone(&group), topic_id, partition }, request);
        }
    }
    let replies = map_concurrently(requests.into_iter().collect(), |(key, request)| call(context, key, request)).await;
    if let Some(response_at) = &mut *context.connection.state.peer_response_at.lock() {
        *response_at = context.node.clock.monotonic();
    }

    let mut topics = BTreeMap::<Uuid, Vec<PartitionReply>>::new();
    for (topic_id, reply) in replies {
        topics.entry(topic_id).or_default().push(reply);
    }
    topics.into_iter().collect()
}

async fn call(context: &Context<'_>, key: SharePartitionKey, request: StateRequest) -> (Uuid, PartitionReply) {
    let operation = match request {
        StateRequest::Initialize { .. } => "initialize share group state",
        StateRequest::Read { .. } => "read share group state",
        StateRequest::Write(_) => "write share group state",
        StateRequest::Summary => "read share group state summary",
        StateRequest::Delete => "delete share group state",
    };
    let (topic_id, partition, name) = (key.topic_id, key.partition, key.to_string());
    let sent_after = context.connection.state.peer_response_at.lock().map(|time| time.as_millis() as Millis);
    let result = context.node.coordinators.share_coordinator.call(&name, (key, request, sent_after)).await;
    drop(name);

    let result = result.wait().await.unwrap_or_else(|error| {
        let reason = StateError::from(error).message.unwrap_or_else(|| error.to_string().into());
        Err(StateError { error, message: Some(format!("Unable to {operation}: {reason}").into()) })
    });
    (topic_id, PartitionReply::new(partition, result))
}
