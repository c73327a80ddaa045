//! Fetches from one leader for the partitions of one lane, and passes the answers to them.
//!
//! The fetcher has one connection and one fetch session. A request names only the partitions whose position has changed.
//! If a position changes while a request waits at a Milena leader, a second request is sent, and the leader answers the first.
//! On a long link such a leader sends ahead, into the further requests that `window` allows.
//! Source: `AbstractFetcherThread`, `ReplicaFetcherThread`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_partition_core::FetchPosition;
use milena_protocol::fetch_request::{Lane, Stream};
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::Connection;
use super::messages::{Answer, Asked, Limits, Row};
use super::throttled::Throttled;
use crate::brokers::Brokers;
use crate::node::ReplicaNode;
use crate::replica::followed::{Followed, Key, key_of};
use crate::replica::partition::{AppendFailure, LeadersAnswer, Partition, PartitionError, Refusal};

/// The first pause after a refusal. It is short, because usually one of the brokers is about to get newer metadata.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// A warning is logged after this many answers in a row without progress. A few are usual when the leader changes.
const USELESS_ANSWERS_MAX: u32 = 6;

/// Follows one leader.
pub(super) struct Fetcher {
    pub(super) node: Arc<ReplicaNode>,
    pub(super) brokers: Arc<Brokers>,
    pub(super) leader: i32,
    pub(super) lane: Lane,
    pub(super) followed: Arc<Followed>,
}

/// Partitions whose last fetch failed, and when to fetch them again.
#[derive(Default)]
struct Refused {
    until: BTreeSet<(Instant, Key)>,
    /// Failures of each partition since its last success.
    counts: BTreeMap<Key, u32>,
}

impl Refused {
    fn add(&mut self, key: Key, pause_max: Duration, now: Instant) {
        let count = self.counts.entry(key).or_default();
        let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(*count)).min(pause_max.max(PAUSE_MIN));
        *count = count.saturating_add(1);
        self.until.insert((now + pause, key));
    }

    fn count(&self, key: &Key) -> u32 {
        self.counts.get(key).copied().unwrap_or(0)
    }

    fn served(&mut self, key: &Key) {
        self.counts.remove(key);
    }

    /// Waits until the first pause ends. Cancel-safe.
    async fn over(&self) {
        match self.until.first() {
            Some((until, _)) => sleep_until(*until).await,
            None => std::future::pending().await,
        }
    }

    fn take(&mut self, now: Instant) -> Vec<Key> {
        let over = self.until.iter().take_while(|(until, _)| *until <= now).count();
        (0..over).filter_map(|_| self.until.pop_first()).map(|(_, key)| key).collect()
    }
}

impl Fetcher {
    /// Fetches and reconnects for ever. Without partitions it waits, because the leader may get some again.
    pub(super) async fn run(self) -> Infallible {
        let mut pause = PAUSE_MIN;
        loop {
            // Without a connection there is no state to remove for these partitions.
            self.followed.take_forgotten();
            while self.followed.is_empty() {
                self.brokers.unreachable_leaders.lock().remove(&self.leader);
                self.followed.due().await;
                pause = PAUSE_MIN;
            }

            let error = match Connection::open(&self.node, &self.brokers, self.leader, self.lane).await {
                Ok(connection) => {
                    pause = PAUSE_MIN;
                    self.node.departed.remove(self.leader);
                    self.brokers.unreachable_leaders.lock().remove(&self.leader);
                    let Err(error) = self.follow(connection).await else {
                        sleep(PAUSE_MIN).await;
                        continue;
                    };
                    if !self.followed.is_empty() {
                        self.node.departed.add(self.leader);
                    }
                    error.to_string()
                }
                Err(error) => {
                    let error = format!("{error} ({})", self.brokers.place_of(self.leader));
                    self.brokers.unreachable_leaders.lock().insert(self.leader, error.clone());
                    error
                }
            };

            let (id, leader) = (self.node.id, self.leader);
            tracing::info!(
                target: "kafka.server.ReplicaFetcherThread",
                "[ReplicaFetcher replicaId={id}, leaderId={leader}] no connection to the leader: {error}"
            );
            sleep(pause).await;
            pause = (pause * 2).min(self.backoff());
        }
    }

    /// `replica.fetch.backoff.ms`
    fn backoff(&self) -> Duration {
        Duration::from_millis(self.node.settings().replica_fetch_backoff_ms.max(1) as u64)
    }

