//! The report that a pod serves at `/report` for the hooks of the Helm chart. It needs no certificate and no password,
//! so it holds only node ids and counts.
//!
//! The hooks of one release read the reports of other releases: keep the fields, and make new ones optional.

use std::collections::{BTreeMap, BTreeSet};

use milena_server::node::Node;
use serde::{Deserialize, Serialize};

use super::{Watched, health, readiness};

/// The state of one node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// False while the node waits for the quorum or recovers its logs. It may vote meanwhile.
    pub(crate) has_started: bool,
    /// Why `/readyz?caught-up&in-sync` fails.
    pub(crate) problem: Option<String>,
    /// Only a controller that follows a working quorum reports this.
    pub(crate) cluster: Option<Cluster>,
}

/// The state of all nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Cluster {
    pub(crate) active_controller: i32,
    pub(crate) unfenced: BTreeSet<i32>,
    /// The brokers that are registered or have replicas.
    pub(crate) in_use: BTreeSet<i32>,
    /// The nodes that must not stop now, each with the reason.
    pub(crate) needed: BTreeMap<i32, String>,
}

pub(super) async fn gather(watched: &Watched) -> Report {
    let node = watched.node.get();
    let problem = is_ready(watched).await.err();
    let cluster = match node {
        Some(node) if node.config.process_roles.controller => cluster(node).await,
        _ => None,
    };
    Report { has_started: node.is_some(), problem, cluster }
}

async fn is_ready(watched: &Watched) -> Result<(), String> {
    let node = health::serving(watched)?;
    readiness::has_caught_up(node, watched).await?;
    readiness::is_in_sync(node).await
}

async fn cluster(node: &Node) -> Option<Cluster> {
    let voters = health::wait_for_voters(node, |voters| voters.alive.len() == voters.count).await.ok()?;
    if voters.alive.len() * 2 <= voters.count {
        return None;
    }

    let image = node.controller.image();
    let mut in_use: BTreeSet<i32> = image.brokers.iter().map(|broker| broker.id).collect();
    let mut partitions = BTreeMap::<i32, usize>::new();
    for topic in image.topics.iter() {
        let min_in_sync = node.min_in_sync(&image, &topic.name);
        for partition in topic.partitions.values() {
            in_use.extend(&partition.replicas);
            for replica in health::needed(partition, min_in_sync) {
                *partitions.entry(*replica).or_default() += 1;
            }
        }
    }

    let reason = |count| format!("{count} partitions would fall below min.insync.replicas");
    let mut needed: BTreeMap<i32, String> = partitions.into_iter().map(|(id, count)| (id, reason(count))).collect();
    // No other voter can stand in for a lone one, so waiting would not help.
    if voters.count > 1 {
        needed.extend(voters.alive.iter().filter_map(|id| Some((*id, voters.can_spare(*id).err()?))));
    }
    let unfenced = image.brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
    Some(Cluster { active_controller: voters.leader, unfenced, in_use, needed })
}
