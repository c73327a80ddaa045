//! Produces single records.

use milena_client::{
    Client, Error, ResponseError, TopicPartition,
    producer::{partition_of, send_batch},
    records::corrupt,
};
use milena_protocol::records::{BatchBuilder, Header};

use super::{cluster::Topic, log::Content};
use crate::{pool::CHANGE_TIME, view::text::now_ms};

/// Produces a record with `acks=all`. If no partition is given, the key selects one. Returns its partition and offset.
pub(crate) async fn produce(
    client: &mut Client,
    topic: &Topic,
    partition: Option<i32>,
    content: &Content,
) -> Result<(i32, i64), Error> {
    let count = topic.partitions.len().max(1);
    let by_key = content.key.as_deref().map(|key| partition_of(key, count) as i32);
    let led = || {
        let led: Vec<_> = topic.partitions.iter().filter(|(_, partition)| partition.leader.is_some()).collect();
        led.get(rand::random_range(0..led.len().max(1))).map_or(0, |(index, _)| **index)
    };
    let index = partition.or(by_key).unwrap_or_else(led);
    let leader = topic.partitions.get(&index).and_then(|partition| partition.leader);
    let leader = leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?;

    let headers = content.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() });
    let mut batch = BatchBuilder::new();
    let batch = batch.append(now_ms(), content.key.as_deref(), content.value.as_deref(), headers).build();
    let batch = batch.map_err(corrupt)?.freeze();
    let partition = TopicPartition::new(&topic.name, index);
    Ok((index, send_batch(client, leader, &partition, topic.id, batch, CHANGE_TIME).await?))
}
