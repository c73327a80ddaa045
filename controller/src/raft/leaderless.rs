//! While there is no leader, this node reports which voters are missing, and searches for controllers that have moved.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use uuid::Uuid;

use crate::{
    joining::admission,
    log::frame::LogId,
    membership::quorum::QuorumStatus,
    node::NodeId,
    peers::{
        self, Peers,
        greeting::Standing,
        link::Link,
        message::{Request, Response, Role},
        pool::Pool,
    },
    raft::{
        RaftNode,
        missing_voters::{self, VoterLog, Voters},
    },
};

/// How long this node may be without a leader before it warns. An election takes less time.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two searches for controllers.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for querying a voter before the warning.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A controller that refuses this node counts as unreachable, and does not say whether it leads.
const REFUSED: &str = "A controller has refused this node, so the others may be running and have a leader: first read \
    the reason in this node's log";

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

    /// Whether a leader has contacted this node too recently to count as missing.
    pub(crate) fn is_recent(&self) -> bool {
        self.is_within(LEADERLESS_TIMEOUT)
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
            peers.status.set_no_leader(None);
            continue;
        }
        let queried_at = Instant::now();
        let survey = Survey::take(node, peers).await;

        // Use the log's term, not the vote's: a replaced disk may raise its vote alone, without the leader knowing.
        match voter_status(peers.me, node.log.last_term(), survey.of_leaders()) {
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

        // A majority runs. This process may have been paused, and the leader's next heartbeat is then on its way.
        if missing_voters::has_majority(&survey.voters)
            && (timeout(peers.timers.lease, node.leader_heard.after(queried_at)).await.is_ok()
                || has_leader(node, LEADERLESS_TIMEOUT).await)
        {
            peers.status.set_no_leader(None);
            continue;
        }
        if let Some(leader) = survey.of_leaders().find_map(|quorum| quorum.leader) {
            peers.status.set_no_leader(None);
            tracing::warn!(
                "This node is not receiving metadata from the active controller {}. Check the network and this node's \
                 disk",
                peers.name(leader.id)
            );
        } else {
            survey.report(peers);
        }
        sleep(LOG_INTERVAL.saturating_sub(LEADERLESS_TIMEOUT)).await;
    }
}

/// Reports a missing leader while this node requests admission. Runs until it is dropped.
pub(crate) async fn report_before_admission(node: &RaftNode, peers: &Arc<Peers>) {
    sleep(LEADERLESS_TIMEOUT).await;
    loop {
        let survey = Survey::take(node, peers).await;
        // A controller that refuses this node does not say whether it leads.
        let may_have_leader =
            survey.of_leaders().next().is_some() || node.leader_heard.is_recent() || peers.refusals.oldest().is_some();
        if may_have_leader || survey.voters.is_empty() {
            peers.status.set_no_leader(None);
        } else {
            survey.report(peers);
        }
        sleep(LOG_INTERVAL).await;
    }
}

/// What the other controllers say about the quorum and their logs.
struct Survey {
    /// Empty if neither this node nor any that has responded knows the voters.
    voters: Voters,
    responses: Vec<Queried>,
    /// The address of each unreachable voter, with the error.
    errors: Vec<String>,
}

/// The response of one controller.
struct Queried {
    id: i32,
    log: VoterLog,
    quorum: Option<QuorumStatus>,
}

impl Survey {
    async fn take(node: &RaftNode, peers: &Arc<Peers>) -> Self {
        let mut members = node.members().0.voters;
        // Also by id alone: the leader may have a disk, or be a controller, that this node's log does not know.
        let by_id = peers.others().map(|id| NodeId { id, directory_id: Uuid::nil() });
        let others: BTreeSet<NodeId> = members.iter().copied().chain(by_id).filter(|it| it.id != peers.me.id).collect();
        let results = join_all(others.iter().map(|other| query_voter(peers, *other))).await;

        let (mut responses, mut failures) = (Vec::new(), Vec::new());
        for (other, result) in others.into_iter().zip(results) {
            match result {
                Ok(response) => responses.push(response),
                Err(error) => failures.push((other, error)),
            }
        }
        if members.is_empty() {
            let mut known = responses.iter().filter_map(|response| response.quorum.as_ref());
            let known = known.find(|quorum| !quorum.voters.is_empty());
            members = known.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.node).collect();
        }

        let own_standing = if node.is_formed() { Standing::Formed } else { Standing::New };
        let log_of = |id: i32| {
            if id == peers.me.id {
                return voter_log(own_standing, peers.history.last_entry());
            }
            responses.iter().find(|response| response.id == id).map_or(VoterLog::Unknown, |response| response.log)
        };
        let voters = members.iter().map(|voter| (voter.id, log_of(voter.id))).collect();
        let of_voters = failures.iter().filter(|(other, _)| members.contains(other));
        let errors = of_voters.map(|(other, error)| format!("{} ({error})", peers.name(other.id))).collect();
        Self { voters, responses, errors }
    }

    /// The quorum as each controller that leads describes it.
    fn of_leaders(&self) -> impl Iterator<Item = &QuorumStatus> {
        self.responses.iter().filter_map(|response| {
            response.quorum.as_ref().filter(|quorum| quorum.leader.is_some_and(|leader| leader.id == response.id))
        })
    }

    /// Logs why there is no leader, and publishes it in the node's status. Only the log gets addresses and errors.
    fn report(&self, peers: &Peers) {
        let mut no_leader = missing_voters::explain(&self.voters);
        if peers.refusals.oldest().is_some() {
            no_leader.remedy = format!("{REFUSED}. {}", no_leader.remedy);
        }
        if self.errors.is_empty() {
            tracing::warn!("{no_leader}");
        } else {
            tracing::warn!("{no_leader}. These controllers are unreachable: {}", self.errors.join(", "));
        }
        peers.status.set_no_leader(Some(no_leader));
    }
}

/// Returns the voter's log and its view of the quorum. The error says why the voter is unreachable.
async fn query_voter(peers: &Arc<Peers>, voter: NodeId) -> Result<Queried, String> {
    let opened = timeout(REQUEST_TIMEOUT, Link::open(peers, voter)).await;
    let mut link = opened.map_err(|_| "timed out".to_owned())?.map_err(|error| error.to_string())?;
    let quorum = match link.call(&Request::DescribeQuorum, REQUEST_TIMEOUT).await {
        Ok(Response::Quorum(quorum)) => Some(quorum),
        _ => None,
    };
    Ok(Queried { id: voter.id, log: voter_log(link.welcome.standing, link.welcome.last_entry), quorum })
}

fn voter_log(standing: Standing, last_entry: Option<LogId>) -> VoterLog {
    match standing {
        Standing::Formed => VoterLog::Present(last_entry),
        Standing::New => VoterLog::Empty,
        Standing::Starting => VoterLog::Unknown,
    }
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
}
