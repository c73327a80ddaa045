//! Communication with other nodes: their addresses, the connections to them, and their requests to this node.
//!
//! `greeting` and `message` define the protocol, `link` is a connection, and `answering` accepts connections on the
//! controller's listener. Raft, forwarded operations and admission each use their own connections, so that a large
//! response never looks like a dead node. `reversed` holds the connections that the other end has opened.

mod access;
mod addresses;
pub(crate) mod answering;
mod by_node;
pub(crate) mod deaths;
pub(crate) mod fields;
pub(crate) mod greeting;
mod incarnations;
pub(crate) mod kafka_addresses;
pub(crate) mod link;
mod log_limiter;
pub(crate) mod message;
mod observers;
pub(crate) mod older_nodes;
pub(crate) mod operation;
pub(crate) mod pool;
pub(crate) mod profile;
mod quorum_fields;
pub(crate) mod raft_connections;
pub(crate) mod refusals;
pub(crate) mod reversed;

use std::sync::{Arc, Mutex, OnceLock, PoisonError, atomic::AtomicBool};

use milena_net::Connector;
use tokio::time::Instant;
use uuid::Uuid;

pub(crate) use addresses::{Found, find, other_controller, responds_at};

use crate::{
    changes::Published,
    config::{ControllerConfig, VoterAddress},
    endpoints::Endpoints,
    node::NodeId,
    past::{history::History, starts::Starts},
    peers::{
        addresses::Addresses,
        deaths::Disconnects,
        greeting::Welcome,
        incarnations::Incarnations,
        kafka_addresses::KafkaAddresses,
        log_limiter::LogLimiter,
        message::Role,
        observers::Observers,
        older_nodes::OlderNodes,
        profile::{Profile, Profiles},
        raft_connections::RaftConnections,
        refusals::Refusals,
        reversed::Reversed,
    },
    statistics::Statistics,
    status::SharedStatus,
    timers::Timers,
};

const HOW_TO_JOIN: &str = "To join another cluster, a node needs new log.dirs. Keep its current log dirs: they may \
    contain the only copy of some records";

/// The state of this node and its peers. Shared by all connections.
#[derive(Debug)]
pub(crate) struct Peers {
    /// This node, with the id of its disk.
    pub(crate) me: NodeId,
    /// This node's member id, once it takes part in the quorum.
    pub(crate) member: OnceLock<NodeId>,
    /// This node's release and configuration, for its greetings.
    pub(crate) profile: Profile,
    /// The clock that a running node reports in its greetings.
    pub(crate) clock: OnceLock<Arc<dyn milena_storage::env::Clock>>,
    /// The releases and configurations of other nodes.
    pub(crate) profiles: Profiles,
    pub(crate) older_nodes: OlderNodes,
    pub(crate) timers: Timers,
    /// Whether a port that refuses connections shows that a process has ended.
    pub(crate) trusts_refused_connections: bool,
    /// The incarnation id of this node's broker.
    pub(crate) incarnation_id: Option<Uuid>,
    /// This node's role according to `process.roles`.
    pub(crate) role: Role,
    /// Where others reach this controller.
    pub(crate) endpoints: Endpoints,
    addresses: Addresses,
    pub(crate) connector: Connector,
    pub(crate) raft_connections: RaftConnections,
    pub(crate) observers: Observers,
    /// Connections that other nodes have opened in order to serve requests on them.
    pub(crate) reversed: Reversed,
    /// Unknown on a new node, until it joins a cluster or forms one.
    cluster_id: Mutex<Option<String>>,
    /// Whether others can connect to this node.
    pub(crate) is_listening: AtomicBool,
    /// Set while this node has an empty log and may form a cluster with others.
    pub(crate) is_new: AtomicBool,
    /// Whether it has an empty log because its disk was lost.
    pub(crate) has_lost_log: bool,
    /// Detects older copies of disks.
    pub(crate) starts: Arc<Starts>,
    /// Detects conflicts between a broker's metadata and that of restored controllers.
    pub(crate) history: History,
    /// When the last request of another node arrived on this node's listener.
    pub(crate) last_called: parking_lot::Mutex<Instant>,
    /// When a part of a slow message last arrived.
    pub(crate) last_part: parking_lot::Mutex<Option<Instant>>,
    /// Nodes that have disconnected, and may have stopped.
    pub(crate) disconnects: Disconnects,
    /// Controllers that refuse this node.
    pub(crate) refusals: Refusals,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) status: SharedStatus,
    incarnations: Incarnations,
    kafka_addresses: KafkaAddresses,
    log_limiter: LogLimiter,
    published: Arc<Published>,
}

