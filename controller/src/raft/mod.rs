//! The Raft node: types, start, leadership, proposals, members. Only this folder names openraft.
//!
//! A quorum of one runs the same code as a larger one. Its voter starts an election at once, because there is no other
//! candidate.
//!
//! openraft writes a node's vote twice: when the node votes, and again when the election is won. Only the first write
//! is synced immediately, which speeds up restarts. A crash may lose the second write, along with any later unsynced
//! writes. That is safe, because the first write already keeps the node from voting twice in one term.
//!
//! The whole Raft log is also kept in memory. A snapshot every 4,096 entries lets a node drop old entries.

pub(crate) mod answers;
#[cfg(test)]
mod crash_test;
mod fixed_voters;
pub(crate) mod leaderless;
mod leading;
mod log_store;
mod members;
mod missing_voters;
mod network;
mod quorum;
mod registrations;
pub(crate) mod snapshots;
pub(crate) mod state_machine;
pub(crate) mod succession;
mod voters;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use milena_protocol::types::Timestamp;
use milena_storage::{disk::Disk, env::Env};
use openraft::{
    BasicNode, Config, Membership, Raft, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, Fatal},
    impls::{ProgressResponder, leader_id_std},
    metrics::RaftServerMetrics,
    raft::{ReadPolicy, TransferLeaderRequest},
    type_config::alias::WatchReceiverOf,
};
use tokio::sync::Mutex;

use crate::{
    changes::Published,
    config::ControllerConfig,
    joining::participation::{Participation, ParticipationError, decide_participation, introduce},
    log::{
        METADATA_DIRECTORY,
        frame::{LogId, Payload},
        queue::LogQueue,
        segments::{MetadataLogError, Segments, View, exists},
    },
    membership::{Members, quorum::QuorumStatus, voters::Introductions},
    node::NodeId,
    past::{catching_up::CatchingUp, starts::OLDER_COPY},
    peers::{Peers, message::Role},
    raft::{
        leaderless::LeaderHeard,
        log_store::{RaftLog, decode_membership},
        network::Network,
        quorum::{learn_addresses, quorum_status},
        state_machine::{SnapshotStore, StateMachine},
    },
    timers::Timers,
};

/// A marker file beside the log, which says that this disk joined an existing quorum.
pub(crate) const JOINED: &str = "joined";

/// Encoded metadata records: one batch, one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MetadataBatch(pub(crate) Bytes);

impl fmt::Display for MetadataBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of metadata records", self.0.len())
    }
}

openraft::declare_raft_types!(
    /// One leader per term, so that the term is Kafka's leader epoch.
    pub(crate) TypeConfig:
        D = MetadataBatch,
        R = (),
        NodeId = NodeId,
        Node = BasicNode,
        LeaderId = leader_id_std::LeaderId<u64, NodeId>,
);

/// Why a proposal failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// Nothing was written.
    #[error("this node is no longer the active controller of epoch {term}")]
    NotLeader { term: u64 },
    /// The entry was written, but not confirmed. It may or may not be committed.
    #[error("the metadata quorum did not confirm the change, so it may or may not have been committed")]
    Unknown,
    /// Raft has stopped.
    #[error("{0}")]
    Stopped(String),
}

/// A running Raft node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RaftNode {
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) log: RaftLog,
    pub(crate) member: NodeId,
    pub(crate) published: Arc<Published>,
    pub(crate) peers: Arc<Peers>,
    /// Serializes changes of the membership.
    pub(crate) membership_lock: Arc<Mutex<()>>,
    /// The new observers that the next change of the members adds, by their `node.id`.
    pub(crate) admitted: Arc<parking_lot::Mutex<BTreeMap<i32, NodeId>>>,
    pub(crate) catching_up: Arc<CatchingUp>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) leader_heard: Arc<LeaderHeard>,
    pub(crate) introductions: Arc<parking_lot::Mutex<Introductions>>,
}

