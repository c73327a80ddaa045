//! The requests that the benchmark sends itself, each on a connection of its own. All load comes from real clients.

use std::{collections::BTreeMap, fmt::Debug, net::SocketAddr, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        CreateTopicsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest, MetadataRequest,
        create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
    protocol::Request,
};
use milena_metadata::image::ConfigResourceType;
use milena_test_nodes::try_until;

use super::PATIENCE;
use crate::{
    Outcome,
    raw::{Connection, requests::list_offsets, text, topic_name},
};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const OPERATION_TIMEOUT_MS: i32 = 20_000;
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// How many brokers a Metadata answer names. An error means that the broker does not answer yet.
pub(super) fn brokers_known(address: SocketAddr) -> Outcome<usize> {
    Ok(call(address, 1, &MetadataRequest::default().with_topics(Some(Vec::new())))?.brokers.len())
}

/// Creates a topic with a replica on each node and waits until all of it is served. It may be there already.
pub(super) fn create_topic(nodes: &[SocketAddr], name: &str, partitions: i32, configs: &[(&str, &str)]) -> Outcome {
    create_topics(nodes, &[name.to_owned()], partitions, configs)
}

/// The same for several topics in one request.
pub(super) fn create_topics(
    nodes: &[SocketAddr],
    names: &[String],
    partitions: i32,
    configs: &[(&str, &str)],
) -> Outcome {
    let config = |(key, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default().with_num_partitions(partitions).with_replication_factor(nodes.len() as i16);
    create(nodes, names, partitions, topic.with_configs(configs.iter().map(config).collect()))
}

/// Creates a topic whose partitions all have these replicas. The first one leads.
pub(super) fn create_topic_on(nodes: &[SocketAddr], name: &str, partitions: i32, replicas: &[i32]) -> Outcome {
    let row = CreatableReplicaAssignment::default().with_broker_ids(replicas.iter().map(|id| (*id).into()).collect());
    let rows = (0..partitions).map(|index| row.clone().with_partition_index(index)).collect();
    let topic = CreatableTopic::default().with_num_partitions(-1).with_replication_factor(-1).with_assignments(rows);
    create(nodes, &[name.to_owned()], partitions, topic)
}

fn create(nodes: &[SocketAddr], names: &[String], partitions: i32, topic: CreatableTopic) -> Outcome {
    let topics = names.iter().map(|name| topic.clone().with_name(topic_name(name))).collect();
    let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(OPERATION_TIMEOUT_MS);
    for row in call(nodes[0], 2, &request)?.topics {
        check(row.error_code, ResponseError::TopicAlreadyExists, &format!("create topic {}", *row.name))?;
    }
    names.iter().try_for_each(|name| await_leaders(nodes, name, partitions))
}

/// Waits until every partition tells where it ends: Kafka's controller answers before the broker has made the logs, and
/// before it has deleted those that went before.
pub(super) fn await_leaders(nodes: &[SocketAddr], topic: &str, partitions: i32) -> Outcome {
    let led_by = |node: &SocketAddr| ends(*node, topic, partitions).map(|led| led.len());
    let served = || nodes.iter().map(led_by).sum();
    await_all(PATIENCE, partitions, served).map_err(|error| format!("topic {topic} is not served: {error}").into())
}

/// The high watermark of each partition that this node serves.
pub(super) fn ends(node: SocketAddr, topic: &str, partitions: i32) -> Outcome<BTreeMap<i32, i64>> {
    let latest: Vec<_> = (0..partitions).map(|index| (index, -1)).collect();
    let rows = call(node, 1, &list_offsets(topic, &latest))?.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(rows.filter(|row| row.error_code == 0).map(|row| (row.partition_index, row.offset)).collect())
}

/// Sets a key for all brokers.
pub(super) fn set_broker_key(address: SocketAddr, key: &str, value: &str) -> Outcome {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource =
        AlterConfigsResource::default().with_resource_type(ConfigResourceType::Broker as i8).with_configs(vec![config]);
    let answer = call(address, 0, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
    let code = answer.responses.first().map(|row| row.error_code);
    if code == Some(0) { Ok(()) } else { Err(format!("cannot set {key}: error code {code:?}").into()) }
}

/// Deletes a topic. A workload that failed may not have created it.
pub(super) fn delete_topic(address: SocketAddr, name: &str) -> Outcome {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]);
    let rows = call(address, 1, &request.with_timeout_ms(OPERATION_TIMEOUT_MS))?.responses;
    rows.iter().try_for_each(|row| {
        check(row.error_code, ResponseError::UnknownTopicOrPartition, &format!("delete topic {name}"))
    })
}

/// Repeats `count` until it has reached all partitions. Its first error ends the wait.
fn await_all(patience: Duration, partitions: i32, mut count: impl FnMut() -> Outcome<usize>) -> Outcome {
    try_until(patience, LOOK_AGAIN, || match count() {
        Ok(count) if count < partitions as usize => Err(format!("{count} of {partitions} partitions")),
        outcome => Ok(outcome.map(drop)),
    })?
}

fn check(code: i16, harmless: ResponseError, action: &str) -> Outcome {
    if code == 0 || code == harmless.code() {
        Ok(())
    } else {
        Err(format!("cannot {action}: error code {code}").into())
    }
}

fn call<R: Request<Response: Debug>>(address: SocketAddr, version: i16, request: &R) -> Outcome<R::Response> {
    let mut connection = Connection::open_as(&address.to_string(), "bench")?;
    connection.set_answer_timeout(ANSWER_TIMEOUT)?;
    Ok(connection.call(version, request)?.response().ok_or("the broker has not answered")?)
}
