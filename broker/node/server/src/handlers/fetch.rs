//! Fetch (key 1): returns batches from this broker's partitions, as they are stored in the segment files.
//!
//! Versions 0-18: v0-3 are sent message sets ([`converted`]), v1 throttle time, v3 limit of the whole response (KIP-74), v4
//! isolation level and batches (KIP-98), v5 log start offset, v7 sessions (KIP-227), v9 leader epoch (KIP-320), v11 rack (KIP-392), v12
//! flexible and diverging epochs (KIP-595), v13 topic ids (KIP-516), v15 replica state (KIP-903), v16 node endpoints
//! (KIP-951), v17 directory id (KIP-853), v18 the follower's high watermark (KIP-1166).
//!
//! From v11 on, followers also serve consumers, and a leader may name a preferred read replica. `fetch::read` reads and
//! waits. This handler checks permissions and maintains the session, and `response` builds the response. Source:
//! `KafkaApis.handleFetchRequest`.

mod converted;
mod follower;
mod response;

use std::pin::pin;
use std::sync::Arc;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_partition_core::ClientMetadata;
use milena_protocol::fetch_request::{FetchRequest, FetchTopic};
use milena_protocol::fetch_response::{FetchResponse, PartitionResponse, TopicResponse};
use milena_replica::fetch::ColdReads;
use milena_replica::fetch::convert::RESPONSE_BYTES_MAX;
use milena_replica::fetch::read::{self, Failure, Read, Readable, Source, Wait};
use milena_replica::fetch::session::{FINAL_EPOCH, Kind, NO_SESSION, SessionRequest};
use milena_replica::fetch::slots::{Slots, TopicKey, Viewer, Wanted};
use milena_replica::replica::partition::Isolation;

use super::context::Context;
use super::support::errors::code_of;
use super::support::outcome::HasOutcome as _;
use super::support::permission::{OnCluster, OnTopic};
use super::support::throttling::ConsumerQuotas;
use super::{Reply, undecodable};

/// First version whose clients may read from followers.
const RACK: i16 = 11;
const TOPIC_IDS: i16 = 13;

/// Which topics the sender of a request may read.
#[derive(Clone, Copy)]
enum Access {
    /// A consumer needs this permission for each topic. It is checked whenever a read is planned, also within a fetch
    /// session.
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
    fn find(self, context: &Context<'_>, wanted: &[&Wanted]) -> Vec<Readable> {
        let image = context.node.image();
        let mut found = Vec::with_capacity(wanted.len());
        for of_topic in wanted.chunk_by(|one, next| one.topic == next.topic) {
            let topic = self.topic(context, &image, &of_topic[0].topic);
            let hosted = match (self, &topic) {
                (Self::Consumer(_), Ok(topic)) => context.node.replicas.of_topic(topic.id),
                _ => None,
            };

            found.extend(of_topic.iter().map(|wanted| {
                match hosted.as_ref().and_then(|hosted| hosted.get(&wanted.partition)) {
                    Some(partition) => Ok(Arc::clone(partition)),
                    None => self.find_one(context, &topic, wanted.partition),
                }
            }));
        }
        found
    }

    /// Looks up a single partition, or returns the reason why the sender cannot read it.
    fn find_one(self, context: &Context<'_>, topic: &Result<&TopicImage, Failure>, index: i32) -> Readable {
        match topic {
            Ok(topic) if topic.partitions.contains_key(&index) => {
                let partition = context.node.replicas.get(topic.id, index);
                let partition = partition.map_err(|error| Failure::Partition(error.into()))?;
                // A registered follower is served by `follower::handle`, so this replica is not one.
                if matches!(self, Self::Replica) { Err(Failure::NoFollower) } else { Ok(partition) }
            }
            Ok(_) | Err(Failure::UnknownPartition) => Err(Failure::UnknownPartition),
            Err(Failure::UnknownTopicId) => Err(Failure::UnknownTopicId),
            Err(_) => Err(Failure::Denied),
        }
    }
}

fn topic_of<'a>(image: &'a MetadataImage, key: &TopicKey) -> Option<&'a TopicImage> {
    match key {
        TopicKey::Name(name) => image.topics.by_name(name).map(Arc::as_ref),
        TopicKey::Id(id) => image.topics.by_id(*id).map(Arc::as_ref),
    }
}

