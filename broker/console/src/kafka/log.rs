//! Reads ranges of offsets without a group, in steps of bounded size, and produces single records.

use std::{collections::BTreeMap, ops::Range};

use kafka_protocol::messages::{
    FetchRequest, ProduceRequest,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use milena_client::{
    Client, Error, To, check,
    error::code,
    records::{Batch, Record, corrupt},
    topic_name,
};
use milena_protocol::{
    control_record::ControlRecordType,
    records::{BatchBuilder, Header},
};

use super::cluster::Topic;
use crate::{
    pool::{CHANGE_TIME, Pool},
    view::text::now_ms,
    visit::missing,
};

const FETCH_BYTES: i32 = 2 << 20;
/// Maximum decompressed size of one batch, and the approximate limit for one step.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// The first version of Fetch and Produce that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;
const HEADERS_MAX: usize = 10_000;

/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

/// A record or a marker, with its partition.
pub(crate) struct Entry<'a> {
    pub(crate) partition: i32,
    pub(crate) record: Record<'a>,
    /// The type of a control record. `None` for a data record.
    pub(crate) marker: Option<&'static str>,
    pub(crate) is_transactional: bool,
}

/// Tells a reader how to continue after an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    /// Skip the rest of this partition's range.
    NextPartition,
    /// End this step.
    Pause,
}

