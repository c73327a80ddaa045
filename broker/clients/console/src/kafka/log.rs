//! Reads ranges of offsets without a group, in steps of bounded size. It waits for quotas and follows leaders.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use kafka_protocol::messages::{FetchResponse, fetch_response::PartitionData};
use milena_client::{
    Error, Isolation, ResponseError, check,
    fetch::{Batches, Fetch, Position},
    records::{Record, Records, corrupt},
};
use milena_protocol::control_record::ControlRecordType;
use tokio::time::sleep;

use super::cluster::{Layout, Topic};
use crate::{pool::Pool, visit::missing};

const FETCH_BYTES: i32 = 2 << 20;
/// Maximum decompressed size of one batch, and the approximate limit for one step.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
const HEADERS_MAX: usize = 10_000;
/// How long a page waits for a partition's new leader.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a reader waits for its quota without getting a record.
const QUOTA_TIMEOUT: Duration = Duration::from_mins(1);
pub(crate) const RETRY: Duration = Duration::from_millis(200);
/// The marker that replaces a batch whose records cannot be read.
const UNREADABLE: &str = "batch too large or corrupt";

/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<i32, Range<i64>>;

/// A record or a marker, with its partition.
pub(crate) struct Entry<'a> {
    pub(crate) partition: i32,
    pub(crate) record: Record<'a>,
    /// The type of a control record. `None` for a data record.
    pub(crate) marker: Option<&'static str>,
    /// For a record of a transaction: `committed`, `aborted`, or `undecided` from the last stable offset on.
    pub(crate) outcome: Option<&'static str>,
}

