//! While there is no leader, this node logs which voters are missing, and searches for controllers that have moved.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use uuid::Uuid;

use crate::{
    joining::admission,
    membership::quorum::QuorumStatus,
    node::NodeId,
    peers::{
        self, Peers,
        link::Link,
        message::{Request, Response, Role},
        pool::Pool,
    },
    raft::RaftNode,
};

/// How long this node may be without a leader before it warns. An election takes less time.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two searches for controllers.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for querying a voter before the warning.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The last leader that contacted this node, and when.
#[derive(Debug, Default)]
pub(crate) struct LeaderHeard(watch::Sender<Option<(i32, Instant)>>);

impl LeaderHeard {
    /// Records a message from `leader`.
    pub(crate) fn note(&self, leader: i32) {
        self.0.send_replace(Some((leader, Instant::now())));
    }

    pub(crate) fn last(&self) -> Option<(i32, Instant)> {
        *self.0.borrow()
    }

    fn is_within(&self, time: Duration) -> bool {
        self.last().is_some_and(|(_, heard)| heard.elapsed() < time)
    }

    /// Waits for a message from a leader after `since`. Cancel-safe.
    pub(crate) async fn after(&self, since: Instant) {
        // The sender lives as long as this borrow.
        let _ = self.0.subscribe().wait_for(|last| last.is_some_and(|(_, heard)| heard > since)).await;
    }

    /// Waits for a message from a leader after `since`, and then until no leader has sent one for `time`. Cancel-safe.
    pub(crate) async fn lost(&self, since: Instant, time: Duration) {
        self.after(since).await;
        while let Some((_, heard)) = self.last().filter(|_| self.is_within(time)) {
            sleep_until(heard + time).await;
        }
    }
}

/// Whether a leader has contacted this node recently, or this node leads with a majority.
async fn has_leader(node: &RaftNode, within: Duration) -> bool {
    node.leader_heard.is_within(within) || timeout(within, node.has_quorum_lease()).await == Ok(true)
}

/// Asks the nodes at `controller.quorum.bootstrap.servers` while there is no leader. If all controllers have moved, the
/// addresses in the metadata log lead nowhere, and only a leader could change them. Runs until it is dropped.
pub(crate) async fn search(node: &RaftNode, peers: &Arc<Peers>) {
    loop {
        node.in_company().await;
        sleep(SEARCH_INTERVAL).await;
        if !peers.is_static() && !has_leader(node, SEARCH_INTERVAL).await {
            peers::find(peers).await;
        }
    }
}

/// Finds out why this node has no leader, and logs the reason. Runs until it is dropped.
pub(crate) async fn report_missing_leader(node: &RaftNode, peers: &Arc<Peers>, pool: &Pool) {
    // The last entries that a replaced disk receives may be those that replace it.
    let mut was_voter = false;
    loop {
        node.in_company().await;
        was_voter |= node.has_vote();
        sleep(LEADERLESS_TIMEOUT).await;
        if has_leader(node, LEADERLESS_TIMEOUT).await {
            continue;
        }
        let (voters, queried_at) = (node.members().0.voters, Instant::now());
        // Also by id alone: the leader may have a disk, or be a controller, that this node's log does not know.
        let by_id = peers.others().map(|id| NodeId { id, directory_id: Uuid::nil() });
        let others: BTreeSet<NodeId> = voters.iter().copied().chain(by_id).filter(|it| it.id != peers.me.id).collect();
        let responses = join_all(others.iter().map(|other| query_voter(peers, *other))).await;

        // Use the log's term, not the vote's: a replaced disk may raise its vote alone, without the leader knowing.
        match voter_status(peers.me, node.log.last_term(), responses.iter().flatten().flatten()) {
            Some(VoterStatus::Replaced) if was_voter || node.has_vote() => {
                tracing::warn!(
                    "The metadata quorum has recorded a different disk for this node. Probably the current disk was \
                     not mounted for a while, and the node ran on another disk. The metadata log on the current disk \
                     is outdated: run \"milena storage recover --join\""
                );
                peers.starts.give_up();
                return std::future::pending().await;
            }
            // The leader forgets a removed voter when another disk joins with its `node.id`.
            Some(VoterStatus::Removed) if node.has_vote() => {
                let role = if peers.is_static() { Role::Voter } else { Role::Observer };
                admission::join(peers, pool, node.member(), role).await;
                continue;
            }
            _ => {}
        }

        let leader = responses.iter().flatten().flatten().find_map(|quorum| quorum.leader);
        let of_voters = others.iter().zip(responses).filter(|(other, _)| voters.contains(other));
        let silent: Vec<String> = of_voters.filter_map(|(_, response)| response.err()).collect();

        // A majority runs. This process may have been paused, and the leader's next heartbeat is then on its way.
        if silent.len() * 2 < voters.len()
            && (timeout(peers.timers.lease, node.leader_heard.after(queried_at)).await.is_ok()
                || has_leader(node, LEADERLESS_TIMEOUT).await)
        {
            continue;
        }
        if let Some(leader) = leader {
            tracing::warn!(
                "This node is not receiving metadata from the active controller {}. Check the network and this node's \
                 disk",
                peers.name(leader.id)
            );
        } else {
            tracing::warn!("{}", no_leader_message(voters.len(), &silent));
        }
        sleep(LOG_INTERVAL.saturating_sub(LEADERLESS_TIMEOUT)).await;
    }
}

