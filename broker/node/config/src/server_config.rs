//! [`ServerConfig`]: the configuration that stays fixed while a node runs.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use milena_jvm::JvmOptions;
use milena_metadata::authorizer::Authorizer;

use super::internal_topics::FittedKeys;
use super::providers::Providers;
use super::{BrokerSettings, Endpoint, Listener, RemoteConfig, SecurityProtocol, TlsListeners, ZooKeeperConfig};

/// `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessRoles {
    /// Serves clients and stores partitions.
    pub broker: bool,
    /// Votes in the quorum, and manages the metadata.
    pub controller: bool,
}

/// One of `controller.quorum.voters`: `id@host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// The voter's `node.id`.
    pub node_id: i32,
    pub host: String,
    pub port: u16,
}

/// The keys about the nodes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `controller.quorum.voters`; empty means a dynamic quorum.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<Endpoint>,
    /// The ZooKeeper through which new nodes find each other, if the file names ZooKeeper and no controllers.
    pub zookeeper: Option<ZooKeeperConfig>,
    /// `controller.quorum.auto.join.enable`.
    pub joins_by_itself: bool,
    /// `broker.heartbeat.interval.ms`; 500 ms if that is not set.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`. The default is 9 s, or more if the heartbeat interval is long.
    pub session_timeout: Duration,
    /// Whether the file sets `broker.session.timeout.ms`. If so, only that timeout ends a session.
    pub is_session_timeout_set: bool,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout: Duration,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout: Duration,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; zero means no limit.
    pub snapshot_interval: Duration,
}

/// A checked configuration. Everything that may change while the node runs is in
/// [`settings`](Self::settings), whose live value [`LiveConfig`](super::LiveConfig) holds.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// `node.id`.
    pub node_id: i32,
    /// Whether the configuration sets the id. If it does not, the node may get a generated id.
    pub is_node_id_set: bool,
    /// `process.roles`; both when the key is absent.
    pub process_roles: ProcessRoles,
    /// `CLUSTER_ID` of the environment: a data directory of another cluster is refused, a new one is formatted with it.
    pub cluster_id: Option<String>,
    /// The JVM options in the environment.
    pub jvm: JvmOptions,
    /// The listeners that serve clients and brokers, in their order; the controller's are not among them.
    pub listeners: Vec<Listener>,
    /// `controller.listener.names` with their addresses, which the controller binds.
    pub controller_listeners: Vec<Listener>,
    /// The first of `controller.listener.names` with its protocol, also on a node that does not serve it.
    pub controller_protocol: Option<(String, SecurityProtocol)>,
    /// The TLS of the listeners that use it.
    pub tls: TlsListeners,
    /// The name of the listener on which brokers talk to each other.
    pub inter_broker_listener_name: String,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `authorizer.class.name` with its settings. Without one, every client may do everything.
    pub authorizer: Option<Arc<Authorizer>>,
    /// `log.dirs`, else `log.dir`, each once and in their order.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, else the first log dir.
    pub metadata_log_dir: PathBuf,
    /// The store of tiered storage, if this is a broker and has one.
    pub remote: Option<RemoteConfig>,
    /// `controller.quorum.*`.
    pub quorum: QuorumConfig,
    /// The values that requests read, as they were at the start.
    pub settings: Arc<BrokerSettings>,
    /// Every key that was set, with its text: source 4 (STATIC_BROKER_CONFIG) of DescribeConfigs.
    pub static_config: Arc<BTreeMap<String, String>>,
    /// The keys of internal topics that follow the number of brokers. Only a container has any.
    pub fitted_keys: FittedKeys,
    /// `config.providers`, to which dynamic configs and mirrors may refer.
    pub providers: Providers,
    /// The dynamic SASL configs that were loaded at this start. They override the file.
    pub dynamic_sasl: BTreeMap<String, String>,
    /// Messages about settings that a new node refuses. A node that has data only logs them.
    pub refused_if_new: Vec<String>,
}

impl ServerConfig {
    /// Sets `node.id` and `broker.id` to a generated id.
    pub fn take_node_id(&mut self, id: i32) {
        self.node_id = id;
        Arc::make_mut(&mut self.static_config)
            .extend(["node.id", "broker.id"].map(|key| (key.to_owned(), id.to_string())));
    }

    /// Whether the cluster has other nodes, as far as the configuration tells.
    pub fn is_one_of_several(&self) -> bool {
        let ProcessRoles { broker, controller } = self.process_roles;
        let QuorumConfig { voters, bootstrap_servers, .. } = &self.quorum;
        let named = if voters.is_empty() { bootstrap_servers.len() } else { voters.len() };
        named > 1 || !(broker && controller)
    }

    /// `adoption.join`: whether this broker runs under the controllers of an Apache Kafka.
    pub fn joins_kafka(&self) -> bool {
        self.text("adoption.join").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// `schema.registry.topic`.
    pub fn schema_topic(&self) -> &str {
        self.text("schema.registry.topic").unwrap_or("_schemas")
    }

    /// `schema.registry.group.id`.
    pub fn schema_group(&self) -> &str {
        self.text("schema.registry.group.id").unwrap_or("schema-registry")
    }

    /// `schema.registry.topic`, if the configuration sets the registry's listener or its topic.
    pub fn named_schema_topic(&self) -> Option<&str> {
        self.text("schema.registry.listener").or(self.text("schema.registry.topic")).map(|_| self.schema_topic())
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.static_config.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The listeners of both roles that use SASL.
    pub fn sasl_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().chain(&self.controller_listeners).filter(|listener| listener.protocol.uses_sasl())
    }

    /// The name and the protocol of the listener at which this node reaches controllers.
    pub fn listener_of_controllers(&self) -> Option<(&str, SecurityProtocol)> {
        let named = self.controller_protocol.as_ref().map(|(name, protocol)| (name.as_str(), *protocol));
        self.controller_listeners.first().map(|listener| (listener.name.as_str(), listener.protocol)).or(named)
    }

    /// Builds a configuration from these keys alone, as Kafka would from a file with these lines. It uses neither the
    /// shipped values nor the environment, and drops the warnings.
    ///
    /// # Errors
    /// As [`load`](super::load()).
    pub fn from_properties<K: Into<String>, V: Into<String>>(
        properties: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self, super::ConfigError> {
        let properties = properties.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        Ok(super::load::check(properties, super::shipped::Unset::AsKafka)?.config)
    }
}
