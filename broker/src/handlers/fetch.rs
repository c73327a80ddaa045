//! Fetch (key 1): batches from partitions of this broker, as they lie in the segment files.
//!
//! Versions 0-18: v0-3 are sent message sets ([`converted`]), v1 throttle time, v3 limit of the whole answer (KIP-74), v4
//! isolation level and batches (KIP-98), v5 log start offset, v7 sessions (KIP-227), v9 leader epoch (KIP-320), v11 rack (KIP-392), v12
//! flexible and diverging epochs (KIP-595), v13 topic ids (KIP-516), v15 replica state (KIP-903), v16 node endpoints
//! (KIP-951), v17 directory id (KIP-853), v18 the follower's high watermark (KIP-1166).
//!
//! From v11 on followers serve consumers, too, and a leader may name one that is nearer. `fetch::read` reads and waits; this
//! handler checks permissions, keeps the session and encodes. Source: `KafkaApis.handleFetchRequest`.

mod converted;
mod follower;

use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_partition::ClientMetadata;
use milena_protocol::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionResponse, TopicResponse,
};
use milena_protocol::file_range::Chunk;
use milena_protocol::types::NO_LEADER_EPOCH;
use uuid::Uuid;

use super::context::Context;
use super::endpoints::{current_leader, endpoint};
use super::errors::code_of;
use super::outcome::HasOutcome as _;
use super::permission::{OnCluster, OnTopic};
use super::throttling::ConsumerQuotas;
use super::{Reply, decode};
use crate::fetch::convert::ANSWER_BYTES_MAX;
use crate::fetch::read::{self, Failure, Read, Source, Wait};
use crate::fetch::session::{Kind, Sent, SessionRequest, TopicKey, Wanted};
use crate::metrics::traffic::Counted;
use crate::replica::partition::{Fetched, Found, Isolation, Partition, PartitionError};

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
    /// The topic, if the sender may read it. A name is authorized before it is looked up.
    fn topic<'a>(
        self,
        context: &Context<'_>,
        image: &'a MetadataImage,
        key: &TopicKey,
    ) -> Result<&'a TopicImage, Failure> {
        let allows = |name: &str| match self {
            Self::Consumer(read) => read.check(context, name).is_ok(),
            Self::Replica => true,
            Self::Denied => false,
        };
        match (key, topic_of(image, key)) {
            (TopicKey::Name(name), topic) if allows(name) => topic.ok_or(Failure::UnknownPartition),
            (TopicKey::Id(_), Some(topic)) if allows(&topic.name) => Ok(topic),
            (TopicKey::Id(_), None) if !matches!(self, Self::Denied) => Err(Failure::UnknownTopicId),
            _ => Err(Failure::Denied),
        }
    }

    /// The partitions that the sender may read, one result for each of `wanted`.
    fn find(self, context: &Context<'_>, wanted: &[Wanted]) -> Vec<Result<Arc<Partition>, Failure>> {
        let (image, mut found) = (context.node.image(), Vec::with_capacity(wanted.len()));
        for of_topic in wanted.chunk_by(|one, next| one.topic == next.topic) {
            let topic = self.topic(context, &image, &of_topic[0].topic);
            found.extend(of_topic.iter().map(|wanted| match topic {
                Ok(topic) if topic.partitions.contains_key(&wanted.partition) => {
                    let partition = context.node.replicas.get(topic.id, wanted.partition);
                    let partition = partition.map_err(|refusal| Failure::Partition(refusal.into()))?;
                    // Registered followers do not come this way.
                    if matches!(self, Self::Replica) { Err(Failure::NoFollower) } else { Ok(partition) }
                }
                Ok(_) | Err(Failure::UnknownPartition) => Err(Failure::UnknownPartition),
                Err(Failure::UnknownTopicId) => Err(Failure::UnknownTopicId),
                Err(_) => Err(Failure::Denied),
            }));
        }
        found
    }
}

fn topic_of<'a>(image: &'a MetadataImage, key: &TopicKey) -> Option<&'a TopicImage> {
    match key {
        TopicKey::Name(name) => image.topics.by_name(name).map(Arc::as_ref),
        TopicKey::Id(id) => image.topics.by_id(*id).map(Arc::as_ref),
    }
}

/// One partition of the answer.
struct Row {
    wanted: Wanted,
    outcome: Result<Fetched, ResponseError>,
    records: Option<Chunk>,
    /// Whether the metadata has the partition, or had it when the request came.
    is_known: bool,
    /// The leader by the metadata, for an answer that says the client asked the wrong one.
    current_leader: Option<LeaderIdAndEpoch>,
}

