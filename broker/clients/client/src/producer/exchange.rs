//! Produce requests: those of one round for one leader, and one for a single batch.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use kafka_protocol::messages::{
    ProduceRequest, ProduceResponse,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use uuid::Uuid;

use super::config::Config;
use crate::client::{Client, Error, Link, ResponseError, To, TopicPartition, check, text, topic_name};

/// The last version in which the client adds partitions to its transaction.
const VERSION_MAX: i16 = 11;

/// The batches for each partition.
pub(super) type Windows = BTreeMap<usize, Vec<Bytes>>;
/// The result of each batch, by partition.
pub(super) type BatchResults = BTreeMap<usize, Vec<Result<(), Error>>>;

/// Sends the first batch of every partition in one request, the second in the next, and so on. `Err` means that nothing
/// was sent.
pub(super) async fn exchange(
    link: &mut Link,
    topic: &str,
    windows: &Windows,
    config: &Config,
    timeout: Duration,
) -> Result<BatchResults, Error> {
    link.connect().await?;
    let request = |position: usize| {
        let batches =
            windows.iter().filter_map(|(partition, window)| Some((*partition as i32, window.get(position)?.clone())));
        request(topic, Uuid::nil(), batches, timeout)
            .with_transactional_id(config.transactional_id.as_deref().map(|id| text(id).into()))
            .with_acks(config.acks)
    };
    let requests: Vec<_> = (0..windows.values().map(Vec::len).max().unwrap_or_default()).map(request).collect();
    let mut responses = Vec::new();
    let sent = link.produce(VERSION_MAX, &requests, (config.acks != 0).then_some(&mut responses)).await;
    let results = windows.iter().map(|(partition, window)| {
        let result =
            |position| responses.get(position).map_or_else(|| sent.clone(), |it| result_in(it, topic, *partition));
        (*partition, (0..window.len()).map(result).collect())
    });
    Ok(results.collect())
}

/// Sends one batch with `acks=all`, without a producer id. Returns its offset.
pub async fn send_batch(
    client: &mut Client,
    leader: i32,
    partition: &TopicPartition,
    topic_id: Uuid,
    batch: Bytes,
    timeout: Duration,
) -> Result<i64, Error> {
    let request =
        request(&partition.topic, topic_id, [(partition.partition, batch)].into_iter(), timeout).with_acks(-1);
    let response = client.call(To::Node(leader), |_| request).await?;
    let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
    let result = result.ok_or_else(|| Error::new(ResponseError::UnknownServerError, None))?;
    check(result.error_code, result.error_message.as_ref()).map(|()| result.base_offset)
}

/// The version decides whether the name or the id is sent.
fn request(
    topic: &str,
    topic_id: Uuid,
    batches: impl Iterator<Item = (i32, Bytes)>,
    timeout: Duration,
) -> ProduceRequest {
    let partitions =
        batches.map(|(index, batch)| PartitionProduceData::default().with_index(index).with_records(Some(batch)));
    let topic = TopicProduceData::default()
        .with_name(topic_name(topic))
        .with_topic_id(topic_id)
        .with_partition_data(partitions.collect());
    ProduceRequest::default().with_timeout_ms(timeout.as_millis() as i32).with_topic_data(vec![topic])
}

fn result_in(response: &ProduceResponse, topic: &str, partition: usize) -> Result<(), Error> {
    let mut partition_responses = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let partition_response = partition_responses
        .find(|partition_response| partition_response.index == partition as i32)
        .ok_or_else(|| Error::new(ResponseError::UnknownServerError, None))?;
    check(partition_response.error_code, partition_response.error_message.as_ref())
        .map_err(|error| error.about_topic(topic))
}
