//! A consumer with Kafka's settings: a member of a group of either protocol, or the reader of some partitions.
//! [`ShareConsumer`] is the member of a share group.
//!
//! All work happens within [`Consumer::poll`], including heartbeats. One Fetch request is in flight to each leader. A
//! position advances when the caller gets the record, so a commit never covers records that were only fetched.
//!
//! Absent: fetch sessions, fetching from followers, the sticky assignors.

mod assignor;
mod config;
mod fetch;
mod member;
mod share;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    time::Duration,
};

use futures_util::{StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};

pub use config::time_before;
pub use share::{Acknowledge, Delivery, ShareConsumer};

use crate::{
    client::{Client, Error, Leader, Link, ResponseError, TopicPartition, Topics, check, timestamp},
    groups::{Committed, Positions, stable_offsets},
    pattern::Pattern,
    properties::Properties,
    records::Record,
};
use config::{Config, GroupConfig};
use fetch::{Fetched, Wanted, fetch, read};
use member::{Assignment, Member};

/// How long a commit is retried before a rebalance or before closing.
const COMMIT_TIMEOUT_MS: u64 = 30_000;

/// What a consumer reads.
pub enum Subscription {
    /// One topic, as a member of a group.
    Topic(String),
    /// All topics whose names match, as a member of a group.
    Matching(Box<Pattern>),
    /// Partitions of one topic without a group, each from an offset, `timestamp::EARLIEST` or `timestamp::LATEST`.
    Partitions(String, BTreeMap<i32, i64>),
}

/// Reads the records of a [`Subscription`].
pub struct Consumer {
    client: Client,
    config: Config,
    subscription: Subscription,
    member: Option<Member>,
    topics: Topics,
    next_refresh: Instant,
    /// Newly assigned partitions that wait for their committed offset.
    new: Assignment,
    /// Partitions without a usable offset, each with the timestamp whose offset must be looked up.
    resetting: BTreeMap<TopicPartition, i64>,
    /// The partitions that can be fetched, with their positions.
    positions: Positions,
    /// The last positions in revoked partitions. If the group has no committed offset, the consumer resumes there.
    former: Positions,
    /// Partitions that are not fetched before the next refresh, because their leader failed.
    paused: BTreeSet<TopicPartition>,
    /// By node; `None` while a request is in flight.
    links: BTreeMap<i32, Option<Link>>,
    fetches: FuturesUnordered<LocalBoxFuture<'static, Fetched>>,
    /// By node, the last partition that returned records. For fairness, the next request begins after it.
    last_served: BTreeMap<i32, TopicPartition>,
    unassigned_since: Option<Instant>,
    rebalance_time: Duration,
}

impl Consumer {
    /// Reads the keys of Kafka's `ConsumerConfig`. It connects at the first poll.
    pub fn new(mut client: Client, subscription: Subscription, properties: &Properties) -> Result<Self, Error> {
        client.set_operation_timeout(COMMIT_TIMEOUT_MS);
        let (mut member, mut resetting, mut positions) = (None, BTreeMap::<_, i64>::new(), Positions::new());
        if let Subscription::Partitions(topic, starts) = &subscription {
            resetting.extend(starts.iter().map(|(index, start)| (TopicPartition::new(topic, *index), *start)));
            let offsets = resetting.extract_if(.., |_, start| *start >= 0);
            positions.extend(offsets.map(|(partition, offset)| (partition, Committed::at(offset))));
        } else {
            member = Some(Member::new(GroupConfig::read(properties)?));
        }
        Ok(Self {
            client,
            config: Config::read(properties)?,
            subscription,
            member,
            topics: Topics::new(),
            next_refresh: Instant::now(),
            new: Assignment::new(),
            resetting,
            positions,
            former: Positions::new(),
            paused: BTreeSet::new(),
            links: BTreeMap::new(),
            fetches: FuturesUnordered::new(),
            last_served: BTreeMap::new(),
            unassigned_since: Some(Instant::now()),
            rebalance_time: Duration::ZERO,
        })
    }

