//! Fetch (key 1): batches from partitions of this broker, as they lie in the segment files.
//!
//! Versions 0-18: v0-3 are sent message sets ([`converted`]), v1 throttle time, v3 limit of the whole answer (KIP-74), v4
//! isolation level and batches (KIP-98), v5 log start offset, v7 sessions (KIP-227), v9 leader epoch (KIP-320), v11 rack (KIP-392), v12
//! flexible and diverging epochs (KIP-595), v13 topic ids (KIP-516), v15 replica state (KIP-903), v16 node endpoints
//! (KIP-951), v17 directory id (KIP-853), v18 the follower's high watermark (KIP-1166).
//!
//! The answer comes at once if there is nothing to wait for, if enough bytes are there, or if a partition has
//! something to tell; else the request waits, without polling, for bytes or its deadline. From v11 on followers serve consumers,
//! too, and a leader may name one that is nearer.
//! Source: `KafkaApis.handleFetchRequest`, `ReplicaManager.fetchMessages`, `DelayedFetch`.

mod converted;
mod follower;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use milena_metadata::image::MetadataImage;
use milena_partition::ClientMetadata;
use milena_protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionResponse, TopicResponse,
};
use milena_protocol::file_range::Chunk;
use milena_protocol::types::NO_LEADER_EPOCH;
use tokio::time::Instant;
use uuid::Uuid;

use super::context::Context;
use super::endpoints::{current_leader, endpoint};
use super::errors::{code_of, code_of_refusal};
use super::permission::{OnCluster, OnTopic};
use super::throttling::ConsumerQuotas;
use super::{Reply, decode};
use crate::fetch::convert::ANSWER_BYTES_MAX;
use crate::fetch::session::{Kind, Sent, SessionRequest, TopicKey, Wanted};
use crate::fetch::wait::FetchWaiter;
use crate::fetch::warm;
use crate::replica::partition::{FetchSpec, Fetched, Isolation, Partition, PartitionError};

const SESSIONS: i16 = 7;
/// First version whose clients may read from followers.
const RACK: i16 = 11;
const TOPIC_IDS: i16 = 13;
const NODE_ENDPOINTS: i16 = 16;
/// First version whose clients know KAFKA_STORAGE_ERROR; those before are told to look for the leader again.
const STORAGE_ERROR: i16 = 6;

/// Which topics the sender of a request may read.
#[derive(Clone, Copy)]
enum Access {
    /// A consumer needs this permission for each topic. Every read checks it again, also within a fetch session.
    Consumer(OnTopic),
    /// A replica may read all topics.
    Replica,
    /// The sender names a replica id and may not act as a broker (CVE-2018-1288).
    Denied,
}

impl Access {
    fn check(self, context: &Context<'_>, image: &MetadataImage, topic: &TopicKey) -> Result<(), ResponseError> {
        match (self, topic) {
            (Self::Consumer(read), TopicKey::Name(name)) => read.check(context, name),
            (Self::Consumer(read), TopicKey::Id(id)) => {
                read.check(context, &image.topics.by_id(*id).ok_or(ResponseError::UnknownTopicId)?.name)
            }
            (Self::Replica, _) => Ok(()),
            (Self::Denied, _) => Err(ResponseError::TopicAuthorizationFailed),
        }
    }
}

/// One partition of the answer.
struct Row {
    wanted: Wanted,
    topic: Arc<str>,
    topic_id: Uuid,
    outcome: Result<Fetched, ResponseError>,
    /// What of it is ready to be sent.
    records: Option<Chunk>,
    partition: Option<Arc<Partition>>,
    /// Whether the metadata has the partition, or had it when the request came.
    is_known: bool,
    /// The leader by the metadata, for an answer that says the client asked the wrong one.
    current_leader: Option<LeaderIdAndEpoch>,
}

impl Row {
    fn bytes(&self) -> usize {
        self.outcome.as_ref().ok().and_then(|fetched| fetched.range.as_ref()).map_or(0, |range| range.len)
    }

    /// Whether the client must hear of this now: an error ends the wait, unless it is that of a partition that does not
    /// exist.
    fn has_news(&self) -> bool {
        match &self.outcome {
            Ok(fetched) => fetched.diverging.is_some() || fetched.preferred_read_replica.is_some(),
            Err(_) => self.is_known,
        }
    }
}

