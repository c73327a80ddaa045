//! A candidate sends a pre-vote for the next term, and then wins its own term. The pre-vote arrives after that.
//!
//! The followers must still honour the lease of this leader. So a voter that alone does not hear the leader must not replace it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use milena_storage::disk::Crash;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::host;
use crate::trouble::Trouble;

const NODES: [i32; 3] = [1, 2, 3];
/// The first bytes of two requests (`controller/src/peers/message.rs`).
const VOTE: u8 = 1;
const PRE_VOTE: u8 = 2;
/// An election takes less.
const DELAY: Duration = Duration::from_secs(4);
/// Longer than a lease and an election, and shorter than a broker's session.
const SILENCE: Duration = Duration::from_secs(7);
const ELECTIONS_MAX: usize = 100;

/// The number of late pre-votes of each candidate, by node and term. `None` in other simulations.
static CANDIDATES: Mutex<Option<BTreeMap<(i32, u64), usize>>> = Mutex::new(None);

/// Returns the delay of a frame that a node writes, if it is a candidate's first pre-vote to another voter.
pub(crate) fn delay(frame: &Bytes) -> Option<Duration> {
    let (mut guard, mut rest) = (CANDIDATES.lock(), frame.clone());
    let candidates = guard.as_mut()?;
    let (kind, term) = (rest.try_get_u8().ok()?, rest.try_get_u64().ok()?);
    let node = rest.try_get_i32().ok().filter(|node| *node == host::current())?;
    if kind == VOTE {
        candidates.entry((node, term)).or_default();
    }

    let late = candidates.get_mut(&(node, term.checked_sub(1)?))?;
    if kind != PRE_VOTE || *late == NODES.len() - 1 {
        return None;
    }
    *late += 1;
    tracing::info!("FAULT a pre-vote of node {node} for term {term} is {DELAY:?} late");
    Some(DELAY)
}

/// Kills all nodes until a leader has such pre-votes, and then cuts it off from one follower.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    *CANDIDATES.lock() = Some(BTreeMap::new());
    for _ in 0..ELECTIONS_MAX {
        let (leader, term) = until_elected(&cluster).await;
        if CANDIDATES.lock().as_ref().and_then(|all| all.get(&(leader, term))) != Some(&(NODES.len() - 1)) {
            for id in NODES {
                cluster.machine(id).crash(Crash::Process);
            }
            *cluster.calm_at.lock() = crate::process::now();
            continue;
        }

        sleep(DELAY * 2).await;
        let elected = until_elected(&cluster).await;
        let cut = Trouble::Held(leader, leader % 3 + 1).begin();
        sleep(SILENCE).await;
        drop(cut);
        assert_eq!(until_elected(&cluster).await, elected, "a leader that a majority hears was replaced");
        cluster.history.lock().faults = 1;
        return;
    }
    panic!("no leader has sent a pre-vote as a candidate");
}

/// Returns the leader and its term, once all nodes serve.
async fn until_elected(cluster: &Cluster) -> (i32, u64) {
    loop {
        for id in NODES {
            cluster.until_whole(id).await;
        }
        let term = cluster.nodes().map(|node| node.controller.quorum().leader_epoch).max();
        if let Some((leader, term)) = cluster.controller().zip(term) {
            return (leader, term as u64);
        }
        sleep(LOOK_AGAIN).await;
    }
}
