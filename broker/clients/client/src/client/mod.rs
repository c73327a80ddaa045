//! A client for the requests of administrators, with the retries and timeouts of Kafka's `KafkaAdminClient`.
//!
//! [`Client::operation`] retries an operation until it succeeds, fails with a fatal error or times out. Within it,
//! [`Client::call`] sends single requests to the node that [`To`] names. Nodes, the controller, coordinators and
//! partition leaders are looked up when they are needed, and again after an error that says that they have changed.
//!
//! Both are generic, and have many callers. Their work is therefore in functions that return a `BoxFuture`, which are
//! compiled once, in this crate.

mod address;
mod connection;
mod error;
mod link;
mod own;
mod partitions;
mod restores;
mod security;
mod settings;
mod topics;

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::{
    messages::{
        ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest, MetadataRequest,
        MetadataResponse, metadata_request::MetadataRequestTopic, metadata_response::MetadataResponsePartition,
    },
    protocol::{Request, StrBytes},
};
use milena_net::kafka::{self, RequestError};
use milena_utils::Backoff;
use tokio::time::{Instant, sleep, timeout_at};

pub use address::{Address, addresses};
pub use error::{Error, Outcome, check};
pub use kafka_protocol::ResponseError;
pub use partitions::{Isolation, ListedOffset, OffsetQuery, TopicPartition, by_topic, timestamp};
pub use settings::Settings;
pub use topics::{Leader, Topic, Topics};

pub(crate) use error::check_text;
pub(crate) use link::Link;
pub(crate) use own::{OwnRequest, decode_json};
pub(crate) use partitions::{Offsets, indexes_by_topic, settle};

use connection::{Connection, failed};

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// `node.id`
    pub id: i32,
    /// The advertised address.
    pub address: Address,
    /// `broker.rack`
    pub rack: Option<String>,
}

/// The destination of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum To {
    /// Any node.
    Any,
    /// The controller, or the node that brokers report as the controller.
    Controller,
    Node(i32),
}

/// The key type of FindCoordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coordinated {
    /// A consumer group.
    Group = 0,
    /// A transactional id.
    Transaction = 1,
}

/// The kind of the bootstrap servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Servers {
    /// `--bootstrap-server`
    Brokers = 1,
    /// `--bootstrap-controller`
    Controllers = 2,
}

/// A client of one cluster. It opens connections when it needs them.
#[derive(Debug)]
pub struct Client {
    settings: Settings,
    bootstrap: Vec<Address>,
    /// The ZooKeeper ensemble that knows the bootstrap servers.
    ensemble: Option<String>,
    servers: Servers,
    cluster: Option<Cluster>,
    connections: BTreeMap<Address, Connection>,
    /// Shows a warning to the user, for example about a server that cannot be reached.
    warn: fn(&str),
    last_warning: String,
}

/// The cluster as a server has described it.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// `cluster.id`
    pub id: Option<String>,
    /// The controller, if there is one.
    pub controller: Option<i32>,
    /// All running nodes, by id.
    pub nodes: BTreeMap<i32, Node>,
}

impl Client {
    /// Creates a client without connections. It calls `warn` with one line of text, for example if no server can be
    /// reached.
    pub fn new(settings: Settings, bootstrap: Vec<Address>, servers: Servers, warn: fn(&str)) -> Self {
        Self {
            settings,
            bootstrap,
            ensemble: None,
            servers,
            cluster: None,
            connections: BTreeMap::new(),
            warn,
            last_warning: String::new(),
        }
    }

    /// Creates a client that reads the list of brokers from a ZooKeeper ensemble before its first request.
    pub fn through_zookeeper(settings: Settings, connect_string: &str, warn: fn(&str)) -> Self {
        Self { ensemble: Some(connect_string.to_owned()), ..Self::new(settings, Vec::new(), Servers::Brokers, warn) }
    }

    /// Another client of the same cluster, without connections.
    #[must_use]
    pub fn fork(&self) -> Self {
        let fork = Self::new(self.settings.clone(), self.bootstrap.clone(), self.servers, self.warn);
        Self { ensemble: self.ensemble.clone(), ..fork }
    }

