//! Serves a follower's Fetch: all records up to the log end of the partitions that this broker leads.
//!
//! A request reports the follower's log end offsets, which may raise high watermarks and add the follower to the ISR.
//! The response waits until one of the follower's partitions has something to send, the deadline passes, or the
//! follower sends its next request. `replication/follower/messages.rs` describes what Milena adds to Kafka's Fetch.
//!
//! A Kafka follower treats every partition response as the response to its newest fetch, and appends across gaps. An
//! outdated response would leave a gap in its log, so each of its fetches first ends the earlier wait. Source:
//! `ReplicaManager.fetchMessages` with a `FetchParams` of a follower.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_partition_core::{AccessError, FollowerFetch, ReadPosition};
use milena_protocol::fetch_request::{FetchPartition, FetchRequest, Replica, Stream};
use milena_protocol::fetch_response::{
    Continuation, EpochEndOffset, FetchResponse, LeaderIdAndEpoch, PartitionResponse, TopicResponse,
};
use milena_protocol::{Offset, TopicIdPartition};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::fetch::Copies;
use crate::fetch::read::{checked, checked_whole};
use crate::fetch::session::INITIAL_EPOCH;
use crate::metrics::traffic::Counted;
use crate::node::ReplicaNode;
use crate::replica::leader::deferred_fetches::{Position, Rejected, Rejection};
use crate::replica::leader::named_positions::{Named, forgotten};
use crate::replica::leader::waiting_followers::{FollowerSession, Waiting};
use crate::replica::partition::{Partition, PartitionError};

/// Converts a partition's error to Kafka's error code. The caller supplies it, so that all APIs use the same codes.
pub type CodeOf = fn(&PartitionError) -> ResponseError;

/// The latest times for sending the response.
#[derive(Clone, Copy)]
pub struct Deadlines {
    /// The end of the request's `max_wait_ms`.
    pub usual: Instant,
    /// A later deadline, which applies if there is nothing at all to send.
    pub idle: Option<Instant>,
}

/// A follower's Fetch whose positions the leader has received, and which waits for its response.
pub struct PendingFetch {
    session: Arc<FollowerSession>,
    session_epoch: i32,
    max_bytes: i32,
    code_of: CodeOf,
    /// The response so far.
    entries: Vec<Entry>,
    copies: Copies,
    /// The fetches of a Kafka follower's first request in a session. Kafka expects a partition response for each of
    /// them.
    initial_fetches: Vec<(TopicIdPartition, FollowerFetch)>,
}

impl PendingFetch {
    /// Passes the follower's positions to their partitions.
    pub async fn accept(
        node: &ReplicaNode,
        session: Arc<FollowerSession>,
        request: &FetchRequest,
        code_of: CodeOf,
    ) -> Self {
        let due = session.positions.as_ref().map(|positions| positions.lock().on_request(request));
        let mut pending = Self {
            session,
            session_epoch: request.session_epoch,
            max_bytes: request.max_bytes,
            code_of,
            entries: Vec::new(),
            copies: Copies::for_follower(),
            initial_fetches: Vec::new(),
        };
        match due {
            Some(due) => pending.accept_from_kafka(node, request, due).await,
            None => pending.accept_from_milena(node, request),
        }
        pending
    }

    /// Waits until there is something to send or the wait ends, and returns the response.
    pub async fn complete(mut self, node: &ReplicaNode, deadlines: Deadlines) -> FetchResponse {
        let streams = self.wait_for_records(node, deadlines).await;
        self.add_high_watermarks(node).await;
        // This comes after the reads, so that a response has only one entry of each stream.
        self.continue_streams(streams);

        if !self.initial_fetches.is_empty() {
            Box::pin(self.add_missing_entries(node)).await;
        }
        if let Some(mut positions) = self.session.positions.as_ref().map(|positions| positions.lock()) {
            for entry in &self.entries {
                positions.on_partition_response(entry.key(), entry.response.high_watermark);
            }
        }

        FetchResponse { session_id: self.session.id, responses: by_topic(self.entries), ..FetchResponse::default() }
    }

