//! Finds the leader of Kafka's quorum, fetches the metadata from it, and publishes what is committed.

use std::{collections::BTreeMap, sync::Arc, sync::atomic::Ordering, time::Duration};

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeClusterRequest, FetchResponse, FetchSnapshotRequest,
        fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot},
    },
    protocol::StrBytes,
};
use milena_metadata::{MetadataDelta, kraft::Purpose};
use milena_net::kafka::Connection;
use milena_utils::Backoff;
use tokio::time::{Instant, sleep};

use super::{
    committed::{Committed, Snapshot},
    error::{FatalError, FetchError, RetriableError},
    link::{Address, Leader, Link, METADATA_TOPIC},
};
use crate::log::frame::LogId;

const LOG: &str = "org.apache.kafka.raft.KafkaRaftClient";
/// The maximum wait of a Fetch, as in Kafka's observers.
const WAIT_MS: i32 = 500;
const BYTES_MAX: i32 = 8 << 20;
/// The backoff before refetching uncommitted records, and before trying the next controller.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(200));
/// Time between warnings while no controller is active.
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// The `endpoint_type` of controllers in DescribeCluster.
const CONTROLLERS: i8 = 2;

/// Fetches the metadata log from Kafka's quorum.
pub(super) struct Follower {
    link: Arc<Link>,
    purpose: Purpose,
    log: Committed,
    /// The newest epoch of the quorum that a controller has named.
    leader_epoch: i32,
    connection: Option<(Address, Connection)>,
    /// The leader's address according to the last response.
    hint: Option<Address>,
    /// Counts the attempts without a hint.
    turn: usize,
    backoff: Backoff,
    last_leader_response: Instant,
}

impl Follower {
    pub(super) fn new(link: Arc<Link>, purpose: Purpose) -> Self {
        Self {
            link,
            purpose,
            log: Committed::new(purpose),
            leader_epoch: 0,
            connection: None,
            hint: None,
            turn: 0,
            backoff: BACKOFF,
            last_leader_response: Instant::now(),
        }
    }

    /// Fetches until the image has all that a leader has committed. Gives up after a registration timeout without a leader.
    pub(super) async fn catch_up(&mut self) -> Result<(), FatalError> {
        let mut warned_at = self.last_leader_response;
        let mut errors = BTreeMap::new();
        loop {
            let (address, fetched) = self.step().await;
            match fetched {
                Ok(high_watermark) => {
                    let end_offset = self.link.published.image().offset + 1;
                    if (1..=end_offset).contains(&high_watermark) {
                        return Ok(());
                    }
                }
                Err(FetchError::Fatal(error)) => return Err(error),
                Err(FetchError::Retriable(error)) => {
                    errors.insert(address, error);
                    let last_errors = describe(&errors);
                    if self.last_leader_response.elapsed() > self.link.config.registration_timeout {
                        return Err(FatalError::NoActiveController { last_errors });
                    }
                    self.warn(&mut warned_at, &last_errors);
                }
            }
        }
    }

    /// Fetches until the metadata cannot be used any more, and returns the reason.
    pub(super) async fn run(mut self) -> FatalError {
        let mut warned_at = self.last_leader_response;
        loop {
            let ((host, port), fetched) = self.step().await;
            match fetched {
                Ok(_) => {}
                Err(FetchError::Fatal(error)) => return error,
                Err(FetchError::Retriable(error)) => self.warn(&mut warned_at, &format!("{host}:{port}: {error}")),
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
        let fetched = self.fetch_from(&address, connection).await;

        if let Err(FetchError::Retriable(_)) = fetched {
            self.link.has_leader.store(false, Ordering::Relaxed);
            sleep(self.backoff.next_pause()).await;
        }
        (address, fetched)
    }

    /// Connects if there is no `connection`, and fetches. Keeps the connection only after a success.
    async fn fetch_from(&mut self, address: &Address, connection: Option<Connection>) -> Result<i64, FetchError> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => self.connect(address).await?,
        };
        let high_watermark = self.fetch(address, &mut connection).await?;

        self.hint = Some(address.clone());
        self.connection = Some((address.clone(), connection));
        Ok(high_watermark)
    }

    /// The leader if one was named, else the configured controllers and the voters of the log in turn.
    fn next_address(&mut self) -> Address {
        if let Some(hint) = self.hint.take() {
            return hint;
        }

        let config = &self.link.config;
        let configured = config.voters.iter().map(|voter| (voter.host.clone(), voter.port));
        let endpoints = self.log.voters().unwrap_or_default().iter().flat_map(|voter| &voter.endpoints);
        let logged = endpoints.filter(|it| it.0 == config.listener_name).map(|it| (it.1.clone(), it.2));
        let all: Vec<_> = configured.chain(config.bootstrap_servers.iter().cloned()).chain(logged).collect();
        self.turn += 1;
        all.get(self.turn % all.len().max(1)).cloned().unwrap_or_default()
    }

    /// A stalled controller must not keep this broker from finding the next leader within a session.
    fn request_timeout(&self) -> Duration {
        self.link.config.fetch_timeout + Duration::from_millis(WAIT_MS as u64)
    }