    /// Fetches until the connection fails. Returns `Ok` when the SASL session or the throttle needs a new connection, or when rows
    /// in flight could be taken for answers to later fetches.
    async fn follow(&self, mut connection: Connection) -> io::Result<()> {
        self.followed.ask_all();
        let (mut refused, mut throttled) = (Refused::default(), Throttled::default());
        let quota = &self.node.replication_quotas.follower;
        let mut limits = quota.changes();
        // The partitions of the last answers.
        let mut again = Vec::new();

        loop {
            if connection.stream.is_expiring() {
                return Ok(());
            }

            if connection.window.has_room() {
                for key in self.followed.take_forgotten() {
                    connection.asked.remove(&key);
                    refused.served(&key);
                    throttled.remove(&key);
                    // The partition may have returned to this leader, and its new fetch was removed just now.
                    self.followed.ask([key]);
                }
                if !self.ask_for_due(&mut connection, &mut throttled, &refused, std::mem::take(&mut again)).await? {
                    return Ok(());
                }
            }

            let may_ask = connection.window.has_room();
            tokio::select! {
                biased;
                rows = connection.answer(), if connection.window.under_way() > 0 => {
                    if !self.take_rows(rows?, &mut connection, &mut refused, &mut again).await? {
                        return Ok(());
                    }
                    if !connection.has_session() {
                        self.followed.ask(connection.asked.end_session());
                    }
                    throttled.on_answer();
                }
                () = self.followed.due(), if may_ask => {}
                () = limits.next() => self.followed.ask(throttled.take_all()),
                () = quota.relief(&*self.node.clock), if (may_ask || connection.is_kafka) && throttled.is_ready() => {
                    let Limits { response_bytes, partition_bytes, .. } = connection.next_limits();
                    // Unless `num.replica.fetchers` is set, all fetchers together ask for as many throttled partitions as one would.
                    let sharing = if self.node.settings().num_replica_fetchers.is_none() { self.lane.count } else { 1 };
                    let count = (response_bytes / partition_bytes.max(1) / i32::from(sharing)).max(1) as usize;
                    self.followed.ask(throttled.next_turn(count.min(connection.partitions_max())));
                    if !may_ask {
                        // A Kafka always has a request. This turn is named after its answer, and no other may begin before.
                        throttled.on_request(connection.window.under_way());
                    }
                }
                () = refused.over() => self.followed.ask(refused.take(Instant::now())),
            }
        }
    }

    /// Passes the rows of an answer to their partitions, and adds those that may fetch at once to `again`. Returns false if the
    /// connection must end: a leader of an earlier release may still send rows for a log that has been cut.
    async fn take_rows(
        &self,
        rows: Vec<Row>,
        connection: &mut Connection,
        refused: &mut Refused,
        again: &mut Vec<Arc<Partition>>,
    ) -> io::Result<bool> {
        let (received, mut bytes, mut continues_stream, mut may_go_on) = (Instant::now(), 0, false, true);
        for mut row in rows {
            let Some((partition, read_for)) = connection.asked.answered(&row) else { continue };
            let Some(partition) = partition.upgrade() else { continue };
            if row.answer == Answer::OutOfRange {
                let bounds = connection.ask_for_bounds(self.node.id, &partition.topic_partition, read_for.leader_epoch);
                row.answer = Box::pin(bounds).await?;
            }

            let cuts = partition.reader().cuts();
            let is_served = self.take_over(&partition, read_for, &row.answer, refused.count(&row.key)).await;
            if connection.may_mistake(&row) && partition.reader().was_cut_since(cuts) {
                connection.asked.remove(&row.key);
                may_go_on = false;
            }

            if is_served {
                refused.served(&row.key);
                again.push(partition);
                bytes += row.record_bytes();
                continues_stream |= row.next.is_some();
            } else {
                if connection.asked.has_stream(&row.key) {
                    connection.asked.remove(&row.key);
                }
                refused.add(row.key, self.backoff(), Instant::now());
            }
        }
        connection.window.on_answer(bytes, continues_stream, received);
        Ok(may_go_on)
    }

