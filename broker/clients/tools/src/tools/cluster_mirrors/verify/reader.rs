//! Reads one partition of one cluster as a consumer does, and keeps at most one response in memory.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
    ops::Range,
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
    fetch_response::PartitionData,
};
use milena_client::{
    Client, Error, ResponseError, To, Topic, TopicPartition, check,
    records::{Batch, corrupt},
    topic_name,
};
use milena_mirror::verify::{EmptyResponses, Record};
use milena_protocol::{BatchHeader, control_record::ControlRecordType};
use tokio::time::{Instant, sleep};

const FETCH_BYTES: i32 = 4 << 20;
/// Maximum bytes and records of one batch after decompression.
const BATCH_BYTES_MAX: usize = 128 << 20;
const BATCH_RECORDS_MAX: usize = 1 << 21;
/// How long a broker may respond without the next batch. Tiered storage or a quota causes empty responses.
const EMPTY_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy)]
pub(super) enum Isolation {
    Uncommitted = 0,
    Committed = 1,
}

/// A client of one cluster, with the leaders of the topic that it has read last.
pub(super) struct Side {
    pub(super) client: Client,
    /// Whether that topic is compacted. Then it is not tiered, and may have a gap before its end.
    pub(super) is_compacted: bool,
    /// Such as `the source`.
    name: &'static str,
    topic: Option<(String, Topic)>,
}

impl Side {
    pub(super) fn new(client: Client, name: &'static str) -> Self {
        Self { client, is_compacted: false, name, topic: None }
    }

    /// Returns at least one whole batch, if there is one.
    async fn fetch(
        &mut self,
        partition: &TopicPartition,
        offset: i64,
        bytes_max: i32,
        isolation: Isolation,
    ) -> Result<PartitionData, Error> {
        let known = &mut self.topic;
        let fetched = self.client.operation("fetch", async |client| {
            // After an error the leader is looked up again.
            let topic = match known.take().filter(|(name, _)| *name == partition.topic) {
                Some((_, topic)) => topic,
                None => find_topic(client, &partition.topic).await?,
            };
            let leader = topic.leaders.get(partition.partition as usize).copied().flatten();
            let leader = leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?;
            let fetch_partition = FetchPartition::default()
                .with_partition(partition.partition)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(bytes_max);
            let wanted = FetchTopic::default()
                .with_topic(topic_name(&partition.topic))
                .with_topic_id(topic.id)
                .with_partitions(vec![fetch_partition]);
            let request = FetchRequest::default().with_isolation_level(isolation as i8).with_topics(vec![wanted]);

            let response = client.call(To::Node(leader.node), |_| request).await?;
            check(response.error_code, None)?;
            *known = Some((partition.topic.clone(), topic));
            // A broker that throttles leaves out the partition.
            let partition_response = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let partition_response =
                partition_response.unwrap_or_else(|| PartitionData::default().with_last_stable_offset(-1));
            check(partition_response.error_code, None).inspect_err(|_| *known = None).map(|()| partition_response)
        });
        let fetched = Box::pin(fetched).await;
        fetched.map_err(|error| Error { message: format!("{} cannot be read: {error}", self.name), ..error })
    }

    /// The last stable offset. `offset` must be in the log, or its end.
    pub(super) async fn stable_end(&mut self, partition: &TopicPartition, offset: i64) -> Result<i64, Error> {
        let give_up = Instant::now() + EMPTY_TIMEOUT;
        loop {
            let partition_response = self.fetch(partition, offset, 1, Isolation::Committed).await?;
            if partition_response.last_stable_offset >= 0 {
                return Ok(partition_response.last_stable_offset);
            }
            self.pause(offset, give_up).await?;
        }
    }

    /// The first batch within these offsets. `None` also if retention has removed their start.
    pub(super) async fn first_batch(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<i64>,
    ) -> Result<Option<RawBatch>, Error> {
        let mut reader = Reader { fetch_bytes: 1, ..Reader::new(self, partition, offsets, Isolation::Uncommitted) };
        match reader.batch().await {
            Err(error) if error.is(ResponseError::OffsetOutOfRange) => Ok(None),
            batch => batch,
        }
    }

    /// Whether these offsets have more than abort markers and empty batches.
    pub(super) async fn has_records(&mut self, partition: &TopicPartition, offsets: Range<i64>) -> Result<bool, Error> {
        let mut reader = Reader::new(self, partition, offsets, Isolation::Uncommitted);
        while let Some(batch) = reader.batch().await? {
            if batch.header.records_count > 0 && !batch.is_abort_marker()? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn pause(&self, offset: i64, give_up: Instant) -> Result<(), Error> {
        if Instant::now() >= give_up {
            return Err(Error::local(
                "KafkaException",
                format!("{} returns no records from offset {offset} on", self.name),
            ));
        }
        sleep(Duration::from_millis(100)).await;
        Ok(())
    }
}

async fn find_topic(client: &mut Client, name: &str) -> Result<Topic, Error> {
    let found = client.topics(Some(&[name]), false).await?.remove(name);
    found.unwrap_or_else(|| Err(Error::new(ResponseError::UnknownTopicOrPartition, None)))
}

/// A whole batch of any format.
pub(super) struct RawBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
}

impl RawBatch {
    pub(super) fn records(&self) -> Result<Vec<Record>, Error> {
        let (mut scratch, mut records) = (Vec::new(), Vec::new());
        let Some(batch) = Batch::parse(&self.bytes)? else { return Ok(records) };
        for record in batch.records_up_to(BATCH_BYTES_MAX, &mut scratch)? {
            let record = record?;
            if records.len() == BATCH_RECORDS_MAX {
                return Err(corrupt(format!("the batch at offset {} has too many records", self.header.base_offset)));
            }
            records.push(Record::new(record.offset, record.timestamp, record.key, record.value, record.headers()));
        }
        Ok(records)
    }

