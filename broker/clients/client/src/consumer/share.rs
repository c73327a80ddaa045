//! A member of a share group (KIP-932) that reads one topic.
//!
//! All work happens within [`ShareConsumer::poll`], including heartbeats. The caller acknowledges each record when it
//! gets it, and the next request to the leader carries the acknowledgement. If that request fails, the records are
//! delivered again.
//!
//! Absent: the renewal of locks.

mod acquired;
mod session;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{LocalBoxFuture, join_all},
    stream::FuturesUnordered,
};
use kafka_protocol::messages::ShareGroupHeartbeatRequest;
use milena_protocol::TopicIdPartition;
use tokio::time::{Instant, sleep_until};

pub use acquired::{Acknowledge, Delivery};

use super::{config::Config, member::new_member_id};
use crate::{
    client::{Client, Coordinated, Error, ResponseError, To, Topic, check, check_text, text, topic_name},
    properties::{Properties, config_error},
};
use session::{Fetched, Partitions, Session, Terms};

/// Consumer keys that a share group does not have, or sets in its group configs.
const REFUSED_KEYS: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

/// The `share.acquire.mode` in which the maximum number of records is a strict limit.
const RECORD_LIMIT: i8 = 1;
/// The member epoch with which a member leaves.
const LEAVES: i32 = -1;
/// Maximum heartbeat interval while the member has no partitions. A new group gets them only with a later heartbeat.
const UNASSIGNED_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Reads the records of a topic together with the other members of a share group.
pub struct ShareConsumer {
    client: Client,
    terms: Terms,
    topic_name: String,
    topic: Option<Topic>,
    next_refresh: Instant,
    coordinator: Option<i32>,
    /// 0 outside the group.
    member_epoch: i32,
    next_heartbeat: Instant,
    assignment: Partitions,
    /// By node; `None` while a request is in flight.
    sessions: BTreeMap<i32, Option<Session>>,
    /// Nodes that failed. They get no request before the next metadata refresh.
    paused: BTreeSet<i32>,
    fetches: FuturesUnordered<LocalBoxFuture<'static, Fetched>>,
    /// How many more records the caller accepts; `None` without a limit.
    records_left: Option<i64>,
    /// The record limit of the ShareFetch in flight to each node.
    requested: BTreeMap<i32, i32>,
    /// The leader of the last fetch. Leaders take turns when `records_left` is too small for all of them.
    last_requested: i32,
}

impl ShareConsumer {
    /// Reads the keys of Kafka's `ShareConsumerConfig`. It connects at the first poll.
    pub fn new(client: Client, topic: &str, properties: &Properties) -> Result<Self, Error> {
        let refused: Vec<&str> = REFUSED_KEYS.into_iter().filter(|key| properties.get(key).is_some()).collect();
        if !refused.is_empty() {
            return Err(config_error(format!("{} cannot be set when using a share group.", refused.join(", "))));
        }

        let modes = [("batch_optimized", 0), ("record_limit", RECORD_LIMIT)];
        let terms = Terms {
            group_id: properties.text("group.id", "").into(),
            member_id: new_member_id().as_str().into(),
            config: Config::read(properties)?,
            records_max: properties.number("max.poll.records", 500)?,
            acquire_mode: properties.choice("share.acquire.mode", &modes)?.unwrap_or(0),
        };
        Ok(Self {
            client,
            terms,
            topic_name: topic.to_owned(),
            topic: None,
            next_refresh: Instant::now(),
            coordinator: None,
            member_epoch: 0,
            next_heartbeat: Instant::now(),
            assignment: Partitions::new(),
            sessions: BTreeMap::new(),
            paused: BTreeSet::new(),
            fetches: FuturesUnordered::new(),
            records_left: None,
            requested: BTreeMap::new(),
            last_requested: i32::MIN,
        })
    }

    /// Acquires at most this many more records. Releasing an unread record would use up one of its delivery attempts.
    pub fn limit(&mut self, records_left: i64) {
        (self.records_left, self.terms.acquire_mode) = (Some(records_left), RECORD_LIMIT);
    }