impl RaftNode {
    /// Recovers the log and the state. The node takes part in the quorum after [`Opened::run`].
    pub(crate) async fn open(
        config: &ControllerConfig,
        disk: Arc<dyn Disk>,
        env: &Env,
        published: Arc<Published>,
        peers: Arc<Peers>,
    ) -> Result<Opened, OpenError> {
        let dir = config.dir.join(METADATA_DIRECTORY);
        refuse_kafka(disk.as_ref(), &config.dir)?;
        let (segments, view) = Segments::open(Arc::clone(&disk), &dir, config.segment_bytes)?;
        let queue = LogQueue::new(segments, Arc::clone(&env.disk_threads), config.log_dir);
        let joined = dir.join(JOINED);
        let has_joined = exists(&*disk, &joined)?;
        let catching_up = Arc::new(CatchingUp::open(Arc::clone(&disk), &dir)?);
        let store = SnapshotStore::open(Arc::clone(&disk), dir, Arc::clone(&env.disk_threads), config.log_dir)?;
        let members = recorded_members(&view, &store).await?.map(|membership| {
            learn_addresses(&peers, &membership);
            Members { voters: membership.voter_ids().collect(), observers: membership.non_write_voter_ids().collect() }
        });

        let is_voter = |members: &Members| members.voters.iter().any(|voter| voter.id == peers.me.id);
        // An emptied disk may have received the log as a broker, which reports no start.
        let is_promoted =
            members.as_ref().is_some_and(|members| !is_voter(members)) && peers.starts.has_reported_none();
        if peers.role == Role::Voter && is_promoted {
            peers.starts.begin_as_promoted_broker(Arc::clone(&catching_up));
        } else if peers.role == Role::Voter || members.as_ref().is_some_and(is_voter) {
            peers.starts.begin(members.is_none() || catching_up.is_on());
        }

        let has_others = members.as_ref().is_some_and(|known| known.voters.len() + known.observers.len() > 1);
        let (member, participation) =
            decide_participation(&peers, &config.beginning, members.clone(), has_joined).await?;
        let failed = |error: io::Error| OpenError::Raft(error.to_string());
        if matches!(participation, Participation::Newcomer(_)) && member == peers.me && !has_joined {
            disk.replace(&joined, b"").map_err(failed)?;
        }
        if members.is_none() && participation.is_late(peers.has_lost_log || peers.starts.was_reformatted()) {
            catching_up.begin().map_err(failed)?;
        }

        let log = RaftLog::new(view, queue);
        peers.history.begin(Arc::clone(&log.view));
        let state_machine = StateMachine::new(Arc::clone(&published), store.clone());

        let raft_config =
            raft_config(config, peers.timers).validate().map_err(|error| OpenError::Raft(error.to_string()))?;
        let network = Network(Arc::clone(&peers), log.clone());
        let raft = Raft::build(member, Arc::new(raft_config), network, log.clone(), state_machine)
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))?;

        // This must follow the recovery, because the metadata names the cluster's founder. A node of another cluster
        // must not judge this disk.
        if let Some(members) = &members {
            introduce(&peers, member, members).await?;
            if peers.starts.is_refused() {
                return Err(OpenError::OlderCopy);
            }
        }

        let node = Self {
            raft,
            log,
            member,
            published,
            peers,
            membership_lock: Arc::default(),
            admitted: Arc::default(),
            catching_up,
            snapshots: store,
            leader_heard: Arc::default(),
            introductions: Arc::default(),
        };
        Ok(Opened { node, participation, has_others })
    }

    /// Whether the metadata log is using its reserved disk space.
    pub(crate) async fn is_low_on_disk_space(&self) -> bool {
        self.log.is_low_on_disk_space().await
    }

    /// Whether the quorum has had a leader. The first entry does not show that, because every founder writes it.
    pub(crate) fn is_formed(&self) -> bool {
        self.log.last_index().is_some_and(|index| index > 0)
    }

    /// Ends the catch-up if this log has the entry that the leader of `term` reports as committed.
    pub(crate) fn catch_up(&self, term: u64, committed: Option<LogId>) {
        if self.catching_up.heard(term, committed, self.log.last_index()) {
            let vote = if self.has_vote() { ", and can now vote" } else { "" };
            tracing::info!("This node has caught up with the committed metadata{vote}");
            self.raft.runtime_config().elect(true);
        }
    }

    /// This node's member id.
    pub(crate) fn member(&self) -> NodeId {
        self.member
    }

    /// Whether a majority has responded to this leader recently. Otherwise another node may lead without this node
    /// knowing.
    pub(crate) async fn has_quorum_lease(&self) -> bool {
        self.raft.ensure_linearizable(ReadPolicy::LeaseRead).await.is_ok()
    }

    /// Whether this node leads, and a majority confirms that from now on. Its log then has all that was committed.
    pub(crate) async fn confirms_leadership(&self) -> bool {
        let confirming = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        matches!(tokio::time::timeout(self.peers.timers.lease, confirming).await, Ok(Ok(_)))
    }

    /// Waits until this node leads and has applied the first entry of its term, so that its image is complete, and returns the term.
    /// Cancel-safe.
    pub(crate) async fn leadership(&self) -> Result<u64, NoLeadership> {
        let mut watch = self.watch();
        let mut applied = self.published.applied();
        loop {
            match watch.leader() {
                Some(leader) if leader != self.member => return Err(NoLeadership::OtherLeader(leader)),
                _ => {}
            }
            if let Some(term) = watch.led_term()
                && applied.borrow_and_update().is_some_and(|applied| applied.term >= term)
            {
                return Ok(term);
            }
            tokio::select! {
                changed = watch.changed() => if !changed { return Err(NoLeadership::Stopped) },
                _ = applied.changed() => {}
            }
        }
    }

    /// Learns the addresses from each change of the members. Runs until it is dropped.
    pub(crate) async fn follow_members(&self) {
        let mut metrics = self.raft.server_metrics();
        loop {
            learn_addresses(&self.peers, metrics.borrow_watched().membership_config.membership());
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether there are other members.
    pub(crate) fn has_company(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().nodes().any(|(node, _)| *node != self.member)
    }

    /// Waits until there are other members; for ever once Raft has stopped. Cancel-safe.
    pub(crate) async fn in_company(&self) {
        let mut metrics = self.raft.server_metrics();
        while !self.has_company() {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether this node may stand for election while it is a voter. One that has lost the controller role may, too:
    /// its log may be the longest.
    pub(crate) fn may_lead(&self) -> bool {
        !self.catching_up.is_on()
    }

    /// Watches the leader as this node knows it.
    pub(crate) fn watch(&self) -> LeaderWatch {
        LeaderWatch { metrics: self.raft.server_metrics(), member: self.member }
    }

    /// Writes records as one entry of `term` and waits until this node has applied them.
    pub(crate) async fn propose(&self, term: u64, records: Bytes) -> Result<(), ProposeError> {
        let (responder, response) = ProgressResponder::complete_only();
        let write = self.raft.write(MetadataBatch(records)).with_leader(term).responder(responder);
        write.await.map_err(|error| ProposeError::Stopped(error.to_string()))?;
        match response.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader { term }),
            Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
        }
    }

    /// State of the quorum; `now` stands for the leader's own timestamps.
    pub(crate) fn quorum(&self, now: Timestamp) -> QuorumStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        quorum_status(&metrics, self.member, &self.peers, &self.published, now)
    }

    /// The node for which this node has voted, or that it follows, in the current term.
    pub(crate) fn vote(&self) -> Option<i32> {
        let vote = self.raft.metrics().borrow_watched().vote;
        (vote.leader_id.term > 0).then_some(vote.leader_id.voted_for.id)
    }

    /// Waits until Raft fails, and returns the reason. Never returns after a clean shutdown.
    pub(crate) async fn failed(&self) -> String {
        // This channel closes when Raft stops. The full metrics would wake the caller with every heartbeat.
        let mut running = self.raft.server_metrics();
        while running.changed().await.is_ok() {}
        match self.failure() {
            Some(reason) => reason,
            None => std::future::pending().await,
        }
    }

    /// The error that has ended Raft, if any.
    pub(crate) fn failure(&self) -> Option<String> {
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.err().filter(|fatal| !matches!(fatal, Fatal::Stopped)).map(|fatal| fatal.to_string())
    }

    /// Stands for election if a majority has no leader and would vote for this node.
    pub(crate) async fn start_election(&self) -> Result<(), Fatal<TypeConfig>> {
        self.raft.trigger().elect(true).await
    }

    /// Waits until another node than `leader` leads, and then some time for responses of `leader` that may be in
    /// flight. Cancel-safe.
    pub(crate) async fn replaced(&self, leader: NodeId) {
        let mut watch = self.watch();
        while watch.leader().is_none_or(|now| now == leader) && watch.changed().await {}
        tokio::time::sleep(self.peers.timers.heartbeat).await;
    }

    /// Starts an election to replace a dead leader. The other voters grant their votes although its lease is still
    /// valid.
    pub(crate) async fn start_election_as_successor(&self) -> Result<(), Fatal<TypeConfig>> {
        let vote = self.raft.server_metrics().borrow_watched().vote;
        // An error says that there is a newer vote: another node stands for election.
        let named = TransferLeaderRequest::new(vote, self.member, None);
        self.raft.handle_transfer_leader(named).await.map(drop)
    }

    /// Stops Raft and closes the log cleanly.
    pub(crate) async fn shutdown(&self) -> io::Result<()> {
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!("Raft did not shut down cleanly: {error}. Please report this as a bug in Milena");
        }
        self.log.close().await
    }
}

