//! Reads one partition of one cluster as a consumer does, and keeps at most one response in memory.

use std::{collections::VecDeque, ops::Range, time::Duration};

use kafka_protocol::messages::fetch_response::PartitionData;
use milena_client::{
    Client, Error, Isolation, ResponseError, Topic, TopicPartition,
    fetch::{self, Batches, Fetch, FetchedBatch, Position},
    records::corrupt,
};
use milena_mirror::verify::Record;
use milena_protocol::control_record::ControlRecordType;
use tokio::time::{Instant, sleep};

const FETCH_BYTES: i32 = 4 << 20;
/// Maximum bytes and records of one batch after decompression.
const BATCH_BYTES_MAX: usize = 128 << 20;
const BATCH_RECORDS_MAX: usize = 1 << 21;
/// How long a broker may respond without the next batch. Tiered storage or a quota causes empty responses.
const EMPTY_TIMEOUT: Duration = Duration::from_mins(1);

/// A client of one cluster, with the leaders of the topic that it has read last.
pub(super) struct Side {
    pub(super) client: Client,
    /// Whether that topic is compacted. Then it may have a gap before its end.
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
            let position = Position::new(&partition.topic, topic.id, partition.partition, offset);
            let data = Fetch::new(bytes_max, isolation).send_one(client, leader.node, position).await?;
            *known = Some((partition.topic.clone(), topic));
            Ok(data.unwrap_or_else(|| PartitionData::default().with_last_stable_offset(-1)))
        });
        let fetched = Box::pin(fetched).await;
        fetched.map_err(|error| Error { message: format!("{} cannot be read: {error}", self.name), ..error })
    }

    /// Whether the last fetch, which returned no records for `offset`, proves a gap up to the end offset in its response.
    async fn proves_gap(&mut self, partition: &TopicPartition, offset: i64) -> bool {
        let Some((_, topic)) = &self.topic else { return false };
        let Some(leader) = topic.leaders.get(partition.partition as usize).copied().flatten() else { return false };
        let positions = [Position::new(&partition.topic, topic.id, partition.partition, offset)];

        // After an error, the reader fetches again.
        let evidence = Box::pin(fetch::evidence(&mut self.client, leader.node, &positions)).await;
        evidence.is_ok_and(|found| found[0].proves_gap(self.is_compacted))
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
    ) -> Result<Option<FetchedBatch>, Error> {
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
            if batch.header.records_count > 0 && !is_abort_marker(&batch)? {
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

pub(super) fn records_of(batch: &FetchedBatch) -> Result<Vec<Record>, Error> {
    let (mut scratch, mut records) = (Vec::new(), Vec::new());
    for record in batch.view().records_up_to(BATCH_BYTES_MAX, &mut scratch)? {
        let record = record?;
        if records.len() == BATCH_RECORDS_MAX {
            return Err(corrupt(format!("the batch at offset {} has too many records", batch.header.base_offset)));
        }
        records.push(Record::new(record.offset, record.timestamp, record.key, record.value, record.headers()));
    }
    Ok(records)
}

pub(super) fn is_abort_marker(batch: &FetchedBatch) -> Result<bool, Error> {
    Ok(batch.view().marker()? == Some(ControlRecordType::Abort))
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
    batches: Batches,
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
            batches: Batches::default(),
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
    pub(super) async fn batch(&mut self) -> Result<Option<FetchedBatch>, Error> {
        let (give_up, mut has_fetched) = (Instant::now() + EMPTY_TIMEOUT, false);
        while !self.offsets.is_empty() {
            let Some(batch) = self.batches.next_batch()? else {
                if has_fetched {
                    self.side.pause(self.offsets.start, give_up).await?;
                }
                self.fetch().await?;
                has_fetched = true;
                continue;
            };
            let header = batch.header;
            if header.next_offset() <= self.offsets.start {
                continue;
            }

            self.has_gap |= header.base_offset > self.offsets.start || header.records_count <= header.last_offset_delta;
            self.offsets.start = header.next_offset();
            return Ok((header.base_offset < self.offsets.end).then_some(batch));
        }
        Ok(None)
    }

    /// Reads until `records` is not empty, or to the end. Markers are skipped.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        while self.records.is_empty() {
            let start = self.offsets.start;
            let Some(batch) = self.batch().await? else { break };
            if batch.header.attributes.is_control() {
                batch.view().marker()?;
            } else {
                for mut record in records_of(&batch)?.into_iter().filter(|record| record.offset >= start) {
                    record.aborted_producer = batch.is_aborted.then_some(batch.header.producer_id);
                    self.records.push_back(record);
                }
            }
        }
        Ok(())
    }

    /// Fetches the next batches, or skips a gap at the end of the log.
    async fn fetch(&mut self) -> Result<(), Error> {
        let start = self.offsets.start;
        let partition_response = self.side.fetch(self.partition, start, self.fetch_bytes, self.isolation).await?;
        if self.is_tail && partition_response.last_stable_offset >= 0 {
            self.offsets.end = partition_response.last_stable_offset;
        }
        self.batches = Batches::new(&partition_response);

        // A throttled response has no end offset.
        let end = match self.isolation {
            Isolation::Uncommitted => partition_response.high_watermark,
            Isolation::Committed => partition_response.last_stable_offset,
        };
        let may_be_gap = self.batches.is_empty() && start < end && partition_response.preferred_read_replica.0 < 0;
        if may_be_gap && self.side.proves_gap(self.partition, start).await {
            (self.offsets.start, self.has_gap) = (end, true);
        }
        Ok(())
    }
}