    pub(super) fn is_abort_marker(&self) -> Result<bool, Error> {
        let mut scratch = Vec::new();
        let Some(batch) = Batch::parse(&self.bytes)?.filter(|_| self.header.attributes.is_control()) else {
            return Ok(false);
        };
        let marker = batch.records_up_to(BATCH_BYTES_MAX, &mut scratch)?.next().transpose()?;
        Ok(marker.and_then(|marker| ControlRecordType::parse(marker.key?)) == Some(ControlRecordType::Abort))
    }
}

/// A read of a range of offsets.
pub(super) struct Reader<'a> {
    side: &'a mut Side,
    partition: &'a TopicPartition,
    isolation: Isolation,
    fetch_bytes: i32,
    /// The offsets that are not read yet.
    offsets: Range<i64>,
    /// Whether each response moves the end of `offsets` to its last stable offset.
    is_tail: bool,
    /// The rest of the last response.
    bytes: Bytes,
    /// First offsets and producers of aborted transactions that have not begun yet. The next one is last.
    aborts_ahead: Vec<(i64, i64)>,
    aborted_producers: BTreeSet<i64>,
    /// The records that [`Reader::fill`] has read.
    pub(super) records: VecDeque<Record>,
    /// Whether compaction has removed a record from the range that was read.
    pub(super) has_gap: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        side: &'a mut Side,
        partition: &'a TopicPartition,
        offsets: Range<i64>,
        isolation: Isolation,
    ) -> Self {
        Self {
            side,
            partition,
            isolation,
            fetch_bytes: FETCH_BYTES,
            offsets,
            is_tail: false,
            bytes: Bytes::new(),
            aborts_ahead: Vec::new(),
            aborted_producers: BTreeSet::new(),
            records: VecDeque::new(),
            has_gap: false,
        }
    }

    /// Reads from `start` until one response reaches its own last stable offset. No record above that offset has caused
    /// compaction to remove an older record.
    pub(super) fn tail(side: &'a mut Side, partition: &'a TopicPartition, start: i64) -> Self {
        Self { is_tail: true, ..Self::new(side, partition, start..i64::MAX, Isolation::Committed) }
    }

    /// The next batch; `None` at the end.
    pub(super) async fn batch(&mut self) -> Result<Option<RawBatch>, Error> {
        let (give_up, mut has_fetched) = (Instant::now() + EMPTY_TIMEOUT, false);
        let mut empty_responses = EmptyResponses::default();
        while !self.offsets.is_empty() {
            let Some(header) = Batch::parse(&self.bytes)?.map(|batch| batch.header()) else {
                if has_fetched {
                    self.side.pause(self.offsets.start, give_up).await?;
                }
                let end = self.fetch().await?;
                if self.side.is_compacted && self.bytes.is_empty() && empty_responses.show_gap(self.offsets.start, end)
                {
                    (self.offsets.start, self.has_gap) = (end, true);
                }
                has_fetched = true;
                continue;
            };
            let bytes = self.bytes.split_to(header.size_in_bytes());
            if header.next_offset() <= self.offsets.start {
                continue;
            }

            self.has_gap |= header.base_offset > self.offsets.start || header.records_count <= header.last_offset_delta;
            self.offsets.start = header.next_offset();
            return Ok((header.base_offset < self.offsets.end).then_some(RawBatch { header, bytes }));
        }
        Ok(None)
    }

    /// Reads until `records` is not empty, or to the end. Markers are skipped.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        while self.records.is_empty() {
            let start = self.offsets.start;
            let Some(batch) = self.batch().await? else { break };
            let header = &batch.header;
            while let Some((_, producer)) = self.aborts_ahead.pop_if(|(first, _)| *first <= header.last_offset()) {
                self.aborted_producers.insert(producer);
            }
            if batch.is_abort_marker()? {
                self.aborted_producers.remove(&header.producer_id);
            } else if !header.attributes.is_control() {
                let is_aborted =
                    header.attributes.is_transactional() && self.aborted_producers.contains(&header.producer_id);
                for mut record in batch.records()?.into_iter().filter(|record| record.offset >= start) {
                    record.aborted_producer = is_aborted.then_some(header.producer_id);
                    self.records.push_back(record);
                }
            }
        }
        Ok(())
    }

    /// Fetches the next batches. Returns the high watermark or the last stable offset, depending on the isolation
    /// level.
    async fn fetch(&mut self) -> Result<i64, Error> {
        let partition_response =
            self.side.fetch(self.partition, self.offsets.start, self.fetch_bytes, self.isolation).await?;
        if self.is_tail && partition_response.last_stable_offset >= 0 {
            self.offsets.end = partition_response.last_stable_offset;
        }
        self.aborts_ahead = partition_response
            .aborted_transactions
            .iter()
            .flatten()
            .map(|it| (it.first_offset, it.producer_id.0))
            .collect();
        self.aborts_ahead.sort_by_key(|abort| Reverse(*abort));
        self.aborted_producers.clear();
        self.bytes = partition_response.records.unwrap_or_default();
        Ok(match self.isolation {
            Isolation::Uncommitted => partition_response.high_watermark,
            Isolation::Committed => partition_response.last_stable_offset,
        })
    }
}