impl Row {
    fn new(context: &Context<'_>, wanted: Wanted, read: read::Row) -> Self {
        if let Some(partition) = &read.partition {
            partition.count(Counted::FetchRequests, 1);
            partition.count(Counted::BytesOut, read.records.as_ref().map_or(0, Chunk::len) as u64);
            let has_failed = matches!(read.outcome, Err(Failure::Partition(PartitionError::Storage(_))));
            partition.count(Counted::FailedFetchRequests, has_failed.into());
        }

        let (is_known, is_refused) = (read.is_known(), matches!(read.outcome, Err(Failure::Partition(_))));
        let outcome = read.outcome.map_err(|failure| code_of_failure(&failure));
        let is_elsewhere =
            matches!(outcome, Err(ResponseError::NotLeaderOrFollower | ResponseError::FencedLeaderEpoch));
        let leader = || {
            let topic_id = topic_of(&context.node.image(), &wanted.topic)?.id;
            let (leader_id, leader_epoch) = current_leader(context.node, topic_id, wanted.partition)?;
            Some(LeaderIdAndEpoch { leader_id, leader_epoch })
        };
        let current_leader = if is_refused && is_elsewhere { leader() } else { None };
        Self { wanted, outcome, records: read.records, is_known, current_leader }
    }
}

fn code_of_failure(failure: &Failure) -> ResponseError {
    match failure {
        Failure::Denied => ResponseError::TopicAuthorizationFailed,
        Failure::UnknownTopicId => ResponseError::UnknownTopicId,
        Failure::UnknownPartition => ResponseError::UnknownTopicOrPartition,
        Failure::NoFollower => ResponseError::NotLeaderOrFollower,
        Failure::NegativeLimit => ResponseError::UnknownServerError,
        Failure::Partition(error) => code_of(error),
        Failure::Conversion(error) => converted::code_of_conversion(error),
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
        let magic = converted::magic(context.version);
        let read = Read {
            wanted: &wanted,
            find: &|| access.find(context, &wanted),
            isolation,
            source: source(context, &request),
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes.min(context.node.settings().fetch_max_bytes),
            // Converted records are counted after their conversion.
            each_bytes_max: magic.map(|_| ANSWER_BYTES_MAX as i32),
            wait: Wait::from_now(request.max_wait_ms),
            clock: &*context.node.clock,
        };
        match magic {
            Some(magic) => converted::read(context, &read, request.max_bytes, magic).await,
            None => (read.records().await, None),
        }
    });
    let found = match quotas {
        Some(quotas) => quotas.charge(context, reading, |(rows, _)| charged_bytes(rows)).await,
        None => Ok(reading.await),
    };
    match found {
        Ok((rows, _being_made)) => {
            let rows = wanted.iter().zip(rows).map(|(wanted, read)| Row::new(context, wanted.clone(), read));
            finish(context, kind, rows.collect())
        }
        Err(throttle_time_ms) => {
            // The session stays, and does not remember the rows as sent.
            let session_id = if let Kind::Incremental { session_id } = kind { session_id } else { 0 };
            respond(context, FetchResponse { throttle_time_ms, session_id, ..empty_response() })
        }
    }
}

/// The bytes that count against `consumer_byte_rate`: the records, and the fields of the partitions that have some.
fn charged_bytes(rows: &[read::Row]) -> usize {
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

fn source<'a>(context: &Context<'a>, request: &'a FetchRequest) -> Source<'a> {
    if context.version < RACK {
        return Source::Leader;
    }
    let client = ClientMetadata { rack: &request.rack_id, listener: &context.connection.listener };
    let has_choice = !client.rack.is_empty()
        && context.node.settings().is_replica_selector_rack_aware
        && context.node.followers.all_serve_consumers();
    Source::AnyReplica(has_choice.then_some(client))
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

    let mut last_key = None;
    for (row, _) in rows.into_iter().zip(answered).filter(|(_, answered)| *answered) {
        let key = row.wanted.topic.clone();
        let mut partition = answer_row(row);
        if context.version < STORAGE_ERROR && partition.error_code == ResponseError::KafkaStorageError.code() {
            partition.error_code = ResponseError::NotLeaderOrFollower.code();
        }
        match response.responses.last_mut() {
            Some(last) if last_key.as_ref() == Some(&key) => last.partitions.push(partition),
            _ => {
                let (topic, topic_id) = match &key {
                    TopicKey::Name(name) => (Arc::clone(name), Uuid::nil()),
                    TopicKey::Id(id) => (Arc::default(), *id),
                };
                response.responses.push(TopicResponse { topic, topic_id, partitions: vec![partition] });
            }
        }
        last_key = Some(key);
    }
    respond(context, response)
}

fn sent(row: &Row) -> Sent {
    match &row.outcome {
        Ok(fetched) => Sent {
            error_code: 0,
            has_records: row.records.is_some(),
            has_news: fetched.found.is_news(),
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
            match fetched.found {
                Found::Diverging(end) => {
                    response.diverging_epoch =
                        Some(EpochEndOffset { epoch: end.leader_epoch, end_offset: end.end_offset });
                }
                Found::OtherReplica(broker) => response.preferred_read_replica = broker,
                Found::Nothing | Found::Local(_) => {}
            }
            response.aborted_transactions = fetched.aborted.map(|aborted| {
                aborted
                    .into_iter()
                    .map(|txn| AbortedTransaction { producer_id: txn.producer_id, first_offset: txn.first_offset })
                    .collect()
            });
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
    let outcome = response.outcome();
    Reply::Chunks(response.encode_frame(context.version, context.correlation_id), outcome)
}
