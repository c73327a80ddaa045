//! Raft's network layer. Each client keeps one connection, and converts between openraft's messages and Milena's.

use std::{future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    BasicNode, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::{SnapshotOf, VoteOf},
};
use tokio::time::{Instant, sleep};

use crate::{
    log::{
        frame::{LogId, Vote},
        snapshot::Snapshot,
    },
    node::NodeId,
    past::older_copy::{Acknowledged, Start},
    peers::{
        Peers,
        link::{Link, LinkError},
        message::{Appended, Request, Response},
        raft_connections,
    },
    raft::{
        TypeConfig,
        log_store::{RaftLog, from_raft_id, from_raft_vote, to_raft_id, to_raft_vote},
    },
};

/// How long a peer that is sent entries or a snapshot may be silent.
const APPEND_SILENCE: Duration = Duration::from_secs(10);
/// A large message allows a longer silence: the peer checks and writes it.
const BYTES_PER_SECOND: usize = 100_000;
/// Time between two attempts to reach a peer that needs a snapshot.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Makes clients of peers.
pub(crate) struct Network(pub(crate) Arc<Peers>, pub(crate) RaftLog);

/// A client of one peer. It connects on demand, and again after an error.
pub(crate) struct Peer {
    peers: Arc<Peers>,
    log: RaftLog,
    node: NodeId,
    link: Option<Link>,
    /// The last heartbeat that the peer has accepted, and when it was sent.
    last_heartbeat: Option<(Heartbeat, Instant)>,
}

/// The content of a heartbeat: the leader's vote, the peer's last entry, and the last committed entry.
type Heartbeat = (Vote, Option<LogId>, Option<LogId>);

impl Peer {
    async fn call(&mut self, request: Request, timeout: Duration) -> Result<Response, Unreachable<TypeConfig>> {
        // Take the link, so that a cancelled call leaves no connection with a response in flight.
        let mut kept = self.link.take();
        if kept.take_if(|link| !link.is_usable(&self.peers)).is_some() {
            self.peers.raft_connections.note(self.node, false);
        }
        let link = match kept {
            Some(link) => Ok(link),
            None => self.open(timeout).await,
        };
        let called = match link {
            Ok(link) => {
                raft_connections::call(&self.peers, self.node, link, request, timeout).await.map(|(link, response)| {
                    self.link = Some(link);
                    response
                })
            }
            Err(error) => Err(error),
        };
        self.peers.raft_connections.note(self.node, called.is_ok());
        match called {
            Ok(Response::Refused(reason)) => Err(self.unreachable(&reason)),
            Ok(response) => Ok(response),
            Err(error @ (LinkError::NotSent(_) | LinkError::Broken(_))) => Err(self.unreachable(&error.to_string())),
        }
    }

    /// Another disk with the same `node.id` is another member, whose responses must not count for this one.
    async fn open(&self, timeout: Duration) -> Result<Link, LinkError> {
        let link = raft_connections::open(&self.peers, self.node, timeout).await?;
        if self.peers.history.differs(link.log_end.as_ref()) {
            // The broker opens another connection, and gets the reason in the handshake.
            Err(LinkError::NotSent("its metadata log conflicts with this node's".to_owned()))
        } else if link.welcome.member == Some(self.node) {
            Ok(link)
        } else {
            Err(LinkError::NotSent("it is not the expected member of the quorum".to_owned()))
        }
    }

    /// The disk and the start of the connected peer.
    fn disk(&self) -> Option<(NodeId, Option<Start>)> {
        self.link.as_ref().map(|link| (link.welcome.node, link.welcome.start))
    }

    /// Records that the peer has acknowledged the entries up to `last` to the leader of `term`.
    fn acknowledged(&self, term: u64, last: Option<LogId>, committed: Option<LogId>) {
        if let Some(disk) = self.disk() {
            self.peers.starts.acknowledged(disk, term, last, committed);
        }
    }

    /// Whether the last response shows that the peer's disk is an older copy. If so, the disk is refused from now on.
    fn is_older_copy(&self, has_lost: impl Fn(&Acknowledged) -> bool) -> bool {
        self.disk().is_some_and(|disk| self.peers.starts.refuse_if_entries_lost(disk, has_lost))
    }

