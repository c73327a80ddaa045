//! The handle of a controller and the thread that it talks to.

use std::{
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    thread::JoinHandle,
};

use futures_util::future::BoxFuture;
use milena_metadata::{Call, MetadataImage};
use milena_net::listener::ListenerError;
use milena_storage::{disk::Disk, env::Env};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::Instant,
};
use uuid::Uuid;

use crate::{
    active::writer::{REQUESTS_MAX, Writer},
    changes::{Changes, Published},
    config::{ControllerConfig, VoterAddress},
    joining::{admission, participation::PartError},
    leader_requests::Leader,
    log::{
        SET_ASIDE_DIRECTORY,
        segments::{MetadataLogError, exists},
    },
    membership::{
        quorum::QuorumStatus,
        voters::{VoterRefusal, VoterRequest},
    },
    node::NodeId,
    past::{
        history::CONTRADICTED,
        starts::{OLDER_COPY, Starts},
    },
    peers::{
        Peers, answering,
        message::{Answer as PeerAnswer, Request as PeerRequest, Role},
        pool::Pool,
        reversed,
    },
    raft::{OpenError, RaftNode, answers::Answers, leaderless, snapshots::SnapshotLimits, succession},
    statistics::Statistics,
    submit::{Request, SubmitError, Submitted},
};

/// Why a controller did not start. Nothing was changed on disk but a torn tail that was cut.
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
        /// Who takes part.
        members: Vec<NodeId>,
    },
    /// The other controllers know of a newer state of this node's disk.
    #[error("the other controllers refuse this node: {}", OLDER_COPY)]
    OlderCopy,
    /// Another controller does not talk to this one, or there is none.
    #[error("this node cannot take part in the metadata quorum: {0}")]
    Refused(String),
    /// The other controllers could not reach this one.
    #[error("the controller {0}")]
    Listener(ListenerError),
    /// Raft refused to start.
    #[error("{0}")]
    Raft(String),
    /// The system gave no thread or no runtime.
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
            OpenError::Part(PartError::NotAMember { member, members }) => Self::NotAMember { member, members },
            OpenError::Part(
                error @ (PartError::Stranger { .. } | PartError::Unformatted { .. } | PartError::SetAside),
            ) => Self::Raft(error.to_string()),
            OpenError::Raft(reason) => Self::Raft(reason),
        }
    }
}

/// The controller stopped by itself: a disk failed, or an invariant broke. It does not heal; the process must end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the metadata quorum failed: {reason}")]
pub struct ControllerFailure {
    /// What Raft said.
    pub reason: String,
}

/// Handle of this node's controller; cheap to clone, usable from any runtime. The last one dropped stops the controller, without waiting for it.
#[derive(Clone)]
pub struct Controller {
    inner: Arc<Inner>,
}