/// Why this node is not the active controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoLeadership {
    OtherLeader(NodeId),
    Stopped,
}

/// Watches the leader of the quorum.
pub(crate) struct LeaderWatch {
    metrics: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    member: NodeId,
}

impl LeaderWatch {
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.metrics.borrow_watched().current_leader
    }

    /// The node for which this node last voted. If there is a leader, it is that leader.
    pub(crate) fn voted_for(&self) -> NodeId {
        self.metrics.borrow_watched().vote.leader_id.voted_for
    }

    /// The term of this node's last vote.
    pub(crate) fn term(&self) -> u64 {
        self.metrics.borrow_watched().vote.leader_id.term
    }

    /// The term in which this node leads, if it does.
    pub(crate) fn led_term(&self) -> Option<u64> {
        let metrics = self.metrics.borrow_watched();
        let leads = metrics.vote.committed && metrics.vote.leader_id.voted_for == self.member;
        (leads && metrics.current_leader == Some(self.member)).then_some(metrics.vote.leader_id.term)
    }

    /// The term with its leader, if there is one.
    pub(crate) fn epoch(&self) -> Option<(u64, NodeId)> {
        let metrics = self.metrics.borrow_watched();
        Some((metrics.vote.leader_id.term, metrics.current_leader?))
    }

    pub(crate) fn leads_in(&self, term: u64) -> bool {
        self.led_term() == Some(term)
    }

    /// Waits for a change; `false` once Raft has stopped. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> bool {
        self.metrics.changed().await.is_ok()
    }
}

