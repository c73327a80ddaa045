//! The configuration of a node's part in the metadata quorum.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

use milena_metadata::Record;
use milena_net::{Connector, hosts::Purpose};
use uuid::Uuid;

use crate::{access::Access, endpoints::Endpoints, node::NodeId, status::SharedStatus};

/// One of `controller.quorum.voters`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterAddress {
    /// The voter's `node.id`.
    pub node_id: i32,
    pub host: String,
    pub port: u16,
}

impl fmt::Display for VoterAddress {
    /// As `controller.quorum.voters` names it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", self.node_id, self.host, self.port)
    }
}

/// A port to listen on; hosts as `milena_net::Listener::bind` takes them.
#[derive(Debug, Clone)]
pub struct ListenAddress {
    /// Names or addresses; an empty one stands for all interfaces.
    pub hosts: Vec<String>,
    pub port: u16,
    /// Whether the listener has the port to itself.
    pub purpose: Purpose,
    /// The listener's security settings.
    pub access: Access,
}

impl ListenAddress {
    /// A port on one host, without encryption or authentication.
    pub fn open(host: &str, port: u16) -> Self {
        Self { hosts: vec![host.to_owned()], port, purpose: Purpose::Listener, access: Access::default() }
    }
}

/// How a dynamic quorum is created. A quorum is dynamic if `controller.quorum.voters` does not name it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum QuorumBeginning {
    /// This node is a quorum of one, which others may join.
    #[default]
    Alone,
    /// These controllers form it. All of them are given the same list.
    With(BTreeMap<NodeId, Endpoints>),
    /// The quorum exists, and this node observes it until it is added to the voters.
    Joining,
}

impl QuorumBeginning {
    /// The voters that are known before there is a quorum.
    pub(crate) fn voters(&self) -> impl Iterator<Item = (&NodeId, &Endpoints)> {
        let voters = if let Self::With(voters) = self { Some(voters) } else { None };
        voters.into_iter().flatten()
    }
}

/// Configuration of a controller. Start from [`ControllerConfig::new`] and set what differs.
#[derive(Debug, Clone)]
pub struct ControllerConfig {
    /// `node.id`
    pub node_id: i32,
    /// `directory.id` of the metadata log dir.
    pub directory_id: Uuid,
    /// `cluster.id`. `None` on a new node, which learns it from the others or chooses it with them.
    pub cluster_id: Option<String>,
    /// The metadata log dir (`metadata.log.dir`, else the first of `log.dirs`); the log lives in [`METADATA_DIRECTORY`](crate::METADATA_DIRECTORY) inside it.
    pub dir: PathBuf,
    /// The index of that log dir for the disk threads.
    pub log_dir: usize,
    /// `controller.quorum.voters`. If it is empty or names only this node, the quorum has one voter.
    pub voters: Vec<VoterAddress>,
    /// `controller.quorum.bootstrap.servers`: where controllers are found if `voters` is empty.
    pub bootstrap_servers: Vec<(String, u16)>,
    /// How the quorum begins if `voters` and the metadata log are empty.
    pub beginning: QuorumBeginning,
    /// Whether this node was in a cluster and has lost its metadata log. It then copies the log from the others, and
    /// never forms a cluster.
    pub has_lost_log: bool,
    /// Where other controllers reach this one; the metadata log keeps it if `voters` is empty.
    pub endpoints: Endpoints,
    /// `controller.quorum.auto.join.enable`: this controller requests to become a voter.
    pub joins_by_itself: bool,
    /// The incarnation id with which this process registers as a broker; `None` if `process.roles` has no `broker`.
    pub incarnation_id: Option<Uuid>,
    /// Whether `process.roles` has `controller`. Without it this node observes the quorum: it has the metadata, but no vote.
    pub is_controller: bool,
    /// The controller's listeners.
    pub listeners: Vec<ListenAddress>,
    /// The first of `controller.listener.names`: the listener of other controllers that this node connects to.
    pub listener_name: String,
    /// How those connections are secured.
    pub connector: Connector,
    /// Whether a single node starts although its port is in use. No other node may need that port.
    pub is_listener_optional: bool,
    /// Keys set in `server.properties`; decisions describe configs with their true source.
    pub static_config: BTreeMap<String, String>,
    /// Written with the first records of a new cluster: the levels and the users that `storage format` has chosen.
    pub bootstrap_records: Vec<Record>,
    /// `initial.broker.registration.timeout.ms`: startup fails when another controller has refused this node for this
    /// long.
    pub registration_timeout: Duration,
    /// `broker.session.timeout.ms`: a broker is fenced after this time without a heartbeat.
    pub broker_session_timeout: Duration,
    /// Whether a node counts as dead at once when it closes its connections and its port refuses a new one.
    pub trusts_refused_connections: bool,
    /// `controller.quorum.election.timeout.ms`
    pub election_timeout: Duration,
    /// `controller.quorum.fetch.timeout.ms`
    pub fetch_timeout: Duration,
    /// Size in bytes at which a segment of the metadata log is closed. No configuration key sets it.
    pub segment_bytes: u64,
    /// The number of log entries that triggers a snapshot. Half of them stay in the log for slow followers.
    pub snapshot_entries: u64,
    /// `metadata.log.max.record.bytes.between.snapshots`: the size of log entries that triggers a snapshot. Half of
    /// them stay in the log.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`: the maximum age of an entry that is in no snapshot. Zero means no
    /// limit.
    pub snapshot_interval: Duration,
    /// What this node waits for. The controller adds its own reasons, and tells the doctor.
    pub status: SharedStatus,
}

impl ControllerConfig {
    /// A quorum of one with this node in it.
    pub fn new(node_id: i32, directory_id: Uuid, cluster_id: Option<String>, dir: impl Into<PathBuf>) -> Self {
        Self {
            node_id,
            directory_id,
            cluster_id,
            dir: dir.into(),
            log_dir: 0,
            voters: Vec::new(),
            bootstrap_servers: Vec::new(),
            beginning: QuorumBeginning::default(),
            has_lost_log: false,
            endpoints: Endpoints::default(),
            joins_by_itself: false,
            incarnation_id: Some(Uuid::from_bytes(rand::random())),
            is_controller: true,
            listeners: Vec::new(),
            listener_name: String::new(),
            connector: Connector::default(),
            is_listener_optional: true,
            static_config: BTreeMap::new(),
            bootstrap_records: Vec::new(),
            registration_timeout: Duration::from_mins(1),
            broker_session_timeout: Duration::from_secs(3),
            trusts_refused_connections: true,
            election_timeout: Duration::from_secs(1),
            fetch_timeout: Duration::from_secs(2),
            segment_bytes: 16 << 20,
            snapshot_entries: 4096,
            snapshot_bytes: 20 << 20,
            snapshot_interval: Duration::from_hours(1),
            status: SharedStatus::default(),
        }
    }

    /// Whether the configuration names no other controller. The metadata log may.
    pub(crate) fn is_alone(&self) -> bool {
        self.voters.iter().all(|voter| voter.node_id == self.node_id)
            && self.bootstrap_servers.len() < 2
            && self.beginning == QuorumBeginning::Alone
    }
}
