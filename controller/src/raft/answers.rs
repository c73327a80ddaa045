//! Handles the requests of other nodes: Raft's messages, operations for the active controller, and requests for
//! admission.
//!
//! A pre-vote of the quorum's leader shows that the leader has restarted, and ends its lease, only if the sender's log
//! has an entry of its own term. A late pre-vote from before its victory has none.

use std::{
    io,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use milena_metadata::{
    decide::Operation,
    record::{decode_all, encode_all},
};
use milena_storage::env::Clock;
use openraft::{
    raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse},
    type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use crate::{
    changes::Published,
    log::{
        frame::{LogId, Payload, Vote},
        snapshot::Snapshot,
    },
    peers::{
        Peers,
        answering::RequestHandler,
        greeting::Standing,
        message::{Appended, Request, Response},
        operation,
    },
    raft::{
        RaftNode, TypeConfig,
        log_store::{decode_membership, from_raft_id, from_raft_vote, to_raft_entry, to_raft_id, to_raft_vote},
    },
    submit::{Request as Submission, SubmitError},
};

/// Delays the error for a snapshot that does not fit on the disk, because the leader resends the snapshot at once.
const DISK_FULL_DELAY: Duration = Duration::from_secs(1);

/// Handles the requests of other nodes once this node takes part in the quorum.
pub(crate) struct RaftHandler {
    node: OnceLock<RaftNode>,
    peers: Arc<Peers>,
    published: Arc<Published>,
    submissions: mpsc::WeakSender<Submission>,
    clock: Arc<dyn Clock>,
}

impl RaftHandler {
    pub(crate) fn new(
        peers: Arc<Peers>,
        published: Arc<Published>,
        submissions: mpsc::WeakSender<Submission>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { node: OnceLock::new(), peers, published, submissions, clock }
    }

    /// Passes requests to `node` from now on.
    pub(crate) fn begin(&self, node: RaftNode) {
        // The controller's thread calls this only once, so neither `set` fails.
        let member = node.member();
        let _ = (self.node.set(node), self.peers.member.set(member));
    }

    /// The response to a migrating node; `None` while this node does not know whether it has metadata.
    async fn move_status(&self) -> Option<Response> {
        let image = self.published.image();
        let founder = match self.standing() {
            Standing::Formed => Some(self.peers.founder()?),
            Standing::Starting if !self.peers.has_lost_log => return None,
            Standing::Starting | Standing::New => None,
        };
        Some(Response::Running {
            founder,
            is_adopted: image.adopted.is_some(),
            leads: self.confirms_leadership().await,
        })
    }

    async fn submit(&self, operation: operation::Encoded, timeout_ms: u32, sent_after: Instant) -> Response {
        let operation: Operation = match operation::decode(operation.0) {
            Ok(operation) => operation,
            Err(error) => return Response::Refused(error.to_string()),
        };
        let (responder, receiver) = oneshot::channel();
        let deadline = Instant::now() + Duration::from_millis(u64::from(timeout_ms));
        let submission = Submission { operation, deadline, responder, forwarded: true, sent_after: Some(sent_after) };
        let outcome = async {
            let queue = self.submissions.upgrade().ok_or(SubmitError::Stopped)?;
            queue.send(submission).await.map_err(|_| SubmitError::Stopped)?;
            receiver.await.map_err(|_| SubmitError::Stopped)?
        };
        Response::Submitted(tokio::time::timeout_at(deadline, outcome).await.unwrap_or(Err(SubmitError::TimedOut)))
    }
}

impl RequestHandler for RaftHandler {
    fn standing(&self) -> Standing {
        match self.node.get() {
            Some(node) if node.is_formed() => Standing::Formed,
            None if !self.peers.is_new.load(Ordering::Acquire) => Standing::Starting,
            _ => Standing::New,
        }
    }

    async fn confirms_leadership(&self) -> bool {
        let Some(node) = self.node.get() else { return false };
        node.confirms_leadership().await
    }

    async fn handle(&self, request: Request, sent_after: Instant) -> Response {
        if matches!(request, Request::Move(_))
            && let Some(status) = self.move_status().await
        {
            return status;
        }
        let Some(node) = self.node.get() else {
            return Response::Refused("it is starting".to_owned());
        };

        // A node may have begun to catch up since its start, and this request may make it a voter.
        node.raft.runtime_config().elect(node.may_lead());
        if node.catching_up.is_on() && matches!(request, Request::Vote { .. } | Request::PreVote { .. }) {
            return Response::Refused("it has not received all committed metadata yet".to_owned());
        }

        match request {
            Request::Vote { vote, last, transfer } => {
                let mut request = VoteRequest::new(to_raft_vote(vote), last.map(to_raft_id));
                request.leadership_transfer_from = leader_before(node, vote).filter(|_| transfer).map(to_raft_vote);
                node.raft.vote(request).await.map_or_else(refused, |response| vote_response(&response))
            }
            Request::PreVote { vote, last } => {
                // A leader that stands for election has restarted, and needs its lease no more. Without this, a quorum that
                // restarts as a whole would wait for that lease.
                // A late request from before its victory proves nothing, and names no entry of its own term.
                let has_led = |leader: &Vote| last.is_some_and(|last| last.term == leader.term);
                if let Some(leader) = leader_before(node, vote).filter(|it| it.node == vote.node && has_led(it)) {
                    let ending = TransferLeaderRequest::new(to_raft_vote(leader), leader.node, None);
                    // If Raft has stopped, the next call fails, too.
                    let _ = node.raft.handle_transfer_leader(ending).await;
                }
                let request = VoteRequest::new(to_raft_vote(vote), last.map(to_raft_id));
                node.raft.pre_vote(request).await.map_or_else(refused, |response| vote_response(&response))
            }
            Request::Append { vote, previous, committed, entries } => {
                let records = entries.iter().filter_map(|entry| match &entry.payload {
                    Payload::Records(records) => Some(records),
                    Payload::Blank | Payload::Membership(_) => None,
                });
                if let Some(refusal) = reject_unreadable(node, vote, records) {
                    return refusal;
                }
                if let Some(refusal) =
                    reject_conflicting(node, vote, entries.iter().map(|entry| entry.id).chain(previous))
                {
                    return refusal;
                }

                let entries = match entries.into_iter().map(to_raft_entry).collect::<io::Result<_>>() {
                    Ok(entries) => entries,
                    Err(error) => return refused(error),
                };
                let request = AppendEntriesRequest {
                    vote: to_raft_vote(vote),
                    prev_log_id: previous.map(to_raft_id),
                    entries,
                    leader_commit: committed.map(to_raft_id),
                };

                let appended = node.raft.append_entries(request).await;
                if !matches!(appended, Ok(Err(AppendError::HigherVote(_))) | Err(_)) {
                    node.leader_heard.note(vote.node.id);
                }
                if appended.is_ok() && node.catching_up.is_on() {
                    node.catch_up(vote.term, committed);
                }

                appended.map_or_else(refused, |response| {
                    Response::Append(match response {
                        Ok(_) => Appended::All,
                        Err(AppendError::Conflict { .. }) => Appended::Conflict,
                        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(from_raft_vote(&vote)),
                    })
                })
            }
            Request::Snapshot { vote, last, file } => install_snapshot(node, vote, last, &file).await,
            Request::TransferLeader { from, to, last } => {
                let request = TransferLeaderRequest::new(to_raft_vote(from), to, last.map(to_raft_id));
                let accepted = node.raft.handle_transfer_leader(request).await;
                accepted.map_or_else(refused, |accepted| Response::TransferLeader { accepted: accepted.is_ok() })
            }
            Request::Join { member, role } => node.admit(member, role).await,
            Request::Submit { operation, timeout_ms } => self.submit(operation, timeout_ms, sent_after).await,
            Request::Reach { offset, timeout_ms } => {
                // The caller has the same timeout, and continues in either case.
                let _ = timeout(Duration::from_millis(u64::from(timeout_ms)), self.published.reached(offset)).await;
                Response::Reached
            }
            // Any controller names the voters to a new node. It names itself as the leader only with a majority.
            Request::DescribeQuorum => {
                let leader = node.watch().leader();
                let is_in_doubt = leader == Some(node.member()) && !node.confirms_leadership().await;
                let mut quorum = node.quorum(self.clock.now());
                quorum.leader.take_if(|_| is_in_doubt);
                Response::Quorum(quorum)
            }
            Request::ChangeVoter(request) => node.change_voter(&request).await,
            Request::Reverse => refused("the message is not a request"),
            Request::Move(_) => refused("it is starting"),
            Request::Choice => Response::Move(encode_all(&self.published.image().records()).into()),
        }
    }
}

fn refused(error: impl std::fmt::Display) -> Response {
    Response::Refused(error.to_string())
}

/// The leader that this node follows, if the `candidate` stands for the term after that leader's. A term has only one leader.
fn leader_before(node: &RaftNode, candidate: Vote) -> Option<Vote> {
    node.log.view().marks.vote.filter(|own| own.committed && own.term.checked_add(1) == Some(candidate.term))
}

/// Rejects records that this node cannot decode. If they were committed here, the node could not even restart.
fn reject_unreadable<'a>(
    node: &RaftNode,
    leader: Vote,
    mut records: impl Iterator<Item = &'a bytes::Bytes>,
) -> Option<Response> {
    let error = records.find_map(|records| decode_all(records).err())?.to_string();
    if node.peers.should_log(leader.node.id, &error) {
        tracing::error!(
            "This node cannot read the metadata that controller {} sends: {error}. If that controller runs a newer \
             release of Milena, upgrade this node",
            leader.node.id
        );
    }
    Some(Response::Refused(error))
}

