//! Elects a leader sooner than Raft's own timeouts, which are long enough for slow networks and disks.
//!
//! A leader counts as dead by the same rule as a broker (`deaths`): it has closed its connection, and its port refuses
//! a new one. Raft lets a leader name its successor, for which the others vote although the leader's lease is still
//! valid. A voter that finds the leader dead acts as that successor. A wrong guess only costs a change of the leader.
//!
//! After that, after startup, and when the leader's lease has ended, a voter starts a few elections, with pauses that
//! double. Each attempt begins with a pre-vote, so it does not disturb a leader that has a majority.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use crate::{
    node::NodeId,
    peers::{Peers, deaths::is_controller_dead},
    raft::RaftNode,
};

/// The time for one voter's attempt. An election takes less, unless the network or the disks are slow.
const TURN: Duration = Duration::from_millis(100);

/// Runs until it is dropped.
pub(crate) async fn elect_early(node: &RaftNode, peers: &Arc<Peers>) {
    let mut disconnected = peers.disconnects.newest();
    // A voter that restarts honours its last leader's lease once more, unless that leader stands for election itself.
    let first_lease_end = Instant::now() + peers.timers.lease;
    loop {
        let since = Instant::now();
        let campaigning = async {
            if since < first_lease_end {
                let _ = timeout_at(first_lease_end, campaign(node, peers.timers.election)).await;
                sleep_until(first_lease_end).await;
            }
            campaign(node, peers.timers.election).await;
        };
        tokio::select! {
            biased;
            () = node.leader_heard.after(since) => {}
            () = campaigning => {}
        }
        tokio::select! {
            biased;
            () = replace_dead_leader(node, peers, &mut disconnected) => {}
            () = node.leader_heard.lost(since, peers.timers.lease) => {}
        }
    }
}

/// Stands for election until this node leads, or until the pauses are as long as Raft's own.
async fn campaign(node: &RaftNode, election_timeout: Duration) {
    let watch = node.watch();
    let mut pause = TURN;
    while pause < election_timeout && node.members().0.voters.len() != 1 {
        let term = watch.term();
        sleep(rand::random_range(pause..pause * 2)).await;
        // A new term shows an election in progress, which gets the next pause to complete.
        let stands = watch.term() == term && node.may_lead();
        if watch.led_term().is_some() || (stands && node.start_election().await.is_err()) {
            return;
        }
        pause *= 2;
    }
}

/// Returns when the leader has been found dead, and this node has had its turn.
async fn replace_dead_leader(node: &RaftNode, peers: &Arc<Peers>, disconnected: &mut watch::Receiver<i32>) {
    // The sender is in `peers`.
    while disconnected.changed().await.is_ok() {
        let id = *disconnected.borrow_and_update();
        let watch = node.watch();
        let Some(leader) = watch.leader().filter(|leader| leader.id == id) else { continue };
        let Some(turn) = turn(node.members().0.voters.iter(), leader, node.member()) else { continue };
        if !peers.trusts_refused_connections || !node.may_lead() || !is_controller_dead(&peers.addresses_of(id)).await {
            continue;
        }

        sleep(TURN * turn).await;
        // Another voter may have got this one's vote meanwhile.
        if watch.voted_for() == leader {
            tracing::info!(
                "The process of controller {id}, the leader of the metadata quorum, has stopped: starting an election"
            );
            // An error says that Raft has stopped.
            let _ = node.start_election_as_successor().await;
        }
        return;
    }
}

/// The delay of a voter's election, in [`TURN`]s. The voters take turns, because otherwise each would vote for itself.
/// `None` for a node without a vote.
fn turn<'a>(voters: impl Iterator<Item = &'a NodeId>, leader: NodeId, own: NodeId) -> Option<u32> {
    voters.filter(|voter| **voter != leader).position(|voter| *voter == own)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survivors_stand_one_after_the_other() {
        let voters = [1, 2, 3, 4].map(NodeId::from);
        let turn = |own| turn(voters.iter(), NodeId::from(2), NodeId::from(own));
        assert_eq!([1, 3, 4].map(turn), [Some(0), Some(1), Some(2)]);
        assert_eq!([2, 5].map(turn), [None, None], "the dead one and an observer");
    }
}