/// Returns the voter's view of the quorum if that voter leads. The error has the voter's address and why it is
/// unreachable.
async fn query_voter(peers: &Arc<Peers>, voter: NodeId) -> Result<Option<QuorumStatus>, String> {
    let silent = |error: String| format!("{} ({error})", peers.name(voter.id));
    let opened = timeout(REQUEST_TIMEOUT, Link::open(peers, voter)).await;
    let mut link = opened.map_err(|_| silent("timed out".to_owned()))?.map_err(|it| silent(it.to_string()))?;
    Ok(match link.call(&Request::DescribeQuorum, REQUEST_TIMEOUT).await {
        Ok(Response::Quorum(quorum)) if quorum.leader.is_some_and(|leader| leader.id == voter.id) => Some(quorum),
        _ => None,
    })
}

/// Whether a disk is still among the voters.
#[derive(Debug, PartialEq, Eq)]
enum VoterStatus {
    Kept,
    /// Another disk votes with its `node.id`.
    Replaced,
    /// No voter has its `node.id`.
    Removed,
}

/// The status of `me` in the quorum of the newest leader. `None` if all leaders are behind `term`.
fn voter_status<'a>(me: NodeId, term: u64, of_leaders: impl Iterator<Item = &'a QuorumStatus>) -> Option<VoterStatus> {
    let newest = of_leaders.max_by_key(|quorum| quorum.leader_epoch);
    let quorum = newest.filter(|quorum| u64::try_from(quorum.leader_epoch).is_ok_and(|epoch| epoch >= term))?;
    let mut same_id = quorum.voters.iter().map(|voter| voter.node).filter(|voter| voter.id == me.id).peekable();
    Some(if same_id.peek().is_none() {
        VoterStatus::Removed
    } else if same_id.any(|voter| voter == me || voter.directory_id.is_nil()) {
        VoterStatus::Kept
    } else {
        VoterStatus::Replaced
    })
}

fn no_leader_message(voters: usize, silent: &[String]) -> String {
    let majority = voters / 2 + 1;
    let missing = if silent.is_empty() { "none".to_owned() } else { silent.join(", ") };
    format!(
        "The metadata quorum has no leader, so the metadata cannot be changed. {majority} of its {voters} controllers \
         must be running; unreachable: {missing}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{endpoints::Endpoints, membership::quorum::QuorumReplica};

    #[test]
    fn the_newest_leader_decides_about_a_place_unless_it_is_behind() {
        let disk = |directory| NodeId { id: 2, directory_id: Uuid::from_u128(directory) };
        let voter = |directory: &u128| QuorumReplica {
            node: disk(*directory),
            endpoints: Endpoints::default(),
            log_end_offset: 0,
            last_fetch_timestamp: 0,
            last_caught_up_timestamp: 0,
        };
        let quorum = |leader_epoch, directories: &[u128]| QuorumStatus {
            leader: None,
            leader_epoch,
            high_watermark: 0,
            voters: directories.iter().map(voter).collect(),
            observers: Vec::new(),
        };
        let voter_status = |quorums: &[QuorumStatus]| voter_status(disk(7), 5, quorums.iter());

        assert_eq!(voter_status(&[quorum(4, &[8])]), None);
        assert_eq!(voter_status(&[quorum(5, &[8])]), Some(VoterStatus::Replaced));
        assert_eq!(voter_status(&[quorum(5, &[])]), Some(VoterStatus::Removed));
        assert_eq!(voter_status(&[quorum(5, &[0])]), Some(VoterStatus::Kept), "a founder has no directory");
        assert_eq!(voter_status(&[quorum(5, &[7, 8])]), Some(VoterStatus::Kept), "the change is under way");
        assert_eq!(voter_status(&[quorum(6, &[7]), quorum(5, &[8])]), Some(VoterStatus::Kept));
    }

    #[test]
    fn a_complaint_names_a_majority_and_the_missing() {
        let silent = ["2@b:9093 (refused)".to_owned(), "3@c:9093 (refused)".to_owned()];
        let said = no_leader_message(3, &silent);
        assert!(said.contains("2 of its 3 controllers must be running"), "{said}");
        assert!(said.ends_with("unreachable: 2@b:9093 (refused), 3@c:9093 (refused)"), "{said}");
        assert!(no_leader_message(2, &[]).ends_with("2 of its 2 controllers must be running; unreachable: none"));
    }
}
