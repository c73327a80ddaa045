//! Fetch as followers send it: everything up to the log end of the partitions that this broker leads.
//!
//! A request says how far the follower's logs reach, which may move high watermarks and bring it into sync. The answer waits
//! until one of the follower's partitions has something for it, the deadline has come, or the follower has sent its next
//! request. What the two say to each other beyond Kafka's Fetch stands in `replication/follower/messages.rs`.
//!
//! A Kafka takes every row for the answer to its newest fetch, and appends across gaps. An outdated row would leave a hole in its
//! log, so each of its fetches ends the earlier wait first.
//! Source: `ReplicaManager.fetchMessages` with a `FetchParams` of a follower.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_metadata::image::FETCH_PROOF;
use milena_partition_core::{AccessError, FollowerFetch, ReadPosition};
use milena_protocol::Offset;
use milena_protocol::fetch_request::{FetchPartition, FetchRequest, Replica, Stream};
use milena_protocol::fetch_response::{
    Continuation, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, PartitionResponse, TopicResponse,
};
use milena_replica::fetch::read::{checked, checked_whole};
use milena_replica::fetch::session::INITIAL_EPOCH;
use milena_replica::metrics::traffic::Counted;
use milena_replica::replica::followed::Key;
use milena_replica::replica::leader::deferred_fetches::{Position, Rejected, Rejection};
use milena_replica::replica::leader::named_positions::{Named, forgotten};
use milena_replica::replica::leader::waiting_followers::{FollowerSession, Waiting};
use milena_replica::replica::partition::{Partition, PartitionError};
use subtle::ConstantTimeEq;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::super::context::Context;
use super::super::support::errors::{code_of, code_of_refusal};
use super::super::support::outcome::{HasOutcome as _, Outcome};
use super::{Reply, respond};
use crate::node::Node;

/// First version with a follower's broker epoch (KIP-903).
const REPLICA_STATE: i16 = 15;

/// Whether the request comes from a registered broker. A client that posed as a follower could make the leader acknowledge
/// records that are not replicated (CVE-2018-1288).
pub(super) fn is_follower(context: &Context<'_>, request: &FetchRequest) -> bool {
    let (replica, image) = (&request.replica, context.node.image());
    let Some(broker) = image.brokers.get(replica.id) else { return false };
    let proof = replica.incarnation_id;
    let is_proven = proof.is_some_and(|proof| proof.as_bytes().ct_eq(broker.incarnation_id.as_bytes()).into());
    context.version >= REPLICA_STATE
        && broker.id != context.node.id
        && broker.epoch <= replica.epoch
        && (is_proven || !(broker.has_feature(FETCH_PROOF) || image.is_left_by_kafka(broker)))
}

struct Row {
    topic_id: Uuid,
    response: PartitionResponse,
    /// In a stream: the position after these records.
    next: Option<FollowerFetch>,
}

/// When a request is answered at the latest.
#[derive(Clone, Copy)]
struct Deadlines {
    usual: Instant,
    /// If there is nothing at all to tell.
    idle: Option<Instant>,
}

impl Deadlines {
    fn of(node: &Node, request: &FetchRequest) -> Self {
        let (now, wait_ms) = (Instant::now(), i64::from(request.max_wait_ms.max(0)));
        // A connection whose request waits too long counts as idle, and is closed.
        let max_idle_ms = node.config.settings.connections_max_idle_ms;
        let most_ms = if max_idle_ms < 0 { i64::MAX } else { max_idle_ms / 2 };
        let idle_ms = i64::from(request.replica.idle_wait_ms).min(most_ms);
        let after = |ms: i64| now + Duration::from_millis(ms as u64);
        Self { usual: after(wait_ms), idle: (idle_ms > wait_ms).then(|| after(idle_ms)) }
    }
}