    fn accept_from_milena(&mut self, node: &ReplicaNode, request: &FetchRequest) {
        for topic in &request.topics {
            for requested in &topic.partitions {
                let FetchPartition { stream, high_watermark, .. } = *requested;
                let fetch = fetch_of(&request.replica, requested);
                match self.look_up(node, topic.id, requested, fetch) {
                    Ok(waiting) => self.session.on_position(Position { waiting, high_watermark, stream }),
                    Err(entry) => match stream {
                        Stream::Reports(id) => self.session.on_report(entry.key(), id, false),
                        _ => self.entries.push(*entry),
                    },
                }
            }
        }
    }

    /// Waits for each partition's append lock, because Kafka would treat a late response as the response to a newer
    /// fetch.
    async fn accept_from_kafka(
        &mut self,
        node: &ReplicaNode,
        request: &FetchRequest,
        due: Vec<(TopicIdPartition, Named)>,
    ) {
        for key in forgotten(request).chain(due.iter().map(|(key, _)| *key)) {
            self.session.take(&key);
        }

        for (key, Named { requested, high_watermark }) in due {
            let fetch = fetch_of(&request.replica, &requested);
            if self.session_epoch == INITIAL_EPOCH {
                self.initial_fetches.push((key, fetch));
            }
            match self.look_up(node, key.topic_id, &requested, fetch) {
                Ok(waiting) => self.accept_kafka_position(waiting, requested.high_watermark, high_watermark).await,
                Err(entry) => self.entries.push(*entry),
            }
        }
    }

    /// Adds an entry if the partition rejects the position. `reported` is the high watermark in the follower's request,
    /// and `known` is the high watermark that the leader need not send again.
    async fn accept_kafka_position(&mut self, waiting: Waiting, reported: Offset, known: Offset) {
        let fetch = waiting.fetch;
        let rejection = match waiting.partition.on_follower_fetch(&fetch, reported).await {
            Ok(ReadPosition::Agrees) => {
                self.session.wait(waiting, known);
                return;
            }
            Ok(ReadPosition::Diverges(end)) => Rejection::Diverges(end),
            Err(error) => Rejection::Refused(error),
        };
        let rejected = Rejected { partition: waiting.partition, fetch, rejection };
        self.entries.push(Entry::rejected(rejected, self.code_of));
    }

    /// Finds the partition of a fetch, or returns an entry with the error.
    fn look_up(
        &self,
        node: &ReplicaNode,
        topic_id: Uuid,
        requested: &FetchPartition,
        fetch: FollowerFetch,
    ) -> Result<Waiting, Box<Entry>> {
        let FetchPartition { index, max_bytes, has_readers, stream, .. } = *requested;
        let partition = match node.replicas.get(topic_id, index) {
            Ok(partition) => partition,
            Err(error) => {
                let error = (self.code_of)(&PartitionError::Refused(error));
                return Err(Box::new(Entry::new(topic_id, index, &fetch, error.code())));
            }
        };
        partition.count(Counted::FetchRequests, 1);
        Ok(Waiting { partition, fetch, max_bytes, has_readers, stream: stream.id() })
    }

    /// Reads the partitions that are ready, until the response has an entry, a newer request arrives, or the deadline
    /// passes.
    async fn wait_for_records(&mut self, node: &ReplicaNode, deadlines: Deadlines) -> Vec<StreamEntry> {
        // The first batch is sent whatever the limit is (KIP-74).
        let mut bytes_left = self.max_bytes.max(1) as usize;
        let mut streams = Vec::new();
        self.session.release_throttled(Instant::now());

        loop {
            self.entries.extend(self.session.take_rejected().map(|rejected| Entry::rejected(rejected, self.code_of)));

            while bytes_left > 0
                && let Some(waiting) = self.session.next_ready()
            {
                if is_throttled(node, &waiting) {
                    // Put it back at once: the follower may send the partition again, and only its newest fetch may get
                    // a response.
                    self.session.put_back(waiting, Instant::now());
                    continue;
                }

                // Each partition gets at least one batch. Otherwise a large batch would never be sent after a busy
                // partition.
                let entry = self.read(node, &waiting, bytes_left, true).await;
                bytes_left = bytes_left.saturating_sub(entry.response.record_bytes());
                if let Some(stream) = waiting.stream {
                    streams.push(StreamEntry { index: self.entries.len(), stream, sent: waiting });
                }
                self.entries.push(entry);
            }

            if !self.entries.is_empty() || !self.session.is_newest(self.session_epoch) {
                break;
            }
            let deadline = match deadlines.idle {
                Some(idle) if self.session.begin_idle_wait() => idle,
                _ => deadlines.usual,
            };
            if timeout_at(deadline, self.session.changed()).await.is_err() {
                break;
            }
        }
        streams
    }