/// Rejects a leader that lacks entries which are committed here. This log may be their last copy, so it stays
/// unchanged.
fn reject_conflicting(node: &RaftNode, leader: Vote, ids: impl Iterator<Item = LogId>) -> Option<Response> {
    const REASON: &str = "it has committed metadata that the active controller does not have";
    if !node.peers.history.is_lacked_by(leader.term, ids) {
        return None;
    }
    if node.peers.should_log(leader.node.id, REASON) {
        tracing::error!(
            "This node does not follow controller {}: {REASON}. The likely cause is that a controller was started from \
             an outdated copy of its disk and voted in the last election. If the other running controllers form a \
             majority, run \"milena storage recover --join\" on this node. Otherwise see \"Backups and copies of a \
             disk\" in docs/recovery.md",
            leader.node.id
        );
    }
    Some(refused(REASON))
}

fn vote_response(response: &VoteResponse<TypeConfig>) -> Response {
    Response::Vote {
        vote: from_raft_vote(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.map(from_raft_id),
    }
}

/// Installs the leader's snapshot. It is checked first, because Raft stops on a snapshot that is newer than the leader's vote.
async fn install_snapshot(node: &RaftNode, vote: Vote, last: LogId, file: &bytes::Bytes) -> Response {
    let snapshot = match Snapshot::decode(last, file) {
        Ok(snapshot) if last.term <= vote.term => snapshot,
        Ok(_) => return refused("the snapshot is newer than the leader that sends it"),
        Err(position) => return refused(format!("the snapshot is corrupt at byte {position}")),
    };
    let membership = match decode_membership(&snapshot.membership) {
        Ok(membership) => membership,
        Err(error) => return refused(error),
    };

    if let Some(refusal) = reject_unreadable(node, vote, snapshot.records.iter()) {
        return refusal;
    }
    if let Some(refusal) = reject_conflicting(node, vote, std::iter::once(last)) {
        return refusal;
    }

    if !node.snapshots.receive(&snapshot).await {
        sleep(DISK_FULL_DELAY).await;
        return refused("its disk is full");
    }

    let last_membership = StoredMembershipOf::<TypeConfig>::new(snapshot.membership_at.map(to_raft_id), membership);
    let meta = SnapshotMetaOf::<TypeConfig> { last_log_id: Some(to_raft_id(last)), last_membership };
    let snapshot = SnapshotOf::<TypeConfig, Arc<Snapshot>> { meta, snapshot: Arc::new(snapshot) };
    let installed = node.raft.install_full_snapshot(to_raft_vote(vote), snapshot).await;
    installed.map_or_else(refused, |response| Response::Snapshot { vote: from_raft_vote(&response.vote) })
}
