//! Finds the leader of Kafka's quorum, fetches the metadata from it, and publishes what is committed.

use std::{sync::Arc, sync::atomic::Ordering, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeClusterRequest, FetchResponse, FetchSnapshotRequest,
        fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot},
    },
    protocol::StrBytes,
};
use milena_metadata::{
    MetadataDelta,
    kraft::{Purpose, ReplayError},
};
use milena_net::kafka::{Connection, RequestError};
use milena_protocol::errors;
use tokio::time::{Instant, sleep};

use super::{
    committed::{Committed, Snapshot},
    link::{Address, Leader, Link, METADATA_TOPIC},
};
use crate::log::frame::LogId;

const LOG: &str = "org.apache.kafka.raft.KafkaRaftClient";
/// As Kafka's own observers.
const WAIT_MS: i32 = 500;
const BYTES_MAX: i32 = 8 << 20;
/// The pauses before records are fetched again that were not committed, and before the next controller is asked.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Time between warnings while no controller is active.
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// The `endpoint_type` of controllers in DescribeCluster.
const CONTROLLERS: i8 = 2;

/// Why a fetch has brought nothing.
enum FetchError {
    /// Another controller may answer, or this one later.
    Retriable(String),
    /// The broker must not go on.
    Fatal(String),
}

impl From<RequestError> for FetchError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unsupported(reason) => {
                Self::Fatal(format!("{reason}. The controllers must run Apache Kafka 3.9 or newer"))
            }
            error => Self::Retriable(error.to_string()),
        }
    }
}

impl From<ReplayError> for FetchError {
    fn from(error: ReplayError) -> Self {
        Self::Fatal(match error {
            ReplayError::Corrupt(reason) => format!("Kafka's metadata log is corrupt: {reason}"),
            ReplayError::Unknown(_) => format!(
                "{error}. Run a newer Milena on this node, or give it to Apache Kafka with \"milena storage release\""
            ),
            ReplayError::Migrating => error.to_string(),
        })
    }
}

/// The fetches of the metadata.
pub(super) struct Follower {
    link: Arc<Link>,
    purpose: Purpose,
    log: Committed,
    /// The newest epoch of the quorum that a controller has named.
    leader_epoch: i32,
    connection: Option<(Address, Connection)>,
    /// Where the last controller has said that the leader is.
    hint: Option<Address>,
    /// Counts the attempts without a hint.
    turn: usize,
    pause: Duration,
    /// When a leader has last answered.
    last_leader_response: Instant,
}

impl Follower {
    pub(super) fn new(link: Arc<Link>, purpose: Purpose) -> Self {
        let (log, last_leader_response) = (Committed::new(purpose), Instant::now());
        Self {
            link,
            purpose,
            log,
            leader_epoch: 0,
            connection: None,
            hint: None,
            turn: 0,
            pause: PAUSE_MIN,
            last_leader_response,
        }
    }

    /// Fetches until the image has all that a leader has committed. Gives up after a registration timeout without a leader.
    pub(super) async fn catch_up(&mut self) -> Result<(), String> {
        let (mut warned_at, mut reasons) = (self.last_leader_response, std::collections::BTreeMap::new());
        loop {
            match self.step().await {
                (_, Ok(high_watermark)) if (1..=self.link.published.image().offset + 1).contains(&high_watermark) => {
                    return Ok(());
                }
                (_, Ok(_)) => {}
                (_, Err(FetchError::Fatal(reason))) => return Err(reason),
                (address, Err(FetchError::Retriable(reason))) => {
                    reasons.insert(address, reason);
                    let all: Vec<_> = reasons.iter().map(|((host, port), it)| format!("{host}:{port}: {it}")).collect();
                    if self.last_leader_response.elapsed() > self.link.config.registration_timeout {
                        return Err(format!("no active controller has responded ({})", all.join("; ")));
                    }
                    self.warn(&mut warned_at, &all.join("; "));
                }
            }
        }
    }

    /// Fetches until the metadata cannot be used any more, and returns the reason.
    pub(super) async fn run(mut self) -> String {
        let mut warned_at = self.last_leader_response;
        loop {
            match self.step().await {
                (_, Ok(_)) => {}
                (_, Err(FetchError::Fatal(reason))) => return reason,
                ((host, port), Err(FetchError::Retriable(reason))) => {
                    self.warn(&mut warned_at, &format!("{host}:{port}: {reason}"));
                }
            }
        }
    }