pub(super) async fn handle(context: &Context<'_>, body: BytesMut, read: OnTopic, cluster_action: OnCluster) -> Reply {
    let mut request: FetchRequest = match decode(context, body) {
        Ok(request) => request,
        Err(reply) => return reply,
    };
    let access = if is_follower(&request) {
        cluster_action.check(context).map_or(Access::Denied, |()| Access::Replica)
    } else {
        Access::Consumer(read)
    };
    let is_replica = matches!(access, Access::Replica);
    if is_replica && follower::is_follower(context, &request) {
        return follower::handle(context, request).await;
    }
    let Some(isolation) = isolation(request.isolation_level) else { return refuse_isolation(context, &request) };
    let (wanted, forgotten) = wanted_and_forgotten(context.version, &request);
    let session = SessionRequest {
        session_id: request.session_id,
        session_epoch: if context.version < SESSIONS {
            crate::fetch::session::FINAL_EPOCH
        } else {
            request.session_epoch
        },
        by_id: context.version >= TOPIC_IDS,
        privileged: is_replica,
    };
    let begun = context.node.fetch_sessions.lock().begin(session, wanted, &forgotten, context.node.now());
    let (kind, wanted) = match begun {
        Ok(begun) => begun,
        Err(error) => return respond(context, FetchResponse { error_code: error.code(), ..empty_response() }),
    };
    let quotas = ConsumerQuotas::of(context).filter(|_| !is_replica);
    if let Some(quotas) = &quotas {
        request.max_bytes = request.max_bytes.min(quotas.bytes_max(context));
    }
    let reading = pin!(async {
        if let Some(magic) = converted::magic(context.version) {
            converted::read(context, &request, magic, &wanted, access).await
        } else {
            let rows = read_when_ready(context, &request, isolation, &wanted, deadline(&request), access).await;
            (make_ready(rows).await, None)
        }
    });
    let found = match quotas {
        Some(quotas) => quotas.charge(context, reading, |(rows, _)| charged_bytes(rows)).await,
        None => Ok(reading.await),
    };
    match found {
        Ok((rows, _being_made)) => finish(context, kind, rows),
        Err(throttle_time_ms) => {
            // The session stays, and does not remember the rows as sent.
            let session_id = if let Kind::Incremental { session_id } = kind { session_id } else { 0 };
            respond(context, FetchResponse { throttle_time_ms, session_id, ..empty_response() })
        }
    }
}

/// The bytes that count against `consumer_byte_rate`: the records, and the fields of the partitions that have some.
fn charged_bytes(rows: &[Row]) -> usize {
    const FIELD_BYTES: usize = 42;
    rows.iter().filter_map(|row| row.records.as_ref()).map(|records| FIELD_BYTES + records.len()).sum()
}

fn isolation(level: i8) -> Option<Isolation> {
    match level {
        0 => Some(Isolation::ReadUncommitted),
        1 => Some(Isolation::ReadCommitted),
        _ => None,
    }
}

fn is_follower(request: &FetchRequest) -> bool {
    request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0
}

fn wanted_and_forgotten(version: i16, request: &FetchRequest) -> (Vec<Wanted>, Vec<(TopicKey, i32)>) {
    let key = |name: &str, id: Uuid| if version >= TOPIC_IDS { TopicKey::Id(id) } else { TopicKey::Name(name.into()) };
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let topic_key = key(&topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            wanted.push(Wanted {
                topic: topic_key.clone(),
                partition: partition.partition,
                current_leader_epoch: partition.current_leader_epoch,
                fetch_offset: partition.fetch_offset,
                last_fetched_epoch: partition.last_fetched_epoch.max(NO_LEADER_EPOCH),
                log_start_offset: partition.log_start_offset,
                max_bytes: partition.partition_max_bytes,
            });
        }
    }
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|topic| {
        let topic_key = key(&topic.topic, topic.topic_id);
        topic.partitions.iter().map(move |partition| (topic_key.clone(), *partition))
    });
    (wanted, forgotten.collect())
}

/// When the answer must leave; `None` for at once.
fn deadline(request: &FetchRequest) -> Option<Instant> {
    (request.max_wait_ms > 0).then(|| Instant::now() + Duration::from_millis(request.max_wait_ms as u64))
}

