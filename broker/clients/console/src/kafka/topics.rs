//! Requests that create, change and delete topics.

use std::collections::BTreeMap;

use milena_client::{
    Client, Error, ResponseError, TopicPartition,
    topics::{self, NewTopic},
};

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
    let topic = NewTopic {
        name,
        partitions: partitions.map(|count| count as i32),
        replication_factor: replicas.map(|count| count as i16),
        assignment: Vec::new(),
        configs: configs.iter().map(|(key, value)| (key.trim(), value.trim())).collect(),
    };
    topics::create(client, &topic, TIMEOUT_MS).await
}

pub(crate) async fn add_partitions(client: &mut Client, name: &str, count: i32) -> Result<(), Error> {
    topics::add_partitions(client, &[(name, None)], count, TIMEOUT_MS).await
}

pub(crate) async fn delete(client: &mut Client, name: &str) -> Result<(), Error> {
    topics::delete(client, &[name], TIMEOUT_MS).await
}

/// Deletes the records before the given offset in each partition.
pub(crate) async fn delete_records(
    client: &mut Client,
    topic: &Topic,
    offsets: &BTreeMap<i32, i64>,
) -> Result<(), Error> {
    let mut led: BTreeMap<i32, BTreeMap<TopicPartition, i64>> = BTreeMap::new();
    for (index, offset) in offsets {
        let leader = topic.partitions.get(index).and_then(|partition| partition.leader);
        let leader = leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?;
        led.entry(leader).or_default().insert(TopicPartition::new(&topic.name, *index), *offset);
    }

    for (leader, offsets) in led {
        let starts = topics::delete_records_on(client, leader, &offsets, TIMEOUT_MS).await?;
        starts.into_values().try_for_each(|start| start.map(drop))?;
    }
    Ok(())
}
