//! Produces single records.

use kafka_protocol::messages::{
    ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use milena_client::{Client, Error, ResponseError, To, check, records::corrupt, topic_name};
use milena_protocol::records::{BatchBuilder, Header};

use super::{
    cluster::Topic,
    log::{Content, TOPIC_ID_VERSION},
};
use crate::{pool::CHANGE_TIME, view::text::now_ms};

/// Produces a record with `acks=all`. If no partition is given, the key selects one. Returns its partition and offset.
pub(crate) async fn produce(
    client: &mut Client,
    topic: &Topic,
    partition: Option<i32>,
    content: &Content,
) -> Result<(i32, i64), Error> {
    let count = topic.partitions.len().max(1);
    let by_key = content.key.as_deref().map(|key| milena_client::producer::partition_of(key, count) as i32);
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
    let partition_data =
        PartitionProduceData::default().with_index(index).with_records(Some(batch.map_err(corrupt)?.freeze()));
    let request = |version| {
        let data = TopicProduceData::default().with_partition_data(vec![partition_data]);
        let data = if version < TOPIC_ID_VERSION {
            data.with_name(topic_name(&topic.name))
        } else {
            data.with_topic_id(topic.id)
        };
        ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(CHANGE_TIME.as_millis() as i32)
            .with_topic_data(vec![data])
    };

    let response = client.call(To::Node(leader), request).await?;
    let partition_response = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
    let partition_response = partition_response.ok_or_else(|| Error::new(ResponseError::UnknownServerError, None))?;
    check(partition_response.error_code, partition_response.error_message.as_ref())
        .map(|()| (index, partition_response.base_offset))
}