    /// Does the work that is due, and passes the records of at most one response to `take`. If `take` returns `Break`,
    /// the other records are released. Later calls retry after retriable errors. After a cancelled call, only
    /// [`ShareConsumer::close`] may follow.
    pub async fn poll(
        &mut self,
        take: impl FnMut(&Delivery<'_>) -> ControlFlow<Acknowledge, Acknowledge>,
    ) -> Result<(), Error> {
        if Instant::now() >= self.next_refresh {
            let refreshed = Box::pin(self.refresh()).await;
            self.tolerate(refreshed)?;
        }
        if Instant::now() >= self.next_heartbeat {
            let beaten = Box::pin(self.heartbeat()).await;
            self.tolerate(beaten)?;
        }
        Box::pin(self.start_fetches()).await?;

        tokio::select! {
            Some(fetched) = self.fetches.next() => self.deliver(fetched, take),
            () = sleep_until(self.next_heartbeat.min(self.next_refresh)) => Ok(()),
        }
    }

    /// Sends the last acknowledgements, releases all other records and leaves the group.
    pub async fn close(mut self) {
        // A session belongs to its connection, so a request in flight must finish first.
        while let Some(fetched) = self.fetches.next().await {
            self.sessions.insert(fetched.node, Some(fetched.session));
        }
        let closings = self.sessions.values_mut().flatten().map(|session| Box::pin(session.close()));
        for error in join_all(closings).await.into_iter().filter_map(Result::err) {
            self.warn_of_acknowledgement(&error);
        }

        if let Some(coordinator) = self.coordinator {
            let request = self.heartbeat_request(LEAVES);
            // If this fails, the session times out.
            let _ = Box::pin(self.client.call(To::Node(coordinator), |_| request)).await;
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
        let (name, config) = (&self.topic_name, &self.terms.config);
        self.next_refresh = Instant::now() + config.metadata_age_max.max(self.client.settings().retry_backoff);
        let topic = self.client.topics(Some(&[name]), config.creates_topics).await?.remove(name).transpose();
        if let Some(error) = topic.as_ref().err().filter(|error| error.is_retriable) {
            self.client.warn_once(&format!("Waiting for topic {name}: {error}"));
        }

        self.topic = topic?;
        self.paused.clear();
        Ok(())
    }

    async fn heartbeat(&mut self) -> Result<(), Error> {
        self.next_heartbeat = Instant::now() + self.client.settings().retry_backoff;
        let Err(error) = self.try_heartbeat().await else { return Ok(()) };

        let with = |message: String| Err(Error { message, ..error.clone() });
        match error.code {
            Some(ResponseError::UnknownMemberId | ResponseError::FencedMemberEpoch) => {
                (self.member_epoch, self.assignment) = Default::default();
                Ok(())
            }
            Some(ResponseError::GroupAuthorizationFailed) => {
                with(format!("Not authorized to access group: {}", self.terms.group_id))
            }
            Some(ResponseError::UnsupportedVersion) => with(
                "The cluster does not support the share group protocol. To use share groups, the cluster must have the \
                 share group protocol enabled."
                    .to_owned(),
            ),
            _ => {
                self.coordinator = None;
                Err(error)
            }
        }
    }

    async fn try_heartbeat(&mut self) -> Result<(), Error> {
        let coordinator = match self.coordinator {
            Some(node) => node,
            None => *self.coordinator.insert(self.client.coordinator(Coordinated::Group, &self.terms.group_id).await?),
        };
        // Every heartbeat has all fields, so a lost response needs no special handling.
        let request = self
            .heartbeat_request(self.member_epoch)
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic_name)]));
        let response = self.client.call(To::Node(coordinator), |_| request).await?;
        check(response.error_code, response.error_message.as_ref())?;

        self.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment = topics
                .flat_map(|it| it.partitions.iter().map(|index| TopicIdPartition::new(it.topic_id, *index)))
                .collect();
        }
        let interval = Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64);
        self.next_heartbeat =
            Instant::now() + if self.assignment.is_empty() { interval.min(UNASSIGNED_PAUSE_MAX) } else { interval };
        Ok(())
    }

    fn heartbeat_request(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(text(&self.terms.group_id).into())
            .with_member_id(text(&self.terms.member_id))
            .with_member_epoch(member_epoch)
    }

    async fn start_fetches(&mut self) -> Result<(), Error> {
        // A session whose node leads no partition any more still has to be closed.
        let open = self.sessions.iter().filter(|(_, session)| session.as_ref().is_some_and(Session::is_open));
        let mut by_leader: BTreeMap<i32, Partitions> = open.map(|(node, _)| (*node, Partitions::new())).collect();
        for TopicIdPartition { topic_id, partition: index } in self.assignment.clone() {
            let topic = self.topic.as_ref().filter(|topic| topic.id == topic_id);
            match topic.and_then(|topic| *topic.leaders.get(index as usize)?) {
                Some(leader) => {
                    _ = by_leader.entry(leader.node).or_default().insert(TopicIdPartition::new(topic_id, index));
                }
                None => self.refresh_soon(),
            }
        }

        by_leader.retain(|node, _| !self.paused.contains(node));
        let later = by_leader.split_off(&self.last_requested.saturating_add(1));
        for (node, wanted) in later.into_iter().chain(by_leader) {
            let spare =
                self.records_left.unwrap_or(i64::MAX) - self.requested.values().copied().map(i64::from).sum::<i64>();
            if spare <= 0 {
                break;
            }
            let session = if let Some(session) = self.sessions.get_mut(&node) {
                session.take()
            } else {
                let link = self.client.link(node).await;
                self.tolerate(link)?.map(|link| Session::new(link, self.terms.clone()))
            };
            if let Some(session) = session {
                let records_max = spare.min(self.terms.records_max.into()) as i32;
                self.sessions.insert(node, None);
                self.requested.insert(node, records_max);
                self.last_requested = node;
                self.fetches.push(Box::pin(session.fetch(node, wanted, records_max)));
            }
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        Fetched { node, session, response }: Fetched,
        mut take: impl FnMut(&Delivery<'_>) -> ControlFlow<Acknowledge, Acknowledge>,
    ) -> Result<(), Error> {
        self.sessions.remove(&node);
        self.requested.remove(&node);
        let Some(response) = self.tolerate(response)? else {
            self.paused.insert(node);
            return Ok(());
        };

        let session = self.sessions.entry(node).or_default().insert(session);
        let (mut refusals, mut errors) = (Vec::new(), Vec::new());
        let mut flow = Ok(ControlFlow::Continue(()));
        for (topic_id, partition_response) in response
            .responses
            .iter()
            .flat_map(|it| it.partitions.iter().map(|partition_response| (it.topic_id, partition_response)))
        {
            refusals.extend(
                check_text(
                    partition_response.acknowledge_error_code,
                    partition_response.acknowledge_error_message.as_deref(),
                )
                .err(),
            );
            errors.extend(check_text(partition_response.error_code, partition_response.error_message.as_deref()).err());

            let mut acquired = acquired::Acquired::of(partition_response);
            if flow == Ok(ControlFlow::Continue(())) {
                flow = acquired.deliver(self.terms.config.checks_crcs, &mut take);
            }
            session.acknowledge(TopicIdPartition::new(topic_id, partition_response.partition_index), acquired.finish());
        }

        for refusal in refusals {
            self.warn_of_acknowledgement(&refusal);
        }
        for error in errors {
            self.tolerate::<()>(Err(error.about_topic(&self.topic_name)))?;
            self.paused.insert(node);
        }
        flow.map(drop)
    }

    fn warn_of_acknowledgement(&mut self, error: &Error) {
        self.client.warn_once(&format!("An acknowledgement failed, so its records may be delivered again: {error}"));
    }
}
