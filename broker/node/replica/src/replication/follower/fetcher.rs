//! Fetches from one leader for the partitions of one lane, and applies the responses.
//!
//! The fetcher has one connection and one fetch session. A request lists only the partitions whose position has
//! changed. If a position changes while a request waits at a Milena leader, the fetcher sends a second request, and the
//! leader responds to the first. On a link with high latency, such a leader sends records ahead, in its responses to
//! the additional requests that `window` allows.
//! Source: `AbstractFetcherThread`, `ReplicaFetcherThread`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_protocol::TopicIdPartition;
use milena_protocol::fetch_request::{Lane, Stream};
use milena_utils::Backoff;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::applying::{AppliedResponse, NextFetch, ResponseToApply};
use super::background_appends::{BackgroundAppends, SLOW};
use super::connection::Connection;
use super::demand::{BusyTime, Records};
use super::lanes::Load;
use super::messages::{Limits, PartitionRequest, PartitionResponse, PartitionResult};
use super::throttled::Throttled;
use crate::brokers::Brokers;
use crate::node::ReplicaNode;
use crate::replica::followed::Followed;
use crate::replica::partition::Partition;

/// The first backoff after an error. It is short, because usually one of the brokers is about to get newer metadata.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// Follows one leader.
pub(in crate::replication) struct Fetcher {
    pub(in crate::replication) node: Arc<ReplicaNode>,
    pub(in crate::replication) brokers: Arc<Brokers>,
    pub(in crate::replication) leader: i32,
    pub(in crate::replication) lane: Lane,
    pub(in crate::replication) followed: Arc<Followed>,
    pub(in crate::replication) load: Arc<Load>,
}

/// The partitions of one connection that are between two fetches.
#[derive(Default)]
struct PartitionStates {
    /// The partitions whose last response has been applied.
    again: Vec<TopicIdPartition>,
    background: BackgroundAppends,
    backoffs: Backoffs,
    busy: BusyTime,
}

/// Partitions whose last fetch failed, and when to fetch them again.
#[derive(Default)]
struct Backoffs {
    until: BTreeSet<(Instant, TopicIdPartition)>,
    /// Failures of each partition since its last success.
    counts: BTreeMap<TopicIdPartition, u32>,
}

/// Whether the fetcher can keep its connection after it has processed the due partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AfterRequest {
    Continue,
    /// A partition with a stream has become throttled, and the leader would continue that stream.
    Reconnect,
}

/// Measures the records of one response. The result sizes the fetch window, and decides on more fetchers.
#[derive(Debug, Default)]
struct Progress {
    bytes: usize,
    continues_stream: bool,
    /// More fetchers would not speed up a throttled replica, so its records do not count as load.
    unthrottled: Records,
}

impl Backoffs {
    fn add(&mut self, key: TopicIdPartition, pause_max: Duration, now: Instant) {
        let count = self.counts.entry(key).or_default();
        let pause = Backoff::new(BACKOFF_MIN, pause_max.max(BACKOFF_MIN)).pause_at(*count);
        *count = count.saturating_add(1);
        self.until.insert((now + pause, key));
    }

    fn count(&self, key: &TopicIdPartition) -> u32 {
        self.counts.get(key).copied().unwrap_or(0)
    }

    fn reset(&mut self, key: &TopicIdPartition) {
        self.counts.remove(key);
    }

    /// Waits until the first backoff ends. Cancel-safe.
    async fn expired(&self) {
        match self.until.first() {
            Some((until, _)) => sleep_until(*until).await,
            None => std::future::pending().await,
        }
    }

    fn take(&mut self, now: Instant) -> Vec<TopicIdPartition> {
        let expired_count = self.until.iter().take_while(|(until, _)| *until <= now).count();
        (0..expired_count).filter_map(|_| self.until.pop_first()).map(|(_, key)| key).collect()
    }
}

impl Fetcher {
    /// Fetches and reconnects for ever. Without partitions it waits, because the leader may get some again.
    pub(in crate::replication) async fn run(self) -> Infallible {
        let mut backoff = Backoff::new(BACKOFF_MIN, self.backoff());
        loop {
            // Without a connection there is no state to remove for these partitions.
            self.followed.take_forgotten();
            while self.followed.is_empty() {
                self.brokers.unreachable_leaders.lock().remove(&self.leader);
                self.followed.due().await;
                backoff.reset();
            }

            let error = match Connection::open(&self.node, &self.brokers, self.leader, self.lane).await {
                Ok(connection) => {
                    backoff.reset();
                    self.node.departed.remove(self.leader);
                    self.brokers.unreachable_leaders.lock().remove(&self.leader);
                    let Err(error) = self.follow(connection).await else {
                        sleep(BACKOFF_MIN).await;
                        continue;
                    };
                    if !self.followed.is_empty() {
                        self.node.departed.add(self.leader);
                    }
                    error.to_string()
                }
                Err(error) => {
                    let error = format!("{error} ({})", self.brokers.describe_address(self.leader));
                    self.brokers.unreachable_leaders.lock().insert(self.leader, error.clone());
                    error
                }
            };

            let id = self.node.id;
            let leader = self.leader;
            tracing::info!(
                target: "kafka.server.ReplicaFetcherThread",
                "[ReplicaFetcher replicaId={id}, leaderId={leader}] no connection to the leader: {error}"
            );
            sleep(backoff.next_pause()).await;
        }
    }