/// A node whose log is open.
pub(crate) struct Opened {
    node: RaftNode,
    participation: Participation,
    has_others: bool,
}

impl Opened {
    /// The node. It handles requests before it takes part in the quorum.
    pub(crate) fn node(&self) -> &RaftNode {
        &self.node
    }

    /// Whether the log names other members.
    pub(crate) fn has_others(&self) -> bool {
        self.has_others
    }

    /// The role in which this node must request admission, if it must.
    pub(crate) fn joins_as(&self) -> Option<Role> {
        match self.participation {
            Participation::Newcomer(role) => Some(role),
            // It may have been removed from the voters since it was formatted.
            Participation::Late => Some(Role::Observer),
            Participation::Known | Participation::Founder(_) => None,
        }
    }

    /// Starts Raft. A founder also writes the first entry.
    pub(crate) async fn run(self) -> Result<RaftNode, OpenError> {
        let Self { node, participation, .. } = self;
        let stopped = |error: Fatal<TypeConfig>| OpenError::Raft(error.to_string());
        let may_lead = node.may_lead();
        node.raft.runtime_config().elect(may_lead);
        node.raft.run();

        if let Participation::Founder(voters) = &participation {
            let voters: BTreeMap<NodeId, BasicNode> =
                voters.iter().map(|(id, endpoints)| (*id, BasicNode::new(endpoints))).collect();
            node.raft.initialize(voters).await.map_err(|error| OpenError::Raft(error.to_string()))?;
        }

        let voters: Vec<NodeId> = node
            .raft
            .with_raft_state(|state| state.membership_state.effective().membership().voter_ids().collect())
            .await
            .map_err(stopped)?;
        if may_lead && voters == [node.member] {
            // Without this it would wait for an election timeout to pass.
            node.raft.trigger().elect(false).await.map_err(stopped)?;
        }
        Ok(node)
    }
}

