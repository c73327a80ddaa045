//! Builds the requests of one connection to the source, and splits the responses by partition.
//!
//! Fetch uses a session (KIP-227), so an idle partition is in neither the request nor the response. The source moves a partition with
//! records to the end of its session. If it grants no session, the requests do the same.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::fetch_request::IS_MIRROR;
use milena_protocol::fetch_response::LOST;
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset, TopicPartition};
use uuid::Uuid;

use super::{SourceRequest, SourceResponse};
use crate::gap::{self, Evidence, LocalStarts};

/// The first version of Fetch with `last_fetched_epoch`, and the last one with topic names.
const LAST_EPOCH_VERSION: i16 = 12;
/// Large enough for a batch of Kafka's default `max.message.bytes`.
const PARTITION_BYTES_MIN: i32 = (1 << 20) + 4096;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const EARLIEST_LOCAL: i64 = -4;
/// The replica id for which ListOffsets returns the log end offset. It needs only a consumer's permissions.
const DEBUGGING: BrokerId = BrokerId(-2);

/// The request for one partition.
#[derive(Debug, Clone)]
pub struct PartitionRequest {
    /// The partition's name, which is the same in both clusters.
    pub name: TopicPartition,
    pub request: SourceRequest,
}

/// The limits of one Fetch.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The highest version that both sides support.
    pub version: i16,
    /// How long the source may wait for records.
    pub wait_ms: i32,
    /// Maximum size of all records.
    pub bytes: i32,
}

/// A topic as a version of Fetch names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Id(Uuid),
    Name(Arc<str>),
}

/// The state of a partition in the source's fetch session.
#[derive(Debug, Default)]
struct Entry {
    /// The leader epoch, the offset and the last fetched epoch.
    sent: Option<(LeaderEpoch, Offset, LeaderEpoch)>,
    /// The log start offset, the high watermark and the lost offsets in the partition's last response.
    last_offsets: Option<(Offset, Offset, Range<Offset>)>,
    /// The last round that included the partition, and its index among the requests of that round.
    wanted: (u64, usize),
    /// The last round in which it had records.
    served_in: u64,
}

/// A fetch session.
#[derive(Debug, Default)]
pub struct Session {
    id: i32,
    /// 0 opens a session, and -1 wants none.
    epoch: i32,
    by_id: bool,
    round: u64,
    entries: BTreeMap<(Topic, i32), Entry>,
}

impl Session {
    /// For one request outside of any session.
    pub fn none() -> Self {
        Self { epoch: -1, ..Self::default() }
    }

    /// Makes the next request name all partitions, and replace the session.
    pub fn reset(&mut self) {
        self.epoch = self.epoch.min(0);
        for entry in self.entries.values_mut() {
            (entry.sent, entry.last_offsets) = (None, None);
        }
    }