impl Entry<'_> {
    /// Whether this entry is the placeholder of a batch whose records cannot be read.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.marker == Some(UNREADABLE)
    }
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
    leaders: BTreeMap<i32, i32>,
    /// The offsets that remain to be read. No range is empty.
    left: Ranges,
    /// Partitions that have reached their last stable offset. A broker reports aborted records only below that offset.
    unstable: BTreeSet<i32>,
    /// When the reader last made progress.
    progressed: Instant,
    /// Partitions that could not be read to the end of their range, each with its first unread offset.
    pub(crate) failures: BTreeMap<i32, (i64, Error)>,
    pub(crate) partition_bytes: i32,
    /// How long the reader waits for a new leader.
    pub(crate) timeout: Duration,
    /// The decompressed size of the batches read so far.
    pub(crate) bytes_read: usize,
    pub(crate) was_throttled: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(topic: &'a Topic, mut ranges: Ranges) -> Self {
        ranges.retain(|_, range| !range.is_empty());
        Self {
            topic,
            leaders: leaders(topic),
            left: ranges,
            unstable: BTreeSet::new(),
            progressed: Instant::now(),
            failures: BTreeMap::new(),
            partition_bytes: 256 << 10,
            timeout: PAGE_TIMEOUT,
            bytes_read: 0,
            was_throttled: false,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    /// The offsets that remain to be read.
    pub(crate) fn position(&self) -> Ranges {
        self.left.clone()
    }

    /// Returns to the position before the last step.
    pub(crate) fn rewind(&mut self, position: Ranges) {
        self.left = position;
    }

    /// Sends one Fetch request to one leader, and passes each entry to `take`. A step makes progress or waits.
    pub(crate) async fn step(&mut self, pool: &Pool, mut take: impl FnMut(&Entry<'_>) -> Flow) {
        let way = |index: &i32| (self.leaders.get(index).copied(), self.unstable.contains(index));
        let Some(first @ (leader, is_unstable)) = self.left.keys().next().map(way) else { return };
        let requested: Vec<i32> = self.left.keys().copied().filter(|index| way(index) == first).collect();

        let response = match self.fetch(pool, leader, is_unstable, &requested).await {
            Ok(response) => response,
            Err(error) => {
                return self.on_errors(pool, requested.iter().map(|index| (*index, error.clone())).collect()).await;
            }
        };
        let partition_responses: Vec<&PartitionData> =
            response.responses.iter().flat_map(|topic| &topic.partitions).collect();
        let (before, bytes_max, mut errors) = (self.left.clone(), self.bytes_read + DECOMPRESSED_BYTES_MAX, Vec::new());
        for partition_response in &partition_responses {
            let index = partition_response.partition_index;
            let Some(mut range) = self.left.remove(&index) else { continue };
            let flow = self.read(partition_response, &mut range, bytes_max, &mut take);
            self.left.extend((!range.is_empty() && flow != Ok(Flow::NextPartition)).then_some((index, range)));
            match flow {
                Err(error) => errors.push((index, error)),
                Ok(Flow::Pause) => break,
                Ok(_) => {}
            }
        }

        if self.left != before {
            self.progressed = Instant::now();
        } else if partition_responses.is_empty() {
            // A throttled response has no partitions.
            if response.throttle_time_ms <= 0 || self.progressed.elapsed() > QUOTA_TIMEOUT {
                for index in &requested {
                    self.fail(*index, Error::new(ResponseError::ThrottlingQuotaExceeded, None));
                }
            }
        } else if errors.is_empty() {
            errors
                .extend(partition_responses.iter().filter_map(|partition_response| self.on_empty(partition_response)));
        }
        if response.throttle_time_ms > 0 {
            self.was_throttled = true;
            sleep(Duration::from_millis(response.throttle_time_ms as u64).min(QUOTA_TIMEOUT)).await;
        }
        self.on_errors(pool, errors).await;
    }

    /// Handles one partition of a response without records. Returns an error if the partition must be fetched again.
    fn on_empty(&mut self, partition_response: &PartitionData) -> Option<(i32, Error)> {
        let index = partition_response.partition_index;
        let end = self.left.get(&index)?.end;
        if partition_response.last_stable_offset < end && self.unstable.insert(index) {
            return None;
        }
        if partition_response.high_watermark < end {
            return Some((
                index,
                Error::new(
                    ResponseError::LeaderNotAvailable,
                    Some("These offsets are not yet readable on the leader."),
                ),
            ));
        }
        // Compaction has removed the rest of the range.
        self.left.remove(&index);
        None
    }

    /// Refreshes the leaders after a retriable error. A partition fails if its error is fatal, or if the timeout has
    /// expired.
    async fn on_errors(&mut self, pool: &Pool, errors: Vec<(i32, Error)>) {
        let is_late = self.progressed.elapsed() > self.timeout;
        let (retriable, fatal): (Vec<_>, Vec<_>) = errors
            .into_iter()
            .partition(|(_, error)| !is_late && (error.is_retriable || error.class.ends_with("TimeoutException")));
        for (index, error) in fatal {
            self.fail(index, error);
        }
        if !retriable.is_empty() {
            sleep(RETRY).await;
            if let Ok((_, topic)) = Layout::of_topic(pool, &self.topic.name).await {
                self.leaders = leaders(&topic);
            }
        }
    }

    fn fail(&mut self, partition: i32, error: Error) {
        if let Some(range) = self.left.remove(&partition) {
            self.failures.insert(partition, (range.start, error));
        }
    }

    async fn fetch(
        &self,
        pool: &Pool,
        leader: Option<i32>,
        is_unstable: bool,
        partitions: &[i32],
    ) -> Result<FetchResponse, Error> {
        let leader = leader.ok_or_else(|| Error::new(ResponseError::LeaderNotAvailable, None))?;
        let isolation = if is_unstable { Isolation::Uncommitted } else { Isolation::Committed };
        let fetch = Fetch { max_bytes: FETCH_BYTES, ..Fetch::new(self.partition_bytes, isolation) };
        let position = |index: &i32| Position::new(&self.topic.name, self.topic.id, *index, self.left[index].start);
        let positions: Vec<_> = partitions.iter().map(position).collect();
        pool.read(async |client| fetch.send(client, leader, &positions).await).await
    }

    /// Passes the entries in `range` to `take`, and advances the start of `range` past each one.
    fn read(
        &mut self,
        partition_response: &PartitionData,
        range: &mut Range<i64>,
        bytes_max: usize,
        take: &mut dyn FnMut(&Entry<'_>) -> Flow,
    ) -> Result<Flow, Error> {
        check(partition_response.error_code, None)?;
        let partition = partition_response.partition_index;
        let mut batches = Batches::new(partition_response);
        let mut scratch = Vec::new();
        while let Some(batch) = batches.next_batch()?.filter(|_| !range.is_empty()) {
            let header = batch.header;
            let outcome = header.attributes.is_transactional().then(|| match batch.is_aborted {
                _ if self.unstable.contains(&partition) => "undecided",
                true => "aborted",
                false => "committed",
            });

            let (records, unreadable) = match batch.view().records_up_to(DECOMPRESSED_BYTES_MAX, &mut scratch) {
                Ok(records) => (records, None),
                Err(_) => (stand_in(header.base_offset.max(range.start), header.max_timestamp), Some(UNREADABLE)),
            };
            for record in records {
                let record = record?;
                let marker = unreadable.or_else(|| header.attributes.is_control().then(|| marker(&record)));
                if !range.contains(&record.offset) {
                    continue;
                }
                range.start = if unreadable.is_some() { header.next_offset() } else { record.offset + 1 };
                match take(&Entry { partition, record, marker, outcome }) {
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

fn leaders(topic: &Topic) -> BTreeMap<i32, i32> {
    topic.partitions.iter().filter_map(|(index, partition)| Some((*index, partition.leader?))).collect()
}

fn marker(control: &Record<'_>) -> &'static str {
    match control.key.and_then(ControlRecordType::parse) {
        Some(ControlRecordType::Commit) => "commit marker",
        Some(ControlRecordType::Abort) => "abort marker",
        _ => "control record",
    }
}

/// An empty placeholder record for a batch.
fn stand_in<'a>(offset: i64, timestamp: i64) -> Records<'a> {
    let record =
        Record { offset, timestamp, timestamp_type: None, key: None, value: None, headers: None, old_message: None };
    Box::new(std::iter::once(Ok(record)))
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
    let mut take = |Entry { record, marker, .. }: &Entry<'_>| {
        let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
        let headers = record.headers().take(HEADERS_MAX + 1).map(|header| (header.key.to_vec(), owned(header.value)));
        let content = Content { key: owned(record.key), value: owned(record.value), headers: headers.collect() };
        found = Some(Stored { content, timestamp: record.timestamp, marker: *marker });
        Flow::NextPartition
    };
    while !reader.is_done() {
        reader.step(pool, &mut take).await;
    }

    match (found, reader.failures.remove(&partition)) {
        (Some(stored), _) if stored.content.headers.len() > HEADERS_MAX => {
            Err(corrupt("The record has more headers than the console can read."))
        }
        (Some(Stored { marker: Some(UNREADABLE), .. }), _) => {
            Err(corrupt("The record's batch is corrupt, or larger than 16 MiB."))
        }
        (Some(stored), _) => Ok(stored),
        (None, Some((_, error))) if !error.is(ResponseError::OffsetOutOfRange) => Err(error),
        (None, _) => Err(absent()),
    }
}
