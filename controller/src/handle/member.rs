//! A member of Milena's own quorum, voter or observer, and the thread that it runs on.

use std::{
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    thread::JoinHandle,
};

use milena_metadata::Operation;
use milena_storage::{disk::Disk, env::Env};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::StartError;
use crate::{
    active::writer::{REQUESTS_MAX, Writer},
    changes::Published,
    config::ControllerConfig,
    joining::admission,
    leader_requests::Leader,
    log::{QUARANTINE_DIRECTORY, segments::exists},
    past::starts::Starts,
    peers::{
        Peers, answering,
        message::{Request as PeerRequest, Response as PeerResponse, Role},
        pool::Pool,
        reversed,
    },
    raft::{RaftNode, answers::RaftHandler, leaderless, snapshots::SnapshotLimits, succession},
    submit::{Request, SubmitError, Submitted},
};

/// Dropping it stops the thread, without waiting for it.
pub(super) struct Member {
    pub(super) node: RaftNode,
    /// The runtime of the controller's thread.
    pub(super) runtime: Handle,
    pub(super) peers: Arc<Peers>,
    pub(super) env: Env,
    leader: Leader,
    requests: mpsc::Sender<Request>,
    stop: watch::Sender<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Member {
    pub(super) async fn open(
        mut config: ControllerConfig,
        disk: Arc<dyn Disk>,
        env: Env,
        published: Arc<Published>,
    ) -> Result<Self, StartError> {
        config.has_lost_log |= exists(&*disk, &config.dir.join(QUARANTINE_DIRECTORY))?;
        let starts = Starts::open(&config, Arc::clone(&disk), &env)?;
        if starts.is_refused() {
            return Err(StartError::OlderCopy);
        }
        let peers = Peers::new(&config, Arc::clone(&published), starts);
        peers.clock.get_or_init(|| Arc::clone(&env.clock));
        let (opened, open_result) = oneshot::channel();
        let (requests, inbox) = mpsc::channel(REQUESTS_MAX);
        let (stop, stopped) = watch::channel(false);
        let (weak_requests, clock) = (requests.downgrade(), Arc::clone(&env.clock));
        let handler = Arc::new(RaftHandler::new(Arc::clone(&peers), Arc::clone(&published), weak_requests, clock));
        let pool = Arc::new(Pool::new(Arc::clone(&peers)));

        let parts = Parts {
            config,
            disk,
            env: env.clone(),
            published,
            peers: Arc::clone(&peers),
            handler: Arc::clone(&handler),
            pool: Arc::clone(&pool),
            inbox,
            weak_requests: requests.downgrade(),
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
        // If this future is cancelled here, or returns an error, the drop of `stop` ends the thread.
        let node = open_result.await.map_err(|_| StartError::Raft("its thread died".to_owned()))??;
        let thread = Mutex::new(thread);
        let leader = Leader { node: node.clone(), handler, pool };
        Ok(Self { node, runtime, peers, env, leader, requests, stop, thread })
    }

    pub(super) async fn call(&self, operation: Operation, deadline: Instant) -> Result<Submitted, SubmitError> {
        let (responder, receiver) = oneshot::channel();
        let request = Request { operation, deadline, responder, forwarded: false, sent_after: None };
        self.requests.send(request).await.map_err(|_| SubmitError::Stopped)?;
        receiver.await.map_err(|_| SubmitError::Stopped)?
    }

    /// Runs on the controller's thread, which owns the connections to other nodes.
    pub(super) async fn call_leader(
        &self,
        request: PeerRequest,
        deadline: Instant,
    ) -> Result<PeerResponse, SubmitError> {
        let leader = self.leader.clone();
        let calling = self.runtime.spawn(async move { leader.call(&request, deadline).await });
        calling.await.unwrap_or(Err(SubmitError::Stopped))
    }

    pub(super) async fn shutdown(&self) {
        self.stop.send_replace(true);
        // The thread drops its receiver last.
        self.stop.closed().await;
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!(
                "The controller's thread panicked. This is a bug in Milena, please report it. Restart this node"
            );
        }
    }
}

/// The state that moves to the controller's thread.
struct Parts {
    config: ControllerConfig,
    disk: Arc<dyn Disk>,
    env: Env,
    published: Arc<Published>,
    peers: Arc<Peers>,
    handler: Arc<RaftHandler>,
    pool: Arc<Pool>,
    inbox: mpsc::Receiver<Request>,
    weak_requests: mpsc::WeakSender<Request>,
}

impl Parts {
    /// The main function of the controller's thread.
    async fn run(self, mut stopped: watch::Receiver<bool>, opened: oneshot::Sender<Result<RaftNode, StartError>>) {
        let started = tokio::select! {
            started = self.start() => started,
            reason = self.peers.refusals.wait_for_timeout() => Err(StartError::Refused(reason)),
            // The caller no longer waits for the startup.
            _ = stopped.wait_for(|stop| *stop) => return,
        };
        let (node, joins_as) = match started {
            Ok(started) => started,
            Err(error) => {
                // The caller may have stopped waiting.
                let _ = opened.send(Err(error));
                return;
            }
        };
        let _ = opened.send(Ok(node.clone()));

        let Self { config, env, published, peers, handler, pool, inbox, weak_requests, .. } = self;
        let connections = (Arc::clone(&peers), Arc::clone(&pool));
        let mut writer =
            Writer::new(&config, env, node.clone(), Arc::clone(&published), connections, inbox, weak_requests);
        let limits = SnapshotLimits { bytes: config.snapshot_bytes, interval: config.snapshot_interval };
        let joining = async {
            if let Some(role) = joins_as {
                tokio::select! {
                    biased;
                    () = admission::join(&peers, &pool, node.member(), role) => {}
                    () = Box::pin(leaderless::report_before_admission(&node, &peers)) => {}
                }
                peers.status.set_no_leader(None);
            }
            let reconciling = async {
                let leader = Leader { node: node.clone(), handler, pool: Arc::clone(&pool) };
                if config.is_controller && peers.is_static() {
                    leader.introduce(&peers).await;
                } else if config.is_controller {
                    leader.reconcile_own_voter(&peers, config.joins_by_itself).await;
                }
            };
            let reporting = Box::pin(leaderless::report_missing_leader(&node, &peers, &pool));
            tokio::join!(Box::pin(reconciling), reporting, leaderless::search(&node, &peers));
        };
        tokio::select! {
            () = writer.run() => {}
            () = node.follow_members() => {}
            () = succession::elect_early(&node, &peers) => {}
            () = node.send_heartbeats() => {}
            () = node.resign_when_unfit() => {}
            () = node.resign_when_unreachable(config.broker_session_timeout) => {}
            () = node.maintain_voters() => {}
            () = node.make_snapshots(limits) => {}
            () = joining => {}
            // Raft does not recover, so waiting callers must fail at once.
            reason = node.failed() => tracing::error!(
                "The metadata quorum failed: {reason}. Fix the cause, and restart this node. For a full or failed \
                 disk, see docs/recovery.md"
            ),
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
            tracing::error!("The metadata log was not closed cleanly: {error}. Check the disk");
        }
        published.close();
    }