    /// As [`Client::fork`], but the new client knows the nodes already, so it connects only to those that it calls.
    #[must_use]
    pub fn fork_with_nodes(&self) -> Self {
        Self { cluster: self.cluster.clone(), ..self.fork() }
    }

    /// The kind of the bootstrap servers.
    pub fn servers(&self) -> Servers {
        self.servers
    }

    /// The destination of a request that any broker serves, but only the active one among controllers.
    pub(crate) fn any_active(&self) -> To {
        if self.servers == Servers::Controllers { To::Controller } else { To::Any }
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The pauses between attempts.
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.settings.retry_backoff, self.settings.retry_backoff_max)
    }

    /// Tells the user why the tool waits, unless the last warning said the same.
    pub(crate) fn warn_once(&mut self, line: &str) {
        if self.last_warning != line {
            (self.warn)(line);
            line.clone_into(&mut self.last_warning);
        }
    }

    /// Gets a token from the identity provider, if the settings name one. Otherwise the first request gets it.
    ///
    /// # Errors
    /// The provider refuses, or does not respond within `sasl.login.retry.backoff.max.ms`.
    pub async fn log_in(&self) -> Result<(), Error> {
        self.settings.connector.log_in().await.map_err(|error| security::connection_error("The login failed", &error))
    }

    /// Sets the timeout of all later operations.
    pub fn set_operation_timeout(&mut self, milliseconds: u64) {
        self.settings.operation_timeout = Duration::from_millis(milliseconds);
    }

    /// Retries `attempt` after each retriable error, with exponential backoff, until `default.api.timeout.ms` expires.
    ///
    /// # Errors
    /// The last error; `TimeoutException` with Kafka's message if no node responded in time.
    pub async fn operation<T>(
        &mut self,
        name: &str,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let give_up = Instant::now() + self.settings.operation_timeout;
        let mut backoff = self.backoff();
        loop {
            match timeout_at(give_up, attempt(self)).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(error)) => self.pause_after(error, name, give_up, &mut backoff).await?,
                Err(_) => return Err(timed_out(name)),
            }
        }
    }

    /// Waits before the next attempt of an operation. Returns an error if the operation must not be retried.
    fn pause_after<'a>(
        &'a mut self,
        error: Error,
        name: &'a str,
        give_up: Instant,
        backoff: &'a mut Backoff,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !error.is_retriable {
                return Err(error);
            }
            if error.code.is_none() {
                self.warn_once(&error.message);
            }
            let pause = backoff.next_pause();
            if Instant::now() + pause >= give_up {
                return Err(if error.code.is_none() { timed_out(name) } else { error });
            }

            sleep(pause).await;
            self.cluster = None;
            Ok(())
        })
    }

    /// Sends one request and returns its response. `request` builds it for the newest version that both sides support.
    ///
    /// # Errors
    /// The node cannot be reached, does not respond within `request.timeout.ms` or does not support the request.
    pub async fn call<R: Request>(&mut self, to: To, request: impl FnOnce(i16) -> R) -> Result<R::Response, Error> {
        self.call_up_to(to, kafka::highest_version::<R>(), request).await
    }

    /// Like [`Client::call`], but uses no version above `newest`.
    ///
    /// # Errors
    /// Those of [`Client::call`].
    pub async fn call_up_to<R: Request>(
        &mut self,
        to: To,
        newest: i16,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, Error> {
        let (address, version) = self.choose(to, R::KEY, R::VERSIONS.min..=newest).await?;
        let mut body = Vec::new();
        request(version)
            .encode(&mut body, version)
            .map_err(|error| failed(RequestError::Unsupported(error.to_string())))?;
        kafka::decode::<R>(self.exchange(address, R::KEY, version, body).await?, version).map_err(failed)
    }

    /// Connects to the node that `to` names. Returns its address, and the newest of the `known` versions that it
    /// supports.
    fn choose(&mut self, to: To, key: i16, known: RangeInclusive<i16>) -> BoxFuture<'_, Result<(Address, i16), Error>> {
        Box::pin(async move {
            let (address, connection) = self.connection(to).await?;
            let version = connection.version_of(key, known);
            self.connections.insert(address.clone(), connection);
            Ok((address, version?))
        })
    }

    fn exchange(
        &mut self,
        address: Address,
        key: i16,
        version: i16,
        body: Vec<u8>,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let (address, mut connection) = self.connection_to(&address).await?;
            let response = connection.call_encoded(key, version, &body, self.settings.request_timeout).await;
            // A retriable error may have interrupted a response, so the connection is then dropped.
            if response.as_ref().err().is_none_or(|error| !error.is_retriable) {
                self.connections.insert(address, connection);
            }
            response
        })
    }

    /// The versions and features that a node serves.
    ///
    /// # Errors
    /// The node cannot be reached or does not respond.
    pub async fn api_versions(&mut self, to: To) -> Result<ApiVersionsResponse, Error> {
        let (address, mut connection) = self.connection(to).await?;
        let response = connection.api_versions(self.settings.request_timeout).await?;
        self.connections.insert(address, connection);
        check(response.error_code, None)?;
        Ok(response)
    }

    /// The cluster's nodes. They are cached until the next retry or the next call of [`Client::topics`].
    ///
    /// # Errors
    /// No server responds.
    pub async fn cluster(&mut self) -> Result<&Cluster, Error> {
        if self.cluster.is_none() {
            let cluster = match self.servers {
                Servers::Brokers => cluster_of(&self.metadata(Some(&[])).await?),
                Servers::Controllers => {
                    let response = self.describe_cluster(false).await?;
                    let nodes =
                        response.brokers.iter().map(|it| node(it.broker_id.0, &it.host, it.port, it.rack.as_ref()));
                    Cluster {
                        id: Some(response.cluster_id.to_string()),
                        controller: Some(response.controller_id.0).filter(|id| *id >= 0),
                        nodes: nodes.map(|node| (node.id, node)).collect(),
                    }
                }
            };
            self.cluster = Some(cluster);
        }
        Ok(self.cluster.as_ref().expect("it was set above"))
    }

    /// Requests the metadata of these topics, or of all topics.
    ///
    /// # Errors
    /// No server responds. The errors of single topics are in the response.
    pub async fn metadata(&mut self, topics: Option<&[&str]>) -> Result<MetadataResponse, Error> {
        self.fetch_metadata(To::Any, topics, false).await
    }

    /// Requests the metadata of all topics, as this node knows them.
    pub async fn metadata_on(&mut self, to: To) -> Result<MetadataResponse, Error> {
        self.fetch_metadata(to, None, false).await
    }

    async fn fetch_metadata(
        &mut self,
        to: To,
        topics: Option<&[&str]>,
        may_create: bool,
    ) -> Result<MetadataResponse, Error> {
        let topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let topics = topics.map(|names| names.iter().map(topic).collect::<Vec<_>>());
        self.call(to, |version| {
            let request = MetadataRequest::default().with_topics(topics);
            // Before version 4, only the broker decides whether to create a missing topic.
            if version < 4 { request } else { request.with_allow_auto_topic_creation(may_create) }
        })
        .await
    }

    /// Describes all brokers or all controllers, depending on the bootstrap servers. `with_fenced` includes fenced
    /// brokers.
    ///
    /// # Errors
    /// No server responds.
    pub async fn describe_cluster(&mut self, with_fenced: bool) -> Result<DescribeClusterResponse, Error> {
        let kind = self.servers as i8;
        let request =
            |_| DescribeClusterRequest::default().with_endpoint_type(kind).with_include_fenced_brokers(with_fenced);
        let response = self.call(To::Any, request).await?;
        check(response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }

    /// The node that coordinates a group or transaction.
    ///
    /// # Errors
    /// There is no coordinator at the moment, or the client is not authorized.
    pub async fn coordinator(&mut self, of: Coordinated, key: &str) -> Result<i32, Error> {
        let key = StrBytes::from_string(key.to_owned());
        let request = |version| {
            let request = FindCoordinatorRequest::default().with_key_type(of as i8);
            if version < 4 { request.with_key(key) } else { request.with_coordinator_keys(vec![key]) }
        };
        let response = self.call(To::Any, request).await?;
        let (code, message, id) = match response.coordinators.first() {
            Some(entry) => (entry.error_code, entry.error_message.as_ref(), entry.node_id),
            None => (response.error_code, response.error_message.as_ref(), response.node_id),
        };
        check(code, message)?;
        Ok(id.0)
    }

    async fn connection(&mut self, to: To) -> Result<(Address, Connection), Error> {
        self.connections.retain(|_, connection| connection.is_usable());
        let id = match to {
            To::Any => return self.any_connection().await,
            To::Controller => self.cluster().await?.controller.ok_or_else(|| {
                Error::new(ResponseError::NotController, Some("The cluster has no controller at the moment"))
            })?,
            To::Node(id) => id,
        };
        let address = self.address_of(id).await?;
        self.connection_to(&address).await
    }

    async fn address_of(&mut self, id: i32) -> Result<Address, Error> {
        let node = self.cluster().await?.nodes.get(&id);
        Ok(node
            .ok_or_else(|| Error::disconnected(format!("Node {id} is not in the cluster metadata")))?
            .address
            .clone())
    }

    /// Takes an open connection, or connects to the first server that responds.
    async fn any_connection(&mut self) -> Result<(Address, Connection), Error> {
        if let Some(open) = self.connections.pop_first() {
            return Ok(open);
        }
        if let Some(ensemble) = self.ensemble.as_ref().filter(|_| self.bootstrap.is_empty()) {
            let found = Box::pin(milena_zookeeper::brokers(ensemble, self.settings.connector.setup.timeout)).await;
            let refuse = |error| {
                Error::local("BrokerNotAvailableException", format!("{error} (--bootstrap-server needs no ZooKeeper)"))
            };
            self.bootstrap = addresses(&found.map_err(refuse)?.join(","))?;
        }
        let known = self.cluster.iter().flat_map(|cluster| cluster.nodes.values().map(|node| node.address.clone()));
        let addresses: Vec<Address> = known.chain(self.bootstrap.iter().cloned()).collect();
        let mut last_error = Error::disconnected("no server is known");
        for address in &addresses {
            match self.connection_to(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn connection_to(&mut self, address: &Address) -> Result<(Address, Connection), Error> {
        let connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => Connection::open(address, &self.settings).await?,
        };
        Ok((address.clone(), connection))
    }
}

/// The timeout error of Kafka's admin client.
fn timed_out(operation: &str) -> Error {
    Error::local("TimeoutException", format!("Timed out waiting for a node assignment. Call: {operation}"))
}

fn cluster_of(response: &MetadataResponse) -> Cluster {
    let nodes = response.brokers.iter().map(|it| node(it.node_id.0, &it.host, it.port, it.rack.as_ref()));
    Cluster {
        id: response.cluster_id.as_ref().map(ToString::to_string),
        controller: Some(response.controller_id.0).filter(|id| *id >= 0),
        nodes: nodes.map(|node| (node.id, node)).collect(),
    }
}

fn node(id: i32, host: &StrBytes, port: i32, rack: Option<&StrBytes>) -> Node {
    // An invalid port becomes 0, so the node cannot be reached.
    let address = Address { host: host.to_string(), port: u16::try_from(port).unwrap_or_default() };
    Node { id, address, rack: rack.map(ToString::to_string) }
}

/// Converts a string to the protocol's type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Converts a topic name to the protocol's type.
pub fn topic_name(name: &str) -> kafka_protocol::messages::TopicName {
    text(name).into()
}

/// The leader of a partition.
///
/// # Errors
/// The partition's error, or `LeaderNotAvailableException`.
pub fn leader(partition: &MetadataResponsePartition) -> Result<i32, Error> {
    check(partition.error_code, None)?;
    if partition.leader_id.0 < 0 {
        Err(Error::new(ResponseError::LeaderNotAvailable, None))
    } else {
        Ok(partition.leader_id.0)
    }
}
