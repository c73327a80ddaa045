//! ShareFetch (key 78): a member of a share group acknowledges records, and acquires the next ones (KIP-932).
//!
//! Versions 1-2: v2 an exact limit of records (KIP-1206), and renewals (KIP-1222). `share::Fetch` reads and waits; this handler
//! checks permissions, keeps the session and encodes. Source: `KafkaApis.handleShareFetchRequest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_protocol::messages::flexible::{Field as _, Records, Sink};
use milena_protocol::messages::share_fetch::{FetchedPartition, FetchedTopic, ShareFetchRequest, ShareFetchResponse};
use milena_protocol::{Chunk, TopicIdPartition};
use milena_replica::fetch::read::Wait;
use milena_share::{AcquireRequest, FINAL_EPOCH, Member, ShareConfig};

use super::context::Context;
use super::support::acknowledgements::{Acknowledged, Leaders, check_partition, member};
use super::support::errors::code_of;
use super::support::outcome::HasOutcome as _;
use super::support::permission::{OnGroup, OnTopic};
use super::support::throttling::ConsumerQuotas;
use super::{Reply, decode};
use crate::coordinators::StateError;
use crate::share::{Delivered, Failure, Fetch};

/// The `ShareAcquireMode` in which `MaxRecords` is rounded up to the end of a batch.
const BATCH_OPTIMIZED: i8 = 0;
/// The `ShareAcquireMode` in which `MaxRecords` is an exact limit.
const RECORD_LIMIT: i8 = 1;
/// A request with more partitions and acknowledgement batches than this may hold memory that other requests wait for
/// (`dense_requests`).
const MANY_ENTRIES: usize = 1000;
/// Such a request waits no longer than this, which is the default of clients.
const MANY_ENTRIES_WAIT_MS: i32 = 500;
/// Maximum unknown partitions in one session. More would use up the limit of all sessions.
const UNKNOWN_KEPT_MAX: usize = 100;

/// The partitions of a response, in the order of the fetch.
type PartitionResponses = Vec<(TopicIdPartition, FetchedPartition)>;

pub(super) async fn handle(context: &Context<'_>, body: BytesMut, read_group: OnGroup, read_topic: OnTopic) -> Reply {
    let mut request: ShareFetchRequest = match decode(context, body) {
        Ok(request) => request,
        Err(reply) => return reply,
    };
    let entry_counts =
        request.topics.iter().flat_map(|topic| &topic.partitions).map(|entry| 1 + entry.acknowledgement_batches.len());
    if entry_counts.sum::<usize>() > MANY_ENTRIES {
        request.max_wait_ms = request.max_wait_ms.min(MANY_ENTRIES_WAIT_MS);
    }

    let wait = Wait::from_now(request.max_wait_ms);
    let response = match Box::pin(serve(context, &request, wait, read_group, read_topic)).await {
        Ok(response) => response,
        Err(error) => {
            // Without this delay, the member would retry at once.
            if let (ResponseError::ShareSessionLimitReached, Some(deadline)) = (error, wait.deadline) {
                tokio::time::sleep_until(deadline).await;
            }
            ShareFetchResponse { error_code: error.code(), ..Default::default() }
        }
    };

    let mut frame = BytesMut::with_capacity(256);
    context.head().put(&mut frame);
    let mut sink = Sink::new(&mut frame, context.version);
    response.write(&mut sink);
    Reply::Chunks(sink.into_frame(), response.outcome())
}

