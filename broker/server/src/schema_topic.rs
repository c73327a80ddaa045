//! Creates the topic of the schema registry, and refuses the changes that would lose schemas.
//!
//! The protection applies on a node whose configuration names the registry's listener or its topic.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::errors;
use milena_replica::node::ReplicaNode;

/// The error for a refused change.
pub(crate) const REFUSED: ResponseError = ResponseError::PolicyViolation;
/// The message of that error.
pub(crate) const PROTECTED: &str = "The schema registry keeps its schemas in this topic. It must have one partition \
    and cleanup.policy=compact, and cannot be deleted while schema.registry.listener or schema.registry.topic is set.";
pub(crate) const POLICY: &str = "cleanup.policy";

const COMPACT: &str = "compact";
/// The replication factor in a cluster with enough brokers.
const REPLICAS: usize = 3;
const TIMEOUT_MS: i32 = 10_000;

/// Whether a value of `cleanup.policy` is the one that the topic needs.
pub(crate) fn is_compact(policy: Option<&str>) -> bool {
    policy.is_some_and(|policy| policy.trim() == COMPACT)
}

/// Whether a client may create the topic like this.
pub(crate) fn is_fit(topic: &CreatableTopic) -> bool {
    let mut policies = topic.configs.iter().filter(|config| config.name.as_str() == POLICY);
    topic.num_partitions <= 1
        && topic.assignments.len() <= 1
        && policies.all(|config| is_compact(config.value.as_deref()))
}

/// Fills in what a request for the topic leaves open.
pub fn complete(node: &ReplicaNode, topic: &mut CreatableTopic) {
    let image = node.image();
    if topic.assignments.is_empty() && topic.num_partitions == -1 {
        topic.num_partitions = 1;
    }
    if topic.assignments.is_empty() && topic.replication_factor == -1 {
        let possible = image.brokers.len().min(REPLICAS) as i16;
        topic.replication_factor = possible.max(node.settings().default_replication_factor);
    }

    // The loss of a committed record would let the registry give its id to another schema.
    let mut configs = vec![(POLICY, COMPACT), ("unclean.leader.election.enable", "false")];
    let min_in_sync = crate::topic_settings::min_in_sync(&node.live, &image, &topic.name);
    if topic.replication_factor >= REPLICAS as i16 && min_in_sync < 2 {
        configs.push(("min.insync.replicas", "2"));
    }
    for (key, value) in configs {
        if !topic.configs.iter().any(|config| config.name.as_str() == key) {
            let config = CreatableTopicConfig::default().with_name(StrBytes::from_static_str(key));
            topic.configs.push(config.with_value(Some(StrBytes::from_static_str(value))));
        }
    }
}

/// Creates the topic unless it exists. The error is the controller's reason.
pub(crate) async fn create(node: &ReplicaNode, name: &str) -> Result<(), String> {
    let mut topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(-1)
        .with_replication_factor(-1);
    complete(node, &mut topic);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let submitted = node.submit((7, request), Duration::from_millis(TIMEOUT_MS as u64)).await;
    let response = submitted.map_err(|error| errors::name(error.code()).to_owned())?;

    let exists = [0, ResponseError::TopicAlreadyExists.code()];
    match response.topics.iter().find(|row| !exists.contains(&row.error_code)) {
        Some(row) => Err(row.error_message.as_deref().unwrap_or_else(|| errors::name(row.error_code)).to_owned()),
        None => Ok(()),
    }
}
