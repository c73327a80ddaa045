//! ListOffsets (key 2): finds the offset for a timestamp, or for a special value such as earliest or latest.
//!
//! Versions 0-11: v0 base offsets of segments ([`v0`]), v1 one offset by record timestamp (KIP-79), v2 isolation level,
//! v4 leader epoch, v5 OFFSET_NOT_AVAILABLE, v6 flexible, v7 max timestamp (-3, KIP-734), v8 local start (-4, KIP-405),
//! v9 last tiered (-5, KIP-1005), v10 timeout, v11 earliest pending upload (-6, KIP-1023). Source:
//! `KafkaApis.handleListOffsetRequest`, `ReplicaManager.fetchOffset`.
//!
//! A consumer sees the committed records. Any other replica id sees the whole log, and followers also serve the id -2.
//! Unlike in Kafka, a leader that may have been replaced returns only the start of the log to a consumer.

mod v0;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use milena_replica::replica::partition::{AccessError, Partition, PartitionError};
use tokio::time::timeout;

use super::context::Context;
use super::support::errors::code_of;
use super::support::outcome::HasOutcome as _;
use super::support::partitions::partition_by_name;
use super::support::permission::{OnCluster, OnTopic};
use super::{Reply, encode_with};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;
/// The replica id of a consumer.
const CONSUMER: i32 = -1;
/// The replica id of tools that compare replicas.
const DEBUGGING: i32 = -2;
/// The consumers of kafka-python 3.0.0 to 3.0.11 leave the replica id at this value.
const UNSET: i32 = 0;
/// First version whose response has a leader epoch.
const LEADER_EPOCH: i16 = 4;
/// Older clients know LEADER_NOT_AVAILABLE instead.
const OFFSET_NOT_AVAILABLE: i16 = 5;

/// The result of a lookup. A field without a value is -1.
struct FoundOffset {
    timestamp: i64,
    offset: i64,
    leader_epoch: i32,
}

const NO_OFFSET: FoundOffset = FoundOffset { timestamp: -1, offset: -1, leader_epoch: -1 };

/// Which topics the sender of a request may look up.
#[derive(Clone, Copy)]
enum Access {
    Client(OnTopic),
    Replica,
    Denied,
}

impl Access {
    /// Later Kafka releases also demand ClusterAction for [`DEBUGGING`]. But mirrors send that id with a consumer's permissions.
    fn of(context: &Context<'_>, replica_id: i32, describe: OnTopic, cluster_action: OnCluster) -> Self {
        match replica_id {
            CONSUMER | DEBUGGING => Self::Client(describe),
            _ if cluster_action.check(context).is_ok() => Self::Replica,
            UNSET => Self::Client(describe),
            _ => Self::Denied,
        }
    }

    fn check(self, context: &Context<'_>, topic: &str) -> Result<(), ResponseError> {
        match self {
            Self::Client(describe) => describe.check(context, topic),
            Self::Replica => Ok(()),
            Self::Denied => Err(ResponseError::TopicAuthorizationFailed),
        }
    }
}

pub(super) async fn handle(
    context: &Context<'_>,
    body: BytesMut,
    describe: OnTopic,
    cluster_action: OnCluster,
) -> Reply {
    if context.version == 0 {
        return Box::pin(v0::handle(context, body, describe, cluster_action)).await;
    }
    let request = match ListOffsetsRequest::decode(&mut body.freeze(), context.version) {
        Ok(request) => request,
        Err(error) => return Reply::Close(error.to_string()),
    };
    let access = Access::of(context, request.replica_id.0, describe, cluster_action);

    let entries = request.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |requested| (topic.name.as_str(), requested.partition_index, requested.timestamp))
    });
    let maybe_stale = MaybeStale::among(context, request.replica_id.0, entries.collect()).await;

    let image = context.node.image();
    let repeated = repeated_partitions(&request);
    let mut topics = Vec::with_capacity(request.topics.len());
    let mut searches = Vec::new();
    for topic in &request.topics {
        let mut entries = Vec::with_capacity(topic.partitions.len());
        let allowed = access.check(context, &topic.name);
        let mut reported = BTreeSet::new();
        let repeated = repeated.get(topic.name.as_str());

        for requested in &topic.partitions {
            let found = if let Err(error) = allowed {
                Err(error)
            } else if repeated.is_some_and(|repeated| repeated.contains(&requested.partition_index)) {
                // A repeated partition gets one error in each topic entry that names it.
                if !reported.insert(requested.partition_index) {
                    continue;
                }
                Err(ResponseError::InvalidRequest)
            } else {
                prepare_lookup(context, &image, &topic.name, requested, &request).and_then(|lookup| {
                    maybe_stale.check(&lookup.partition, requested.timestamp)?;
                    if is_searched(requested.timestamp) {
                        // `search_all` replaces this entry.
                        searches.push(((topics.len(), entries.len()), lookup));
                        return Ok(NO_OFFSET);
                    }
                    lookup.look_up().map_err(|error| code_for_version(context.version, &error))
                })
            };
            entries.push(partition_response(context.version, requested.partition_index, found));
        }
        topics.push(ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(entries));
    }

    if !searches.is_empty() {
        Box::pin(search_all(context, &request, searches, &mut topics)).await;
    }

    let response = ListOffsetsResponse::default().with_topics(topics);
    encode_with(context.head(), 64, response.outcome(), |frame| response.encode(frame, context.version))
}

