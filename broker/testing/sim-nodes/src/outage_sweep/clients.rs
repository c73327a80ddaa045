//! A producer and a consumer that serve many partitions with one request.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, ProduceRequest, ProduceResponse, TopicName};

use super::cases::{Case, TOPICS};
use super::script::{self, Record};
use crate::client::Client;
use crate::produce::Acks;

const PRODUCE_TIMEOUT_MS: i32 = 500;

/// What a consumer has read of one replica.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    pub(super) records: Vec<(i64, Record)>,
    position: i64,
    /// The last fetch succeeded, and reached the high watermark.
    pub(super) is_at_end: bool,
}

impl Reading {
    /// Whether it has read all offsets below `end`.
    pub(super) fn has_reached(&self, end: i64) -> bool {
        self.is_at_end && self.position >= end
    }
}

/// Sends a batch to each of these partitions once, with `acks=all`. Returns the offset of each batch that is acknowledged.
pub(super) async fn write(client: &mut Client, broker: i32, cases: &[Case], batch: &Bytes) -> Vec<Option<i64>> {
    let mut request = ProduceRequest::default().with_acks(Acks::All as i16).with_timeout_ms(PRODUCE_TIMEOUT_MS);
    for topic in TOPICS {
        let row =
            |case: &Case| PartitionProduceData::default().with_index(case.index).with_records(Some(batch.clone()));
        let rows = cases.iter().filter(|case| case.topic == topic).map(row).collect();
        let name = TopicName(topic.name.into());
        request.topic_data.push(TopicProduceData::default().with_name(name).with_partition_data(rows));
    }

    let response: ProduceResponse = client.call(broker, ApiKey::Produce, 9, &request).await.unwrap_or_default();
    let offset = |case: &Case| {
        let topic = response.responses.iter().find(|topic| topic.name.as_str() == case.topic.name)?;
        let row = topic.partition_responses.iter().find(|row| row.index == case.index)?;
        (row.error_code == 0).then_some(row.base_offset)
    };
    cases.iter().map(offset).collect()
}

/// Continues each reading with one fetch from this broker.
pub(super) async fn read(client: &mut Client, broker: i32, mut readings: Vec<(Case, &mut Reading)>) {
    let mut request = FetchRequest::default().with_max_bytes(1 << 20);
    for topic in TOPICS {
        let mut rows = Vec::new();
        for (case, reading) in readings.iter().filter(|(case, _)| case.topic == topic) {
            let row = FetchPartition::default().with_partition(case.index).with_fetch_offset(reading.position);
            rows.push(row.with_partition_max_bytes(1 << 16));
        }
        request.topics.push(FetchTopic::default().with_topic(TopicName(topic.name.into())).with_partitions(rows));
    }

    let response: FetchResponse = client.call(broker, ApiKey::Fetch, 11, &request).await.unwrap_or_default();
    for (case, reading) in &mut readings {
        reading.is_at_end = false;
        let topics = response.responses.iter().filter(|topic| topic.topic.as_str() == case.topic.name);
        let Some(row) = topics.flat_map(|topic| &topic.partitions).find(|row| row.partition_index == case.index) else {
            continue;
        };

        // The log may be replaced after an error. The response does not name its start offset, so the consumer tries each.
        if row.error_code != 0 {
            let is_too_low =
                row.error_code == ResponseError::OffsetOutOfRange.code() && reading.position < script::COMMITTED;
            let position = if is_too_low { reading.position + 1 } else { 0 };
            **reading = Reading { position, ..Reading::default() };
            continue;
        }

        let bytes = row.records.as_deref().unwrap_or_default();
        reading.records.extend(script::parse(bytes));
        reading.position = script::end_offset(bytes).unwrap_or(reading.position);
        reading.is_at_end = reading.position >= row.high_watermark;
    }
}