struct Inner {
    node: RaftNode,
    leader: Leader,
    /// That of the controller.
    runtime: Handle,
    published: Arc<Published>,
    peers: Arc<Peers>,
    env: Env,
    requests: mpsc::Sender<Request>,
    stop: watch::Sender<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Controller {
    /// Recovers the metadata log and starts the controller. A new node of several waits until a majority of them is there.
    ///
    /// [`Controller::image`] is then what this node last knew to be committed; it is complete once a [`Controller::submit`] was answered.
    pub fn start(
        config: ControllerConfig,
        disk: Arc<dyn Disk>,
        env: Env,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Without the box, every crate that awaits this would compile all of Raft again.
        Box::pin(Self::open(config, disk, env))
    }

    async fn open(mut config: ControllerConfig, disk: Arc<dyn Disk>, env: Env) -> Result<Self, StartError> {
        config.has_lost_log |= exists(&*disk, &config.dir.join(SET_ASIDE_DIRECTORY))?;
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let starts = Starts::open(&config, Arc::clone(&disk), &env)?;
        if starts.is_refused() {
            return Err(StartError::OlderCopy);
        }
        let peers = Peers::new(&config, Arc::clone(&published), starts);
        let (opened, open_result) = oneshot::channel();
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let (stop, stopped) = watch::channel(false);
        let (inbox_of, clock) = (requests.downgrade(), Arc::clone(&env.clock));
        let answers = Arc::new(Answers::new(Arc::clone(&peers), Arc::clone(&published), inbox_of, clock));
        let pool = Arc::new(Pool::new(Arc::clone(&peers)));

        let parts = Parts {
            config,
            disk,
            env: env.clone(),
            published: Arc::clone(&published),
            peers: Arc::clone(&peers),
            answers: Arc::clone(&answers),
            pool: Arc::clone(&pool),
            inbox,
            again: requests.downgrade(),
        };
        let running = parts.run(stopped, opened);
        let (runtime, thread) = if env.disk_threads.are_there() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let handle = runtime.handle().clone();
            let thread = std::thread::Builder::new().name("controller".to_owned());
            let run = move || {
                runtime.block_on(running);
                // A drop would wait for lookups of host names. That of a stopped container may take ten seconds.
                runtime.shutdown_background();
            };
            (handle, Some(thread.spawn(run)?))
        } else {
            tokio::spawn(running);
            (Handle::current(), None)
        };
        // Dropped here, `stop` ends the thread.
        let node = open_result.await.map_err(|_| StartError::Raft("its thread died".to_owned()))??;
        let thread = Mutex::new(thread);
        let leader = Leader { node: node.clone(), answers, pool };
        let inner = Inner { node, leader, runtime, published, peers, env, requests, stop, thread };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The id of the cluster that this node belongs to. A new node of several waits until it hears of it. Cancel-safe.
    pub async fn cluster_id(&self) -> String {
        let mut applied = self.inner.published.applied();
        loop {
            applied.borrow_and_update();
            let recorded = self.image().cluster.as_ref().map(|cluster| cluster.cluster_id.to_string());
            if let Some(id) = self.inner.peers.cluster_id().or(recorded) {
                self.inner.peers.learn_cluster_id(&id);
                return id;
            }
            // The sender lives as long as this handle.
            let _ = applied.changed().await;
        }
    }

    /// With what id this process registers as a broker.
    pub fn incarnation_id(&self) -> Option<Uuid> {
        self.inner.peers.incarnation_id
    }

    /// Waits until this node has been kept out of the quorum for [`ControllerConfig::registration_timeout`], and returns the reason. Cancel-safe.
    pub async fn refused(&self) -> String {
        self.inner.peers.refusals.lasting().await
    }

    /// Waits until the active controller says that this broker's metadata contradicts its own. No operation of this
    /// node is decided then, until its log is [set aside](crate::set_metadata_aside). Cancel-safe.
    pub async fn contradicted(&self) {
        self.inner.peers.history.contradicted().await;
    }

    /// Why other controllers keep this node out at present.
    pub fn refusal(&self) -> Option<String> {
        self.inner.peers.refusals.oldest()
    }

    /// Whether a large message, such as a snapshot, has been arriving slowly after `since`.
    pub fn was_receiving(&self, since: Instant) -> bool {
        *self.inner.peers.last_part.lock() > Some(since)
    }

    /// Tells the other nodes that this node's broker acts on the metadata up to `offset`: their clients' next requests here see it.
    pub fn put_in_force(&self, offset: i64) {
        self.inner.published.put_in_force(offset);
    }

    /// The newest applied metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.inner.published.image()
    }

    /// Every change from now on, in order, none lost.
    pub fn changes(&self) -> Changes {
        self.inner.published.subscribe()
    }

    /// Has `call` decided by the active controller and waits until its records are applied on this node.
    ///
    /// Waits while nobody leads (as at a start), at most until `deadline`. If this is dropped the operation may still happen.
    pub async fn submit<R>(&self, call: impl Into<Call<R>>, deadline: Instant) -> Result<Submitted<R>, SubmitError> {
        let submitted = self.ask(call, deadline).await?;
        // The leader waits for this node, too, but never long.
        let applied = tokio::time::timeout_at(deadline, self.inner.published.applied_up_to(submitted.offset)).await;
        applied.map(|()| submitted).map_err(|_| SubmitError::TimedOut)
    }

