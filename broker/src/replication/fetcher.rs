//! Follows one leader: asks for the partitions that it leads and this broker has, and has them take over what it answers.
//!
//! One connection, one session. A request names the partitions whose position is new to the leader. When a partition has to
//! be asked for while a request waits there, the next one is sent at once, and the leader ends the first one's wait.
//! Source: `AbstractFetcherThread`, `ReplicaFetcherThread`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_net::PeerStream;
use milena_partition::FollowerFetch;
use milena_protocol::Offset;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::messages::{self, Answer, Asked, Limits, Row, Session};
use super::throttled::Throttled;
use crate::brokers::Brokers;
use crate::fetch::session::{INITIAL_EPOCH, NO_SESSION, next_epoch};
use crate::node::Node;
use crate::replica::following::{Followed, Key};
use crate::replica::partition::{LeadersAnswer, Partition};

/// One request may wait at the leader, and one more says what is new meanwhile.
const UNDER_WAY_MAX: usize = 2;
/// Before the first attempt after a refusal: here or there newer metadata is on its way.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// After so many useless answers in a row the operator is told. A few are usual when the leader changes.
const USELESS_ANSWERS_MAX: u32 = 6;
/// Partitions in one request: it fits into the buffers of the sockets, so that nobody waits for the other one to read.
const PARTITIONS_MAX: usize = 1_000;
/// The leader sends at least one batch, however large it is.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// Follows one leader.
pub(super) struct Fetcher {
    pub(super) node: Arc<Node>,
    pub(super) brokers: Arc<Brokers>,
    pub(super) leader: i32,
    pub(super) followed: Arc<Followed>,
}

/// What is asked for of one partition.
struct Question {
    key: Key,
    /// Without keeping the partition: it may be deleted before the answer.
    partition: Weak<Partition>,
    fetch: FollowerFetch,
    high_watermark: Offset,
    /// Whether consumers read from this broker.
    has_readers: bool,
}

/// What has been asked for on one connection.
struct Connection {
    stream: PeerStream,
    session: Session,
    limits: Limits,
    /// Requests without an answer.
    under_way: usize,
    /// Partitions for which the leader has no answer yet.
    asked: BTreeMap<Key, Question>,
    answer_timeout: Duration,
}

/// Partitions that were refused, and when to ask again.
#[derive(Default)]
struct Refused {
    until: BTreeSet<(Instant, Key)>,
    /// How often each was refused since it was served.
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