async fn read_when_ready(
    context: &Context<'_>,
    request: &FetchRequest,
    isolation: Isolation,
    wanted: &[Wanted],
    deadline: Option<Instant>,
    access: Access,
) -> Vec<Row> {
    let max_bytes = request.max_bytes.min(context.node.settings().fetch_max_bytes);
    let min_bytes = i64::from(request.min_bytes.min(max_bytes));
    let read = || read_all(context, request, isolation, wanted, max_bytes, access);
    let rows = read();
    let Some(deadline) = deadline.filter(|_| !is_ready(&rows, isolation, min_bytes)) else { return rows };
    let waiter = FetchWaiter::new();
    let mut rows = rows;
    loop {
        // Registered before the read: what happens from here on wakes, whether the read sees it or not.
        for partition in rows.iter().filter_map(|row| row.partition.as_ref()) {
            partition.fetch_waiters.add(&waiter);
            partition.on_reader_waits(request.max_wait_ms);
        }
        let count = waiter.count();
        rows = after_waiting(&rows, read());
        if is_ready(&rows, isolation, min_bytes) {
            return rows;
        }
        waiter.expect(count, min_bytes - bytes_to_be_had(&rows, isolation));
        if tokio::time::timeout_at(deadline, waiter.woken()).await.is_err() {
            return after_waiting(&rows, read());
        }
    }
}

/// What was there when the request came and is not any more went with its topic: an unknown partition, also for who
/// asked by a topic id that is unknown by now.
fn after_waiting(before: &[Row], mut rows: Vec<Row>) -> Vec<Row> {
    for (row, before) in rows.iter_mut().zip(before) {
        let unknown = [ResponseError::UnknownTopicId.code(), ResponseError::UnknownTopicOrPartition.code()];
        let is_unknown = row.outcome.as_ref().is_err_and(|error| unknown.contains(&error.code()));
        if is_unknown && before.is_known {
            row.is_known = true;
            row.outcome = Err(ResponseError::UnknownTopicOrPartition);
        }
    }
    rows
}

fn read_all(
    context: &Context<'_>,
    request: &FetchRequest,
    isolation: Isolation,
    wanted: &[Wanted],
    max_bytes: i32,
    access: Access,
) -> Vec<Row> {
    let (image, now) = (context.node.image(), context.node.now());
    // What is converted is counted then; here each partition is planned to have its say.
    let is_converted = converted::magic(context.version).is_some();
    let batch_bytes_max = if is_converted { ANSWER_BYTES_MAX as i32 } else { i32::MAX };
    let mut left = max_bytes;
    let mut nothing_yet = true;
    let mut rows = Vec::with_capacity(wanted.len());
    let checked = wanted.chunk_by(|one, next| one.topic == next.topic).flat_map(|of_topic| {
        let allowed = access.check(context, &image, &of_topic[0].topic);
        of_topic.iter().map(move |wanted| (wanted, allowed))
    });
    for (wanted, allowed) in checked {
        let spec = FetchSpec {
            current_leader_epoch: wanted.current_leader_epoch,
            fetch_offset: wanted.fetch_offset,
            last_fetched_epoch: wanted.last_fetched_epoch,
            max_bytes: left.min(wanted.max_bytes).min(batch_bytes_max),
            isolation,
            min_one_batch: nothing_yet || is_converted || wanted.max_bytes < 0,
            now,
        };
        let row = read_one(context, &image, request, wanted, spec, allowed);
        let bytes = row.bytes();
        if row.is_known {
            left = left.saturating_sub(bytes as i32).max(0);
        }
        nothing_yet &= bytes == 0;
        rows.push(row);
    }
    rows
}

