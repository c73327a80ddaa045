//! The nodes that this node has refused because their release is too old.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use milena_metadata::{image::MILENA_VERSION, upgrade::MILENA_VERSION_MIN};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum nodes that are remembered. A caller can claim any `node.id`.
const NODES_MAX: usize = 1_000;

/// The time of each older node's last greeting. A refused node greets again ten times a second while it runs.
#[derive(Debug, Default)]
pub(crate) struct OlderNodes(Mutex<BTreeMap<i32, Instant>>);

impl OlderNodes {
    pub(crate) fn note(&self, node_id: i32, now: Instant) {
        let mut greeted = self.0.lock();
        if greeted.len() >= NODES_MAX {
            greeted.pop_last();
        }
        greeted.insert(node_id, now);
    }

    /// The nodes that have greeted less than `time` before `now`.
    pub(crate) fn within(&self, time: Duration, now: Instant) -> BTreeSet<i32> {
        self.0.lock().iter().filter(|(_, at)| now.duration_since(**at) < time).map(|(id, _)| *id).collect()
    }
}

/// The ids, separated by commas.
pub(crate) fn list(node_ids: &BTreeSet<i32>) -> String {
    node_ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
}

/// Why these nodes prevent an upgrade, with the remedy. The older nodes log this text, too.
pub(crate) fn explain(node_ids: &BTreeSet<i32>) -> String {
    let (nodes, run) = if node_ids.len() == 1 { ("node", "runs") } else { ("nodes", "run") };
    format!(
        "{nodes} {} {run} an older Milena release, which does not support {MILENA_VERSION} {MILENA_VERSION_MIN}. A \
         rolling upgrade from that release is not possible: stop all nodes, and then start the new release on each of \
         them",
        list(node_ids)
    )
}