    /// Waits until one may be asked for again. Cancel-safe.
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
    /// Never ends: the broker may lead something again.
    pub(super) async fn run(self) -> Infallible {
        let mut pause = PAUSE_MIN;
        loop {
            // Only a connection remembers partitions.
            self.followed.take_forgotten();
            while self.followed.is_empty() {
                self.followed.due().await;
                pause = PAUSE_MIN;
            }
            let error = match self.connect().await {
                Ok(connection) => {
                    pause = PAUSE_MIN;
                    self.node.departed.remove(self.leader);
                    let Err(error) = self.follow(connection).await else { continue };
                    if !self.followed.is_empty() {
                        self.node.departed.add(self.leader);
                    }
                    error
                }
                Err(error) => error,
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

    /// Ends without an error when the SASL session needs a new connection.
    async fn follow(&self, mut connection: Connection) -> io::Result<()> {
        self.followed.ask_all();
        let (mut refused, mut throttled) = (Refused::default(), Throttled::default());
        let quota = &self.node.replication_quotas.follower;
        let mut limits = quota.changes();
        loop {
            if connection.stream.is_expiring() {
                return Ok(());
            }
            if connection.under_way < UNDER_WAY_MAX {
                for key in self.followed.take_forgotten() {
                    connection.asked.remove(&key);
                    refused.served(&key);
                    throttled.remove(&key);
                    // It may be back, and have been asked for already.
                    self.followed.ask([key]);
                }
                self.ask_for_due(&mut connection, &mut throttled).await?;
            }
            let may_ask = connection.under_way < UNDER_WAY_MAX;
            tokio::select! {
                biased;
                rows = connection.answer(), if connection.under_way > 0 => {
                    let rows = rows?;
                    let mut again = Vec::with_capacity(rows.len());
                    for row in rows {
                        let Some((partition, fetch)) = connection.answered(&row) else { continue };
                        if self.take_over(&partition, &fetch, &row.answer, refused.count(&row.key)).await {
                            refused.served(&row.key);
                            again.push(row.key);
                        } else {
                            refused.add(row.key, self.backoff(), Instant::now());
                        }
                    }
                    throttled.on_answer();
                    if !again.is_empty() {
                        self.followed.ask(again);
                    }
                }
                () = self.followed.due(), if may_ask => {}
                () = limits.next() => self.followed.ask(throttled.take_all()),
                () = quota.relief(&*self.node.clock), if may_ask && throttled.is_ready() => {
                    let Limits { response_bytes, partition_bytes, .. } = connection.limits;
                    let count = (response_bytes / partition_bytes.max(1)).max(1) as usize;
                    self.followed.ask(throttled.next_turn(count.min(PARTITIONS_MAX)));
                }
                () = refused.over() => self.followed.ask(refused.take(Instant::now())),
            }
        }
    }

    /// Names the partitions that are due, unless the throttle keeps them out.
    async fn ask_for_due(&self, connection: &mut Connection, throttled: &mut Throttled) -> io::Result<()> {
        let reports_compaction = self.node.image().features.replicas_report_compaction();
        let (mut questions, mut has_throttled) = (Vec::new(), false);
        for partition in self.followed.take_due(PARTITIONS_MAX) {
            let Some((leader, mut fetch)) = partition.next_fetch() else { continue };
            if !reports_compaction {
                fetch.cleaned = 0;
            }
            let question = Question::new(&partition, fetch);
            if leader != self.leader || connection.waits_for(&question) {
                continue;
            }

            if !self.is_throttled(&partition) {
                throttled.remove(&question.key);
            } else if throttled.admits(question.key) {
                has_throttled = true;
            } else {
                continue;
            }
            questions.push(question);
        }

        // The next turn waits for this answer, so the leader must not hold it back.
        let wait_ms = if has_throttled { 0 } else { connection.limits.wait_ms };
        connection.ask(questions, wait_ms).await?;
        if has_throttled {
            throttled.on_request(connection.under_way);
        }
        Ok(())
    }

    /// Whether the limit of replication applies. It spares a replica that is in sync or may be so at any moment: producers wait for it.
    fn is_throttled(&self, partition: &Partition) -> bool {
        let Node { replicas, replication_quotas, id, .. } = &*self.node;
        replication_quotas.follower.is_throttled(&partition.topic_partition)
            && partition.lags()
            && !replicas.is_in_sync(partition, *id)
    }

    async fn connect(&self) -> io::Result<Connection> {
        let settings = Arc::clone(&self.node.settings());
        let wait_ms = settings.replica_fetch_wait_max_ms.max(1);
        let mut connection = Connection {
            stream: self.brokers.connect(self.leader).await?,
            session: Session {
                broker_id: self.node.id,
                broker_epoch: self.node.broker_epoch,
                incarnation_id: self.node.controller.incarnation_id().unwrap_or_default(),
                id: NO_SESSION,
                epoch: INITIAL_EPOCH,
            },
            limits: Limits {
                wait_ms,
                response_bytes: settings.replica_fetch_response_max_bytes,
                partition_bytes: settings.replica_fetch_max_bytes,
            },
            under_way: 0,
            asked: BTreeMap::new(),
            answer_timeout: Duration::from_millis(wait_ms as u64 + settings.replica_socket_timeout_ms.max(1) as u64),
        };
        connection.open().await?;
        Ok(connection)
    }

    /// Returns whether the leader may be asked again at once. `failures` counts the answers before it for which that was not so.
    async fn take_over(&self, partition: &Partition, fetch: &FollowerFetch, answer: &Answer, failures: u32) -> bool {
        let name = &partition.topic_partition;
        let answer = match *answer {
            Answer::Records { ref records, high_watermark, log_start_offset, cleaned_everywhere } => {
                self.node.replication_quotas.follower.record(name, records.len(), self.node.clock.monotonic());
                LeadersAnswer::Records { records, high_watermark, log_start_offset, cleaned_everywhere }
            }
            Answer::Other(answer) => LeadersAnswer::Other(answer),
            Answer::Refused(error) => {
                tracing::debug!(
                    target: "kafka.server.ReplicaFetcherThread",
                    "broker {} does not serve {name}: {error}", self.leader
                );
                return false;
            }
        };
        let write_recovery_points = || self.node.replicas.write_recovery_points(partition);
        match partition.on_fetch_answer(fetch, answer, self.node.now(), write_recovery_points).await {
            Ok(is_useful) => {
                if !is_useful && failures == USELESS_ANSWERS_MAX {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "{name} makes no progress: the log of broker {} does not continue this one, which ends at offset {} in leader epoch {}",
                        self.leader, fetch.fetch_offset, fetch.last_fetched_epoch
                    );
                }
                is_useful
            }
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "cannot take over what broker {} has of {name}, and will ask again: {error}", self.leader
                    );
                }
                false
            }
        }
    }
}

