//! The handle of a node's controller. Behind it is Milena's own quorum, or that of the Apache Kafka which a broker has joined.

mod member;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use milena_metadata::authorizer::Authorizer;
use milena_metadata::kraft::Purpose;
use milena_metadata::upgrade::{self, MILENA_VERSION_MIN};
use milena_metadata::{Call, MetadataImage, Sender};
use milena_net::listener::ListenerError;
use milena_protocol::node_status::NoLeader;
use milena_storage::{disk::Disk, env::Env};
use tokio::{runtime::Handle, time::Instant};
use uuid::Uuid;

use crate::{
    changes::{Changes, Published},
    config::{ControllerConfig, VoterAddress},
    joining::participation::ParticipationError,
    kafka::Observer,
    log::segments::MetadataLogError,
    membership::{
        quorum::QuorumStatus,
        voters::{VoterRefusal, VoterRequest},
    },
    node::NodeId,
    past::{history::CONTRADICTED, starts::OLDER_COPY},
    peers::{
        message::{Request as PeerRequest, Response as PeerResponse},
        older_nodes,
    },
    raft::OpenError,
    statistics::Statistics,
    submit::{SubmitError, Submitted},
};
use member::Member;

/// An error names the older nodes that have greeted this one within this time.
const OLDER_NODES_WINDOW: Duration = Duration::from_secs(10);
/// How long the explanation of an error waits for the active controller.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a controller did not start. The disk is unchanged, except that a torn tail may have been truncated.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metadata log cannot be opened.
    #[error(transparent)]
    Log(#[from] MetadataLogError),
    /// The directory holds the metadata of an Apache Kafka.
    #[error("{}/__cluster_metadata-0 was written by Apache Kafka and has not been adopted (migrated to Milena); \
        it was left untouched", dir.display())]
    KafkaMetadata {
        /// The metadata log dir.
        dir: std::path::PathBuf,
    },
    /// The metadata log in this directory was written by another node, or by this one with another `directory.id`.
    #[error(
        "the metadata log lists the quorum members {} (as node.id:directory.id), and this node ({member}) is not one \
         of them. This node's node.id or directory.id was changed",
        list(members)
    )]
    NotAMember {
        /// This node.
        member: NodeId,
        /// The members that the log lists.
        members: Vec<NodeId>,
    },
    /// The other controllers know of a newer state of this node's disk.
    #[error("the other controllers refuse this node: {}", OLDER_COPY)]
    OlderCopy,
    /// Another controller refuses this node, or there is no other controller.
    #[error("this node cannot take part in the metadata quorum: {0}")]
    Refused(String),
    /// Kafka's controllers do not respond, or their metadata cannot be used.
    #[error("this broker cannot join the Apache Kafka cluster: {0}")]
    Joining(String),
    /// The listener cannot be opened, so the other controllers could not reach this node.
    #[error("the controller {0}")]
    Listener(ListenerError),
    /// Raft refused to start.
    #[error("{0}")]
    Raft(String),
    /// The thread or its runtime cannot be created.
    #[error("the controller's thread cannot start: {0}")]
    Thread(#[from] std::io::Error),
}

fn list(members: &[NodeId]) -> String {
    members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Log(error) => Self::Log(error),
            OpenError::KafkaMetadata(dir) => Self::KafkaMetadata { dir },
            OpenError::OlderCopy => Self::OlderCopy,
            OpenError::Participation(ParticipationError::NotAMember { member, members }) => {
                Self::NotAMember { member, members }
            }
            OpenError::Participation(
                error @ (ParticipationError::ForeignCluster { .. }
                | ParticipationError::Unformatted { .. }
                | ParticipationError::Quarantined),
            ) => Self::Raft(error.to_string()),
            OpenError::Raft(reason) => Self::Raft(reason),
        }
    }
}

/// The controller has stopped because a disk failed or an invariant broke. It does not recover, so the process must
/// exit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the metadata quorum failed: {reason}")]
pub struct ControllerFailure {
    pub reason: String,
}

/// Handle of this node's controller; cheap to clone, usable from any runtime. The last one dropped stops the controller, without waiting for it.
#[derive(Clone)]
pub struct Controller {
    published: Arc<Published>,
    back_end: BackEnd,
}

#[derive(Clone)]
enum BackEnd {
    Own(Arc<Member>),
    Kafka(Arc<Observer>),
}