    /// Whether the consumer is a member of a group with the classic protocol.
    pub fn is_classic_member(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.config.is_classic)
    }

    /// The total time that the consumer has waited for assignments, without the current wait.
    pub fn rebalance_time(&self) -> Duration {
        self.rebalance_time
    }

    /// Does the work that is due, and passes the records of at most one response to `take`, until `take` returns
    /// `Break`. Only a later call, or [`Consumer::close`], commits these records. Later calls retry after retriable errors.
    /// After a cancelled call, the consumer must not be polled again.
    pub async fn poll(
        &mut self,
        take: impl FnMut(&TopicPartition, &Record<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        if Instant::now() >= self.next_refresh {
            self.next_refresh = Instant::now() + self.config.metadata_age_max.max(self.client.settings().retry_backoff);
            let refreshed = Box::pin(self.refresh()).await;
            self.tolerate(refreshed)?;
        }
        if let Some(member) = &mut self.member {
            let tended = Box::pin(member.tend(&mut self.client, &self.positions)).await;
            if let Some(assignment) = self.tolerate(tended)?.flatten() {
                self.assign(assignment);
                return Ok(());
            }
        }
        let found = Box::pin(self.find_positions()).await;
        self.tolerate(found)?;
        self.start_fetches().await?;
        let deadline =
            self.member.as_ref().map_or(self.next_refresh, |member| member.deadline().min(self.next_refresh));
        tokio::select! {
            Some(fetched) = self.fetches.next() => self.deliver(fetched, take),
            () = sleep_until(deadline) => Ok(()),
        }
    }

    /// Treats the partition's records from `offset` on as unread, so that no commit covers them.
    pub fn unread(&mut self, partition: &TopicPartition, offset: i64) {
        if let Some(position) = self.positions.get_mut(partition) {
            position.offset = position.offset.min(offset);
        }
    }

    /// Commits the positions and leaves the group.
    pub async fn close(mut self) {
        if let Some(member) = &mut self.member {
            Box::pin(member.close(&mut self.client, &self.positions)).await;
        }
    }

    /// Turns a retriable error into `None`, and schedules a metadata refresh.
    fn tolerate<T>(&mut self, outcome: Result<T, Error>) -> Result<Option<T>, Error> {
        match outcome {
            Err(error) if error.is_retriable => {
                if error.code.is_none() {
                    self.client.warn_once(&error.message);
                }
                self.refresh_soon();
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    fn refresh_soon(&mut self) {
        self.next_refresh = self.next_refresh.min(Instant::now() + self.client.settings().retry_backoff);
    }

    async fn refresh(&mut self) -> Result<(), Error> {
        self.topics = match &self.subscription {
            Subscription::Topic(topic) | Subscription::Partitions(topic, _) => {
                self.client.topics(Some(&[topic]), self.config.creates_topics).await?
            }
            Subscription::Matching(pattern) => {
                let mut topics = self.client.topics(None, false).await?;
                topics.retain(|name, topic| {
                    let is_hidden =
                        self.config.excludes_internal && topic.as_ref().is_ok_and(|topic| topic.is_internal);
                    !is_hidden && pattern.matches(name)
                });
                topics
            }
        };
        self.paused.clear();
        if let Some(member) = &mut self.member {
            member.subscribe(&mut self.client, self.topics.keys().cloned().collect()).await?;
        }
        let mut errors = self.topics.iter().filter_map(|(name, topic)| Some((name, topic.as_ref().err()?)));
        let Some((name, error)) = errors.next() else { return Ok(()) };
        if error.is_retriable {
            self.client.warn_once(&format!("Waiting for topic {name}: {error}"));
        }
        Err(error.clone())
    }

    fn assign(&mut self, mut assignment: Assignment) {
        if assignment.is_empty() {
            self.unassigned_since.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.unassigned_since.take() {
            self.rebalance_time += since.elapsed();
        }
        self.former.extend(self.positions.extract_if(.., |partition, _| !assignment.remove(partition)));
        self.resetting.retain(|partition, _| assignment.remove(partition));
        self.new = assignment;
        // The group's leader may have got its metadata from a broker that did not know a new topic yet.
        self.refresh_soon();
    }

    async fn find_positions(&mut self) -> Result<(), Error> {
        if let Some(member) = self.member.as_ref().filter(|_| !self.new.is_empty()) {
            let mut committed = stable_offsets(&mut self.client, &member.config.id).await?;
            while let Some(partition) = self.new.pop_first() {
                if let Some(position) = committed.remove(&partition).or(self.former.remove(&partition)) {
                    self.positions.insert(partition, position);
                } else {
                    let message = format!("Undefined offset with no reset policy for partitions: [{partition}]");
                    self.reset(partition, "NoOffsetForPartitionException", message)?;
                }
            }
        }
        let mut offsets = BTreeMap::new();
        let listed = self.client.take_offsets(self.config.isolation(), &mut self.resetting, &mut offsets).await;
        for (partition, offset) in offsets {
            let offset = offset.map_err(|error| error.about_topic(&partition.topic))?;
            if offset < 0 {
                // No record is as new as the timestamp.
                self.resetting.insert(partition, timestamp::LATEST);
                self.refresh_soon();
            } else {
                self.positions.insert(partition, Committed::at(offset));
            }
        }
        listed
    }

    /// Applies `auto.offset.reset`; with `none` it returns this exception.
    fn reset(&mut self, partition: TopicPartition, class: &str, message: String) -> Result<(), Error> {
        let refuse = || Error::of_class(&format!("org.apache.kafka.clients.consumer.{class}"), message);
        self.positions.remove(&partition);
        self.resetting.insert(partition, self.config.reset_to.ok_or_else(refuse)?);
        Ok(())
    }

    fn leader(&self, partition: &TopicPartition) -> Option<Leader> {
        *self.topics.get(&partition.topic)?.as_ref().ok()?.leaders.get(partition.partition as usize)?
    }

    async fn start_fetches(&mut self) -> Result<(), Error> {
        let mut by_leader: BTreeMap<i32, Vec<Wanted>> = BTreeMap::new();
        for (partition, position) in self.positions.clone() {
            match self.leader(&partition).filter(|_| !self.paused.contains(&partition)) {
                Some(Leader { node, epoch }) => {
                    by_leader.entry(node).or_default().push(Wanted { partition, position, leader_epoch: epoch });
                }
                None => self.refresh_soon(),
            }
        }
        for (node, mut wanted) in by_leader {
            let link = if let Some(link) = self.links.get_mut(&node) {
                link.take()
            } else {
                let link = Box::pin(self.client.link(node)).await;
                self.tolerate(link)?
            };
            let Some(link) = link else { continue };
            self.links.insert(node, None);
            let served = wanted.partition_point(|it| Some(&it.partition) <= self.last_served.get(&node));
            wanted.rotate_left(served);
            self.fetches.push(Box::pin(fetch(node, link, wanted, self.config)));
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        fetched: Fetched,
        mut take: impl FnMut(&TopicPartition, &Record<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let Fetched { node, link, requested, response } = fetched;
        let Some(response) = self.tolerate(response)? else {
            self.links.remove(&node);
            self.paused.extend(requested.into_keys());
            return Ok(());
        };
        self.links.insert(node, Some(link));
        // A slow caller must not make the session time out. The rest of the response is fetched again after the
        // heartbeat.
        let deadline = self.member.as_ref().map(Member::deadline);
        let mut take = |partition: &TopicPartition, record: &Record<'_>| {
            take(partition, record)?;
            let is_due = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            if is_due { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        for (topic, partition_response) in response
            .responses
            .iter()
            .flat_map(|it| it.partitions.iter().map(move |partition_response| (&it.topic, partition_response)))
        {
            let partition = TopicPartition::new(topic, partition_response.partition_index);
            // A rebalance may have taken the partition away or moved its position.
            let position =
                self.positions.get_mut(&partition).filter(|position| requested.get(&partition) == Some(position));
            let Some(position) = position else { continue };
            let (offset, diverging) = (position.offset, partition_response.diverging_epoch.end_offset);
            if partition_response.error_code == ResponseError::OffsetOutOfRange.code() {
                let message = format!("Fetch position {offset} is out of range for partition {partition}");
                self.reset(partition, "OffsetOutOfRangeException", message)?;
            } else if let Err(error) = check(partition_response.error_code, None) {
                self.tolerate::<()>(Err(error.about_topic(topic)))?;
                self.paused.insert(partition);
            } else if diverging >= 0 {
                // An unclean election has replaced the end of the log (KIP-320).
                *position = Committed::at(diverging.min(offset));
            } else if read(partition_response, position, &self.config, |record| take(&partition, record))?.is_break() {
                self.last_served.insert(node, partition);
                break;
            } else if position.offset > offset {
                self.last_served.insert(node, partition);
            }
        }
        Ok(())
    }
}