impl Row {
    /// The row names the position of `fetch`: the follower may have asked for another one meanwhile.
    fn new(topic_id: Uuid, index: i32, fetch: &FollowerFetch, error_code: i16) -> Self {
        let response = PartitionResponse {
            current_leader: Some(LeaderIdAndEpoch { leader_id: -1, leader_epoch: fetch.leader_epoch }),
            read_for: Some(EpochEndOffset { epoch: fetch.last_fetched_epoch, end_offset: fetch.fetch_offset }),
            ..PartitionResponse::new(index, error_code)
        };
        Self { topic_id, response, next: None }
    }

    fn key(&self) -> Key {
        (self.topic_id.as_u128(), self.response.partition_index)
    }

    fn rejected(Rejected { partition, fetch, rejection }: Rejected) -> Self {
        let end = match rejection {
            Rejection::Diverges(end) => end,
            Rejection::Refused(error) => return Self::refused(&partition, &fetch, &error),
        };
        let mut row = Self::new(partition.topic_id, partition.topic_partition.partition, &fetch, 0);
        row.response.diverging_epoch = Some(EpochEndOffset { epoch: end.leader_epoch, end_offset: end.end_offset });
        row
    }

    fn refused(partition: &Partition, fetch: &FollowerFetch, error: &PartitionError) -> Self {
        let row = |code| Self::new(partition.topic_id, partition.topic_partition.partition, fetch, code);
        if !matches!(error, PartitionError::Refused(AccessError::OffsetOutOfRange)) {
            return row(code_of(error).code());
        }
        let (start, end) = (partition.reader().log_start_offset(), partition.reader().log_end_offset());
        // The follower truncates to these bounds. They must not be those of a log that follows another leader by now.
        if let Err(error) = partition.check_leader(fetch.leader_epoch) {
            return row(code_of(&error).code());
        }
        let mut row = row(code_of(error).code());
        (row.response.log_start_offset, row.response.high_watermark) = (start, end);
        row
    }
}

pub(super) async fn handle(context: &Context<'_>, request: FetchRequest) -> Reply {
    let node = context.node;
    let FetchRequest { replica, session_id, session_epoch: epoch, max_bytes, .. } = request;
    let is_kafka = replica.incarnation_id.is_none() && node.image().is_joined();
    let session = match node.followers.begin((&replica, is_kafka), session_id, epoch) {
        Ok(session) => session,
        Err(error) => return respond(context, FetchResponse { error_code: error.code(), ..FetchResponse::default() }),
    };

    // Kafka expects a row for each partition of a session's first request.
    let (mut rows, mut first) = (Vec::new(), Vec::new());
    if let Some(due) = session.positions.as_ref().map(|positions| positions.lock().on_request(&request)) {
        for key in forgotten(&request).chain(due.iter().map(|(key, _)| *key)) {
            session.take(&key);
        }
        for (key, Named { asked, high_watermark }) in due {
            let fetch = fetch_of(&replica, &asked);
            first.extend((epoch == INITIAL_EPOCH).then_some((key, fetch)));
            rows.extend(ask(node, &session, Uuid::from_u128(key.0), &asked, (fetch, high_watermark)).await);
        }
    } else if epoch == INITIAL_EPOCH {
        return respond(context, FetchResponse { session_id: session.id, ..FetchResponse::default() });
    } else {
        for topic in &request.topics {
            for asked in &topic.partitions {
                let (fetch, stream, high_watermark) = (fetch_of(&replica, asked), asked.stream, asked.high_watermark);
                match waiting_of(node, topic.id, asked, fetch) {
                    Ok(waiting) => session.on_position(Position { waiting, high_watermark, stream }),
                    Err(row) => match stream {
                        Stream::Reports(id) => session.on_report(row.key(), id, false),
                        _ => rows.push(*row),
                    },
                }
            }
        }
    }

    let deadlines = Deadlines::of(node, &request);
    let (node, version, correlation_id) = (Arc::clone(node), context.version, context.correlation_id);
    // The next request is read meanwhile.
    Reply::Later(Box::pin(async move {
        let mut rows = gather(&node, &session, epoch, rows, max_bytes, deadlines).await;
        if !first.is_empty() {
            Box::pin(add_missing_rows(&node, &session, first, &mut rows)).await;
        }
        if let Some(mut positions) = session.positions.as_ref().map(|positions| positions.lock()) {
            for row in &rows {
                positions.on_partition_response(row.key(), row.response.high_watermark);
            }
        }

        let response = FetchResponse { session_id: session.id, responses: by_topic(rows), ..FetchResponse::default() };
        let outcome = Outcome { is_replication: true, ..response.outcome() };
        Reply::Chunks(response.encode_frame(version, correlation_id), outcome)
    }))
}