impl Controller {
    /// Recovers the metadata log and starts the controller. A new node of several waits until a majority of them is there.
    ///
    /// [`Controller::image`] then has the metadata that this node last knew to be committed. It is complete after the
    /// first response to a [`Controller::submit`].
    pub fn start(
        config: ControllerConfig,
        disk: Arc<dyn Disk>,
        env: Env,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Without the box, every crate that awaits this would compile all of Raft again.
        Box::pin(async {
            let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
            let member = Member::open(config, disk, env, Arc::clone(&published)).await?;
            Ok(Self { published, back_end: BackEnd::Own(Arc::new(member)) })
        })
    }

    /// Follows the controllers of a running Apache Kafka, and returns with their current metadata. It changes nothing by itself.
    pub fn join(config: ControllerConfig, purpose: Purpose) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
            let started = Observer::start(config, purpose, Arc::clone(&published)).await;
            let observer = started.map_err(|error| StartError::Joining(error.to_string()))?;
            Ok(Self { published, back_end: BackEnd::Kafka(Arc::new(observer)) })
        })
    }

    fn member(&self) -> Option<&Member> {
        if let BackEnd::Own(member) = &self.back_end { Some(member) } else { None }
    }

    /// Never returns in a broker that has joined a Kafka cluster.
    async fn as_member(&self) -> &Member {
        match self.member() {
            Some(member) => member,
            None => std::future::pending().await,
        }
    }

    /// The id of this node's cluster. A new node in a quorum of several waits until it learns the id. Cancel-safe.
    pub async fn cluster_id(&self) -> String {
        let peers = match &self.back_end {
            BackEnd::Own(member) => &member.peers,
            BackEnd::Kafka(observer) => return observer.cluster_id(),
        };
        let mut applied = self.published.applied();
        loop {
            applied.borrow_and_update();
            let recorded = self.image().cluster.as_ref().map(|cluster| cluster.cluster_id.to_string());
            if let Some(id) = peers.cluster_id().or(recorded) {
                peers.learn_cluster_id(&id);
                return id;
            }
            // The sender lives as long as this handle.
            let _ = applied.changed().await;
        }
    }

    /// The incarnation id with which this process registers as a broker.
    pub fn incarnation_id(&self) -> Option<Uuid> {
        match &self.back_end {
            BackEnd::Own(member) => member.peers.incarnation_id,
            BackEnd::Kafka(observer) => observer.incarnation_id(),
        }
    }

    /// Waits until this node has been kept out of the quorum for [`ControllerConfig::registration_timeout`], and returns the reason. Cancel-safe.
    pub async fn refused(&self) -> String {
        match &self.back_end {
            BackEnd::Own(member) => member.peers.refusals.wait_for_timeout().await,
            BackEnd::Kafka(observer) => observer.failed().await.to_string(),
        }
    }

    /// Waits until the active controller reports that this broker's metadata conflicts with its own. The controller
    /// then decides no operation of this node until the node's log is [quarantined](crate::quarantine_metadata).
    /// Cancel-safe.
    pub async fn contradicted(&self) {
        self.as_member().await.peers.history.contradicted().await;
    }

    /// Waits until this node has metadata at a level of `milena.version` at which it may open logs. Cancel-safe.
    pub async fn upgraded(&self) -> Result<(), SubmitError> {
        let mut applied = self.published.applied();
        while upgrade::is_pending(&self.image()) {
            tokio::select! {
                // The sender lives as long as this handle.
                _ = applied.changed() => {}
                _ = async { self.as_member().await.node.failed().await } => return Err(SubmitError::Stopped),
            }
        }
        Ok(())
    }

    /// Why [`Controller::upgraded`] does not return, with the remedy. `None` if only a quorum or its metadata is missing.
    pub async fn upgrade_obstacle(&self) -> Option<String> {
        let image = self.image();
        if !upgrade::is_pending(&image) {
            return None;
        }
        let older = self.member()?.peers.older_nodes.within(OLDER_NODES_WINDOW, Instant::now());
        if !older.is_empty() {
            return Some(older_nodes::explain(&older));
        }
        if image.features.metadata_version() == 0 {
            return None;
        }

        let leader = self.describe_quorum(Instant::now() + DESCRIBE_TIMEOUT).await?.leader?;
        Some(format!(
            "the cluster is at milena.version {}, and this release needs level {MILENA_VERSION_MIN}. The active \
             controller {} has not raised it: that node runs an older release, or waits for the older nodes that its \
             log names. Stop all nodes, and then start the new release on each of them",
            image.features.milena_version(),
            leader.id
        ))
    }

    /// Why other controllers currently refuse this node.
    pub fn refusal(&self) -> Option<String> {
        self.member()?.peers.refusals.oldest()
    }

    /// Why this node has found no leader of the quorum, with the remedy.
    pub fn no_leader(&self) -> Option<NoLeader> {
        self.member()?.peers.status.get().no_leader
    }

    /// Whether a large message, such as a snapshot, has been arriving slowly after `since`.
    pub fn was_receiving(&self, since: Instant) -> bool {
        self.member().is_some_and(|member| *member.peers.last_part.lock() > Some(since))
    }

    /// Reports that this node's broker has put the metadata up to `offset` into effect, so that the next requests of
    /// clients see it. The active controller waits for this.
    pub fn put_in_force(&self, offset: i64) {
        self.published.put_in_force(offset);
    }

    /// The newest applied metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.published.image()
    }

    /// Every change from now on, in order, none lost.
    pub fn changes(&self) -> Changes {
        self.published.subscribe()
    }

    /// Sends `call` to the active controller, and waits until its records are applied on this node.
    ///
    /// Waits at most until `deadline` while there is no leader, as during startup. If the future is dropped, the
    /// operation may still be applied.
    pub async fn submit<R>(&self, call: impl Into<Call<R>>, deadline: Instant) -> Result<Submitted<R>, SubmitError> {
        let submitted = self.call(call, deadline).await?;
        // The leader also waits for this node, but only briefly.
        let applied = tokio::time::timeout_at(deadline, self.published.applied_up_to(submitted.offset)).await;
        applied.map(|()| submitted).map_err(|_| SubmitError::TimedOut)
    }

    /// As [`Controller::submit`], but this node may not have applied the records when the response arrives.
    pub async fn call<R>(&self, call: impl Into<Call<R>>, deadline: Instant) -> Result<Submitted<R>, SubmitError> {
        let Call { operation, reply, sender } = call.into();
        let outcome = async {
            match &self.back_end {
                BackEnd::Own(member) => member.call(operation, deadline).await,
                BackEnd::Kafka(observer) => observer.call(operation, sender).await,
            }
        };
        // The timer runs on the caller's runtime, so that a stalled controller does not block its callers.
        let submitted = tokio::time::timeout_at(deadline, outcome).await.unwrap_or(Err(SubmitError::TimedOut))?;

        // The response may come from another node.
        let Some(response) = reply(submitted.response) else {
            tracing::warn!(
                "The active controller returned a response for a different operation than the one that this \
                node requested. The requested operation may or may not have been applied"
            );
            return Err(SubmitError::WrongReply);
        };
        Ok(Submitted { response, offset: submitted.offset })
    }

    /// The authorizer that the other controllers have reported, preferably that of the active one. `None` in a joined
    /// broker: Kafka's controller authorizes each request itself.
    pub fn authorizer(&self) -> Option<Arc<Authorizer>> {
        let member = self.member()?;
        member.peers.profiles.authorizer(member.node.watch().leader().map(|leader| leader.id))
    }

    /// The present time by the most advanced clock of the other controllers that this node has talked to.
    pub fn time_of_other_controllers(&self) -> Option<milena_protocol::Timestamp> {
        let peers = &self.member()?.peers;
        peers.profiles.time_of_controllers(peers.me.id)
    }

    /// The highest version in which a client's request of this API can reach the active controller. It is negative if none can.
    pub fn highest_version(&self, key: i16) -> i16 {
        match &self.back_end {
            BackEnd::Own(_) => i16::MAX,
            BackEnd::Kafka(observer) => observer.highest_version(key),
        }
    }

    /// State of the quorum as its leader knows it. `None` unless a leader with a majority responds until `deadline`.
    pub async fn describe_quorum(&self, deadline: Instant) -> Option<QuorumStatus> {
        let described = async {
            match &self.back_end {
                BackEnd::Own(member) => match member.call_leader(PeerRequest::DescribeQuorum, deadline).await {
                    Ok(PeerResponse::Quorum(quorum)) => Some(quorum),
                    _ => None,
                },
                BackEnd::Kafka(observer) => observer.describe_quorum().await,
            }
        };
        tokio::time::timeout_at(deadline, described).await.ok()?
    }

    /// Sends a change of one voter to the leader, and waits until it is committed.
    ///
    /// # Errors
    /// The leader refuses the change, or does not respond.
    pub async fn change_voter(
        &self,
        request: VoterRequest,
        sender: Sender,
        deadline: Instant,
    ) -> Result<(), ChangeVoterError> {
        let changed = match &self.back_end {
            BackEnd::Own(member) => match member.call_leader(PeerRequest::ChangeVoter(request), deadline).await? {
                PeerResponse::VoterChanged(changed) => changed,
                _ => return Err(SubmitError::OutcomeUnknown.into()),
            },
            BackEnd::Kafka(observer) => {
                let changed = tokio::time::timeout_at(deadline, observer.change_voter(request, sender, deadline));
                changed.await.unwrap_or(Err(SubmitError::TimedOut))?
            }
        };
        changed.map_err(ChangeVoterError::Refused)
    }

    /// State of the quorum as this node knows it.
    pub fn quorum(&self) -> QuorumStatus {
        match &self.back_end {
            BackEnd::Own(member) => member.node.quorum(member.env.clock.now()),
            BackEnd::Kafka(observer) => observer.quorum(),
        }
    }

    /// The node for which this node has voted, or that it follows, in the current epoch.
    pub fn vote(&self) -> Option<i32> {
        self.member()?.node.vote()
    }

    /// This node's counters for the metrics.
    pub fn statistics(&self) -> &Statistics {
        match &self.back_end {
            BackEnd::Own(member) => &member.peers.statistics,
            BackEnd::Kafka(observer) => &observer.statistics,
        }
    }

    /// The runtime that follows the metadata, for a check that it makes progress.
    pub fn runtime(&self) -> &Handle {
        match &self.back_end {
            BackEnd::Own(member) => &member.runtime,
            BackEnd::Kafka(observer) => &observer.runtime,
        }
    }

    /// The level of `kraft.version`: 1 if the metadata log names the voters, 0 if only `controller.quorum.voters` does.
    pub fn kraft_version(&self) -> i16 {
        match &self.back_end {
            BackEnd::Own(member) => member.peers.kraft_version(),
            BackEnd::Kafka(observer) => observer.kraft_version(),
        }
    }

    /// Whether no change of the voters is in progress, as far as this node knows.
    pub fn has_settled_voters(&self) -> bool {
        self.member().is_none_or(|member| member.node.has_settled_voters())
    }

    /// Sets the current addresses of the other controllers. Until the next call they override the metadata log, which
    /// the controllers cannot update if all of them have moved.
    pub fn announce(&self, controllers: Vec<VoterAddress>) {
        if let Some(member) = self.member() {
            member.peers.announce(controllers);
        }
    }

    /// Whether the quorum has other members than this node.
    pub fn has_company(&self) -> bool {
        self.member().is_none_or(|member| member.node.has_company())
    }

    /// Waits until the quorum has other members than this node. Cancel-safe.
    pub async fn in_company(&self) {
        if let Some(member) = self.member() {
            member.node.in_company().await;
        }
    }

    /// Waits until the controller fails. Never returns after a clean shutdown. Cancel-safe.
    pub async fn failed(&self) -> ControllerFailure {
        let reason = match &self.back_end {
            BackEnd::Own(member) => tokio::select! {
                reason = member.node.failed() => reason,
                () = self.contradicted() => format!("this broker is refused: {CONTRADICTED}"),
                error = self.outdated() => error.to_string(),
            },
            BackEnd::Kafka(observer) => observer.failed().await.to_string(),
        };
        ControllerFailure { reason }
    }

    /// Why this node gets no more metadata, for example after a failed write.
    pub fn failure(&self) -> Option<ControllerFailure> {
        let reason = match &self.back_end {
            BackEnd::Own(member) => member.node.failure(),
            BackEnd::Kafka(observer) => observer.failure().map(|error| error.to_string()),
        };
        reason.map(|reason| ControllerFailure { reason })
    }

    /// Waits until this node's disk is known to be an older copy. Cancel-safe.
    pub async fn outdated(&self) -> StartError {
        self.as_member().await.peers.starts.until_refused().await;
        StartError::OlderCopy
    }

    /// Shuts down cleanly: requests in flight fail with [`SubmitError::Stopped`], the log is synced and closed, and the
    /// thread ends. May be called twice.
    pub async fn shutdown(&self) {
        match &self.back_end {
            BackEnd::Own(member) => member.shutdown().await,
            BackEnd::Kafka(observer) => observer.shutdown(),
        }
    }
}

/// Why a voter was not changed, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeVoterError {
    /// The leader has refused the change.
    #[error(transparent)]
    Refused(VoterRefusal),
    /// The leader did not respond.
    #[error(transparent)]
    NoResponse(#[from] SubmitError),
}
