//! The active controller [upgrades](milena_metadata::upgrade) its cluster before it decides anything.
//!
//! An older node must not run beside the new level: it gets no more metadata, and its broker would act on stale
//! leaders. Every running node greets every controller, so the controller waits while older nodes greet it. A node
//! that has not greeted at all may be down for good, and gets one session timeout.

use std::{collections::BTreeSet, time::Duration};

use milena_metadata::{
    image::MILENA_VERSION,
    record::encode_all,
    upgrade::{self, MILENA_VERSION_MIN},
};
use tokio::time::{Instant, sleep};

use crate::{
    peers::older_nodes::{self, OlderNodes},
    raft::RaftNode,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Raises `milena.version` to [`MILENA_VERSION_MIN`] if it is lower. Returns whether the cluster has that level.
pub(super) async fn ensure_level(node: &RaftNode, term: u64, session_timeout: Duration) -> bool {
    let image = node.published.image();
    if !upgrade::is_pending(&image) {
        return true;
    }
    if !wait_for_older_nodes(node, term, session_timeout).await {
        return false;
    }

    for warning in upgrade::warnings(&image) {
        tracing::warn!("{warning}");
    }
    let change = format!("{MILENA_VERSION} from {} to {MILENA_VERSION_MIN}", image.features.milena_version());
    let result = node.propose(term, encode_all(&[upgrade::record()]).into()).await;
    match &result {
        Ok(()) => tracing::info!("Raised {change}. Releases without that level can no longer run in this cluster"),
        Err(error) => tracing::warn!("The next active controller will raise {change}: {error}"),
    }
    result.is_ok()
}

/// The nodes that an upgrade waits for.
#[derive(Debug, PartialEq, Eq)]
enum Awaited {
    /// These nodes run an older release.
    Older(BTreeSet<i32>),
    /// The releases of these nodes are unknown.
    Silent(BTreeSet<i32>),
}

/// The wait of a controller that became active at `began`.
struct Wait {
    began: Instant,
    session_timeout: Duration,
}

impl Wait {
    /// `None` if the level may rise `now`. `silent` are the cluster's nodes that have sent no acceptable greeting.
    fn awaited(&self, older_nodes: &OlderNodes, silent: BTreeSet<i32>, now: Instant) -> Option<Awaited> {
        let older = older_nodes.within(self.session_timeout, now);
        if !older.is_empty() {
            return Some(Awaited::Older(older));
        }
        let is_early = now.duration_since(self.began) < self.session_timeout;
        (is_early && !silent.is_empty()).then_some(Awaited::Silent(silent))
    }
}

/// Waits until no older node runs. Returns false if this node does not lead in `term` with a majority.
async fn wait_for_older_nodes(node: &RaftNode, term: u64, session_timeout: Duration) -> bool {
    let wait = Wait { began: Instant::now(), session_timeout };
    let watch = node.watch();
    let mut logged = None;
    while watch.leads_in(term) {
        let now = Instant::now();
        let Some(awaited) = wait.awaited(&node.peers.older_nodes, silent_nodes(node), now) else {
            // An isolated leader hears no greetings, and its record could be committed later.
            return node.confirms_leadership().await;
        };
        if logged.as_ref() != Some(&awaited) {
            log(&awaited, node.published.image().features.milena_version(), session_timeout);
            logged = Some(awaited);
        }

        // The waiting brokers send no requests. This node must not conclude that its port is unreachable.
        *node.peers.last_called.lock() = now;
        sleep(CHECK_INTERVAL).await;
    }
    false
}

/// The other voters and registered brokers that have sent no acceptable greeting to this process.
fn silent_nodes(node: &RaftNode) -> BTreeSet<i32> {
    let image = node.published.image();
    let ids = node.voter_ids().into_iter().chain(image.brokers.iter().map(|broker| broker.id));
    ids.filter(|id| *id != node.peers.me.id && node.peers.profiles.of(*id).is_none()).collect()
}

fn log(awaited: &Awaited, level: i16, session_timeout: Duration) {
    let change = format!("{MILENA_VERSION} from {level} to {MILENA_VERSION_MIN}");
    match awaited {
        Awaited::Older(ids) => tracing::warn!("Waiting to raise {change}, because {}", older_nodes::explain(ids)),
        Awaited::Silent(ids) => tracing::info!(
            "Waiting up to {session_timeout:?} for the nodes {} before raising {change}",
            older_nodes::list(ids)
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The decision at second `now` of a controller that became active at second 10, with sessions of 3 seconds.
    /// `greetings` are those of older nodes, each with its second.
    fn awaited(greetings: &[(i32, u64)], silent: &[i32], now: u64) -> Option<Awaited> {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let older_nodes = OlderNodes::default();
        for (id, second) in greetings {
            older_nodes.note(*id, at(*second));
        }
        let wait = Wait { began: at(10), session_timeout: Duration::from_secs(3) };
        wait.awaited(&older_nodes, silent.iter().copied().collect(), at(now))
    }

    #[test]
    fn a_cluster_whose_nodes_have_all_greeted_does_not_wait() {
        assert_eq!(awaited(&[], &[], 10), None);
        assert_eq!(awaited(&[(4, 7)], &[], 10), None, "node 4 was upgraded long enough ago");
    }

    #[test]
    fn a_silent_node_gets_one_session_timeout() {
        assert_eq!(awaited(&[], &[4, 5], 12), Some(Awaited::Silent([4, 5].into())));
        assert_eq!(awaited(&[], &[4, 5], 13), None);
    }

    #[test]
    fn each_greeting_of_an_older_node_extends_the_wait() {
        let greetings = [(4, 11), (5, 98), (4, 100)];
        assert_eq!(awaited(&greetings, &[4, 6], 100), Some(Awaited::Older([4, 5].into())));
        assert_eq!(awaited(&greetings, &[4, 6], 102), Some(Awaited::Older([4].into())));
        assert_eq!(awaited(&greetings, &[4, 6], 103), None);
        assert_eq!(awaited(&[(7, 9)], &[], 10), Some(Awaited::Older([7].into())), "unregistered, before the election");
    }
}