    /// Adds an entry without records for each partition that has a new high watermark for the follower.
    async fn add_high_watermarks(&mut self, node: &ReplicaNode) {
        for waiting in self.session.committed() {
            let mut entry = self.read(node, &waiting, 0, false).await;
            entry.response.keeps_waiting = self.session.keeps_waiting && entry.response.error_code == 0;
            if !entry.response.keeps_waiting {
                self.session.end_wait(&waiting);
            }
            self.entries.push(entry);
        }
    }

    /// Tells the follower for each stream that continues where its next records will start.
    fn continue_streams(&mut self, streams: Vec<StreamEntry>) {
        for StreamEntry { index, stream, sent } in streams {
            let Entry { response, next, .. } = &mut self.entries[index];
            let continues = self.session.send_ahead(sent, *next, response.high_watermark);
            if continues && let Some(FollowerFetch { fetch_offset, last_fetched_epoch, .. }) = *next {
                response.continuation = Some(Continuation { stream, last_fetched_epoch, fetch_offset });
            }
        }
    }

    /// Adds an entry without records for each initial fetch that has no entry.
    async fn add_missing_entries(&mut self, node: &ReplicaNode) {
        let present: BTreeSet<TopicIdPartition> = self.entries.iter().map(Entry::key).collect();
        for (key, fetch) in std::mem::take(&mut self.initial_fetches) {
            if present.contains(&key) {
                continue;
            }
            let entry = match self.session.take(&key) {
                Some(waiting) => self.read(node, &waiting, 0, false).await,
                None => Entry::new(key.topic_id, key.partition, &fetch, ResponseError::NotLeaderOrFollower.code()),
            };
            self.entries.push(entry);
        }
    }

    /// Reads a partition's offsets and records from the follower's position.
    async fn read(&mut self, node: &ReplicaNode, waiting: &Waiting, bytes_left: usize, min_one_batch: bool) -> Entry {
        let Waiting { partition, fetch, max_bytes, .. } = waiting;
        let max_bytes = bytes_left.min((*max_bytes).max(0) as usize);
        let mut fetched = match partition.read_for_follower(fetch, max_bytes, min_one_batch, node.now()) {
            // A read without records does not check the range. Kafka stops fetching if the log start is beyond its own
            // log end.
            Ok(fetched) if fetch.fetch_offset < fetched.log_start_offset && node.image().is_joined() => {
                return Entry::failed(partition, fetch, &AccessError::OffsetOutOfRange.into(), self.code_of);
            }
            Ok(fetched) => fetched,
            Err(error) => return Entry::failed(partition, fetch, &error, self.code_of),
        };

        let mut entry = Entry::new(partition.topic_id, partition.topic_partition.partition, fetch, 0);
        entry.response.high_watermark = high_watermark_for(waiting, fetched.high_watermark);
        entry.response.last_stable_offset = fetched.last_stable_offset.min(entry.response.high_watermark);
        entry.response.log_start_offset = fetched.log_start_offset;
        entry.response.gap_end = fetched.gap_end;
        let cleaned_everywhere = partition.published().cleaned_everywhere;
        if cleaned_everywhere > 0 && !node.image().is_joined() {
            entry.response.cleaned_everywhere = cleaned_everywhere;
        }

        let Some(local) = fetched.found.take_local() else { return entry };
        let checked = match waiting.stream {
            Some(_) => checked_whole(partition, local, &mut self.copies).await,
            None => checked(partition, local, &mut self.copies).await.map(|chunk| (chunk, None)),
        };
        let (chunk, last) = match checked {
            Ok(checked) => checked,
            Err(error) => return Entry::failed(partition, fetch, &error, self.code_of),
        };

        entry.next = last.map(|last| fetch.after(&last));
        node.replication_quotas.leader.record(&partition.topic_partition, chunk.len(), node.clock.monotonic());
        node.replicas.host().traffic.replication_bytes_out.add(chunk.len() as u64);
        entry.response.records = vec![chunk];
        entry
    }
}

