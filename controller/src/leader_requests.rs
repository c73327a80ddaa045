//! Sends requests about the quorum itself to its leader: those of clients, and those that this controller needs for its
//! own membership.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    endpoints::Endpoints,
    membership::{
        quorum::QuorumStatus,
        voters::{DYNAMIC, STATIC, VoterChange, VoterRequest},
    },
    node::NodeId,
    peers::{
        self, Peers,
        answering::RequestHandler,
        link::LinkError,
        message::{Request, Response},
        pool::Pool,
    },
    raft::{RaftNode, answers::RaftHandler},
    submit::SubmitError,
};

/// Interval of the checks for a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Extra time beyond the deadline. It only detects a leader that does not respond at all.
const GRACE: Duration = Duration::from_secs(1);
/// Delay before this controller repeats a request about its own membership.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to the leader of the quorum, which may be this node.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) node: RaftNode,
    pub(crate) handler: Arc<RaftHandler>,
    pub(crate) pool: Arc<Pool>,
}

impl Leader {
    /// Waits for a leader and its response, at most until `deadline`.
    pub(crate) async fn call(&self, request: &Request, deadline: Instant) -> Result<Response, SubmitError> {
        loop {
            let leader = self.node.watch().leader();
            let time_left = deadline.saturating_duration_since(Instant::now());
            let response = match leader {
                Some(leader) if leader == self.node.member() => {
                    Some(self.handler.handle(request.clone(), Instant::now()).await)
                }
                Some(leader) => tokio::select! {
                    biased;
                    called = self.pool.call(leader, request, time_left + GRACE) => match called {
                        Ok(response) => Some(response),
                        Err(LinkError::NotSent(_)) => None,
                        Err(LinkError::Broken(_)) if matches!(request, Request::DescribeQuorum) => None,
                        Err(LinkError::Broken(_)) => return Err(SubmitError::OutcomeUnknown),
                    },
                    () = self.node.replaced(leader) => None,
                },
                None => None,
            };
            let is_from_follower = |response: &Response| matches!(response, Response::Quorum(quorum) if quorum.leader.map(|it| it.id) != leader.map(|it| it.id));
            match response.filter(|response| !is_from_follower(response)) {
                None | Some(Response::NotLeader { .. }) if time_left > LEADER_POLL_INTERVAL => {
                    sleep(LEADER_POLL_INTERVAL).await;
                }
                None | Some(Response::NotLeader { .. }) => return Err(SubmitError::NotController { leader }),
                Some(response) => return Ok(response),
            }
        }
    }

