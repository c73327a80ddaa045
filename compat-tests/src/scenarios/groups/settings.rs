//! The settings under which share groups and streams groups are tested.

use kafka_protocol::messages::{
    IncrementalAlterConfigsRequest,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};

use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{Connection, requests::metadata, text},
};

/// Assignments come at once. Sessions and locks outlast a scenario, unless its group has a config that shortens them.
pub(crate) const PROMPT_GROUPS: Config = &[
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "200"),
    ("group.share.min.session.timeout.ms", "500"),
    ("group.share.max.session.timeout.ms", "600000"),
    ("group.share.session.timeout.ms", "600000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("group.share.record.lock.duration.ms", "600000"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("group.streams.heartbeat.interval.ms", "200"),
    ("group.streams.min.session.timeout.ms", "500"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
];

/// Low limits, and Kafka's default times.
pub(crate) const SMALL_GROUPS: Config = &[
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("group.share.max.size", "2"),
    ("group.share.max.share.sessions", "2"),
    ("group.streams.max.size", "2"),
];

const GROUP_RESOURCE: i8 = 32;

/// Sets configs of a group, and waits until all nodes have applied them and all earlier changes of metadata.
pub(crate) fn configure_group(context: &Context<'_>, group: &str, configs: &[(&str, &str)]) -> Outcome {
    let config = |&(key, value): &_| AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(text(group))
        .with_configs(configs.iter().map(config).collect());
    let response = context.demand(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
    if response.responses.iter().any(|row| row.error_code != 0) {
        return Err(format!("the configs of {group}: {response:?}").into());
    }
    until_coordinators_know(context)
}

/// A node applies changes in order: when it shows a new topic, its coordinators know all changes before.
pub(crate) fn until_coordinators_know(context: &Context<'_>) -> Outcome {
    let marker = format!("marker-{}", rand::random::<u64>());
    context.create_topic(&marker, 1, &[])?;
    until_all_nodes_show(context, &marker)
}

/// Waits until every node shows a topic.
pub(crate) fn until_all_nodes_show(context: &Context<'_>, topic: &str) -> Outcome {
    for address in context.cluster.addresses() {
        let mut connection = Connection::open(&address)?;
        context.until(&format!("{address} shows {topic}"), |_| {
            let response = connection.call(9, &metadata(&[topic]))?.response().ok_or("no Metadata")?;
            Ok((response.topics[0].error_code == 0).then_some(()))
        })?;
    }
    Ok(())
}