fn read_one(
    context: &Context<'_>,
    image: &MetadataImage,
    request: &FetchRequest,
    wanted: &Wanted,
    spec: FetchSpec,
    allowed: Result<(), ResponseError>,
) -> Row {
    let (topic, unknown) = match &wanted.topic {
        TopicKey::Name(name) => (image.topics.by_name(name), ResponseError::UnknownTopicOrPartition),
        TopicKey::Id(id) => (image.topics.by_id(*id), ResponseError::UnknownTopicId),
    };
    let mut row = Row {
        wanted: wanted.clone(),
        topic: match (&wanted.topic, topic) {
            (TopicKey::Name(name), _) => Arc::clone(name),
            (TopicKey::Id(_), Some(topic)) => Arc::clone(&topic.name),
            (TopicKey::Id(_), None) => Arc::from(""),
        },
        topic_id: match &wanted.topic {
            TopicKey::Name(_) => Uuid::nil(),
            TopicKey::Id(id) => *id,
        },
        outcome: allowed.and(Err(unknown)),
        records: None,
        partition: None,
        is_known: false,
        current_leader: None,
    };
    let (Ok(()), Some(topic)) = (allowed, topic) else { return row };
    if !topic.partitions.contains_key(&wanted.partition) {
        row.outcome = Err(ResponseError::UnknownTopicOrPartition);
        return row;
    }
    row.is_known = true;
    row.outcome = match context.node.replicas.get(topic.id, wanted.partition) {
        Ok(partition) => {
            row.partition = Some(Arc::clone(&partition));
            // A follower that the metadata does not know as a replica of this partition.
            if is_follower(request) {
                row.outcome = Err(ResponseError::NotLeaderOrFollower);
                return row;
            }
            match fetch(context, request, &partition, spec) {
                // Kafka fails on a negative limit only when it has a batch to read.
                Ok(fetched) if spec.max_bytes < 0 && fetched.range.is_some() => Err(ResponseError::UnknownServerError),
                fetched => fetched.map_err(|error| code_of(&error)),
            }
        }
        Err(refusal) => Err(code_of_refusal(refusal)),
    };
    let wrong_leader = [ResponseError::NotLeaderOrFollower.code(), ResponseError::FencedLeaderEpoch.code()];
    if row.outcome.as_ref().is_err_and(|error| wrong_leader.contains(&error.code())) {
        let leader = current_leader(context.node, topic.id, wanted.partition);
        row.current_leader = leader.map(|(leader_id, leader_epoch)| LeaderIdAndEpoch { leader_id, leader_epoch });
    }
    row
}

fn fetch(
    context: &Context<'_>,
    request: &FetchRequest,
    partition: &Partition,
    spec: FetchSpec,
) -> Result<Fetched, PartitionError> {
    if context.version < RACK {
        return partition.fetch(spec);
    }
    let client = ClientMetadata { rack: &request.rack_id, listener: &context.connection.listener };
    let has_choice = !client.rack.is_empty()
        && context.node.settings().is_replica_selector_rack_aware
        && context.node.followers.all_serve_consumers();
    partition.fetch_from_replica(spec, has_choice.then_some(&client))
}

fn is_ready(rows: &[Row], isolation: Isolation, min_bytes: i64) -> bool {
    let bytes: usize = rows.iter().map(Row::bytes).sum();
    bytes as i64 >= min_bytes
        || rows.iter().all(|row| !row.is_known)
        || rows.iter().any(Row::has_news)
        || bytes_to_be_had(rows, isolation) >= min_bytes
}

/// Bytes between the fetch offsets and the reader's bounds, as `DelayedFetch` adds them up. A reader in an older segment
/// has a backlog and never waits, whatever its `min_bytes`.
fn bytes_to_be_had(rows: &[Row], isolation: Isolation) -> i64 {
    rows.iter()
        .filter_map(|row| {
            let fetched = row.outcome.as_ref().ok()?;
            let bound = match isolation {
                Isolation::ReadUncommitted => fetched.high_watermark,
                Isolation::ReadCommitted => fetched.last_stable_offset,
            };
            let reader = row.partition.as_ref()?.reader();
            if row.wanted.fetch_offset >= bound {
                return None;
            }
            if reader.is_in_older_segment(row.wanted.fetch_offset, bound) {
                return Some(i64::from(i32::MAX));
            }
            let bytes = reader.bytes_between(row.wanted.fetch_offset, bound).ok()?;
            Some((bytes as i64).min(i64::from(row.wanted.max_bytes)))
        })
        .sum()
}

/// Bytes that are not in the page cache are read and checked off the connection threads before they are sent.
async fn make_ready(mut rows: Vec<Row>) -> Vec<Row> {
    for row in &mut rows {
        let Ok(fetched) = &mut row.outcome else { continue };
        let Some(range) = fetched.range.take() else { continue };
        let (Some(partition), Some(check)) = (&row.partition, fetched.check.take()) else { continue };
        match warm::ready(range, fetched.just_written, check).await {
            Ok(chunk) => row.records = Some(chunk),
            Err(error) => row.outcome = Err(code_of(&error.take_offline(partition, fetched.cuts))),
        }
    }
    rows
}