    /// Sends this voter's directory id, its endpoints and its support of `kraft.version` 1 to each leader of a static
    /// quorum. Returns when the quorum is dynamic, or at once if this node has no endpoints.
    pub(crate) async fn introduce(&self, peers: &Arc<Peers>) {
        let (mut watch, mut told) = (self.node.watch(), None);
        while peers.is_static() && !peers.endpoints.0.is_empty() {
            let epoch = watch.epoch();
            if epoch == told {
                if !watch.changed().await {
                    return;
                }
                continue;
            }
            let change = VoterChange::Update { endpoints: peers.endpoints.clone(), kraft_versions: (STATIC, DYNAMIC) };
            let request = Request::ChangeVoter(VoterRequest { cluster_id: None, voter: peers.me, change });
            match self.call(&request, Instant::now() + REQUEST_TIMEOUT).await {
                Ok(Response::VoterChanged(_)) => told = epoch,
                _ => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Updates this controller's entry in a dynamic quorum after startup. A voter updates its endpoints; with
    /// `joins_by_itself`, an observer requests to become a voter. A voter that is removed later stays removed.
    pub(crate) async fn reconcile_own_voter(&self, peers: &Arc<Peers>, joins_by_itself: bool) {
        peers::find(peers).await;
        loop {
            let described = self.call(&Request::DescribeQuorum, Instant::now() + REQUEST_TIMEOUT).await;
            let Ok(Response::Quorum(quorum)) = described else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let Some(request) = next_request(&quorum, peers.me, &peers.endpoints, joins_by_itself) else { return };
            let removes_old_disk = request.change == VoterChange::Remove;
            match self.call(&Request::ChangeVoter(request), Instant::now() + REQUEST_TIMEOUT).await {
                Ok(Response::VoterChanged(Ok(()))) if removes_old_disk => continue,
                // Do not read the voters again: an operator may have removed this voter already, and it must not rejoin.
                Ok(Response::VoterChanged(Ok(()))) => return,
                Ok(Response::VoterChanged(Err(refusal))) => {
                    tracing::info!(
                        "The metadata quorum rejected this controller's request to become a voter or to \
                        update its endpoints: {refusal}"
                    );
                }
                _ => {}
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// The next change of the voters that this controller needs, if any.
fn next_request(
    quorum: &QuorumStatus,
    me: NodeId,
    endpoints: &Endpoints,
    joins_by_itself: bool,
) -> Option<VoterRequest> {
    if endpoints.0.is_empty() {
        return None;
    }
    let known = quorum.voters.iter().find(|voter| voter.node.id == me.id);
    // After `recover --join`, a founder returns as an observer with the directory of its old voter.
    let observes = quorum.observers.iter().any(|observer| observer.node == me);
    let (voter, change) = match known {
        // A founder named by `controller.quorum.voters` has no directory in its id.
        Some(known) if known.node.directory_id.is_nil() || (known.node == me && !observes) => {
            if known.endpoints == *endpoints {
                return None;
            }
            (me, VoterChange::Update { endpoints: endpoints.clone(), kraft_versions: (0, 1) })
        }
        _ if !joins_by_itself => return None,
        // This node had another disk.
        Some(replaced) => (replaced.node, VoterChange::Remove),
        None => (me, VoterChange::Add(endpoints.clone())),
    };
    Some(VoterRequest { cluster_id: None, voter, change })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::membership::quorum::QuorumReplica;

    const ME: NodeId = NodeId { id: 2, directory_id: Uuid::from_u128(102) };

    /// What node 2 asks of a quorum with this voter.
    fn request_for(voter: NodeId, endpoints: &str, joins_by_itself: bool) -> Option<(NodeId, VoterChange)> {
        let voter = QuorumReplica {
            node: voter,
            endpoints: endpoints.parse().unwrap(),
            log_end_offset: 0,
            last_fetch_timestamp: 0,
            last_caught_up_timestamp: 0,
        };
        let quorum = QuorumStatus {
            leader: Some(voter.node),
            leader_epoch: 1,
            high_watermark: 0,
            voters: vec![voter],
            observers: Vec::new(),
        };
        let request = next_request(&quorum, ME, &here(), joins_by_itself)?;
        Some((request.voter, request.change))
    }

    fn here() -> Endpoints {
        "CONTROLLER://b:2".parse().unwrap()
    }

    #[test]
    fn a_voter_tells_when_it_listens_elsewhere() {
        let update = VoterChange::Update { endpoints: here(), kraft_versions: (0, 1) };
        assert_eq!(request_for(ME, "CONTROLLER://b:2", false), None);
        assert_eq!(request_for(ME, "CONTROLLER://old:2", true), Some((ME, update.clone())));
        let founder = NodeId { directory_id: Uuid::nil(), ..ME };
        assert_eq!(request_for(founder, "", false), Some((ME, update)));
    }

    #[test]
    fn an_observer_asks_for_a_vote_if_it_may() {
        let other = NodeId { id: 1, ..ME };
        assert_eq!(request_for(other, "CONTROLLER://a:1", false), None);
        assert_eq!(request_for(other, "CONTROLLER://a:1", true), Some((ME, VoterChange::Add(here()))));
        let replaced = NodeId { directory_id: Uuid::from_u128(9), ..ME };
        assert_eq!(request_for(replaced, "CONTROLLER://b:2", false), None);
        assert_eq!(request_for(replaced, "CONTROLLER://b:2", true), Some((replaced, VoterChange::Remove)));
    }
}