    /// As [`Controller::submit`], but this node may lack the records when the answer comes.
    pub async fn ask<R>(&self, call: impl Into<Call<R>>, deadline: Instant) -> Result<Submitted<R>, SubmitError> {
        let Call { operation, reply } = call.into();
        let (answer, receiver) = oneshot::channel();
        let request = Request { operation, deadline, answer, forwarded: false, sent_after: None };
        let answered = async {
            self.inner.requests.send(request).await.map_err(|_| SubmitError::Stopped)?;
            receiver.await.map_err(|_| SubmitError::Stopped)?
        };
        // A timer of the caller's runtime: a controller that hangs must not take its callers along.
        let submitted = tokio::time::timeout_at(deadline, answered).await.unwrap_or(Err(SubmitError::TimedOut))?;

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

    /// State of the quorum as its leader knows it. `None` unless a leader with a majority responds until `deadline`.
    pub async fn describe_quorum(&self, deadline: Instant) -> Option<QuorumStatus> {
        match tokio::time::timeout_at(deadline, self.ask_leader(PeerRequest::DescribeQuorum, deadline)).await {
            Ok(Ok(PeerAnswer::Quorum(quorum))) => Some(quorum),
            _ => None,
        }
    }

    /// Has the leader change a voter, and waits until the change is committed.
    ///
    /// # Errors
    /// Why the leader refuses, or why there is no answer.
    pub async fn change_voter(&self, request: VoterRequest, deadline: Instant) -> Result<(), ChangeVoterError> {
        match self.ask_leader(PeerRequest::ChangeVoter(request), deadline).await? {
            PeerAnswer::VoterChanged(changed) => changed.map_err(ChangeVoterError::Refused),
            _ => Err(SubmitError::OutcomeUnknown.into()),
        }
    }

    /// On the controller's thread, where connections to the others live.
    async fn ask_leader(&self, request: PeerRequest, deadline: Instant) -> Result<PeerAnswer, SubmitError> {
        let leader = self.inner.leader.clone();
        let asked = self.inner.runtime.spawn(async move { leader.ask(&request, deadline).await });
        asked.await.unwrap_or(Err(SubmitError::Stopped))
    }

    /// State of the quorum as this node knows it.
    pub fn quorum(&self) -> QuorumStatus {
        self.inner.node.quorum(self.inner.env.clock.now())
    }

    /// The node that this one has voted for, or follows, in the present epoch.
    pub fn vote(&self) -> Option<i32> {
        self.inner.node.vote()
    }

    /// What this node has counted.
    pub fn statistics(&self) -> &Statistics {
        &self.inner.peers.statistics
    }

    /// The runtime of the controller's thread, for a check that it makes progress.
    pub fn runtime(&self) -> &Handle {
        &self.inner.runtime
    }

    /// The level of `kraft.version`: 1 if the metadata log names the voters, 0 if only `controller.quorum.voters` does.
    pub fn kraft_version(&self) -> i16 {
        self.inner.peers.kraft_version()
    }

    /// Whether no change of the voters is under way, as far as this node knows.
    pub fn has_settled_voters(&self) -> bool {
        self.inner.node.has_settled_voters()
    }

    /// Tells where other controllers listen now. Until the next call this counts more than the metadata log, which controllers that have all moved
    /// cannot change.
    pub fn announce(&self, controllers: Vec<VoterAddress>) {
        self.inner.peers.announce(controllers);
    }

    /// Whether others take part in the quorum.
    pub fn has_company(&self) -> bool {
        self.inner.node.has_company()
    }

    /// Waits until others take part in the quorum. Cancel-safe.
    pub async fn in_company(&self) {
        self.inner.node.in_company().await;
    }

    /// Waits until the controller fails; pending for ever if it stops in order. Cancel-safe.
    pub async fn failed(&self) -> ControllerFailure {
        tokio::select! {
            reason = self.inner.node.failed() => ControllerFailure { reason },
            () = self.contradicted() => ControllerFailure { reason: format!("this broker is refused: {CONTRADICTED}") },
            error = self.outdated() => ControllerFailure { reason: error.to_string() },
        }
    }

    /// Why Raft has ended on this node, for example after a failed write. No operation can succeed then.
    pub fn failure(&self) -> Option<ControllerFailure> {
        self.inner.node.failure().map(|reason| ControllerFailure { reason })
    }

    /// Waits until this node's disk is known to be an older copy. Cancel-safe.
    pub async fn outdated(&self) -> StartError {
        self.inner.peers.starts.until_refused().await;
        StartError::OlderCopy
    }

    /// Stops in order: requests under way end with [`SubmitError::Stopped`], the log is closed and synced, the thread has ended. May be called twice.
    pub async fn shutdown(&self) {
        self.inner.stop.send_replace(true);
        // The thread drops its end last of all.
        self.inner.stop.closed().await;
        let thread = self.inner.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("The controller's thread panicked. This is a bug in Milena, please report it");
        }
    }
}

/// Why a voter was not changed, as far as this node knows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeVoterError {
    /// The leader says why.
    #[error(transparent)]
    Refused(VoterRefusal),
    /// The leader did not answer.
    #[error(transparent)]
    NoAnswer(#[from] SubmitError),
}