/// The partitions of a request whose end offset here may be stale, because another broker may have become their leader.
struct MaybeStale(BTreeSet<TopicIdPartition>);

impl MaybeStale {
    /// Each entry of `requested` is a topic, a partition and a timestamp.
    async fn among(context: &Context<'_>, replica_id: i32, requested: Vec<(&str, i32, i64)>) -> Self {
        let partitions = || {
            let image = context.node.image();
            let requested =
                requested.into_iter().filter(|(.., timestamp)| replica_id == CONSUMER && !is_start(*timestamp));
            requested
                .filter_map(|(topic, index, _)| Some(TopicIdPartition::new(image.topics.by_name(topic)?.id, index)))
                .collect()
        };
        Self(context.node.successors.doubtful(partitions).await)
    }

    fn check(&self, partition: &Partition, timestamp: i64) -> Result<(), ResponseError> {
        let may_be_stale = self.0.contains(&partition.id());
        if may_be_stale && !is_start(timestamp) { Err(ResponseError::NotLeaderOrFollower) } else { Ok(()) }
    }
}

/// A stale log start offset is harmless, and lets consumers read from the last running broker of a cluster.
fn is_start(timestamp: i64) -> bool {
    [EARLIEST, EARLIEST_LOCAL].contains(&timestamp)
}

/// The partitions that the request names more than once. They are grouped by topic, so that each name is looked up only
/// once.
fn repeated_partitions(request: &ListOffsetsRequest) -> BTreeMap<&str, BTreeSet<i32>> {
    let mut seen: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    let mut repeated: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for topic in &request.topics {
        let seen = seen.entry(topic.name.as_str()).or_default();
        let again = topic.partitions.iter().map(|it| it.partition_index).filter(|index| !seen.insert(*index));
        let again: Vec<i32> = again.collect();
        if !again.is_empty() {
            repeated.entry(topic.name.as_str()).or_default().extend(again);
        }
    }
    repeated
}

/// Runs the searches concurrently, because each may wait for remote storage. Each search has the indexes of its topic
/// and its partition in `topics`.
async fn search_all(
    context: &Context<'_>,
    request: &ListOffsetsRequest,
    searches: Vec<((usize, usize), Lookup)>,
    topics: &mut [ListOffsetsTopicResponse],
) {
    let default_ms = context.node.settings().remote_list_offsets_request_timeout_ms;
    let timeout_ms = if request.timeout_ms > 0 { request.timeout_ms.into() } else { default_ms };
    let searching =
        searches.iter().map(|(_, lookup)| timeout(Duration::from_millis(timeout_ms as u64), lookup.search()));
    let outcomes = join_all(searching.collect::<Vec<_>>()).await;

    for (((topic, position), _), outcome) in searches.iter().zip(outcomes) {
        let found = match outcome {
            Ok(found) => found.map_err(|error| code_for_version(context.version, &error)),
            Err(_) => Err(ResponseError::RequestTimedOut),
        };
        let response = &mut topics[*topic].partitions[*position];
        *response = partition_response(context.version, response.partition_index, found);
    }
}

/// An offset lookup in a replica that may serve the request.
struct Lookup {
    partition: Arc<Partition>,
    timestamp: i64,
    /// The exclusive end of the offsets that are visible to the sender.
    bound: i64,
    leader_epoch: i32,
    replica_id: i32,
}

fn prepare_lookup(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    requested: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
) -> Result<Lookup, ResponseError> {
    let first_version = match requested.timestamp {
        0.. | LATEST | EARLIEST => 1,
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => i16::MAX,
    };
    if context.version < first_version {
        return Err(ResponseError::UnsupportedVersion);
    }

    let partition = partition_by_name(context, image, topic, requested.partition_index)?;
    let replica_id = request.replica_id.0;
    let leader_epoch = check_role(&partition, requested.current_leader_epoch, replica_id)?;
    check_visible(&partition, context.version, replica_id)?;

    let bound = match (replica_id, request.isolation_level) {
        (CONSUMER, 1) => partition.last_stable_offset(),
        (CONSUMER, _) => partition.high_watermark(),
        _ => partition.reader().log_end_offset(),
    };
    Ok(Lookup { partition, timestamp: requested.timestamp, bound, leader_epoch, replica_id })
}