fn fetch_of(follower: &Replica, asked: &FetchPartition) -> FollowerFetch {
    FollowerFetch {
        replica_id: follower.id,
        broker_epoch: follower.epoch,
        leader_epoch: asked.current_leader_epoch,
        fetch_offset: asked.fetch_offset,
        last_fetched_epoch: asked.last_fetched_epoch,
        log_start_offset: asked.log_start_offset,
        cleaned: asked.cleaned,
    }
}

/// Adds a row without records for each of the `fetches` that has none.
async fn add_missing_rows(
    node: &Node,
    session: &FollowerSession,
    fetches: Vec<(Key, FollowerFetch)>,
    rows: &mut Vec<Row>,
) {
    let answered: BTreeSet<Key> = rows.iter().map(Row::key).collect();
    for (key, fetch) in fetches.into_iter().filter(|(key, _)| !answered.contains(key)) {
        rows.push(match session.take(&key) {
            Some(waiting) => read(node, &waiting, 0, false).await,
            None => Row::new(Uuid::from_u128(key.0), key.1, &fetch, ResponseError::NotLeaderOrFollower.code()),
        });
    }
}

/// Finds the partition of a fetch.
fn waiting_of(node: &Node, topic_id: Uuid, asked: &FetchPartition, fetch: FollowerFetch) -> Result<Waiting, Box<Row>> {
    let FetchPartition { index, max_bytes, has_readers, stream, .. } = *asked;
    let refused = |refusal| Box::new(Row::new(topic_id, index, &fetch, code_of_refusal(refusal).code()));
    let partition = node.replicas.get(topic_id, index).map_err(refused)?;
    partition.count(Counted::FetchRequests, 1);
    Ok(Waiting { partition, fetch, max_bytes, has_readers, stream: stream.id() })
}

/// Accepts the position of a Kafka follower, and returns a row if that fails. It waits for the append lock, because Kafka would
/// take a late row for the answer to a newer fetch. `known` is the high watermark that the follower need not be sent again.
async fn ask(
    node: &Node,
    session: &Arc<FollowerSession>,
    topic_id: Uuid,
    asked: &FetchPartition,
    (fetch, known): (FollowerFetch, Offset),
) -> Option<Row> {
    let waiting = match waiting_of(node, topic_id, asked, fetch) {
        Ok(waiting) => waiting,
        Err(row) => return Some(*row),
    };
    let rejection = match waiting.partition.on_follower_fetch(&fetch, asked.high_watermark).await {
        Ok(ReadPosition::Agrees) => {
            session.wait(waiting, known);
            return None;
        }
        Ok(ReadPosition::Diverges(end)) => Rejection::Diverges(end),
        Err(error) => Rejection::Refused(error),
    };
    Some(Row::rejected(Rejected { partition: waiting.partition, fetch, rejection }))
}