pub(super) async fn handle(context: &Context<'_>, body: BytesMut, read: OnTopic, cluster_action: OnCluster) -> Reply {
    let mut request = match FetchRequest::decode(&body, context.version) {
        Ok(request) => request,
        Err(error) => return undecodable(context, &error),
    };
    drop(body);

    let access = if request.replica.id >= 0 {
        cluster_action.check(context).map_or(Access::Denied, |()| Access::Replica)
    } else {
        Access::Consumer(read)
    };
    let is_replica = matches!(access, Access::Replica);
    if is_replica && follower::is_follower(context, &request) {
        return follower::handle(context, request).await;
    }

    let Some(isolation) = isolation(request.isolation_level) else { return refuse_isolation(context, &request) };
    let (kind, mut slots) = match begin_session(context, &request, is_replica) {
        Ok(begun) => begun,
        Err(error) => return respond(context, FetchResponse { error_code: error.code(), ..FetchResponse::default() }),
    };
    slots.set_viewer(Viewer {
        principal: context.connection.principal.clone(),
        groups: context.connection.groups.clone(),
        host: context.connection.peer.ip(),
        replica_id: request.replica.id,
        isolation,
        version: context.version,
        rack: Arc::clone(&request.rack_id),
    });

    let quotas = if is_replica { None } else { ConsumerQuotas::of(context) };
    if let Some(quotas) = &quotas {
        request.max_bytes = request.max_bytes.min(quotas.bytes_max(context));
    }

    let reading = async {
        let magic = converted::magic(context.version);
        let read = Read {
            find: &|wanted| access.find(context, wanted),
            isolation,
            source: source(context, &request),
            min_bytes: request.min_bytes,
            max_bytes: request.max_bytes.min(context.node.settings().fetch_max_bytes),
            // Converted records are counted after their conversion.
            each_bytes_max: magic.map(|_| RESPONSE_BYTES_MAX as i32),
            wait: Wait::from_now(request.max_wait_ms),
            host: context.node.replicas.host(),
        };
        if let Some(magic) = magic {
            return Box::pin(converted::read(context, &read, &mut slots, request.max_bytes, magic)).await;
        }
        let is_unverified = context.node.settings().unverified_device_reads_enable;
        let cold_reads = if is_unverified { ColdReads::Unverified } else { ColdReads::Verified };
        (read.records(&mut slots, cold_reads, context.connection.account.as_deref()).await, None)
    };
    let found = {
        let reading = pin!(reading);
        match quotas {
            Some(quotas) => quotas.charge(context, reading, |(reads, _)| charged_bytes(reads)).await,
            None => Ok(reading.await),
        }
    };

    let (mut response, _conversion_permit) = match found {
        Ok((reads, conversion_permit)) => {
            (response::make(context, kind, isolation, &mut slots, reads), conversion_permit)
        }
        // The session continues, and does not record these partitions as sent.
        Err(throttle_time_ms) => (FetchResponse { throttle_time_ms, ..FetchResponse::default() }, None),
    };
    if request.replica.is_mirror {
        response::add_losses(context, &mut response);
    }

    match kind {
        Kind::Sessionless => context.connection.state.fetch_session.lock().keep(slots, &context.node.session_memory),
        Kind::New { .. } if response.throttle_time_ms > 0 => {}
        _ => response.session_id = context.node.fetch_sessions.lock().finish(kind, slots, context.node.now()),
    }
    respond(context, response)
}

/// The bytes that count against `consumer_byte_rate`: the records, and the fields of the partitions that have some.
fn charged_bytes(reads: &[read::PartitionRead]) -> usize {
    const FIELD_BYTES: usize = 42;
    reads.iter().filter_map(|read| read.records.as_ref()).map(|records| FIELD_BYTES + records.len()).sum()
}

fn isolation(level: i8) -> Option<Isolation> {
    match level {
        0 => Some(Isolation::ReadUncommitted),
        1 => Some(Isolation::ReadCommitted),
        _ => None,
    }
}

/// Opens or continues the fetch session. Returns the partitions to read: those of the request, or of its session.
fn begin_session(
    context: &Context<'_>,
    request: &FetchRequest,
    privileged: bool,
) -> Result<(Kind, Box<Slots>), ResponseError> {
    fn key<P>(topic: &FetchTopic<P>, by_id: bool) -> TopicKey {
        if by_id { TopicKey::Id(topic.id) } else { TopicKey::Name(Arc::clone(&topic.name)) }
    }

    let FetchRequest { session_id, session_epoch, .. } = *request;
    let by_id = context.version >= TOPIC_IDS;
    let add_partitions =
        |slots: &mut Slots| request.topics.iter().for_each(|it| slots.name(&key(it, by_id), &it.partitions));

    let sessions = &context.node.fetch_sessions;
    let session = SessionRequest { session_id, session_epoch, by_id, privileged };
    let (mut kind, slots) = match (session_id, session_epoch) {
        (NO_SESSION, FINAL_EPOCH) => (Kind::Sessionless, None),
        _ => sessions.lock().begin(session, context.node.now())?,
    };

    if let Some(mut slots) = slots {
        slots.begin_incremental();
        add_partitions(&mut slots);
        request.forgotten.iter().for_each(|topic| slots.forget(&key(topic, by_id), &topic.partitions));
        if !slots.is_empty() {
            return Ok((kind, slots));
        }
        // A session ends with its last partition.
        sessions.lock().end(session_id);
        kind = Kind::Sessionless;
    }

    let hidden = &context.connection.state.fetch_session;
    let mut slots = if kind == Kind::Sessionless { hidden.lock().take() } else { Box::default() };
    slots.begin_full();
    add_partitions(&mut slots);
    Ok((kind, slots))
}

fn source<'a>(context: &Context<'a>, request: &'a FetchRequest) -> Source<'a> {
    if context.version < RACK {
        return Source::Leader;
    }
    let client = ClientMetadata { rack: &request.rack_id, listener: &context.connection.listener };
    let has_choice = !client.rack.is_empty() && context.node.settings().is_replica_selector_rack_aware;
    Source::AnyReplica(has_choice.then_some(client))
}

/// Fails the whole request for an unknown isolation level, as Kafka does.
fn refuse_isolation(context: &Context<'_>, request: &FetchRequest) -> Reply {
    let error_code = ResponseError::UnknownServerError.code();
    // With topic ids, Kafka fails before it resolves the names, and returns no partitions.
    let topics = if context.version < TOPIC_IDS { &request.topics[..] } else { &[] };
    let refused = |partition| PartitionResponse {
        aborted_transactions: Some(Vec::new()),
        ..PartitionResponse::new(partition, error_code)
    };
    let responses = topics.iter().map(|topic| TopicResponse {
        topic: Arc::clone(&topic.name),
        topic_id: topic.id,
        partitions: topic.partitions.iter().map(|requested| refused(requested.index)).collect(),
    });
    respond(context, FetchResponse { error_code, responses: responses.collect(), ..FetchResponse::default() })
}

fn respond(context: &Context<'_>, response: FetchResponse) -> Reply {
    let outcome = response.outcome();
    Reply::Chunks(response.encode_frame(context.version, context.correlation_id), outcome)
}