    /// Opens the listeners and the log, and starts Raft. The listeners come first, because new nodes ask each other
    /// whether a quorum exists.
    async fn start(&self) -> Result<(RaftNode, Option<Role>), StartError> {
        let handler = &self.handler;
        let (listeners, closed) = answering::listen(&self.config).map_err(StartError::Listener)?;
        if !listeners.is_empty() {
            self.peers.is_listening.store(true, Ordering::Release);
            // Ends with the runtime.
            let clock = Arc::clone(&self.env.clock);
            tokio::spawn(answering::serve(listeners, clock, Arc::clone(&self.peers), Arc::clone(handler)));
        }
        let (disk, published) = (Arc::clone(&self.disk), Arc::clone(&self.published));
        let opened = RaftNode::open(&self.config, disk, &self.env, published, Arc::clone(&self.peers)).await?;
        if let Some(error) = closed {
            if opened.has_others() {
                return Err(StartError::Listener(error));
            }
            tracing::warn!("The controller's listener could not be opened, so this node runs without it: {error}");
        }
        handler.begin(opened.node().clone());
        let joins_as = opened.joins_as();
        // This task also ends with the runtime. The controllers may send the log on connections that this node opens.
        tokio::spawn(reversed::serve(Arc::clone(&self.peers), Arc::clone(handler)));
        Ok((opened.run().await?, joins_as))
    }
}