/// One partition of the response.
struct Entry {
    topic_id: Uuid,
    response: PartitionResponse,
    /// In a stream: the position after these records.
    next: Option<FollowerFetch>,
}

/// An entry that belongs to a stream.
struct StreamEntry {
    /// The entry's index in the response.
    index: usize,
    stream: i32,
    /// The fetch that the entry was read for.
    sent: Waiting,
}

impl Entry {
    /// The entry repeats the position of `fetch`, because the follower may have requested another position meanwhile.
    fn new(topic_id: Uuid, index: i32, fetch: &FollowerFetch, error_code: i16) -> Self {
        let response = PartitionResponse {
            current_leader: Some(LeaderIdAndEpoch { leader_id: -1, leader_epoch: fetch.leader_epoch }),
            read_for: Some(EpochEndOffset { epoch: fetch.last_fetched_epoch, end_offset: fetch.fetch_offset }),
            ..PartitionResponse::new(index, error_code)
        };
        Self { topic_id, response, next: None }
    }

    fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.response.partition_index)
    }

    fn rejected(Rejected { partition, fetch, rejection }: Rejected, code_of: CodeOf) -> Self {
        let end = match rejection {
            Rejection::Diverges(end) => end,
            Rejection::Refused(error) => return Self::failed(&partition, &fetch, &error, code_of),
        };
        let mut entry = Self::new(partition.topic_id, partition.topic_partition.partition, &fetch, 0);
        entry.response.diverging_epoch = Some(EpochEndOffset { epoch: end.leader_epoch, end_offset: end.end_offset });
        entry
    }

    fn failed(partition: &Partition, fetch: &FollowerFetch, error: &PartitionError, code_of: CodeOf) -> Self {
        let with_code = |code| Self::new(partition.topic_id, partition.topic_partition.partition, fetch, code);
        if !matches!(error, PartitionError::Refused(AccessError::OffsetOutOfRange)) {
            return with_code(code_of(error).code());
        }

        let log_start_offset = partition.reader().log_start_offset();
        let log_end_offset = partition.reader().log_end_offset();
        // The follower truncates to these bounds, so they must not come from a log that follows another leader by now.
        if let Err(error) = partition.check_leader(fetch.leader_epoch) {
            return with_code(code_of(&error).code());
        }

        let mut entry = with_code(code_of(error).code());
        entry.response.log_start_offset = log_start_offset;
        entry.response.high_watermark = log_end_offset;
        entry
    }
}

fn fetch_of(follower: &Replica, requested: &FetchPartition) -> FollowerFetch {
    FollowerFetch {
        replica_id: follower.id,
        broker_epoch: follower.epoch,
        leader_epoch: requested.current_leader_epoch,
        fetch_offset: requested.fetch_offset,
        last_fetched_epoch: requested.last_fetched_epoch,
        log_start_offset: requested.log_start_offset,
        cleaned: requested.cleaned,
    }
}

/// Whether the replication quota delays this fetch. It never delays a follower that producers wait for.
fn is_throttled(node: &ReplicaNode, Waiting { partition, fetch, .. }: &Waiting) -> bool {
    node.replication_quotas.leader.is_exceeded(&partition.topic_partition, node.clock.monotonic())
        && partition.may_throttle(fetch.replica_id)
}

/// The high watermark in a follower's response. A follower throttles itself while its log ends below that offset, also
/// if it runs Kafka. So a follower that producers wait for gets at most its own position.
fn high_watermark_for(Waiting { partition, fetch, .. }: &Waiting, high_watermark: Offset) -> Offset {
    if fetch.fetch_offset < high_watermark && !partition.may_throttle(fetch.replica_id) {
        fetch.fetch_offset
    } else {
        high_watermark
    }
}

fn by_topic(entries: Vec<Entry>) -> Vec<TopicResponse> {
    let mut topics: Vec<TopicResponse> = Vec::new();
    for Entry { topic_id, response, .. } in entries {
        match topics.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(response),
            _ => topics.push(TopicResponse { topic: Arc::default(), topic_id, partitions: vec![response] }),
        }
    }
    topics
}