/// Waits until there is something to tell, and adds it.
async fn gather(
    node: &Node,
    session: &Arc<FollowerSession>,
    epoch: i32,
    mut rows: Vec<Row>,
    max_bytes: i32,
    deadlines: Deadlines,
) -> Vec<Row> {
    // The first batch comes whatever the limit is (KIP-74).
    let mut left = max_bytes.max(1) as usize;
    let mut streams = Vec::new();
    session.recall(Instant::now());
    loop {
        rows.extend(session.take_rejected().map(Row::rejected));
        while left > 0
            && let Some(waiting) = session.next_ready()
        {
            if is_throttled(node, &waiting) {
                // At once: the follower may name the partition again, and only its newest fetch must be answered.
                session.put_back(waiting, Instant::now());
                continue;
            }
            // Each at least one batch: a large one would never arrive after a busy partition.
            let row = read(node, &waiting, left, true).await;
            left = left.saturating_sub(row.response.record_bytes());
            streams.extend(waiting.stream.map(|stream| (rows.len(), stream, waiting)));
            rows.push(row);
        }
        if !rows.is_empty() || !session.is_newest(epoch) {
            break;
        }
        let deadline = deadlines.idle.filter(|_| session.rest()).unwrap_or(deadlines.usual);
        if timeout_at(deadline, session.changed()).await.is_err() {
            break;
        }
    }
    for waiting in session.committed() {
        let mut row = read(node, &waiting, 0, false).await;
        row.response.keeps_waiting = session.keeps_waiting && row.response.error_code == 0;
        if !row.response.keeps_waiting {
            session.end_wait(&waiting);
        }
        rows.push(row);
    }
    // Last of all, so that an answer has one row of each stream.
    for (index, stream, sent) in streams {
        let Row { response, next, .. } = &mut rows[index];
        let goes_on = session.send_ahead(sent, *next, response.high_watermark);
        response.continuation =
            next.filter(|_| goes_on).map(|FollowerFetch { fetch_offset, last_fetched_epoch, .. }| Continuation {
                stream,
                last_fetched_epoch,
                fetch_offset,
            });
    }
    rows
}

/// Whether a follower has to wait for the limit of replication. One that is in sync does not: producers wait for it.
fn is_throttled(node: &Node, Waiting { partition, fetch, .. }: &Waiting) -> bool {
    let (name, now) = (&partition.topic_partition, node.clock.monotonic());
    node.replication_quotas.leader.is_exceeded(name, now) && !node.replicas.is_in_sync(partition, fetch.replica_id)
}

/// What a partition has for its follower.
async fn read(node: &Node, waiting: &Waiting, left: usize, min_one_batch: bool) -> Row {
    let Waiting { partition, fetch, max_bytes, .. } = waiting;
    let max_bytes = left.min((*max_bytes).max(0) as usize);
    let mut fetched = match partition.read_for_follower(fetch, max_bytes, min_one_batch, node.now()) {
        // A row without records has no check of the range. Kafka stops fetching at a log start beyond its own log's end.
        Ok(fetched) if fetch.fetch_offset < fetched.log_start_offset && node.image().is_joined() => {
            return Row::refused(partition, fetch, &AccessError::OffsetOutOfRange.into());
        }
        Ok(fetched) => fetched,
        Err(error) => return Row::refused(partition, fetch, &error),
    };
    let mut row = Row::new(partition.topic_id, partition.topic_partition.partition, fetch, 0);
    row.response.high_watermark = fetched.high_watermark;
    row.response.last_stable_offset = fetched.last_stable_offset;
    row.response.log_start_offset = fetched.log_start_offset;
    row.response.gap_end = fetched.gap_end;
    let cleaned_everywhere = partition.published().cleaned_everywhere;
    if cleaned_everywhere > 0 && node.image().features.replicas_report_compaction() {
        row.response.cleaned_everywhere = cleaned_everywhere;
    }
    if let Some(local) = fetched.found.take_local() {
        let checked = match waiting.stream {
            Some(_) => checked_whole(partition, local).await,
            None => checked(partition, local).await.map(|chunk| (chunk, None)),
        };
        match checked {
            Ok((chunk, last)) => {
                row.next = last.map(|last| fetch.after(&last));
                let (name, now) = (&partition.topic_partition, node.clock.monotonic());
                node.replication_quotas.leader.record(name, chunk.len(), now);
                node.replicas.host().traffic.replication_bytes_out.add(chunk.len() as u64);
                row.response.records = vec![chunk];
            }
            Err(error) => {
                return Row::refused(partition, fetch, &error);
            }
        }
    }
    row
}

fn by_topic(rows: Vec<Row>) -> Vec<TopicResponse> {
    let mut topics: Vec<TopicResponse> = Vec::new();
    for Row { topic_id, response, .. } in rows {
        match topics.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(response),
            _ => topics.push(TopicResponse { topic: Arc::default(), topic_id, partitions: vec![response] }),
        }
    }
    topics
}