async fn serve(
    context: &Context<'_>,
    request: &ShareFetchRequest,
    wait: Wait,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> Result<ShareFetchResponse, ResponseError> {
    let member = member(context, read_group, request.group_id.clone(), request.member_id.clone())?;
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        return Err(ResponseError::InvalidRequest);
    }
    if request.max_records < 0 || ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return Err(ResponseError::InvalidRequest);
    }
    let mut entries = request.topics.iter().flat_map(|topic| &topic.partitions);
    let has_acknowledgements = entries.any(|entry| !entry.acknowledgement_batches.is_empty());
    if has_acknowledgements && request.share_session_epoch == 0 {
        return Err(ResponseError::InvalidRequest);
    }
    let partitions = session(context, &member, request, wait).await?;

    let shares = &context.node.shares;
    let config = shares.config(&member.group);
    let topics = if has_acknowledgements { &request.topics[..] } else { &[] };
    let acknowledged = Acknowledged::begin(context, read_topic, &member, &config, topics, request.is_renew_ack);
    if request.share_session_epoch == FINAL_EPOCH {
        shares.end_session(&member);
    }
    let partitions = if request.is_renew_ack { Vec::new() } else { partitions };
    let (entries, throttle_time_ms) =
        match fetch(context, read_topic, &member, &config, request, wait, partitions).await {
            Ok(entries) => (entries, 0),
            Err(throttle_time_ms) => (Vec::new(), throttle_time_ms),
        };

    let mut entries: BTreeMap<TopicIdPartition, FetchedPartition> = {
        let mut sessions = shares.sessions();
        let must_respond = |(partition, entry): &(TopicIdPartition, FetchedPartition)| {
            sessions.must_respond(&member, *partition, !entry.acquired_records.is_empty(), entry.error_code != 0)
        };
        entries.into_iter().filter(must_respond).collect()
    };
    for (partition, verdict) in acknowledged.verdicts().await {
        let entry = entries.entry(partition).or_default();
        (entry.acknowledge_error_code, entry.acknowledge_error_message) = verdict;
    }

    let (mut responses, mut leaders) = (Vec::<FetchedTopic>::new(), Leaders::default());
    for (partition @ TopicIdPartition { topic_id, partition: partition_index }, entry) in entries {
        let entry = FetchedPartition {
            partition_index,
            current_leader: leaders.name(context, partition, entry.error_code),
            ..entry
        };
        match responses.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(entry),
            None => responses.push(FetchedTopic { topic_id, partitions: vec![entry] }),
        }
    }
    Ok(ShareFetchResponse {
        throttle_time_ms,
        acquisition_lock_timeout_ms: config.record_lock_duration_ms,
        responses,
        node_endpoints: leaders.endpoints(context),
        ..Default::default()
    })
}

/// Opens or continues the session, and returns the partitions to fetch.
async fn session(
    context: &Context<'_>,
    member: &Member,
    request: &ShareFetchRequest,
    wait: Wait,
) -> Result<Vec<TopicIdPartition>, ResponseError> {
    let (shares, epoch) = (&context.node.shares, request.share_session_epoch);
    let owner = context.connection.state.share_sessions.get_or_init(|| shares.session_owner());
    if epoch == 0 {
        shares.open_session(member, owner, wait.deadline).await?;
    } else {
        shares.continue_session(member, owner, epoch)?;
    }
    if epoch == FINAL_EPOCH {
        return Ok(Vec::new());
    }

    let added = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|entry| TopicIdPartition::new(topic.topic_id, entry.partition_index))
    });
    let forgotten = request.forgotten_topics_data.iter().filter(|_| epoch != 0);
    let forgotten =
        forgotten.flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, *index)));
    let new: Vec<_> = shares.sessions().lacking(member, added);
    shares.doubt_windows(&member.group, &new);
    let partitions = shares.sessions().update(member, new.into_iter(), forgotten);
    partitions.inspect_err(|_| shares.end_session(member))
}

