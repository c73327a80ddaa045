//! Follows one leader: asks for the partitions that it leads and this broker has, and has them take over what it answers.
//!
//! One connection, one session. A request names the partitions whose position is new to the leader. When a partition has to
//! be asked for while a request waits there, the next one is sent at once, and the leader ends the first one's wait.
//! Source: `AbstractFetcherThread`, `ReplicaFetcherThread`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_net::PeerStream;
use milena_partition::FollowerFetch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::messages::{self, Answer, Asked, Limits, Row, Session};
use crate::brokers::Brokers;
use crate::fetch::session::{INITIAL_EPOCH, NO_SESSION, next_epoch};
use crate::node::Node;
use crate::replica::following::{Followed, Key};
use crate::replica::partition::{LeadersAnswer, Partition};

/// One request may wait at the leader, and one more says what is new meanwhile.
const UNDER_WAY_MAX: usize = 2;
/// Before the first attempt after a refusal: here or there newer metadata is on its way.
const PAUSE_MIN: Duration = Duration::from_millis(10);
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
    partition: Arc<Partition>,
    fetch: FollowerFetch,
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
    /// The last pause of each, until it is served.
    pauses: BTreeMap<Key, Duration>,
}

impl Refused {
    fn add(&mut self, key: Key, pause_max: Duration, now: Instant) {
        let pause = self.pauses.entry(key).or_default();
        *pause = (*pause * 2).clamp(PAUSE_MIN, pause_max.max(PAUSE_MIN));
        self.until.insert((now + *pause, key));
    }

    /// Whether this is the first time since it was served.
    fn is_first(&self, key: &Key) -> bool {
        !self.pauses.contains_key(key)
    }

    fn served(&mut self, key: &Key) {
        self.pauses.remove(key);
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
        let mut refused = Refused::default();
        // Those that wait for the limit of replication.
        let mut throttled = BTreeSet::new();
        let quota = &self.node.replication_quotas.follower;
        let mut limits = quota.changes();
        loop {
            if connection.stream.is_expiring() {
                return Ok(());
            }
            if connection.under_way < UNDER_WAY_MAX {
                let due = self.followed.take_due(PARTITIONS_MAX);
                let fetches = due.into_iter().filter_map(|partition| {
                    let (leader, fetch) = partition.next_fetch()?;
                    let question = Question { fetch, has_readers: partition.has_readers(), partition };
                    if self.is_throttled(&question.partition) {
                        throttled.insert(question.key());
                        return None;
                    }
                    (leader == self.leader && !connection.waits_for(&question)).then_some(question)
                });
                connection.ask(fetches.collect()).await?;
            }
            tokio::select! {
                biased;
                rows = connection.answer(), if connection.under_way > 0 => {
                    let rows = rows?;
                    let mut again = Vec::with_capacity(rows.len());
                    for row in rows {
                        let Some(Question { partition, fetch, .. }) = connection.answered(&row) else { continue };
                        if self.take_over(&partition, &fetch, &row.answer, refused.is_first(&row.key)).await {
                            refused.served(&row.key);
                            again.push(row.key);
                        } else {
                            refused.add(row.key, self.backoff(), Instant::now());
                        }
                    }
                    if !again.is_empty() {
                        self.followed.ask(again);
                    }
                }
                () = self.followed.due(), if connection.under_way < UNDER_WAY_MAX => {}
                () = quota.relief(&mut limits, &*self.node.clock), if !throttled.is_empty() => {
                    self.followed.ask(std::mem::take(&mut throttled));
                }
                () = refused.over() => self.followed.ask(refused.take(Instant::now())),
            }
        }
    }

    /// Whether a replica has to wait for the limit of replication. One that is in sync does not.
    fn is_throttled(&self, partition: &Partition) -> bool {
        let Node { replicas, replication_quotas, clock, id, .. } = &*self.node;
        let (name, now) = (&partition.topic_partition, clock.monotonic());
        replication_quotas.follower.is_exceeded(name, now) && !replicas.is_in_sync(partition, *id)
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

    /// Answers whether the leader may be asked again at once. What goes wrong is told if it `is_news`.
    async fn take_over(&self, partition: &Partition, fetch: &FollowerFetch, answer: &Answer, is_news: bool) -> bool {
        let answer = match answer {
            Answer::Records { records, high_watermark, log_start_offset } => {
                let (name, now) = (&partition.topic_partition, self.node.clock.monotonic());
                self.node.replication_quotas.follower.record(name, records.len(), now);
                LeadersAnswer::Records { records, high_watermark: *high_watermark, log_start_offset: *log_start_offset }
            }
            Answer::Other(answer) => LeadersAnswer::Other(*answer),
            Answer::Refused(error) => {
                tracing::debug!(
                    target: "kafka.server.ReplicaFetcherThread",
                    "broker {} does not serve {}: {error}", self.leader, partition.topic_partition
                );
                return false;
            }
        };
        let write_recovery_points = || self.node.replicas.write_recovery_points(partition);
        match partition.on_fetch_answer(fetch, answer, self.node.now(), write_recovery_points).await {
            Ok(()) => true,
            Err(error) => {
                let name = &partition.topic_partition;
                if is_news {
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
    fn key(&self) -> Key {
        (self.partition.topic_id, self.partition.topic_partition.partition)
    }
}

impl Connection {
    /// The first request names nothing, and is answered at once with the session's id.
    async fn open(&mut self) -> io::Result<()> {
        self.send(&[]).await?;
        let (id, _) = self.receive().await?;
        if id == NO_SESSION {
            return Err(io::Error::other("the leader does not know this broker yet"));
        }
        self.session.id = id;
        Ok(())
    }

    /// Whether this has been asked for already, and not answered.
    fn waits_for(&self, question: &Question) -> bool {
        let asked = self.asked.get(&question.key());
        asked.is_some_and(|asked| asked.fetch == question.fetch && asked.has_readers >= question.has_readers)
    }

    /// Asks for partitions, or waits on for those that were asked for before.
    async fn ask(&mut self, questions: Vec<Question>) -> io::Result<()> {
        let waits_on = self.under_way == 0 && !self.asked.is_empty();
        if questions.is_empty() && !waits_on {
            return Ok(());
        }
        let mut asked = Vec::with_capacity(questions.len());
        for question in questions {
            let Question { ref partition, fetch, has_readers } = question;
            let (key, high_watermark) = (question.key(), partition.high_watermark());
            asked.push(Asked { key, fetch, high_watermark, has_readers });
            self.asked.insert(key, question);
        }
        self.send(&asked).await
    }

    async fn send(&mut self, asked: &[Asked]) -> io::Result<()> {
        let request = messages::request(self.session, self.limits, asked)?;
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

    /// What a row answers; `None` if the partition has been asked for in another leader epoch since.
    fn answered(&mut self, row: &Row) -> Option<Question> {
        let is_answer = self.asked.get(&row.key).is_some_and(|asked| asked.fetch.leader_epoch == row.leader_epoch);
        if is_answer { self.asked.remove(&row.key) } else { None }
    }
}