    /// The next Fetch and its version. Call [`Session::responses`] or [`Session::reset`] before the next one.
    pub fn request(&mut self, wanted: &[PartitionRequest], limits: Limits) -> (FetchRequest, i16) {
        let by_id = limits.version > LAST_EPOCH_VERSION && wanted.iter().all(|it| !it.request.route.topic_id.is_nil());
        let version = if by_id { limits.version } else { limits.version.min(LAST_EPOCH_VERSION) };
        if by_id != self.by_id {
            self.by_id = by_id;
            self.reset();
        }
        self.round += 1;

        // The partitions that are behind share the response's size limit, so that each of them gets records soon.
        let behind = wanted.iter().filter(|it| it.request.fetch.is_some_and(|fetch| fetch.is_behind)).count();
        let share = (limits.bytes / behind.max(1) as i32).max(PARTITION_BYTES_MIN);
        let mut changed = Vec::new();
        for (position, PartitionRequest { name, request: source_request }) in wanted.iter().enumerate() {
            let Some(fetch) = source_request.fetch else { continue };
            let topic =
                if by_id { Topic::Id(source_request.route.topic_id) } else { Topic::Name(Arc::clone(&name.topic)) };
            let entry = self.entries.entry((topic.clone(), name.partition)).or_default();
            entry.wanted = (self.round, position);
            let last_epoch = if version >= LAST_EPOCH_VERSION { fetch.last_fetched_epoch } else { NO_LEADER_EPOCH };
            let sent = Some((source_request.route.leader_epoch, fetch.offset, last_epoch));
            let before = std::mem::replace(&mut entry.sent, sent);
            if before != sent {
                let is_busy = fetch.is_behind || (before.is_some() && !fetch.compares);
                let partition = FetchPartition::default()
                    .with_partition(name.partition)
                    .with_current_leader_epoch(source_request.route.leader_epoch)
                    .with_fetch_offset(fetch.offset)
                    .with_last_fetched_epoch(last_epoch)
                    .with_partition_max_bytes(if is_busy { share } else { PARTITION_BYTES_MIN });
                changed.push((entry.served_in, topic, partition));
            }
        }
        changed.sort_by_key(|(served_in, ..)| *served_in);

        let mut forgotten = Vec::new();
        self.entries.retain(|key, entry| {
            if entry.wanted.0 != self.round && entry.sent.is_some() {
                forgotten.push(key.clone());
            }
            entry.wanted.0 == self.round
        });

        let topics = changed.chunk_by(|one, next| one.1 == next.1).map(|of_topic| {
            let (name, id) = of_topic[0].1.fields();
            let partitions = of_topic.iter().map(|(.., partition)| partition.clone()).collect();
            FetchTopic::default().with_topic(name).with_topic_id(id).with_partitions(partitions)
        });
        let forgotten = forgotten.chunk_by(|one, next| one.0 == next.0).map(|of_topic| {
            let (name, id) = of_topic[0].0.fields();
            let partitions = of_topic.iter().map(|(_, index)| *index).collect();
            ForgottenTopic::default().with_topic(name).with_topic_id(id).with_partitions(partitions)
        });
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(limits.wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(limits.bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics.collect())
            .with_forgotten_topics_data(forgotten.collect())
            .with_unknown_tagged_field(IS_MIRROR.cast_signed(), Bytes::new());
        (request, version)
    }

    /// Returns a response for each of the `count` partitions of the last request, or `None` if the source sent none.
    pub fn responses(&mut self, count: usize, response: FetchResponse) -> Vec<Option<SourceResponse>> {
        if response.error_code != 0 {
            // The source may evict sessions. The error concerns the partitions only if the request was a full fetch.
            let refusal = (self.epoch <= 0).then_some(SourceResponse::Refused(response.error_code));
            self.reset();
            return vec![refusal; count];
        }
        // A response also omits partitions when a quota throttles it, or when the session has ended.
        let omits_only_the_unchanged =
            response.session_id != 0 && (response.throttle_time_ms <= 0 || !response.responses.is_empty());

        let mut responses = vec![None; count];
        for topic in response.responses {
            let key = if self.by_id { Topic::Id(topic.topic_id) } else { Topic::Name(topic.topic.0.as_str().into()) };
            for partition in topic.partitions {
                let Some(entry) = self.entries.get_mut(&(key.clone(), partition.partition_index)) else { continue };
                let lost = lost_offsets(&partition).unwrap_or(0..0);
                let (start, end, records) =
                    (partition.log_start_offset, partition.high_watermark, partition.records.unwrap_or_default());
                entry.last_offsets = (partition.error_code == 0).then_some((start, end, lost.clone()));
                if !records.is_empty() {
                    entry.served_in = self.round;
                }
                responses[entry.wanted.1] = Some(if partition.error_code != 0 {
                    SourceResponse::Refused(partition.error_code)
                } else if partition.diverging_epoch.end_offset >= 0 {
                    SourceResponse::Diverging(partition.diverging_epoch.end_offset)
                } else {
                    SourceResponse::Records { records, start, end, lost, evidence: Evidence::Inconclusive }
                });
            }
        }
        for entry in self.entries.values() {
            if let Some((start, end, lost)) = entry.last_offsets.clone()
                && omits_only_the_unchanged
            {
                responses[entry.wanted.1].get_or_insert(SourceResponse::Records {
                    records: Bytes::new(),
                    start,
                    end,
                    lost,
                    evidence: Evidence::Inconclusive,
                });
            }
        }

        self.id = response.session_id;
        if self.id == 0 {
            self.reset();
        } else {
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        }
        responses
    }
}

impl PartitionRequest {
    /// The two ListOffsets that ask for the log starts and the high watermarks.
    pub fn bounds_requests(wanted: &[Self], version: i16) -> [ListOffsetsRequest; 2] {
        [EARLIEST, LATEST].map(|timestamp| Self::list_offsets(wanted, version, timestamp))
    }