impl Question {
    fn new(partition: &Partition, fetch: FollowerFetch) -> Self {
        Self {
            key: (partition.topic_id, partition.topic_partition.partition),
            partition: partition.weak(),
            fetch,
            high_watermark: partition.high_watermark(),
            has_readers: partition.has_readers(),
        }
    }
}

impl Connection {
    /// The first request names nothing, and is answered at once with the session's id.
    async fn open(&mut self) -> io::Result<()> {
        self.send(&[], self.limits.wait_ms).await?;
        let (id, _) = self.receive().await?;
        if id == NO_SESSION {
            return Err(io::Error::other("the leader does not know this broker yet"));
        }
        self.session.id = id;
        Ok(())
    }

    /// Whether this has been asked for already, and not answered.
    fn waits_for(&self, question: &Question) -> bool {
        let asked = self.asked.get(&question.key);
        asked.is_some_and(|asked| asked.fetch == question.fetch && asked.has_readers >= question.has_readers)
    }

    /// Asks for partitions, or waits on for those that were asked for before.
    async fn ask(&mut self, questions: Vec<Question>, wait_ms: i32) -> io::Result<()> {
        let waits_on = self.under_way == 0 && !self.asked.is_empty();
        if questions.is_empty() && !waits_on {
            return Ok(());
        }
        let mut asked = Vec::with_capacity(questions.len());
        for question in questions {
            let Question { key, fetch, high_watermark, has_readers, .. } = question;
            asked.push(Asked { key, fetch, high_watermark, has_readers });
            self.asked.insert(key, question);
        }
        self.send(&asked, wait_ms).await
    }

    async fn send(&mut self, asked: &[Asked], wait_ms: i32) -> io::Result<()> {
        let request = messages::request(self.session, Limits { wait_ms, ..self.limits }, asked)?;
        self.session.epoch = next_epoch(self.session.epoch);
        self.under_way += 1;
        timeout(self.answer_timeout, self.stream.send(&request)).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// The next answer's rows. Cancel-safe.
    async fn answer(&mut self) -> io::Result<Vec<Row>> {
        Ok(self.receive().await?.1)
    }

    async fn receive(&mut self) -> io::Result<(i32, Vec<Row>)> {
        let received = timeout(self.answer_timeout, self.stream.receive(ANSWER_BYTES_MAX)).await;
        let frame = received.map_err(|_| io::ErrorKind::TimedOut)??.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.under_way -= 1;
        messages::answer(frame)
    }

    /// What a row answers; `None` if the partition is gone, or has been asked for in another leader epoch since.
    fn answered(&mut self, row: &Row) -> Option<(Arc<Partition>, FollowerFetch)> {
        let is_answer = self.asked.get(&row.key).is_some_and(|asked| asked.fetch.leader_epoch == row.leader_epoch);
        let question = if is_answer { self.asked.remove(&row.key) } else { None }?;
        Some((question.partition.upgrade()?, question.fetch))
    }
}