    async fn connect(&self, address: &Address) -> Result<Connection, FetchError> {
        // TLS and SASL take several round trips. The timeout grows while no controller responds, in case all of them
        // are slow.
        let timeout = (self.request_timeout() + self.last_leader_response.elapsed() / 4).min(WARN_INTERVAL);
        let connected = tokio::time::timeout(timeout, self.link.connect(address, timeout)).await;
        let mut connection = connected.map_err(|_| RetriableError::ConnectTimeout)??;
        if connection.milena_version() > 0 {
            return Err(FatalError::ControllersRunMilena.into());
        }

        if self.link.cluster_id.get().is_none() {
            let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
            let response = connection.call(&request, 1, timeout).await?;
            if response.error_code != 0 {
                return Err(RetriableError::DescribeCluster { error_code: response.error_code }.into());
            }
            self.link.cluster_id.get_or_init(|| response.cluster_id.to_string());
        }
        Ok(connection)
    }

    async fn fetch(&mut self, address: &Address, connection: &mut Connection) -> Result<i64, FetchError> {
        let position = (self.log.end_offset, self.log.epoch);
        let (mut request, version) = self.link.fetch(connection, self.leader_epoch, position, BYTES_MAX)?;
        // Other requests wait until a leader has responded, so the first fetch must return at once.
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
            return Err(FatalError::Diverged { offset: self.log.end_offset - 1 }.into());
        }
        if partition.snapshot_id.end_offset > self.log.end_offset {
            self.log = self.snapshot(connection, partition.snapshot_id.end_offset, partition.snapshot_id.epoch).await?;
        }
        let has_more = self.log.append(partition.records.as_deref().unwrap_or_default(), partition.high_watermark)?;
        self.publish()?;

        if self.log.end_offset > position.0 {
            self.backoff.reset();
        } else if has_more || partition.snapshot_id.end_offset >= 0 {
            sleep(self.backoff.next_pause()).await;
        }
        Ok(partition.high_watermark)
    }

    /// Handles a Fetch response with an error, and records the leader that it names.
    fn on_error_response(&mut self, response: &FetchResponse) -> FetchError {
        let partition = response.responses.first().and_then(|topic| topic.partitions.first());
        let (Some(partition), 0) = (partition, response.error_code) else {
            // Another cluster may have taken over an address, so this error is fatal only during startup.
            let is_startup = self.link.leader.borrow().is_none();
            if is_startup && response.error_code == ResponseError::InconsistentClusterId.code() {
                let cluster_id = self.link.cluster_id.get().cloned().unwrap_or_default();
                return FatalError::InconsistentClusterId { cluster_id }.into();
            }
            return RetriableError::Fetch { error_code: response.error_code }.into();
        };

        let id = partition.current_leader.leader_id.0;
        let epoch = partition.current_leader.leader_epoch;
        if epoch >= self.leader_epoch {
            self.leader_epoch = epoch;
            let configured = self.link.config.voters.iter().find(|voter| voter.node_id == id);
            let named = response.node_endpoints.iter().find(|node| node.node_id.0 == id);
            let named = named.and_then(|node| Some((node.host.to_string(), u16::try_from(node.port).ok()?)));
            self.hint = configured.map(|voter| (voter.host.clone(), voter.port)).or(named);
        }
        RetriableError::Fetch { error_code: partition.error_code }.into()
    }

    fn on_leader(&mut self, leader: Leader, connection: &Connection) {
        self.last_leader_response = Instant::now();
        if self.link.leader.borrow().as_ref() != Some(&leader) {
            let Leader { id, epoch, address: (host, port) } = &leader;
            tracing::info!(target: LOG, "Following Apache Kafka's controller {id} at {host}:{port} in epoch {epoch}");
            self.link.versions.lock().clone_from(connection.versions());
            self.link.leader.send_replace(Some(leader));
            self.backoff.reset();
        }
        self.link.has_leader.store(true, Ordering::Relaxed);
    }

    async fn snapshot(
        &mut self,
        connection: &mut Connection,
        end_offset: i64,
        epoch: i32,
    ) -> Result<Committed, FetchError> {
        let mut snapshot = Snapshot::new(self.purpose, end_offset, epoch);
        let mut position = 0;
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
            let partition = partition.ok_or(RetriableError::FetchSnapshot { error_code: response.error_code })?;
            if partition.error_code != 0 || partition.position != position || partition.unaligned_records.is_empty() {
                return Err(RetriableError::FetchSnapshot { error_code: partition.error_code }.into());
            }
            self.last_leader_response = Instant::now();

            snapshot.append(&partition.unaligned_records)?;
            position += partition.unaligned_records.len() as i64;
            if position >= partition.size {
                return Ok(snapshot.finish()?);
            }
        }
    }

    fn publish(&self) -> Result<(), FetchError> {
        let published = &self.link.published;
        let log = &self.log;
        let before = published.image();
        let Some(image) = log.image()?.filter(|image| image.offset > before.offset) else { return Ok(()) };

        *self.link.voters.lock() = log.voters().map(Vec::from);
        let delta = MetadataDelta::between(&before, &image);
        let id = LogId { term: log.epoch as u64, index: image.offset as u64 };
        published.publish(image, delta, id);
        Ok(())
    }
}

/// Lists the last error of each controller.
fn describe(errors: &BTreeMap<Address, RetriableError>) -> String {
    let all: Vec<_> = errors.iter().map(|((host, port), error)| format!("{host}:{port}: {error}")).collect();
    all.join("; ")
}