    fn warn(&self, warned_at: &mut Instant, reason: &str) {
        if self.last_leader_response.max(*warned_at).elapsed() > WARN_INTERVAL {
            *warned_at = Instant::now();
            tracing::warn!(
                target: LOG,
                "No active Apache Kafka controller has responded for {} seconds, so this broker gets no new metadata. \
                 Check the controllers and the network. Last error: {reason}",
                self.last_leader_response.elapsed().as_secs()
            );
        }
    }

    /// One fetch, from the last leader or from the next controller. Returns the leader's high watermark.
    async fn step(&mut self) -> (Address, Result<i64, FetchError>) {
        let (address, connection) = match self.connection.take().filter(|(_, connection)| connection.is_usable()) {
            Some((address, connection)) => (address, Some(connection)),
            None => (self.next_address(), None),
        };
        let fetched = async {
            let mut connection = match connection {
                Some(connection) => connection,
                None => self.connect(&address).await?,
            };
            let high_watermark = self.fetch(&address, &mut connection).await?;
            (self.hint, self.connection) = (Some(address.clone()), Some((address.clone(), connection)));
            Ok(high_watermark)
        };
        let fetched = fetched.await;

        if let Err(FetchError::Retriable(_)) = fetched {
            self.link.has_leader.store(false, Ordering::Relaxed);
            self.pause().await;
        }
        (address, fetched)
    }

    async fn pause(&mut self) {
        sleep(self.pause).await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
    }

    /// The leader if one was named, else the configured controllers and the voters of the log in turn.
    fn next_address(&mut self) -> Address {
        self.hint.take().unwrap_or_else(|| {
            let config = &self.link.config;
            let configured = config.voters.iter().map(|voter| (voter.host.clone(), voter.port));
            let endpoints = self.log.voters().unwrap_or_default().iter().flat_map(|voter| &voter.endpoints);
            let logged = endpoints.filter(|it| it.0 == config.listener_name).map(|it| (it.1.clone(), it.2));
            let all: Vec<_> = configured.chain(config.bootstrap_servers.iter().cloned()).chain(logged).collect();
            self.turn += 1;
            all.get(self.turn % all.len().max(1)).cloned().unwrap_or_default()
        })
    }

    /// A controller that stands still must not keep this broker from finding its successor within a session.
    fn request_timeout(&self) -> Duration {
        self.link.config.fetch_timeout + Duration::from_millis(WAIT_MS as u64)
    }

    async fn connect(&self, address: &Address) -> Result<Connection, FetchError> {
        // TLS and a login take several round trips. The time grows while no controller answers, in case all of them are slow.
        let timeout = (self.request_timeout() + self.last_leader_response.elapsed() / 4).min(WARN_INTERVAL);
        let connected = tokio::time::timeout(timeout, self.link.connect(address, timeout)).await;
        let mut connection = connected.map_err(|_| FetchError::Retriable("the connection timed out".to_owned()))??;
        if connection.milena_version() > 0 {
            let reason = "the controllers run Milena, not Apache Kafka. Remove adoption.join from the configuration";
            return Err(FetchError::Fatal(reason.to_owned()));
        }

        if self.link.cluster_id.get().is_none() {
            let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
            let response = connection.call(&request, 1, timeout).await?;
            if response.error_code != 0 {
                let error = errors::name(response.error_code);
                return Err(FetchError::Retriable(format!(
                    "the controller does not tell its cluster id ({error}). Format the log dirs with that id first"
                )));
            }
            self.link.cluster_id.get_or_init(|| response.cluster_id.to_string());
        }
        Ok(connection)
    }

    async fn fetch(&mut self, address: &Address, connection: &mut Connection) -> Result<i64, FetchError> {
        let position = (self.log.end_offset, self.log.epoch);
        let (mut request, version) = self.link.fetch(connection, self.leader_epoch, position, BYTES_MAX)?;
        // Requests wait for the first response of a leader.
        request.max_wait_ms = if self.link.has_leader.load(Ordering::Relaxed) { WAIT_MS } else { 0 };
        let response = connection.call(&request, version, self.request_timeout()).await?;

        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        let Some(partition) = partition.filter(|partition| response.error_code == 0 && partition.error_code == 0)
        else {
            return Err(self.on_error_response(&response));
        };
        let leader =
            Leader { id: partition.current_leader.leader_id.0, epoch: self.leader_epoch, address: address.clone() };
        self.on_leader(leader, connection);

        if partition.diverging_epoch.end_offset >= 0 {
            return Err(FetchError::Fatal(format!(
                "Kafka's controllers no longer have the metadata at offset {} that this broker has acted on. They \
                 were probably restored from a backup. Restart this broker",
                self.log.end_offset - 1
            )));
        }
        if partition.snapshot_id.end_offset > self.log.end_offset {
            self.log = self.snapshot(connection, partition.snapshot_id.end_offset, partition.snapshot_id.epoch).await?;
        }
        let has_more = self.log.append(partition.records.as_deref().unwrap_or_default(), partition.high_watermark)?;
        self.publish()?;

        if self.log.end_offset > position.0 {
            self.pause = PAUSE_MIN;
        } else if has_more || partition.snapshot_id.end_offset >= 0 {
            self.pause().await;
        }
        Ok(partition.high_watermark)
    }