    /// Sends a request for the partitions of `again` and those that are due, except those that the throttle holds back.
    /// Returns false if the connection must end: a stream has come under the throttle, and the leader would go on with it.
    async fn ask_for_due(
        &self,
        connection: &mut Connection,
        throttled: &mut Throttled,
        refused: &Refused,
        again: Vec<Arc<Partition>>,
    ) -> io::Result<bool> {
        let reports_compaction = self.node.image().features.replicas_report_compaction();
        let (mut questions, mut has_throttled) = (Vec::new(), false);
        for partition in self.followed.take_due(again, connection.partitions_max()) {
            let Some((leader, mut fetch)) = partition.next_fetch() else { continue };
            if !reports_compaction {
                fetch.cleaned = 0;
            }
            let (high_watermark, has_readers) = (partition.high_watermark(), partition.has_readers());
            let question = Asked { key: key_of(&partition), fetch, high_watermark, has_readers, stream: Stream::None };
            if leader != self.leader || connection.asked.has(&question) {
                continue;
            }

            let is_limited = self.is_limited(&partition);
            if is_limited && connection.asked.has_stream(&question.key) {
                return Ok(false);
            }
            if !is_limited || !partition.lags() {
                throttled.remove(&question.key);
            } else if throttled.admits(question.key) {
                has_throttled = true;
            } else {
                continue;
            }
            let may_open = !is_limited && connection.window.wants_streams() && refused.count(&question.key) == 0;
            questions.push(connection.asked.add(question, partition.weak(), may_open));
        }

        if has_throttled {
            // The next throttled partitions wait for this answer, so the leader must send it at once.
            connection.send(&questions, Limits { wait_ms: 0, idle_wait_ms: 0, ..connection.next_limits() }).await?;
            throttled.on_request(connection.window.under_way());
        } else if !questions.is_empty() {
            connection.send(&questions, connection.next_limits()).await?;
        }
        connection.keep_waiting().await.map(|()| true)
    }

    /// Whether the follower throttle applies while the replica lags. One that is in sync is exempt: producers may wait for it.
    fn is_limited(&self, partition: &Partition) -> bool {
        let ReplicaNode { replicas, replication_quotas, id, .. } = &*self.node;
        replication_quotas.follower.is_throttled(&partition.topic_partition) && !replicas.is_in_sync(partition, *id)
    }

    /// Passes an answer to its partition. Returns false if the next fetch must wait.
    /// `failures` is the number of the partition's failed fetches in a row.
    async fn take_over(&self, partition: &Partition, read_for: FetchPosition, answer: &Answer, failures: u32) -> bool {
        let name = &partition.topic_partition;
        let answer = match *answer {
            Answer::Records { ref records, high_watermark, log_start_offset, gap_end, cleaned_everywhere } => {
                let quota = &self.node.replication_quotas.follower;
                quota.record(name, records.len(), self.node.clock.monotonic());
                // The other partitions must not wait for a sync, so the records are fetched again. But a throttle would count them twice.
                if !records.is_empty() && !quota.is_throttled(name) && partition.pause_for_topic_id().await {
                    return false;
                }
                LeadersAnswer::Records { records, high_watermark, log_start_offset, gap_end, cleaned_everywhere }
            }
            Answer::Other(answer) => LeadersAnswer::Other(answer),
            Answer::OutOfRange => return false,
            Answer::Refused(error) => {
                tracing::debug!(
                    target: "kafka.server.ReplicaFetcherThread",
                    "broker {} does not serve {name}: {error}", self.leader
                );
                return false;
            }
        };

        let write_checkpoints = || self.node.replicas.write_bounds(partition);
        match partition.on_fetch_answer(read_for, answer, self.node.now(), write_checkpoints).await {
            Ok(is_useful) => {
                if !is_useful && failures == USELESS_ANSWERS_MAX {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "Replication of {name} is not making progress: the records from the leader, broker {}, cannot \
                         be appended to this follower's log, which ends at offset {} in leader epoch {}. Reassign \
                         this replica to another broker",
                        self.leader, read_for.fetch_offset, read_for.last_fetched_epoch
                    );
                }
                is_useful
            }
            // The partition waits for what it needs of the tier.
            Err(AppendFailure::Partition(PartitionError::Refused(Refusal::OffsetNotAvailable))) => false,
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "Cannot apply the fetch response from broker {} to {name}. The follower will retry: {error}",
                        self.leader
                    );
                }
                false
            }
        }
    }
}