/// The newest membership in the log or its snapshot; `None` if the log is new.
async fn recorded_members(
    view: &View,
    store: &SnapshotStore,
) -> Result<Option<Membership<NodeId, BasicNode>>, OpenError> {
    let failed = |error: io::Error| OpenError::Raft(error.to_string());
    let in_snapshot = store.last().await.map_err(failed)?.map(|last| last.index);
    let in_log = view.entries.iter().rev().find_map(|entry| match &entry.payload {
        Payload::Membership(bytes) if Some(entry.id.index) > in_snapshot => Some(bytes.clone()),
        _ => None,
    });
    let recorded = match in_log {
        Some(bytes) => Some(bytes),
        None => store.read().await.map_err(failed)?.map(|snapshot| snapshot.membership.clone()),
    };
    recorded.map(|bytes| decode_membership(&bytes)).transpose().map_err(failed)
}

/// Why the controller cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error(transparent)]
    Log(#[from] MetadataLogError),
    #[error("{}/__cluster_metadata-0 was written by Apache Kafka and has not been adopted (migrated to Milena); \
        it was left untouched", .0.display())]
    KafkaMetadata(PathBuf),
    #[error("{}", OLDER_COPY)]
    OlderCopy,
    #[error(transparent)]
    Participation(#[from] ParticipationError),
    #[error("the metadata quorum cannot start: {0}")]
    Raft(String),
}

/// Refuses a directory that has Kafka's metadata log and not Milena's: it holds the metadata of another cluster.
fn refuse_kafka(disk: &dyn Disk, dir: &Path) -> Result<(), OpenError> {
    if exists(disk, &dir.join("__cluster_metadata-0"))? && !exists(disk, &dir.join(METADATA_DIRECTORY))? {
        Err(OpenError::KafkaMetadata(dir.to_owned()))
    } else {
        Ok(())
    }
}

fn raft_config(config: &ControllerConfig, timers: Timers) -> Config {
    let ms = |time: Duration| time.as_millis() as u64;
    Config {
        cluster_name: config.cluster_id.clone().unwrap_or_default(),
        // `leading` sends the heartbeats, so that a lone idle node is not woken. Raft's interval is only their timeout.
        enable_tick: false,
        heartbeat_interval: ms(timers.heartbeat),
        election_timeout_min: ms(timers.election),
        election_timeout_max: ms(timers.lease),
        // A voter that lost its disk and was formatted with the same ids receives the log again. It does not vote until
        // then (`catching_up`).
        allow_log_reversion: Some(true),
        // A leader without a majority stops preventing elections.
        quorum_loss_probe_interval: Some(2 * ms(timers.lease)),
        backoff: Some("20ms 40ms ...200ms".to_owned()),
        enable_pre_vote: Some(true),
        // A leader that restarts begins with a pre-vote, so that it does not disturb its successor.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: config.snapshot_entries / 2,
        purge_batch_size: (config.snapshot_entries / 4).max(1),
        ..Config::default()
    }
}