    /// The ListOffsets that asks for the log end offsets.
    pub fn log_ends_request(wanted: &[Self], version: i16) -> ListOffsetsRequest {
        Self::list_offsets(wanted, version, LATEST).with_replica_id(DEBUGGING)
    }

    /// The ListOffsets that asks for the local log start offsets. Only [`LocalStarts::Listed`] supports it.
    pub fn local_starts_request(wanted: &[Self], version: i16) -> ListOffsetsRequest {
        Self::list_offsets(wanted, version, EARLIEST_LOCAL)
    }

    /// Adds the evidence to the `responses` of an idle Fetch without a session. `listed` is the response to
    /// [`Self::local_starts_request`], or empty if the source does not support that request.
    pub fn add_evidence(
        wanted: &[Self],
        local_starts: LocalStarts,
        listed: &ListOffsetsResponse,
        responses: &mut [Option<SourceResponse>],
    ) {
        let listed = offsets(listed);
        let read = |it: &Self| {
            let start = listed.get(&(&*it.name.topic, it.name.partition)).copied().and_then(Result::ok);
            (it.request.fetch.map_or(0, |fetch| fetch.offset), local_starts.offset(start))
        };
        let reads: Vec<_> = wanted.iter().map(read).collect();
        for (response, found) in responses.iter_mut().zip(gap::evidence(&reads)) {
            if let Some(SourceResponse::Records { evidence, .. }) = response {
                *evidence = found;
            }
        }
    }

    /// Combines the responses to those requests into one response for each partition. A source may reject the request
    /// for its log end offsets.
    pub fn bounds(
        wanted: &[Self],
        starts: &ListOffsetsResponse,
        ends: &ListOffsetsResponse,
        log_ends: &ListOffsetsResponse,
    ) -> Vec<SourceResponse> {
        let (starts, ends, log_ends) = (offsets(starts), offsets(ends), offsets(log_ends));
        let response_of = |it: &Self| {
            let key = (&*it.name.topic, it.name.partition);
            let log_end = log_ends.get(&key).copied().and_then(Result::ok);
            match starts.get(&key).copied().zip(ends.get(&key).copied()) {
                Some((Ok(start), Ok(end))) => SourceResponse::Bounds { start, end, log_end },
                Some((Err(code), _) | (_, Err(code))) => SourceResponse::Refused(code),
                None => SourceResponse::Broken(
                    "the source's ListOffsets response does not contain the partition".to_owned(),
                ),
            }
        };
        wanted.iter().map(response_of).collect()
    }

    fn list_offsets(wanted: &[Self], version: i16, timestamp: i64) -> ListOffsetsRequest {
        let partition = |it: &Self| {
            ListOffsetsPartition::default()
                .with_partition_index(it.name.partition)
                .with_current_leader_epoch(if version >= 4 { it.request.route.leader_epoch } else { NO_LEADER_EPOCH })
                .with_timestamp(timestamp)
        };
        let topics = wanted.chunk_by(|one, next| one.name.topic == next.name.topic).map(|of_topic| {
            let topic = ListOffsetsTopic::default().with_name(topic_name(&of_topic[0].name.topic));
            topic.with_partitions(of_topic.iter().map(partition).collect())
        });
        ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect())
    }
}

impl Topic {
    fn fields(&self) -> (TopicName, Uuid) {
        match self {
            Self::Id(id) => (TopicName::default(), *id),
            Self::Name(name) => (topic_name(name), Uuid::nil()),
        }
    }
}

fn lost_offsets(partition: &PartitionData) -> Option<Range<Offset>> {
    let mut field = &partition.unknown_tagged_fields.get(&LOST.cast_signed())?[..];
    Some(field.try_get_i64().ok()?..field.try_get_i64().ok()?)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// The offset or the error code of each partition.
fn offsets(response: &ListOffsetsResponse) -> BTreeMap<(&str, i32), Result<Offset, i16>> {
    let mut offsets = BTreeMap::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let offset = if partition.error_code == 0 { Ok(partition.offset) } else { Err(partition.error_code) };
            offsets.insert((topic.name.0.as_str(), partition.partition_index), offset);
        }
    }
    offsets
}