/// Acquires records. Returns the throttle time in milliseconds instead, if the member has used up its quota.
async fn fetch(
    context: &Context<'_>,
    read: OnTopic,
    member: &Member,
    config: &ShareConfig,
    request: &ShareFetchRequest,
    wait: Wait,
    mut partitions: Vec<TopicIdPartition>,
) -> Result<PartitionResponses, i32> {
    let (image, mut entries) = (context.node.image(), PartitionResponses::new());
    partitions.retain(|&partition| {
        let refused = check_partition(context, &image, read, partition).err();
        entries.extend(refused.map(|error| (partition, failed(error, None))));
        refused.is_none()
    });
    let is_unknown =
        |(id, _): &&(TopicIdPartition, _)| image.topics.partition_by_id(id.topic_id, id.partition).is_none();
    let has_too_many = entries.iter().filter(is_unknown).count() > UNKNOWN_KEPT_MAX;
    drop(image);
    if has_too_many {
        // A client names a partition once in a session. Without the session, it names all of them again.
        context.node.shares.end_session(member);
    }
    if has_too_many || request.max_records == 0 || request.max_bytes <= 0 {
        partitions.clear();
    }
    // A new leader may have confirmed acknowledgements for records that are still available here.
    let doubtful = context.node.successors.doubtful(|| partitions.iter().copied().collect()).await;
    let refused = partitions.extract_if(.., |partition| doubtful.contains(partition));
    entries.extend(refused.map(|partition| (partition, failed(ResponseError::NotLeaderOrFollower, None))));
    // The metadata may still name this broker as the leader, and the member would then retry at once.
    if let Some(deadline) = wait.deadline.filter(|_| partitions.is_empty() && !doubtful.is_empty()) {
        tokio::time::sleep_until(deadline).await;
    }

    let quotas = ConsumerQuotas::of(context);
    let quota_bytes = quotas.as_ref().map_or(i32::MAX, |quotas| quotas.bytes_max(context));
    let max_bytes = request.max_bytes.min(context.node.settings().fetch_max_bytes).min(quota_bytes).max(1);
    let acquire = AcquireRequest {
        member: Arc::clone(&member.id),
        max_records: request.max_records.into(),
        batch_size: request.batch_size.into(),
        is_first: true,
        is_exact: request.share_acquire_mode == RECORD_LIMIT,
    };
    let (shares, group) = (&context.node.shares, &member.group);
    let fetch = Fetch {
        shares,
        group,
        config,
        request: acquire,
        min_bytes: request.min_bytes.min(max_bytes),
        max_bytes,
        wait,
        account: context.connection.account.as_deref(),
    };

    let mut outcomes = Vec::new();
    let reading = async {
        outcomes = fetch.records(&partitions).await;
        outcomes.iter().flatten().flatten().filter_map(|delivered| delivered.records.as_ref()).map(Chunk::len).sum()
    };
    let charged = match quotas {
        Some(quotas) => quotas.charge(context, reading, |bytes| *bytes).await,
        None => Ok(reading.await),
    };
    for (partition, outcome) in partitions.into_iter().zip(outcomes) {
        match outcome {
            // Kafka keeps these records locked, although it does not send them.
            Some(Ok(delivered)) if charged.is_err() => fetch.take_back(partition, &delivered),
            Some(outcome) => entries.push((partition, partition_response(outcome))),
            None => {}
        }
    }
    charged.map(|_| entries)
}

fn partition_response(outcome: Result<Delivered, Failure>) -> FetchedPartition {
    match outcome {
        Ok(Delivered { records, acquired }) => FetchedPartition {
            records: Records(records.into_iter().collect()),
            acquired_records: acquired,
            ..Default::default()
        },
        Err(Failure::Partition(error)) => failed(code_of(&error), None),
        // Java's consumer throws on these errors, although they are temporary. After an empty response it retries.
        Err(Failure::State(StateError {
            error: ResponseError::CoordinatorNotAvailable | ResponseError::OffsetNotAvailable,
            ..
        })) => FetchedPartition::default(),
        Err(Failure::State(failure)) => failed(failure.error, failure.message),
    }
}

fn failed(error: ResponseError, error_message: Option<Arc<str>>) -> FetchedPartition {
    FetchedPartition { error_code: error.code(), error_message, ..Default::default() }
}
