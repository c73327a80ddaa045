//! Connects a broker to the source of a mirror, as a client with the mirror's own credentials.
//!
//! Every new connection checks the cluster's id, and the broker's id if it is meant for one broker. A connection is replaced
//! before its SASL session ends. `keys` reads the configuration, and `error` explains failures.
//!
//! Absent: retries, and tasks. A caller retries after its own backoff.

mod error;
mod keys;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use milena_metadata::mirror::MirrorConfig;
use milena_mirror::api;
use milena_mirror::gap::LocalStarts;
use milena_net::address::Address;
use milena_net::kafka::{Connection, RequestError};
use milena_protocol::api::API_VERSIONS;
use milena_replica::env::{self, Threads};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub(crate) use error::SourceError;

use crate::node::Node;
use error::{Peer, Step};
use keys::{Access, Keys};

/// Maximum idle connections to one broker.
const IDLE_MAX: usize = 4;
/// How long requests for any broker go to the same one. A broker that is cut off from its controller has old metadata.
const ANY_BROKER_FOR: Duration = Duration::from_secs(30);
/// How many known brokers are tried before `bootstrap.servers`.
const KNOWN_TRIED: usize = 4;
/// How long to wait for one address before the next one is tried in parallel.
const HEAD_START: Duration = Duration::from_secs(1);
/// The version of ApiVersions that names the expected broker (KIP-1242).
const IDENTITY_VERSION: i16 = 5;
/// The first `milena.version` with ClusterMirrors.
const MIRRORS_VERSION: i16 = 4;
/// Maximum size of the source's description of its mirrors.
const MIRRORS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum objects in that description. An empty one takes two bytes, and a hundred times as much memory.
const MIRRORS_OBJECTS_MAX: usize = 500_000;

/// The other cluster of a mirror. Clones share their connections.
#[derive(Clone)]
pub(crate) struct Source(Arc<Shared>);

struct Shared {
    keys: Keys,
    /// The id that every broker must have. Without a given one, the first response sets it.
    cluster_id: OnceLock<Arc<str>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until the keys have been read.
    access: Option<Arc<Access>>,
    brokers: BTreeMap<i32, Address>,
    /// By broker. `None` has the connections for any broker.
    idle: BTreeMap<Option<i32>, Vec<OpenConnection>>,
    /// Rotates the addresses for any broker.
    turn: usize,
}

/// A connection that has passed its checks.
#[derive(Debug)]
struct OpenConnection {
    connection: Connection,
    peer: Peer,
    /// `request.timeout.ms`
    request_timeout: Duration,
    opened_at: Instant,
}

/// A dedicated connection to one broker. It reconnects after an error, a cancelled call or the end of its SASL session.
#[derive(Debug)]
pub(crate) struct SourceConnection {
    source: Source,
    broker: i32,
    open: OpenConnection,
    /// Whether the last request got no response.
    is_response_missing: bool,
}

impl Source {
    /// The first request reads the keys, and the files and references that they name. If that fails, the next one tries again.
    pub(crate) fn new(node: &Node, mirror: &str, config: &MirrorConfig, cluster_id: Option<Arc<str>>) -> Self {
        Self::with_keys(Keys::new(&node.config, mirror, config), cluster_id)
    }

    fn with_keys(keys: Keys, cluster_id: Option<Arc<str>>) -> Self {
        let cluster_id = cluster_id.map_or_else(OnceLock::new, OnceLock::from);
        Self(Arc::new(Shared { keys, cluster_id, state: Mutex::default() }))
    }