fn finish(context: &Context<'_>, kind: Kind, mut rows: Vec<Row>) -> Reply {
    // Kafka answers the partitions that it has read first, then unknown topic ids, then the other refused partitions.
    rows.sort_by_key(|row| {
        (!row.is_known, !row.is_known && !matches!(row.outcome, Err(ResponseError::UnknownTopicId)))
    });

    let noted: Vec<(Wanted, Sent)> = rows.iter().map(|row| (row.wanted.clone(), sent(row))).collect();
    let (session_id, answered) = context.node.fetch_sessions.lock().finish(kind, &noted, context.node.now());
    let mut response = FetchResponse { session_id, ..empty_response() };
    let leaders: Vec<i32> = rows.iter().filter_map(|row| row.current_leader.map(|leader| leader.leader_id)).collect();
    if !leaders.is_empty() && context.version >= NODE_ENDPOINTS {
        response.node_endpoints = node_endpoints(context, leaders);
    }
    for (row, _) in rows.into_iter().zip(answered).filter(|(_, answered)| *answered) {
        let (topic, topic_id) = (Arc::clone(&row.topic), row.topic_id);
        let mut partition = answer_row(row);
        if context.version < STORAGE_ERROR && partition.error_code == ResponseError::KafkaStorageError.code() {
            partition.error_code = ResponseError::NotLeaderOrFollower.code();
        }
        match response.responses.last_mut() {
            Some(last) if last.topic == topic && last.topic_id == topic_id => last.partitions.push(partition),
            _ => response.responses.push(TopicResponse { topic, topic_id, partitions: vec![partition] }),
        }
    }
    respond(context, response)
}

fn sent(row: &Row) -> Sent {
    match &row.outcome {
        Ok(fetched) => Sent {
            error_code: 0,
            has_records: row.records.is_some(),
            has_news: fetched.diverging.is_some() || fetched.preferred_read_replica.is_some(),
            high_watermark: fetched.high_watermark,
            log_start_offset: fetched.log_start_offset,
        },
        Err(error) => Sent {
            error_code: error.code(),
            has_records: false,
            has_news: false,
            high_watermark: -1,
            log_start_offset: -1,
        },
    }
}

fn answer_row(row: Row) -> PartitionResponse {
    let mut response = PartitionResponse::new(row.wanted.partition, 0);
    match row.outcome {
        Ok(fetched) => {
            response.high_watermark = fetched.high_watermark;
            response.last_stable_offset = fetched.last_stable_offset;
            response.log_start_offset = fetched.log_start_offset;
            response.diverging_epoch =
                fetched.diverging.map(|end| EpochEndOffset { epoch: end.leader_epoch, end_offset: end.end_offset });
            response.aborted_transactions = fetched.aborted.map(|aborted| {
                aborted
                    .into_iter()
                    .map(|txn| AbortedTransaction { producer_id: txn.producer_id, first_offset: txn.first_offset })
                    .collect()
            });
            response.preferred_read_replica = fetched.preferred_read_replica.unwrap_or(-1);
            response.records = row.records.into_iter().collect();
        }
        Err(error) => {
            response.error_code = error.code();
            // Rows that no read was tried for carry an empty list, those whose read failed none.
            let tried = row.is_known;
            response.aborted_transactions = (!tried).then(Vec::new);
            response.current_leader = row.current_leader;
        }
    }
    response
}

fn node_endpoints(context: &Context<'_>, mut leaders: Vec<i32>) -> Vec<NodeEndpoint> {
    leaders.sort_unstable();
    leaders.dedup();
    let image = context.node.image();
    let brokers = leaders.into_iter().filter_map(|id| endpoint(context, image.brokers.get(id)?));
    brokers
        .map(|broker| NodeEndpoint {
            node_id: broker.id.0,
            host: Arc::from(&*broker.host),
            port: broker.port,
            rack: broker.rack.as_deref().map(Arc::from),
        })
        .collect()
}

/// An isolation level that does not exist: Kafka's handler fails as a whole.
fn refuse_isolation(context: &Context<'_>, request: &FetchRequest) -> Reply {
    let error_code = ResponseError::UnknownServerError.code();
    // By id Kafka has not resolved the names yet when it fails, and answers no row.
    let named = request.topics.iter().filter(|_| context.version < TOPIC_IDS);
    let row = |partition| PartitionResponse {
        aborted_transactions: Some(Vec::new()),
        ..PartitionResponse::new(partition, error_code)
    };
    let responses = named.map(|topic| TopicResponse {
        topic: Arc::from(&**topic.topic),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|asked| row(asked.partition)).collect(),
    });
    respond(context, FetchResponse { error_code, responses: responses.collect(), ..empty_response() })
}

fn empty_response() -> FetchResponse {
    FetchResponse {
        throttle_time_ms: 0,
        error_code: 0,
        session_id: 0,
        responses: Vec::new(),
        node_endpoints: Vec::new(),
    }
}

fn respond(context: &Context<'_>, response: FetchResponse) -> Reply {
    Reply::Chunks(response.encode_frame(context.version, context.correlation_id))
}
