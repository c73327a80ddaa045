//! Requests that create, change and delete topics.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    create_partitions_request::CreatePartitionsTopic,
    create_topics_request::{CreatableTopic, CreatableTopicConfig},
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    delete_topics_request::DeleteTopicState,
};
use milena_client::{Client, Error, ResponseError, To, check, text, topic_name};

use super::cluster::Topic;
use crate::pool::CHANGE_TIME;

const TIMEOUT_MS: i32 = CHANGE_TIME.as_millis() as i32;

/// Creates a topic. The broker uses its default for a count that is `None`.
pub(crate) async fn create(
    client: &mut Client,
    name: &str,
    partitions: Option<i64>,
    replicas: Option<i64>,
    configs: &[(&str, &str)],
) -> Result<(), Error> {
    let config = |(key, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(key.trim())).with_value(Some(text(value.trim())))
    };
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions.unwrap_or(-1) as i32)
        .with_replication_factor(replicas.unwrap_or(-1) as i16)
        .with_configs(configs.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let response = client.call(To::Controller, |_| request).await?;
    response.topics.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}

pub(crate) async fn add_partitions(client: &mut Client, name: &str, count: i32) -> Result<(), Error> {
    let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
    let response = client.call(To::Controller, |_| request).await?;
    response.results.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}

pub(crate) async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    let request = |version| {
        let request = DeleteTopicsRequest::default().with_timeout_ms(TIMEOUT_MS);
        if version < 6 {
            return request.with_topic_names(vec![topic_name(name)]);
        }
        request.with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(name)))])
    };
    let response = client.call(To::Controller, request).await?;
    response.responses.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))
}

/// Deletes the records before the given offset in each partition.
pub(crate) async fn delete_records(
    client: &mut Client,
    topic: &Topic,
    offsets: &BTreeMap<i32, i64>,
) -> Result<(), Error> {
    let mut led: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
    for (index, offset) in offsets {
        let leader = topic.partitions.get(index).and_then(|partition| partition.leader);
        let entry = DeleteRecordsPartition::default().with_partition_index(*index).with_offset(*offset);
        led.entry(leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?).or_default().push(entry);
    }

    for (leader, entries) in led {
        let topic = DeleteRecordsTopic::default().with_name(topic_name(&topic.name)).with_partitions(entries);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT_MS);
        let response = client.call(To::Node(leader), |_| request).await?;
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .try_for_each(|entry| check(entry.error_code, None))?;
    }
    Ok(())
}