    /// Requests the brokers, and these topics or all. Creates no topic. The response always has the cluster id.
    pub(crate) async fn metadata(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, SourceError> {
        let mut open = self.connect_to_any().await?;
        let response = self.load_metadata(&mut open, topics, Step::Request).await?;
        self.keep(None, open);
        Ok(response)
    }

    /// Sends a request to one broker, or to any. `make` gets the highest version that both sides support.
    pub(crate) async fn call<R: Request>(
        &self,
        broker: Option<i32>,
        make: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, SourceError> {
        self.call_up_to(broker, i16::MAX, make).await
    }

    /// As [`Self::call`], with no version above `highest`.
    pub(crate) async fn call_up_to<R: Request>(
        &self,
        broker: Option<i32>,
        highest: i16,
        make: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, SourceError> {
        let mut open = match broker {
            None => self.connect_to_any().await?,
            Some(id) => self.connect_to(id).await?,
        };
        let response = match open.connection.version::<R>(highest) {
            Ok(version) => open.connection.call(&make(version), version, open.request_timeout).await,
            Err(error) => Err(error),
        };

        let response = response.map_err(|error| open.peer.failed(Step::Request, &error));
        if response.as_ref().err().is_none_or(SourceError::is_unsupported) {
            self.keep(broker, open);
        }
        response
    }

    /// A connection that only its caller uses.
    pub(crate) async fn connect(&self, broker: i32) -> Result<SourceConnection, SourceError> {
        Ok(SourceConnection {
            source: self.clone(),
            broker,
            open: self.connect_to(broker).await?,
            is_response_missing: false,
        })
    }

    /// The mirrors of the source, as any of its brokers describes them. Only a Milena cluster has mirrors.
    pub(crate) async fn mirrors(&self) -> Result<Vec<api::Mirror>, SourceError> {
        let mut open = self.connect_to_any().await?;
        let mut mirrors = Vec::new();
        if open.connection.milena_version() >= MIRRORS_VERSION {
            let request = api::Request::DescribeClusterMirrors { mirror: None };
            let body = serde_json::to_vec(&request).expect("a request has only strings as keys");
            let response = open.connection.call_encoded(api::KEY, 0, &body, open.request_timeout).await;
            let response = response.map_err(|error| open.peer.failed(Step::Request, &error))?;
            mirrors = described_mirrors(&response).map_err(|reason| open.peer.refused(&reason))?;
        }
        self.keep(None, open);
        Ok(mirrors)
    }

    /// A connection to the first broker that accepts one.
    async fn connect_to_any(&self) -> Result<OpenConnection, SourceError> {
        if let Some(open) = self.take(None) {
            return Ok(open);
        }
        let access = self.access().await?;
        let mut peers = self.next_peers(&access.bootstrap).into_iter();
        let (mut attempts, mut failures) = (FuturesUnordered::new(), Vec::new());
        loop {
            if let Some(peer) = peers.next() {
                attempts.push(self.open(&access, peer));
            }
            match timeout(HEAD_START, attempts.next()).await {
                Ok(Some(Ok(open))) => return Ok(open),
                Ok(Some(Err(failure))) => failures.push(failure),
                Ok(None) => break,
                Err(_) => {}
            }
        }

        let failure = failures.into_iter().min().expect("bootstrap.servers has an address");
        Err(self.read_again_after(failure))
    }

    /// A connection to this broker.
    async fn connect_to(&self, broker: i32) -> Result<OpenConnection, SourceError> {
        if let Some(open) = self.take(Some(broker)) {
            return Ok(open);
        }
        if self.address_of(broker).is_none() {
            self.metadata(Some(&[])).await?;
        }
        let address = self.address_of(broker).ok_or_else(|| SourceError::absent(broker))?;

        let access = self.access().await?;
        match Box::pin(self.open(&access, Peer { broker: Some(broker), address })).await {
            Ok(open) => Ok(open),
            Err(failure) => {
                // The broker may come back at another address.
                self.0.state.lock().brokers.remove(&broker);
                Err(self.read_again_after(failure))
            }
        }
    }

    async fn open(&self, access: &Access, peer: Peer) -> Result<OpenConnection, SourceError> {
        let Access { connector, client_id, request_timeout, .. } = access;
        let greeting = Step::Greeting { has_tls: connector.tls.is_some() };
        let stream = connector.open(&peer.address.host, peer.address.port).await;
        let stream = stream.map_err(|error| peer.failed(greeting, &RequestError::Broken(error)))?;
        let connection = Connection::start(stream, client_id, *request_timeout).await;
        let connection = connection.map_err(|error| peer.failed(greeting, &error))?;

        let mut open =
            OpenConnection { connection, peer, request_timeout: *request_timeout, opened_at: Instant::now() };
        let first = if connector.sasl.is_some() { Step::Request } else { Step::FirstWithoutSasl };
        let metadata = self.load_metadata(&mut open, Some(&[]), first).await?;
        if let Some(broker) = open.peer.broker {
            open.check_broker(broker, &metadata).await?;
        }
        Ok(open)
    }

    /// Asks for metadata, checks the cluster's id, and remembers the brokers.
    async fn load_metadata(
        &self,
        open: &mut OpenConnection,
        topics: Option<&[&str]>,
        step: Step,
    ) -> Result<MetadataResponse, SourceError> {
        let version = open.connection.version::<MetadataRequest>(i16::MAX);
        let version = version.map_err(|_| open.peer.of_controller())?;
        // Before this version, asking for a topic may create it.
        if version < 4 {
            return Err(open.peer.refused("is too old: a source must be Kafka 2.8 or newer"));
        }
        let response = open.connection.call(&metadata_request(topics), version, open.request_timeout).await;
        let response = response.map_err(|error| open.peer.failed(step, &error))?;

        let found = response.cluster_id.as_deref().filter(|id| !id.is_empty());
        let found = found.ok_or_else(|| open.peer.refused("returned no cluster id: check bootstrap.servers"))?;
        let expected = self.0.cluster_id.get_or_init(|| found.into());
        if **expected != *found {
            return Err(open.peer.of_other_cluster(found, expected));
        }

        let brokers = brokers_of(&response);
        let mut state = self.0.state.lock();
        state.idle.retain(|broker, _| broker.is_none_or(|id| brokers.contains_key(&id)));
        state.brokers = brokers;
        Ok(response)
    }

    /// Reads the keys unless that has been done. Reading a keystore takes long.
    async fn access(&self) -> Result<Arc<Access>, SourceError> {
        let known = self.0.state.lock().access.clone();
        if let Some(access) = known {
            return Ok(access);
        }
        let (keys, broker) = (self.0.keys.clone(), self.0.keys.broker);
        static READERS: LazyLock<Threads> = LazyLock::new(|| Threads::new(4));
        let access = env::spawn_blocking(READERS.permit().await, move || keys.read())
            .await
            .unwrap_or_else(|error| Err(error.to_string()));
        let unusable = |reason: String| format!("broker {broker} cannot use the mirror's configuration: {reason}");
        let access = Arc::new(access.map_err(unusable).map_err(SourceError::of_keys)?);
        self.0.state.lock().access = Some(Arc::clone(&access));
        Ok(access)
    }

    /// After a rejection, the next connection resolves the config provider references again, because their secrets may
    /// have changed.
    fn read_again_after(&self, failure: SourceError) -> SourceError {
        if failure.is_refusal() && self.0.keys.has_references() {
            self.0.state.lock().access = None;
        }
        failure
    }

    fn address_of(&self, broker: i32) -> Option<Address> {
        self.0.state.lock().brokers.get(&broker).cloned()
    }

    /// The addresses to try for any broker. Each call begins with other ones.
    fn next_peers(&self, bootstrap: &[Address]) -> Vec<Peer> {
        let mut state = self.0.state.lock();
        let turn = state.turn;
        state.turn = turn.wrapping_add(1);

        let known = state.brokers.iter().map(|(id, address)| Peer { broker: Some(*id), address: address.clone() });
        let bootstrap = bootstrap.iter().map(|address| Peer { broker: None, address: address.clone() });
        let rotated = |mut peers: Vec<Peer>| {
            let first = turn % peers.len().max(1);
            peers.rotate_left(first);
            peers.into_iter()
        };
        rotated(known.collect()).take(KNOWN_TRIED).chain(rotated(bootstrap.collect())).collect()
    }

    fn take(&self, broker: Option<i32>) -> Option<OpenConnection> {
        let mut state = self.0.state.lock();
        let idle = state.idle.get_mut(&broker)?;
        let is_wanted = |open: &OpenConnection| broker.is_some() || open.opened_at.elapsed() < ANY_BROKER_FOR;
        idle.retain_mut(|open| is_wanted(open) && open.connection.is_ready());
        idle.pop()
    }

    fn keep(&self, broker: Option<i32>, open: OpenConnection) {
        let mut state = self.0.state.lock();
        let idle = state.idle.entry(broker).or_default();
        if idle.len() < IDLE_MAX {
            idle.push(open);
        }
    }
}

impl std::fmt::Debug for Source {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Source").field("cluster_id", &self.0.cluster_id.get()).finish_non_exhaustive()
    }
}

impl OpenConnection {
    /// Fails if the peer is another broker of the cluster. A broker before Kafka 4.4 cannot confirm its id, so its
    /// Metadata must list the peer's address for `broker`.
    async fn check_broker(&mut self, broker: i32, metadata: &MetadataResponse) -> Result<(), SourceError> {
        if !self.connection.serves(API_VERSIONS, IDENTITY_VERSION) {
            let is_there = brokers_of(metadata).get(&broker) == Some(&self.peer.address);
            return if is_there { Ok(()) } else { Err(SourceError::absent(broker)) };
        }

        let expected = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("milena"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
            .with_cluster_id(metadata.cluster_id.clone())
            .with_node_id(broker);
        let response = self.connection.call(&expected, IDENTITY_VERSION, self.request_timeout).await;
        let response = response.map_err(|error| self.peer.failed(Step::Request, &error))?;
        if response.error_code == ResponseError::RebootstrapRequired.code() {
            return Err(self.peer.refused(
                "has a different node id than the source's metadata lists for that address: check \
                 advertised.listeners of the source",
            ));
        }
        Ok(())
    }
}

impl SourceConnection {
    /// The highest version of a request that both sides support.
    pub(crate) fn version<R: Request>(&self) -> Result<i16, SourceError> {
        self.open.connection.version::<R>(i16::MAX).map_err(|error| self.open.peer.failed(Step::Request, &error))
    }

    /// How to learn this broker's local log start offsets.
    pub(crate) fn local_starts(&self) -> LocalStarts {
        LocalStarts::of(self.open.connection.versions())
    }

    /// Sends a request and waits for the response. The timeout restarts whenever bytes arrive.
    pub(crate) async fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, SourceError> {
        if self.is_response_missing || !self.open.connection.is_ready() {
            self.open = self.source.connect_to(self.broker).await?;
        }
        self.is_response_missing = true;
        let response = self.open.connection.call(request, version, self.open.request_timeout).await;
        self.is_response_missing = response.is_err();
        response.map_err(|error| self.open.peer.failed(Step::Request, &error))
    }
}

fn metadata_request(topics: Option<&[&str]>) -> MetadataRequest {
    let topic = |name: &&str| {
        MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string((*name).to_owned()))))
    };
    let topics = topics.map(|names| names.iter().map(topic).collect());
    MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(false)
}

fn brokers_of(metadata: &MetadataResponse) -> BTreeMap<i32, Address> {
    let brokers = metadata.brokers.iter().filter_map(|broker| {
        Some((broker.node_id.0, Address { host: broker.host.to_string(), port: broker.port.try_into().ok()? }))
    });
    brokers.collect()
}

/// Reads the response to `DescribeClusterMirrors`.
fn described_mirrors(response: &[u8]) -> Result<Vec<api::Mirror>, String> {
    let unreadable = || "returned an unreadable description of its mirrors".to_owned();
    let (code, json) = response.split_first_chunk().ok_or_else(unreadable)?;
    let code = i16::from_be_bytes(*code);
    if code != 0 {
        let name = milena_protocol::errors::name(code);
        return Err(format!(
            "did not describe its mirrors ({name}): the mirror's user needs the Describe permission on the cluster"
        ));
    }

    if json.len() > MIRRORS_BYTES_MAX || json.split(|byte| *byte == b'{').count() > MIRRORS_OBJECTS_MAX {
        return Err("returned a description of its mirrors that is too large".to_owned());
    }
    serde_json::from_slice::<api::Response>(json).map(|response| response.mirrors).map_err(|_| unreadable())
}