/// What the thread works with.
struct Parts {
    config: ControllerConfig,
    disk: Arc<dyn Disk>,
    env: Env,
    published: Arc<Published>,
    peers: Arc<Peers>,
    answers: Arc<Answers>,
    pool: Arc<Pool>,
    inbox: mpsc::Receiver<Request>,
    again: mpsc::WeakSender<Request>,
}

impl Parts {
    /// The life of the thread.
    async fn run(self, mut stopped: watch::Receiver<bool>, opened: oneshot::Sender<Result<RaftNode, StartError>>) {
        let started = tokio::select! {
            started = self.start() => started,
            reason = self.peers.refusals.lasting() => Err(StartError::Refused(reason)),
            // Whoever waited for the start has gone.
            _ = stopped.wait_for(|stop| *stop) => return,
        };
        let (node, joins_as) = match started {
            Ok(started) => started,
            Err(error) => {
                // The same: there is nobody to tell.
                let _ = opened.send(Err(error));
                return;
            }
        };
        let _ = opened.send(Ok(node.clone()));

        let Self { config, env, published, peers, answers, pool, inbox, again, .. } = self;
        let ways = (Arc::clone(&peers), Arc::clone(&pool));
        let mut writer = Writer::new(&config, env, node.clone(), Arc::clone(&published), ways, inbox, again);
        let limits = SnapshotLimits { bytes: config.snapshot_bytes, interval: config.snapshot_interval };
        let joining = async {
            if let Some(role) = joins_as {
                admission::join(&peers, &pool, node.member(), role).await;
            }
            let settling = async {
                let leader = Leader { node: node.clone(), answers, pool: Arc::clone(&pool) };
                if config.is_controller && peers.is_static() {
                    leader.introduce(&peers).await;
                } else if config.is_controller {
                    leader.settle(&peers, config.joins_by_itself).await;
                }
            };
            // While it asks to be taken in, it says so itself.
            let complaining = Box::pin(leaderless::complain(&node, &peers, &pool));
            tokio::join!(Box::pin(settling), complaining, leaderless::search(&node, &peers));
        };
        tokio::select! {
            () = writer.run() => {}
            () = node.follow_members() => {}
            () = succession::succeed(&node, &peers) => {}
            () = node.send_heartbeats() => {}
            () = node.resign_when_unfit() => {}
            () = node.resign_when_out_of_reach(config.broker_session_timeout) => {}
            () = node.keep_voters() => {}
            () = node.make_snapshots(limits) => {}
            () = joining => {}
            // It does not heal: whoever waits is told at once.
            reason = node.failed() => tracing::error!("The metadata quorum failed: {reason}"),
            // The others refuse this copy of the metadata log.
            () = peers.starts.until_refused() => {
                tracing::error!("The controller is shutting down: {}", StartError::OlderCopy);
            }
            () = async {
                // An error says that the last handle is gone.
                let _ = stopped.wait_for(|stop| *stop).await;
                node.hand_over().await;
            } => {}
        }
        drop(writer);
        if let Err(error) = node.shutdown().await {
            tracing::error!("The metadata log was not closed cleanly: {error}");
        }
        published.close();
    }

    /// Listens, opens the log and takes part. Others are answered before that, too: new nodes ask each other how to begin.
    async fn start(&self) -> Result<(RaftNode, Option<Role>), StartError> {
        let answers = &self.answers;
        let (listeners, closed) = answering::listen(&self.config).map_err(StartError::Listener)?;
        if !listeners.is_empty() {
            self.peers.is_listening.store(true, Ordering::Release);
            // Ends with the runtime.
            let clock = Arc::clone(&self.env.clock);
            tokio::spawn(answering::serve(listeners, clock, Arc::clone(&self.peers), Arc::clone(answers)));
        }
        let (disk, published) = (Arc::clone(&self.disk), Arc::clone(&self.published));
        let opened = RaftNode::open(&self.config, disk, &self.env, published, Arc::clone(&self.peers)).await?;
        if let Some(error) = closed {
            if opened.has_others() {
                return Err(StartError::Listener(error));
            }
            tracing::warn!("The controller's listener could not be opened, so this node runs without it: {error}");
        }
        answers.begin(opened.node().clone());
        let joins_as = opened.joins_as();
        // The same: the controllers may send the log on connections that this node opens.
        tokio::spawn(reversed::serve(Arc::clone(&self.peers), Arc::clone(answers)));
        Ok((opened.run().await?, joins_as))
    }
}
