//! Creates the topic of the schema registry, and refuses the changes that would lose schemas.
//!
//! A broker with the registry's listener or topic in its configuration names that topic in its registration, as a feature without
//! levels. So every node protects the topic, also while that broker is down.

pub(crate) mod turns;

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::image::MetadataImage;
use milena_protocol::errors;
use milena_replica::node::ReplicaNode;

/// The error for a refused change.
pub(crate) const REFUSED: ResponseError = ResponseError::PolicyViolation;
/// The message of that error.
pub(crate) const PROTECTED: &str = "The schema registry keeps its schemas in this topic. It must have one partition \
    and cleanup.policy=compact, and cannot be deleted while a broker has schema.registry.listener or \
    schema.registry.topic.";
pub(crate) const POLICY: &str = "cleanup.policy";

const COMPACT: &str = "compact";
/// The replication factor in a cluster with enough brokers.
const REPLICAS: i16 = 3;
const TIMEOUT_MS: i32 = 10_000;

/// Whether a broker has registered with this topic for its schemas.
pub(crate) fn is_registered(image: &MetadataImage, topic: &str) -> bool {
    image.schema_topics().any(|registered| registered == topic)
}

/// Whether a value of `cleanup.policy` is the one that the topic needs.
pub(crate) fn is_compact(policy: Option<&str>) -> bool {
    policy.is_some_and(|policy| policy.trim() == COMPACT)
}

/// Whether a client may create the topic with these settings.
pub(crate) fn is_fit(topic: &CreatableTopic) -> bool {
    let mut policies = topic.configs.iter().filter(|config| config.name.as_str() == POLICY);
    topic.num_partitions <= 1
        && topic.assignments.len() <= 1
        && policies.all(|config| is_compact(config.value.as_deref()))
}

/// Sets the registry's defaults for everything that a request to create the topic does not specify.
pub fn complete(node: &ReplicaNode, topic: &mut CreatableTopic) {
    let image = node.image();
    if topic.assignments.is_empty() && topic.num_partitions == -1 {
        topic.num_partitions = 1;
    }
    if topic.assignments.is_empty() && topic.replication_factor == -1 {
        let settings = node.settings();
        let expected = if node.controller.has_company() { settings.offsets_topic_replication_factor } else { 1 };
        topic.replication_factor = replicas(image.brokers.len(), expected, settings.default_replication_factor);
    }

    // The loss of a committed record would let the registry give its id to another schema.
    let mut configs = vec![(POLICY, COMPACT), ("unclean.leader.election.enable", "false")];
    let min_in_sync = crate::topic_settings::min_in_sync(&node.live, &image, &topic.name);
    let assigned = topic.assignments.first().map_or(0, |partition| partition.broker_ids.len());
    if (topic.replication_factor >= REPLICAS || assigned >= REPLICAS as usize) && min_in_sync < 2 {
        configs.push(("min.insync.replicas", "2"));
    }
    for (key, value) in configs {
        if !topic.configs.iter().any(|config| config.name.as_str() == key) {
            let config = CreatableTopicConfig::default().with_name(StrBytes::from_static_str(key));
            topic.configs.push(config.with_value(Some(StrBytes::from_static_str(value))));
        }
    }
}

/// The replication factor. In a new cluster, some of the `expected` brokers may not have registered yet.
fn replicas(registered: usize, expected: i16, default: i16) -> i16 {
    i16::try_from(registered).unwrap_or(i16::MAX).max(expected).min(REPLICAS).max(default)
}

/// Creates the topic unless it exists. The error is the controller's reason.
pub(crate) async fn create(node: &ReplicaNode, name: &str) -> Result<(), String> {
    let mut topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.to_owned())))
        .with_num_partitions(-1)
        .with_replication_factor(-1);
    complete(node, &mut topic);
    let factor = topic.replication_factor;
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let submitted = node.submit((7, request), Duration::from_millis(TIMEOUT_MS as u64)).await;
    let response = submitted.map_err(|error| errors::name(error.code()).to_owned())?;

    let exists = [0, ResponseError::TopicAlreadyExists.code()];
    match response.topics.iter().find(|result| !exists.contains(&result.error_code)) {
        Some(result) if result.error_code == ResponseError::InvalidReplicationFactor.code() => Err(format!(
            "the schema topic needs {factor} brokers for its replicas. Start more brokers, or lower \
             offsets.topic.replication.factor and default.replication.factor, which determine the number of replicas"
        )),
        Some(result) => {
            Err(result.error_message.as_deref().unwrap_or_else(|| errors::name(result.error_code)).to_owned())
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_that_have_not_registered_yet_get_replicas_too() {
        for (registered, expected, default, factor) in
            [(1, 3, 1, 3), (1, 1, 1, 1), (2, 1, 1, 2), (9, 5, 1, 3), (9, 3, 4, 4)]
        {
            assert_eq!(replicas(registered, expected, default), factor);
        }
    }
}