fn code_for_version(version: i16, error: &PartitionError) -> ResponseError {
    match code_of(error) {
        ResponseError::OffsetNotAvailable if version < OFFSET_NOT_AVAILABLE => ResponseError::LeaderNotAvailable,
        code => code,
    }
}

/// Checks that this replica may serve the replica id. Returns the leader epoch.
fn check_role(partition: &Partition, current_leader_epoch: i32, replica_id: i32) -> Result<i32, ResponseError> {
    // Unlike Fetch, ListOffsets takes only -1 for no epoch.
    if current_leader_epoch < -1 {
        return Err(ResponseError::FencedLeaderEpoch);
    }

    let published = partition.published();
    let checked = if replica_id == DEBUGGING {
        published.check_replica(current_leader_epoch).map(|()| published.leader_epoch)
    } else {
        published.check_leader(current_leader_epoch)
    };
    checked.map_err(|refusal| code_of(&refusal.into()))
}

/// Hides the offsets of an unfinished restore from consumers.
fn check_visible(partition: &Partition, version: i16, replica_id: i32) -> Result<(), ResponseError> {
    match partition.check_readable() {
        Err(refusal) if replica_id == CONSUMER => Err(code_for_version(version, &refusal.into())),
        _ => Ok(()),
    }
}

fn is_searched(timestamp: i64) -> bool {
    timestamp >= 0 || timestamp == MAX_TIMESTAMP
}

impl Lookup {
    /// A new leader's high watermark may be lower than the one that consumers have seen.
    fn check_bound(&self) -> Result<(), PartitionError> {
        if self.replica_id == CONSUMER {
            self.partition.published().latest_offset()?;
        }
        Ok(())
    }

    /// Resolves a special timestamp that needs no search.
    fn look_up(&self) -> Result<FoundOffset, PartitionError> {
        let partition = &self.partition;
        let at = |offset| FoundOffset { timestamp: -1, offset, leader_epoch: partition.epoch_at(offset) };
        Ok(match self.timestamp {
            LATEST => {
                self.check_bound()?;
                FoundOffset { timestamp: -1, offset: self.bound, leader_epoch: self.leader_epoch }
            }
            EARLIEST => at(partition.log_start_offset()),
            EARLIEST_LOCAL => at(partition.log_start_offset().max(partition.reader().log_start_offset())),
            LATEST_TIERED => {
                partition.tier().and_then(|tier| tier.manifest).map_or(NO_OFFSET, |manifest| FoundOffset {
                    timestamp: -1,
                    offset: manifest.end - 1,
                    leader_epoch: if manifest.segments > 0 { manifest.end_epoch } else { -1 },
                })
            }
            EARLIEST_PENDING_UPLOAD if partition.config().remote_storage_enable => {
                at(partition.tier().map_or_else(|| partition.log_start_offset(), |tier| tier.end()))
            }
            _ => NO_OFFSET,
        })
    }

    /// Searches the local segments and remote storage, including compressed batches.
    async fn search(&self) -> Result<FoundOffset, PartitionError> {
        let found = match self.timestamp {
            MAX_TIMESTAMP => self.partition.max_timestamp_offset().await?.filter(|found| found.offset < self.bound),
            timestamp => self.partition.offset_for_timestamp(timestamp, self.bound).await?,
        };
        match found {
            Some(found) if found.largest_decompressed > self.partition.config().record_bytes_max() => {
                Err(AccessError::RecordTooLarge.into())
            }
            Some(found) => {
                Ok(FoundOffset { timestamp: found.timestamp, offset: found.offset, leader_epoch: found.leader_epoch })
            }
            // The record may exist, but not be visible yet.
            None => self.check_bound().map(|()| NO_OFFSET),
        }
    }
}

fn partition_response(
    version: i16,
    index: i32,
    found: Result<FoundOffset, ResponseError>,
) -> ListOffsetsPartitionResponse {
    let (error_code, found) = match found {
        Ok(found) => (0, found),
        Err(error) => (error.code(), NO_OFFSET),
    };
    let mut response = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error_code)
        .with_timestamp(found.timestamp)
        .with_offset(found.offset);
    if version >= LEADER_EPOCH {
        response.leader_epoch = found.leader_epoch;
    }
    response
}
