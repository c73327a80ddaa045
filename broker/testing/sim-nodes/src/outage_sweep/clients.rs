//! A producer and a consumer that serve many partitions with one request. The partitions of a topic must be adjacent.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::TopicPartition;

use super::script::{self, Record};
use crate::client::Client;
use crate::consume::{self, Found, Isolation};
use crate::produce::Acks;

const PRODUCE_TIMEOUT_MS: i32 = 500;

/// What a consumer has read of one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    /// With markers and aborted records.
    pub(super) records: Vec<(i64, Record)>,
    /// The records that the application has got. Only a `read_committed` consumer notes them.
    pub(super) delivered: Vec<Found>,
    pub(super) position: i64,
    /// The last fetch succeeded, and reached the last offset that this consumer may read.
    pub(super) is_at_end: bool,
    /// The last stable offset was below the high watermark.
    pub(super) has_open_transaction: bool,
}

impl Reading {
    /// Whether it has read all offsets below `end`.
    pub(super) fn has_reached(&self, end: i64) -> bool {
        self.is_at_end && self.position >= end
    }
}

pub(super) fn topic_name(name: &TopicPartition) -> TopicName {
    TopicName(StrBytes::from_string(name.topic.to_string()))
}

/// Sends a batch to each of these partitions once. Returns the offset of each batch that is acknowledged.
pub(super) async fn write(
    client: &mut Client,
    broker: i32,
    names: &[TopicPartition],
    acks: Acks,
    batch: &Bytes,
) -> Vec<Option<i64>> {
    let mut request = ProduceRequest::default().with_acks(acks as i16).with_timeout_ms(PRODUCE_TIMEOUT_MS);
    for of_topic in names.chunk_by(|one, next| one.topic == next.topic) {
        let mut topic = TopicProduceData::default().with_name(topic_name(&of_topic[0]));
        for name in of_topic {
            let row = PartitionProduceData::default().with_index(name.partition);
            topic.partition_data.push(row.with_records(Some(batch.clone())));
        }
        request.topic_data.push(topic);
    }

    let response: ProduceResponse = client.call(broker, ApiKey::Produce, 9, &request).await.unwrap_or_default();
    let offset = |name: &TopicPartition| {
        let topic = response.responses.iter().find(|topic| topic.name.as_str() == &*name.topic)?;
        let row = topic.partition_responses.iter().find(|row| row.index == name.partition)?;
        (row.error_code == 0).then_some(row.base_offset)
    };
    names.iter().map(offset).collect()
}

/// Continues each reading with one fetch from this broker.
pub(super) async fn read(
    client: &mut Client,
    broker: i32,
    isolation: Isolation,
    mut readings: Vec<(TopicPartition, &mut Reading)>,
) {
    let is_committed_only = isolation == Isolation::ReadCommitted;
    let mut request = FetchRequest::default().with_max_bytes(1 << 20).with_isolation_level(i8::from(is_committed_only));
    for of_topic in readings.chunk_by(|one, next| one.0.topic == next.0.topic) {
        let mut topic = FetchTopic::default().with_topic(topic_name(&of_topic[0].0));
        for (name, reading) in of_topic {
            let row = FetchPartition::default().with_partition(name.partition).with_fetch_offset(reading.position);
            topic.partitions.push(row.with_partition_max_bytes(1 << 16));
        }
        request.topics.push(topic);
    }

    let response: FetchResponse = client.call(broker, ApiKey::Fetch, 11, &request).await.unwrap_or_default();
    for (name, reading) in &mut readings {
        reading.is_at_end = false;
        let topics = response.responses.iter().filter(|topic| topic.topic.as_str() == &*name.topic);
        let mut rows = topics.flat_map(|topic| &topic.partitions);
        let Some(row) = rows.find(|row| row.partition_index == name.partition) else { continue };

        // The log may be replaced after an error. The response does not name its start offset, so the consumer tries each.
        if row.error_code != 0 {
            let is_too_low =
                row.error_code == ResponseError::OffsetOutOfRange.code() && reading.position < script::COMMITTED;
            let position = if is_too_low { reading.position + 1 } else { 0 };
            **reading = Reading { position, ..Reading::default() };
            continue;
        }

        if is_committed_only {
            consume::deliver(row, reading.position, &mut reading.delivered);
        }
        let bytes = row.records.as_deref().unwrap_or_default();
        reading.records.extend(script::parse(bytes));
        reading.position = script::end_offset(bytes).unwrap_or(reading.position);

        let end = if is_committed_only { row.last_stable_offset } else { row.high_watermark };
        reading.is_at_end = reading.position >= end;
        reading.has_open_transaction = row.last_stable_offset < row.high_watermark;
    }
}