    /// Notes what a controller that does not serve the fetch says about the leader.
    fn on_error_response(&mut self, response: &FetchResponse) -> FetchError {
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        let Some(partition) = partition.filter(|_| response.error_code == 0) else {
            // An address may have passed to another cluster, so only a start gives up.
            let is_start = self.link.leader.borrow().is_none();
            return match ResponseError::try_from_code(response.error_code) {
                Some(ResponseError::InconsistentClusterId) if is_start => FetchError::Fatal(format!(
                    "its controllers belong to another cluster than {}, which this node's log dirs or CLUSTER_ID name",
                    self.link.cluster_id.get().map_or("", String::as_str)
                )),
                _ => FetchError::Retriable(errors::name(response.error_code).to_owned()),
            };
        };

        let (id, epoch) = (partition.current_leader.leader_id.0, partition.current_leader.leader_epoch);
        if epoch >= self.leader_epoch {
            self.leader_epoch = epoch;
            let configured = self.link.config.voters.iter().find(|voter| voter.node_id == id);
            let named = response.node_endpoints.iter().find(|node| node.node_id.0 == id);
            let named = named.and_then(|node| Some((node.host.to_string(), u16::try_from(node.port).ok()?)));
            self.hint = configured.map(|voter| (voter.host.clone(), voter.port)).or(named);
        }
        FetchError::Retriable(errors::name(partition.error_code).to_owned())
    }

    fn on_leader(&mut self, leader: Leader, connection: &Connection) {
        self.last_leader_response = Instant::now();
        if self.link.leader.borrow().as_ref() != Some(&leader) {
            let Leader { id, epoch, address: (host, port) } = &leader;
            tracing::info!(target: LOG, "Following Apache Kafka's controller {id} at {host}:{port} in epoch {epoch}");
            self.link.versions.lock().clone_from(connection.versions());
            self.link.leader.send_replace(Some(leader));
            self.pause = PAUSE_MIN;
        }
        self.link.has_leader.store(true, Ordering::Relaxed);
    }

    async fn snapshot(
        &mut self,
        connection: &mut Connection,
        end_offset: i64,
        epoch: i32,
    ) -> Result<Committed, FetchError> {
        let (mut snapshot, mut position) = (Snapshot::new(self.purpose, end_offset, epoch), 0);
        loop {
            let wanted = PartitionSnapshot::default()
                .with_current_leader_epoch(self.leader_epoch)
                .with_snapshot_id(SnapshotId::default().with_end_offset(end_offset).with_epoch(epoch))
                .with_position(position);
            let name = StrBytes::from_static_str(METADATA_TOPIC).into();
            let request = FetchSnapshotRequest::default()
                .with_cluster_id(self.link.cluster_id.get().cloned().map(StrBytes::from_string))
                .with_max_bytes(BYTES_MAX)
                .with_topics(vec![TopicSnapshot::default().with_name(name).with_partitions(vec![wanted])]);
            let response = connection.call(&request, 0, self.request_timeout()).await?;

            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            let error = errors::name(partition.map_or(response.error_code, |partition| partition.error_code));
            let partition = partition.filter(|partition| {
                partition.error_code == 0 && partition.position == position && !partition.unaligned_records.is_empty()
            });
            let partition =
                partition.ok_or_else(|| FetchError::Retriable(format!("the snapshot cannot be fetched: {error}")))?;
            self.last_leader_response = Instant::now();

            snapshot.append(&partition.unaligned_records)?;
            position += partition.unaligned_records.len() as i64;
            if position >= partition.size {
                return Ok(snapshot.finish()?);
            }
        }
    }

    fn publish(&self) -> Result<(), FetchError> {
        let (published, log) = (&self.link.published, &self.log);
        let before = published.image();
        let Some(image) = log.image()?.filter(|image| image.offset > before.offset) else { return Ok(()) };

        *self.link.voters.lock() = log.voters().map(Vec::from);
        let (delta, id) =
            (MetadataDelta::between(&before, &image), LogId { term: log.epoch as u64, index: image.offset as u64 });
        published.publish(image, delta, id);
        Ok(())
    }
}
