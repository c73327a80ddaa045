//! Creates, describes and deletes topics, adds partitions and deletes records.
//!
//! `timeout_ms` is how long a broker may take for a change. A change of several topics returns the first error.

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest,
    create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic},
    create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig},
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    delete_topics_request::DeleteTopicState,
    describe_topic_partitions_request::{Cursor, TopicRequest},
    describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic,
};

use crate::client::{Client, Error, Offsets, Outcome, To, TopicPartition, by_topic, check, settle, text, topic_name};

/// A topic to create. The broker uses its default for a count that is `None`.
#[derive(Debug, Default)]
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    /// The brokers of each partition, instead of the counts.
    pub assignment: Vec<Vec<i32>>,
    pub configs: Vec<(&'a str, &'a str)>,
}

/// A topic, and the brokers of its new partitions. Without them, the controller chooses.
pub type Extension<'a> = (&'a str, Option<&'a [Vec<i32>]>);

pub async fn create(client: &mut Client, topic: &NewTopic<'_>, timeout_ms: i32) -> Result<(), Error> {
    let assignments = (0..).zip(&topic.assignment).map(|(index, brokers)| {
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(broker_ids(brokers))
    });
    let configs = topic
        .configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_name(topic_name(topic.name))
        .with_num_partitions(topic.partitions.unwrap_or(-1))
        .with_replication_factor(topic.replication_factor.unwrap_or(-1))
        .with_assignments(assignments.collect())
        .with_configs(configs.collect());

    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
    let results = client.call(To::Controller, |_| request).await?.topics;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}

/// Raises the number of partitions of each topic to `count`.
pub async fn add_partitions(
    client: &mut Client,
    topics: &[Extension<'_>],
    count: i32,
    timeout_ms: i32,
) -> Result<(), Error> {
    let topics = topics.iter().map(|(name, assignment)| {
        let partition = |brokers: &Vec<i32>| CreatePartitionsAssignment::default().with_broker_ids(broker_ids(brokers));
        let assignments = assignment.map(|partitions| partitions.iter().map(partition).collect());
        CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count).with_assignments(assignments)
    });
    let request = CreatePartitionsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout_ms);
    let results = client.call(To::Controller, |_| request).await?.results;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}

pub async fn delete(client: &mut Client, names: &[impl AsRef<str>], timeout_ms: i32) -> Result<(), Error> {
    let request = |version| {
        let request = DeleteTopicsRequest::default().with_timeout_ms(timeout_ms);
        let names = names.iter().map(|name| topic_name(name.as_ref()));
        if version < 6 {
            return request.with_topic_names(names.collect());
        }
        request.with_topics(names.map(|name| DeleteTopicState::default().with_name(Some(name))).collect())
    };
    let results = client.call(To::Controller, request).await?.responses;
    results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))
}

/// Describes topics in pages of `limit` partitions, so a topic may appear several times in a row. The error of a topic
/// is final. Brokers before Kafka 3.8 lack the request.
pub async fn describe(
    client: &mut Client,
    names: &[String],
    limit: i32,
) -> Result<Vec<DescribeTopicPartitionsResponseTopic>, Error> {
    let mut topics = Vec::new();
    let mut cursor: Option<Cursor> = None;
    loop {
        let left = names.iter().filter(|name| cursor.as_ref().is_none_or(|it| name.as_str() >= it.topic_name.as_str()));
        let left: Vec<_> = left.map(|name| TopicRequest::default().with_name(topic_name(name))).collect();
        if left.is_empty() {
            return Ok(topics);
        }
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(left)
            .with_response_partition_limit(limit)
            .with_cursor(cursor);

        let response = client.call(To::Any, |_| request).await?;
        response.topics.iter().try_for_each(|topic| check(topic.error_code, None)).map_err(Error::at_once)?;
        topics.extend(response.topics);
        let Some(next) = response.next_cursor else { return Ok(topics) };
        cursor = Some(Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index));
    }
}

/// Deletes the records before these offsets, and moves each partition that gets a final result from `left` to `done`.
pub async fn delete_records(
    client: &mut Client,
    left: &mut BTreeMap<TopicPartition, i64>,
    done: &mut BTreeMap<TopicPartition, Outcome<i64>>,
    timeout_ms: i32,
) -> Result<(), Error> {
    let requested = left.clone();
    let (leaders, mut retriable_error) = client.find_leaders(requested.keys()).await?;
    for (leader, partitions) in leaders {
        let offsets = partitions.into_iter().map(|it| (it.clone(), requested[it])).collect();
        let response = delete_records_on(client, leader, &offsets, timeout_ms).await;
        retriable_error = settle(response, left, done)?.or(retriable_error);
    }
    retriable_error.map_or(Ok(()), Err)
}

/// Sends DeleteRecords to one leader. Returns the new start of each partition.
pub async fn delete_records_on(
    client: &mut Client,
    leader: i32,
    offsets: &BTreeMap<TopicPartition, i64>,
    timeout_ms: i32,
) -> Result<BTreeMap<TopicPartition, Outcome<i64>>, Error> {
    let topics = by_topic(offsets).into_iter().map(|(name, offsets)| {
        let partitions = offsets
            .into_iter()
            .map(|(index, offset)| DeleteRecordsPartition::default().with_partition_index(index).with_offset(*offset));
        DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect())
    });
    let request = DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(timeout_ms);

    let mut starts = Offsets::new();
    for topic in client.call(To::Node(leader), |_| request).await?.topics {
        for result in &topic.partitions {
            let start = check(result.error_code, None).map(|()| result.low_watermark);
            starts.insert(TopicPartition::new(&topic.name, result.partition_index), start);
        }
    }
    Ok(starts)
}

fn broker_ids(brokers: &[i32]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}