    /// `replica.fetch.backoff.ms`
    fn backoff(&self) -> Duration {
        Duration::from_millis(self.node.settings().replica_fetch_backoff_ms.max(1) as u64)
    }

    /// Fetches until the connection fails. Returns `Ok` when the SASL session or the throttle needs a new connection.
    async fn follow(&self, mut connection: Connection) -> io::Result<()> {
        self.followed.mark_all_due();
        let mut states = PartitionStates {
            background: BackgroundAppends::new(self.node.replicas.directories().len()),
            ..PartitionStates::default()
        };
        let mut throttled = Throttled::default();
        let quota = &self.node.replication_quotas.follower;
        let mut limits = quota.changes();

        loop {
            if connection.stream.is_expiring() {
                return Ok(());
            }

            if connection.window.has_capacity() {
                for key in self.followed.take_forgotten() {
                    connection.in_flight.remove(&key);
                    states.backoffs.reset(&key);
                    throttled.remove(&key);
                    // The partition may have returned to this leader, and its new fetch was removed just now.
                    self.followed.mark_due([key]);
                }
                match self.request_due(&mut connection, &mut throttled, &mut states).await? {
                    AfterRequest::Continue => {}
                    AfterRequest::Reconnect => return Ok(()),
                }
            }

            let may_send = connection.window.has_capacity();
            tokio::select! {
                biased;
                applied = states.background.next() => self.on_applied(applied, &mut connection, &mut states),
                responses = connection.next_response(), if connection.window.in_flight() > 0 => {
                    self.process_response(responses?, &mut connection, &mut states).await?;
                    if !connection.has_session() {
                        self.followed.mark_due(connection.in_flight.end_session());
                    }
                    throttled.on_response();
                }
                () = self.followed.due(), if may_send => {}
                () = limits.next() => self.followed.mark_due(throttled.take_all()),
                () = quota.relief(&*self.node.clock), if (may_send || connection.is_kafka) && throttled.is_ready() => {
                    self.followed.mark_due(throttled.next_turn(self.throttled_per_turn(&connection)));
                    if !may_send {
                        // A Kafka leader always has a request in flight. These partitions are requested after its
                        // response, and no other turn may begin before that.
                        throttled.on_request(connection.window.in_flight());
                    }
                }
                () = states.backoffs.expired() => self.followed.mark_due(states.backoffs.take(Instant::now())),
            }
        }
    }

    /// How many throttled partitions the next request may have.
    fn throttled_per_turn(&self, connection: &Connection) -> usize {
        let Limits { response_bytes, partition_bytes, .. } = connection.next_limits();
        // Unless `num.replica.fetchers` is set, all fetchers together request as many throttled partitions as one
        // would.
        let fetchers = if self.node.settings().num_replica_fetchers.is_none() { self.lane.count } else { 1 };
        let count = (response_bytes / partition_bytes.max(1) / i32::from(fetchers)).max(1) as usize;
        count.min(connection.partitions_max())
    }

    /// Applies the partition responses of one Fetch response.
    async fn process_response(
        &self,
        responses: Vec<PartitionResponse>,
        connection: &mut Connection,
        states: &mut PartitionStates,
    ) -> io::Result<()> {
        let received = Instant::now();
        let mut progress = Progress::default();
        for response in responses {
            self.wait_for_previous_response(&response.key, received + SLOW, connection, states).await;
            self.process_partition_response(response, &mut progress, connection, states).await?;
        }
        connection.window.on_response(progress.bytes, progress.continues_stream, received);

        // Wait for the quick appends, so that one request reports all of them.
        states.background.start();
        while let Some(applied) = states.background.next_if_quick().await {
            self.on_applied(applied, connection, states);
        }

        // Limit the memory for records that wait for the disk.
        while states.background.bytes() > connection.window.bytes_max() {
            let applied = states.background.next().await;
            self.on_applied(applied, connection, states);
        }

        let Limits { response_bytes, partition_bytes, .. } = connection.next_limits();
        let is_full = progress.unthrottled.is_full(response_bytes, partition_bytes);
        let now = Instant::now();
        self.load.on_response(progress.unthrottled, states.busy.on_response(is_full, received, now), now);
        Ok(())
    }

    /// Only a stream sends a partition response before the previous one is applied. The stream is dropped unless the previous one
    /// is applied by `deadline`.
    async fn wait_for_previous_response(
        &self,
        key: &TopicIdPartition,
        deadline: Instant,
        connection: &mut Connection,
        states: &mut PartitionStates,
    ) {
        while states.background.has(key) && connection.in_flight.has_stream(key) {
            match timeout_at(deadline, states.background.next()).await {
                Ok(applied) => self.on_applied(applied, connection, states),
                Err(_) => connection.in_flight.remove(key),
            }
        }
    }

