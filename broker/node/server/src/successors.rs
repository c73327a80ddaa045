//! Checks whether another broker may have become the leader of a partition, before this broker serves a read from its
//! own state.
//!
//! A write needs no such check, because the followers of a former leader do not acknowledge it. While the broker has
//! its lease, a read needs no check either. Without the lease, the broker queries the in-sync replicas, because a new
//! leader would be one of them. `docs/internals/decisions/0015-former-leaders.md` describes the remaining risks.
//! `unconfirmed.leader.reads.enable` turns the check off.
//!
//! An offset commit also needs an acknowledgement from each in-sync replica, so `OffsetFetch` works whenever
//! `OffsetCommit` works. The broker cannot skip a replica that is down, because that replica may have become the leader
//! before it stopped. The wait for the replicas also delays the request's other partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::join_all;
use kafka_protocol::ResponseError::{NotLeaderOrFollower, UnknownLeaderEpoch};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{ApiKey, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_config::LiveConfig;
use milena_controller::Controller;
use milena_protocol::{LeaderEpoch, TopicIdPartition};
use milena_replica::brokers::Brokers;
use milena_replica::replica::Replicas;
use milena_replica::replica::partition::Partition;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

/// How long a replica may take to respond. A distant replica may first need a connection, a TLS handshake and a login.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum requests in flight to one broker, each on its own connection.
const IN_FLIGHT_MAX: usize = 4;
const VERSION: i16 = 4;
/// Time between warnings about refused reads.
const WARN_EVERY: Duration = Duration::from_mins(1);
/// How long a rejected read is reported to the doctor, unless the lease returns.
const REPORT_FOR: Duration = Duration::from_mins(5);

/// A partition, and the epoch in which this broker leads it.
type Term = (Arc<Partition>, LeaderEpoch);

/// Asks the replicas of this broker's partitions whether it still leads.
pub struct Successors {
    replicas: Arc<Replicas>,
    brokers: Arc<Brokers>,
    controller: Controller,
    config: Arc<LiveConfig>,
    turns: Mutex<BTreeMap<i32, Arc<Semaphore>>>,
    /// When this broker has last warned of a refused read.
    warned_at: Mutex<Option<Instant>>,
}

impl Successors {
    pub(crate) fn new(
        replicas: &Arc<Replicas>,
        brokers: &Arc<Brokers>,
        controller: &Controller,
        config: &Arc<LiveConfig>,
    ) -> Self {
        Self {
            replicas: Arc::clone(replicas),
            brokers: Arc::clone(brokers),
            controller: controller.clone(),
            config: Arc::clone(config),
            turns: Mutex::default(),
            warned_at: Mutex::default(),
        }
    }

    /// Whether this broker has lately refused a read, and still has no lease.
    pub(crate) fn refuses_reads(&self) -> bool {
        !self.replicas.host().mandate.has_lease() && self.warned_at.lock().is_some_and(|at| at.elapsed() < REPORT_FOR)
    }

    /// Returns the partitions that this broker believes it leads, but that may have had another leader before this
    /// call. `partitions` is called only if the broker has no lease. Cancel-safe.
    pub(crate) async fn doubtful(
        &self,
        partitions: impl FnOnce() -> BTreeSet<TopicIdPartition>,
    ) -> BTreeSet<TopicIdPartition> {
        let host = self.replicas.host();
        // During a controlled shutdown, the broker itself has requested new leaders.
        let is_leaving = host.is_leaving.load(Ordering::SeqCst);
        let has_lease = host.mandate.has_lease() && !is_leaving;
        if has_lease || !self.controller.has_company() {
            return BTreeSet::new();
        }
        if self.config.settings().unconfirmed_leader_reads_enable {
            return BTreeSet::new();
        }

        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let checking = Box::pin(async {
            let doubtful = self.query_replicas(partitions()).await;
            // A broker that has just started will probably get its first lease soon.
            if !doubtful.is_empty() && !host.mandate.has_had_lease() {
                sleep_until(deadline).await;
            }
            doubtful
        });
        let doubtful = tokio::select! {
            biased;
            doubtful = checking => doubtful,
            () = host.mandate.leased(), if !is_leaving => BTreeSet::new(),
        };
        if !doubtful.is_empty() && !is_leaving {
            self.warn_of_rejected_reads();
        }
        doubtful
    }

    fn warn_of_rejected_reads(&self) {
        let mut warned_at = self.warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < WARN_EVERY) {
            return;
        }
        *warned_at = Some(Instant::now());
        tracing::warn!(
            "This broker rejects requests for committed offsets and end offsets, and its coordinators withhold \
             assignments and fatal errors. Neither a controller nor the \
             in-sync replicas confirm that this broker is still the leader. Start the nodes that are down, or repair \
             the network. Do not restart this broker now: it cannot start without a controller quorum. To serve such \
             requests in future outages, at the risk of stale offsets as in Apache Kafka, set \
             unconfirmed.leader.reads.enable=true"
        );
    }

    /// Like [`Successors::doubtful`], but always asks the in-sync replicas.
    pub(crate) async fn query_replicas(&self, partitions: BTreeSet<TopicIdPartition>) -> BTreeSet<TopicIdPartition> {
        let (mut doubtful, mut by_follower) = (BTreeSet::new(), BTreeMap::<i32, Vec<Term>>::new());
        for partition in partitions.into_iter().filter_map(|id| self.replicas.get(id.topic_id, id.partition).ok()) {
            let published = partition.published();
            let Ok(leader_epoch) = published.check_leader(-1) else { continue };
            if !published.has_enough_in_sync {
                // The controller may then elect a replica that is not in sync (KIP-966).
                doubtful.insert(partition.id());
                continue;
            }
            for follower in partition.maximal_in_sync().into_iter().filter(|id| *id != self.brokers.id) {
                by_follower.entry(follower).or_default().push((Arc::clone(&partition), leader_epoch));
            }
        }

        let responses = by_follower.iter().map(|(follower, terms)| self.unconfirmed(*follower, terms));
        doubtful.extend(join_all(responses.collect::<Vec<_>>()).await.into_iter().flatten());
        doubtful
    }

    /// Returns the partitions for which a follower knows a later leader epoch, or does not respond in time.
    async fn unconfirmed(&self, follower: i32, terms: &[Term]) -> Vec<TopicIdPartition> {
        let response =
            timeout(REQUEST_TIMEOUT, self.call(follower, terms)).await.ok().and_then(Result::ok).unwrap_or_default();
        // The follower compares the epochs first. It returns NOT_LEADER_OR_FOLLOWER only after that.
        let confirmations = [NotLeaderOrFollower.code(), UnknownLeaderEpoch.code()];
        let mut partition_responses = response.topics.iter().flat_map(|topic| &topic.partitions);
        let unconfirmed = terms
            .iter()
            .filter(|_| !partition_responses.next().is_some_and(|it| confirmations.contains(&it.error_code)));
        unconfirmed.map(|(partition, _)| partition.id()).collect()
    }

    /// The partition responses are in the order of `terms`.
    async fn call(&self, follower: i32, terms: &[Term]) -> io::Result<OffsetForLeaderEpochResponse> {
        let turns =
            Arc::clone(self.turns.lock().entry(follower).or_insert_with(|| Semaphore::new(IN_FLIGHT_MAX).into()));
        let _turn = turns.acquire().await.map_err(io::Error::other)?;

        let mut body = BytesMut::new();
        request(self.brokers.id, terms).encode(&mut body, VERSION).map_err(io::Error::other)?;
        let mut response = self.brokers.call(follower, ApiKey::OffsetForLeaderEpoch as i16, VERSION, &body).await?;
        OffsetForLeaderEpochResponse::decode(&mut response, VERSION).map_err(io::Error::other)
    }
}

fn request(sender: i32, terms: &[Term]) -> OffsetForLeaderEpochRequest {
    let partition_request = |(partition, leader_epoch): &Term| {
        OffsetForLeaderPartition::default()
            .with_partition(partition.topic_partition.partition)
            .with_current_leader_epoch(*leader_epoch)
            .with_leader_epoch(-1)
    };
    let topics = terms.chunk_by(|(one, _), (next, _)| one.topic_id == next.topic_id).map(|of_topic| {
        let name = StrBytes::from_string(of_topic[0].0.topic_partition.topic.to_string());
        OffsetForLeaderTopic::default()
            .with_topic(name.into())
            .with_partitions(of_topic.iter().map(partition_request).collect())
    });
    OffsetForLeaderEpochRequest::default().with_replica_id(sender.into()).with_topics(topics.collect())
}