impl Peers {
    pub(crate) fn new(config: &ControllerConfig, published: Arc<Published>, starts: Arc<Starts>) -> Arc<Self> {
        Arc::new(Self {
            me: NodeId { id: config.node_id, directory_id: config.directory_id },
            member: OnceLock::new(),
            profile: Profile::of(config),
            clock: OnceLock::new(),
            profiles: Profiles::default(),
            older_nodes: OlderNodes::default(),
            timers: Timers::new(config.election_timeout, config.fetch_timeout),
            trusts_refused_connections: config.trusts_refused_connections,
            incarnation_id: config.incarnation_id,
            role: if config.is_controller { Role::Voter } else { Role::Observer },
            reversed: Reversed::default(),
            endpoints: config.endpoints.clone(),
            addresses: Addresses::new(config),
            connector: config.connector.clone(),
            raft_connections: RaftConnections::default(),
            observers: Observers::default(),
            cluster_id: Mutex::new(config.cluster_id.clone()),
            is_listening: AtomicBool::new(false),
            is_new: AtomicBool::new(false),
            has_lost_log: config.has_lost_log,
            starts,
            history: History::default(),
            last_called: Instant::now().into(),
            last_part: None.into(),
            disconnects: Disconnects::default(),
            refusals: Refusals::new(config.registration_timeout),
            statistics: Arc::default(),
            status: config.status.clone(),
            incarnations: Incarnations::default(),
            kafka_addresses: KafkaAddresses::default(),
            log_limiter: LogLimiter::default(),
            published,
        })
    }

    #[cfg(test)]
    pub(crate) fn on_empty_disk(config: &ControllerConfig, published: Arc<Published>) -> Arc<Self> {
        use milena_storage::{disk::SimDisk, env};
        let (clock, disk_threads) = (Arc::new(env::ManualClock::new(0)), Arc::new(env::InlineThreads));
        let starts = Starts::open(config, Arc::new(SimDisk::new(0)), &env::Env { clock, disk_threads, seed: 0 });
        Self::new(config, published, starts.expect("there is no file to read"))
    }

    /// The profile for a greeting that is sent now.
    fn current_profile(&self) -> Profile {
        Profile { sent_at: self.clock.get().map(|clock| clock.now()), ..self.profile.clone() }
    }

    /// Where a controller listens.
    pub(crate) fn address(&self, node_id: i32) -> Option<VoterAddress> {
        self.addresses.of(node_id)
    }

    /// Whether `controller.quorum.voters` names the quorum; if not, its members are in the metadata log.
    pub(crate) fn is_static(&self) -> bool {
        self.addresses.are_configured()
    }

    /// Records the endpoints of the members of a dynamic quorum.
    pub(crate) fn learn_addresses<'a>(&self, members: impl Iterator<Item = (i32, &'a Endpoints)>) {
        self.addresses.learn(members);
    }

    /// Whether `controller.quorum.voters` names the node.
    pub(crate) fn is_voter(&self, node_id: i32) -> bool {
        self.addresses.is_configured(node_id)
    }

    /// The other controllers: those that `controller.quorum.voters` names, or that are known so far.
    pub(crate) fn others(&self) -> impl Iterator<Item = i32> + '_ {
        self.addresses.ids().into_iter().filter(|id| *id != self.me.id)
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.cluster_id.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the id of the cluster to which this node belongs from now on.
    pub(crate) fn learn_cluster_id(&self, id: &str) {
        *self.cluster_id.lock().unwrap_or_else(PoisonError::into_inner) = Some(id.to_owned());
    }

    /// `directory.id` of the controller that founded this node's cluster; None while the metadata does not say.
    pub(crate) fn founder(&self) -> Option<Uuid> {
        self.published.image().cluster.as_ref().map(|cluster| cluster.founder)
    }

    /// Whether to log a fault of another node. A repeated fault is logged once a minute.
    pub(crate) fn should_log(&self, node_id: i32, fault: &str) -> bool {
        self.log_limiter.should_log(node_id, fault, Instant::now())
    }

    /// Why the peer with this greeting is incompatible with this node. The result may change while a connection is
    /// open. An older node of this cluster is remembered, because an upgrade must wait for it.
    fn incompatibility(&self, other: &Welcome) -> Option<String> {
        let id = other.node.id;
        if let Some(mismatch) = self.cluster_mismatch(id, other.cluster_id.as_deref(), other.founder) {
            return Some(mismatch);
        }
        if other.profile.is_too_old() {
            self.older_nodes.note(id, Instant::now());
        }
        other.profile.lacks(id, self.published.image().features.milena_version())
    }

    /// Whether a connection to the peer with this greeting may still be used.
    fn may_talk_to(&self, other: &Welcome) -> bool {
        self.starts.is_current(other.node, other.start) && self.incompatibility(other).is_none()
    }

    /// Why another node does not belong to this node's cluster, with the remedy. A node without a cluster is accepted.
    /// Two clusters may have the same id by accident, as all containers without `CLUSTER_ID` do; then their founders
    /// differ.
    fn cluster_mismatch(&self, other: i32, cluster_id: Option<&str>, founder: Option<Uuid>) -> Option<String> {
        let me = self.me.id;
        if let (Some(ours), Some(theirs)) = (self.cluster_id(), cluster_id)
            && ours != theirs
        {
            return Some(format!(
                "node {other} belongs to the cluster {theirs}, and node {me} to {ours}. {HOW_TO_JOIN}"
            ));
        }
        let (ours, theirs) = (self.founder()?, founder?);
        (ours != theirs).then(|| {
            format!(
                "nodes {other} and {me} belong to two different clusters with the same id: either the clusters were \
                 created separately, or \"milena storage recover\" has separated one of the nodes from the original \
                 cluster. {HOW_TO_JOIN}"
            )
        })
    }
}