    /// Applies one partition response, or queues it for a task. It is ignored if it belongs to an earlier fetch.
    async fn process_partition_response(
        &self,
        mut response: PartitionResponse,
        progress: &mut Progress,
        connection: &mut Connection,
        states: &mut PartitionStates,
    ) -> io::Result<()> {
        let Some((partition, read_for)) = connection.in_flight.match_response(&response) else { return Ok(()) };
        let Some(partition) = partition.upgrade() else { return Ok(()) };

        let name = &partition.topic_partition;
        if response.result == PartitionResult::OutOfRange {
            response.result = Box::pin(connection.query_log_bounds(self.node.id, name, read_for.leader_epoch)).await?;
        }
        if let PartitionResult::Records { records, .. } = &response.result {
            self.node.replication_quotas.follower.record(name, records.len(), self.node.clock.monotonic());
        }

        let key = response.key;
        let record_bytes = response.record_bytes();
        if !self.is_limited(&partition) {
            progress.unthrottled.add(key, record_bytes);
        }
        let has_next = response.next.is_some();
        let failures = states.backoffs.count(&key);
        let response = ResponseToApply::new(&self.node, self.leader, partition, read_for, response, failures);
        let applied = states.background.apply_or_queue(response).await;

        let has_failed = applied.as_ref().is_some_and(|applied| applied.next_fetch == NextFetch::AfterBackoff);
        if !has_failed {
            progress.bytes += record_bytes;
            progress.continues_stream |= has_next;
        }

        match applied {
            Some(applied) => self.on_applied(applied, connection, states),
            // The response is queued. Only a stream stays in flight meanwhile.
            None if has_next => {}
            None => connection.in_flight.remove(&key),
        }
        Ok(())
    }

    /// Decides when a partition is fetched again, after its response was applied.
    fn on_applied(&self, applied: AppliedResponse, connection: &mut Connection, states: &mut PartitionStates) {
        let AppliedResponse { key, next_fetch, .. } = applied;
        match next_fetch {
            NextFetch::AtOnce => {
                states.backoffs.reset(&key);
                states.again.push(key);
            }
            NextFetch::AfterBackoff => {
                if connection.in_flight.has_stream(&key) {
                    connection.in_flight.remove(&key);
                }
                states.backoffs.add(key, self.backoff(), Instant::now());
            }
        }
    }

    /// Sends a request for the partitions of `again` and those that are due, except those that the throttle holds back.
    async fn request_due(
        &self,
        connection: &mut Connection,
        throttled: &mut Throttled,
        PartitionStates { again, background, backoffs, .. }: &mut PartitionStates,
    ) -> io::Result<AfterRequest> {
        let reports_compaction = !self.node.image().is_joined();
        let mut requests = Vec::new();
        let mut has_throttled = false;
        for partition in self.followed.take_due(std::mem::take(again), connection.partitions_max()) {
            let key = partition.id();
            // The partition returns to `again` when its response is applied.
            if background.has(&key) {
                continue;
            }

            let Some((leader, mut fetch)) = partition.next_fetch() else { continue };
            if !reports_compaction {
                fetch.cleaned = 0;
            }
            let request = PartitionRequest {
                key,
                fetch,
                high_watermark: partition.high_watermark(),
                has_readers: partition.has_readers(),
                stream: Stream::None,
            };
            if leader != self.leader || connection.in_flight.has(&request) {
                continue;
            }

            let is_limited = self.is_limited(&partition);
            if is_limited && connection.in_flight.has_stream(&key) {
                return Ok(AfterRequest::Reconnect);
            }
            if !is_limited || !partition.lags() {
                throttled.remove(&key);
            } else if throttled.admits(key) {
                partition.set_fetch_admitted(true);
                has_throttled = true;
            } else {
                continue;
            }

            let may_open = !is_limited && connection.window.wants_streams() && backoffs.count(&key) == 0;
            requests.push(connection.in_flight.add(request, partition.weak(), may_open));
        }

        if has_throttled {
            // The next throttled partitions wait for this response, so the leader must send it at once.
            connection.send(&requests, Limits { wait_ms: 0, idle_wait_ms: 0, ..connection.next_limits() }).await?;
            throttled.on_request(connection.window.in_flight());
        } else if !requests.is_empty() {
            connection.send(&requests, connection.next_limits()).await?;
        }
        connection.send_empty_requests().await?;
        Ok(AfterRequest::Continue)
    }

    /// Whether the follower throttle applies while the replica lags. An in-sync replica is exempt, because producers
    /// may wait for it.
    fn is_limited(&self, partition: &Partition) -> bool {
        let ReplicaNode { replicas, replication_quotas, id, .. } = &*self.node;
        replication_quotas.follower.is_throttled(&partition.topic_partition) && !replicas.is_in_sync(partition, *id)
    }
}