    /// How long the peer may be silent during a request of this size.
    fn silence_for(&self, bytes: usize) -> Duration {
        APPEND_SILENCE.max(self.peers.timers.lease) + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64)
    }

    /// Whether an observer has just accepted the same heartbeat. Raft sends one to all members whenever it needs
    /// responses from the voters.
    fn has_heard(&self, heartbeat: Heartbeat) -> bool {
        let is_recent = |sent: Instant| sent.elapsed() < self.peers.timers.relaxed_interval() * 3 / 4;
        self.last_heartbeat.is_some_and(|(last_heartbeat, sent)| last_heartbeat == heartbeat && is_recent(sent))
            && self.peers.observers.contains(self.node)
    }

    /// Whether there is a connection for the next call.
    async fn connect(&mut self) -> bool {
        self.link = self.open(APPEND_SILENCE).await.ok();
        self.link.is_some()
    }

    /// Raft reads the snapshot from the disk again after each error. So for an unreachable peer, the error is delayed
    /// until the peer returns.
    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Arc<Snapshot>,
    ) -> Result<Response, Unreachable<TypeConfig>> {
        if self.link.is_none() && !self.connect().await {
            drop(snapshot);
            while !self.connect().await {
                sleep(RETRY_DELAY).await;
            }
            return Err(self.unreachable("it has reconnected, and will receive the newest snapshot"));
        }

        let peers = Arc::clone(&self.peers);
        let turn = peers.observers.turn(self.node, snapshot.records.iter().map(Bytes::len).sum()).await;
        let (last, file) = (snapshot.last, snapshot.encode());
        drop(snapshot);
        let bytes = file.len();
        let response = turn.spend(self.call(Request::Snapshot { vote, last, file }, self.silence_for(bytes))).await;
        if let Err(error) = &response
            && self.peers.should_log(self.node.id, "snapshot")
        {
            tracing::warn!("Failed to send a metadata snapshot of {bytes} bytes. The controller will retry: {error}");
        }
        response
    }

    fn unreachable(&self, reason: &str) -> Unreachable<TypeConfig> {
        Unreachable::new(&io::Error::other(format!("controller {}: {reason}", self.node.id)))
    }

    fn unexpected_response(&self) -> Unreachable<TypeConfig> {
        self.unreachable("it sent an unexpected response")
    }

    async fn request_vote(
        &mut self,
        request: Request,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self.call(request, option.hard_ttl()).await? {
            Response::Vote { vote, granted, last } => {
                if self.is_older_copy(|it| it.went_beyond(last)) {
                    return Err(self.unreachable("its log has lost entries").into());
                }
                Ok(VoteResponse::new(to_raft_vote(vote), last.map(to_raft_id), granted))
            }
            _ => Err(self.unexpected_response().into()),
        }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if let Some(link) = self.link.take() {
            raft_connections::keep(&self.peers, self.node, link);
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: NodeId, _node: &BasicNode) -> Peer {
        Peer { peers: Arc::clone(&self.0), log: self.1.clone(), node: target, link: None, last_heartbeat: None }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Arc<Snapshot>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let (previous, committed) = (request.prev_log_id.map(from_raft_id), request.leader_commit.map(from_raft_id));
        let last = request.entries.last().map(|entry| from_raft_id(entry.log_id)).or(previous);
        let vote = from_raft_vote(&request.vote);
        let entries = request.entries.into_iter().map(|entry| self.log.encode(entry)).collect::<io::Result<Vec<_>>>();
        let entries = entries.map_err(|error| self.unreachable(&error.to_string()))?;

        let bytes = entries.iter().map(|entry| entry.payload.len()).sum();
        let timeout = if entries.is_empty() { option.hard_ttl() } else { self.silence_for(bytes) };
        let (heartbeat, sent) = (entries.is_empty().then_some((vote, previous, committed)), Instant::now());
        if heartbeat.is_some_and(|heartbeat| self.has_heard(heartbeat)) {
            return Err(self.unreachable("it has just received this heartbeat").into());
        }

        let peers = Arc::clone(&self.peers);
        // An absent observer must not take a turn.
        if peers.observers.needs_turn(self.node, bytes) && self.link.is_none() && !self.connect().await {
            return Err(self.unreachable("it is not connected").into());
        }
        let turn = peers.observers.turn(self.node, bytes).await;
        match turn.spend(self.call(Request::Append { vote, previous, committed, entries }, timeout)).await? {
            Response::Append(Appended::All) => {
                self.last_heartbeat = heartbeat.map(|heartbeat| (heartbeat, sent));
                self.acknowledged(vote.term, last, committed);
                Ok(Ok(last.map(to_raft_id)))
            }
            Response::Append(Appended::Conflict) => {
                let previous = previous.ok_or_else(|| self.unexpected_response())?;
                // Raft gets the conflict even from an older copy, so that it stops counting that disk's earlier
                // entries. The copy gets no more requests.
                self.is_older_copy(|it| it.had(vote.term, previous));
                Ok(Err(AppendError::Conflict { log_id: to_raft_id(previous), hint: None }))
            }
            Response::Append(Appended::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(to_raft_vote(vote)))),
            _ => Err(self.unexpected_response().into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (vote, last) = (from_raft_vote(&request.vote), request.last_log_id.map(from_raft_id));
        self.request_vote(Request::Vote { vote, last, transfer: request.leadership_transfer_from.is_some() }, &option)
            .await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (vote, last) = (from_raft_vote(&request.vote), request.last_log_id.map(from_raft_id));
        self.request_vote(Request::PreVote { vote, last }, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, Arc<Snapshot>>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let response = tokio::select! {
            response = self.send_snapshot(from_raft_vote(&vote), snapshot.snapshot) => response,
            closed = cancel => return Err(closed.into()),
        };
        match response? {
            Response::Snapshot { vote } => Ok(SnapshotResponse::new(to_raft_vote(vote))),
            _ => Err(self.unexpected_response().into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = Request::TransferLeader {
            from: from_raft_vote(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(from_raft_id),
        };
        match self.call(message, option.soft_ttl()).await? {
            Response::TransferLeader { accepted: true } => Ok(Ok(())),
            // The leader retries, or waits for a normal election.
            Response::TransferLeader { accepted: false } => {
                Err(self.unreachable("it did not accept the leadership").into())
            }
            _ => Err(self.unexpected_response().into()),
        }
    }
}