pub(crate) struct Reader<'a> {
    topic: &'a Topic,
    /// The offsets that remain to be read. No range is empty.
    left: Ranges,
    /// Partitions that could not be read to the end of their range.
    pub(crate) failures: BTreeMap<i32, Error>,
    pub(crate) partition_bytes: i32,
    /// The decompressed size of the batches read so far.
    pub(crate) bytes_read: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(topic: &'a Topic, mut ranges: Ranges) -> Self {
        ranges.retain(|_, range| !range.is_empty());
        Self { topic, left: ranges, failures: BTreeMap::new(), partition_bytes: 256 << 10, bytes_read: 0 }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    /// Sends one Fetch request to one leader, and passes each entry to `take`. Each step makes progress.
    pub(crate) async fn step(&mut self, pool: &Pool, mut take: impl FnMut(&Entry<'_>) -> Flow) {
        let topic = self.topic;
        let leader_of = |index: &i32| topic.partitions.get(index).and_then(|partition| partition.leader);
        let Some(leader) = self.left.keys().next().map(leader_of) else { return };
        let asked: Vec<i32> = self.left.keys().copied().filter(|index| leader_of(index) == leader).collect();

        let rows = match self.fetch(pool, leader, &asked).await {
            Ok(rows) => rows,
            Err(error) => return asked.iter().for_each(|index| self.fail(*index, error.clone())),
        };
        let (before, bytes_max) = (self.left.clone(), self.bytes_read + DECOMPRESSED_BYTES_MAX);
        for row in &rows {
            let index = row.partition_index;
            let Some(mut range) = self.left.remove(&index) else { continue };
            match self.read(row, &mut range, bytes_max, &mut take) {
                Err(error) => self.fail(index, error),
                Ok(flow) => {
                    self.left.extend((!range.is_empty() && flow != Flow::NextPartition).then_some((index, range)));
                    if flow == Flow::Pause {
                        break;
                    }
                }
            }
        }

        // Nothing was read, so compaction has removed the rest of these ranges. But a new leader may not show them yet.
        if self.left == before {
            for row in &rows {
                if before.get(&row.partition_index).is_some_and(|range| row.high_watermark < range.end) {
                    self.fail(row.partition_index, Error::new(code::OFFSET_OUT_OF_RANGE, None));
                }
            }
            self.left.retain(|index, _| !asked.contains(index));
        }
    }

    fn fail(&mut self, partition: i32, error: Error) {
        self.left.remove(&partition);
        self.failures.insert(partition, error);
    }

    async fn fetch(&self, pool: &Pool, leader: Option<i32>, partitions: &[i32]) -> Result<Vec<PartitionData>, Error> {
        let leader = leader.ok_or_else(|| Error::new(code::LEADER_NOT_AVAILABLE, None))?;
        let request = |version| {
            let row = |index: &i32| {
                FetchPartition::default()
                    .with_partition(*index)
                    .with_fetch_offset(self.left[index].start)
                    .with_partition_max_bytes(self.partition_bytes)
            };
            let topic = FetchTopic::default().with_partitions(partitions.iter().map(row).collect());
            let topic = if version < TOPIC_ID_VERSION {
                topic.with_topic(topic_name(&self.topic.name))
            } else {
                topic.with_topic_id(self.topic.id)
            };
            FetchRequest::default().with_max_bytes(FETCH_BYTES).with_topics(vec![topic])
        };

        let answer = pool.read(async |client| client.ask(To::Node(leader), request).await).await?;
        check(answer.error_code, None)?;
        // A throttled response contains no partitions.
        if answer.responses.is_empty() {
            return Err(Error::new(code::THROTTLING_QUOTA_EXCEEDED, None));
        }
        Ok(answer.responses.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    /// Passes the entries in `range` to `take`, and advances the start of `range` past each one.
    fn read(
        &mut self,
        row: &PartitionData,
        range: &mut Range<i64>,
        bytes_max: usize,
        take: &mut dyn FnMut(&Entry<'_>) -> Flow,
    ) -> Result<Flow, Error> {
        check(row.error_code, None)?;
        let (mut bytes, mut scratch) = (row.records.as_deref().unwrap_or_default(), Vec::new());
        while let Some(batch) = Batch::parse(bytes)?.filter(|_| !range.is_empty()) {
            let header = batch.header();
            bytes = bytes.get(header.size_in_bytes()..).unwrap_or_default();

            for record in batch.records_up_to(DECOMPRESSED_BYTES_MAX, &mut scratch)? {
                let record = record?;
                if !range.contains(&record.offset) {
                    continue;
                }
                range.start = record.offset + 1;
                let marker =
                    header.attributes.is_control().then(|| match record.key.and_then(ControlRecordType::parse) {
                        Some(ControlRecordType::Commit) => "commit marker",
                        Some(ControlRecordType::Abort) => "abort marker",
                        _ => "control record",
                    });
                let is_transactional = header.attributes.is_transactional();
                match take(&Entry { partition: row.partition_index, record, marker, is_transactional }) {
                    Flow::Continue => {}
                    flow => return Ok(flow),
                }
            }

            range.start = range.start.max(header.next_offset());
            self.bytes_read += header.size_in_bytes().max(scratch.len());
            if self.bytes_read > bytes_max {
                return Ok(Flow::Pause);
            }
        }
        Ok(Flow::Continue)
    }
}

/// The key, value and headers of a record.
pub(crate) struct Content {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// A record or a marker that was read from the log.
pub(crate) struct Stored {
    pub(crate) content: Content,
    pub(crate) timestamp: i64,
    pub(crate) marker: Option<&'static str>,
}

pub(crate) async fn one(pool: &Pool, topic: &Topic, partition: i32, offset: i64) -> Result<Stored, Error> {
    let absent = || missing("There is no record at this offset. Retention or compaction may have removed it.");
    topic.partitions.get(&partition).ok_or_else(absent)?;
    let mut reader = Reader::new(topic, Ranges::from([(partition, offset..offset.saturating_add(1))]));
    reader.partition_bytes = 1;

    let mut found = None;
    let take = |Entry { record, marker, .. }: &Entry<'_>| {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record.headers().take(HEADERS_MAX + 1).map(|header| (header.key.to_vec(), owned(header.value)));
        let content = Content { key: owned(record.key), value: owned(record.value), headers: headers.collect() };
        found = Some(Stored { content, timestamp: record.timestamp, marker: *marker });
        Flow::NextPartition
    };
    reader.step(pool, take).await;

    match (found, reader.failures.remove(&partition)) {
        (Some(stored), _) if stored.content.headers.len() > HEADERS_MAX => {
            Err(corrupt("The record has more headers than the console reads."))
        }
        (Some(stored), _) => Ok(stored),
        (None, Some(error)) if !error.is(code::OFFSET_OUT_OF_RANGE) => Err(error),
        (None, _) => Err(absent()),
    }
}

/// Produces a record with `acks=all`. If no partition is given, the key selects one.
pub(crate) async fn produce(
    client: &mut Client,
    topic: &Topic,
    partition: Option<i32>,
    content: &Content,
) -> Result<(), Error> {
    let count = topic.partitions.len().max(1);
    let by_key = content.key.as_deref().map(|key| milena_client::producer::partition_of(key, count) as i32);
    let led = || {
        let led: Vec<_> = topic.partitions.iter().filter(|(_, partition)| partition.leader.is_some()).collect();
        led.get(rand::random_range(0..led.len().max(1))).map_or(0, |(index, _)| **index)
    };
    let index = partition.or(by_key).unwrap_or_else(led);
    let leader = topic.partitions.get(&index).and_then(|partition| partition.leader);
    let leader = leader.ok_or_else(|| Error::new(code::LEADER_NOT_AVAILABLE, None))?;

    let headers = content.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() });
    let mut batch = BatchBuilder::new();
    let batch = batch.append(now_ms(), content.key.as_deref(), content.value.as_deref(), headers).build();
    let row = PartitionProduceData::default().with_index(index).with_records(Some(batch.map_err(corrupt)?.freeze()));
    let request = |version| {
        let data = TopicProduceData::default().with_partition_data(vec![row]);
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

    let answer = client.ask(To::Node(leader), request).await?;
    let row = answer.responses.iter().flat_map(|topic| &topic.partition_responses).next();
    let row = row.ok_or_else(|| Error::new(-1, None))?;
    check(row.error_code, row.error_message.as_ref())
}
