//! The stricter forms of `/readyz`. A disruption budget of Kubernetes sees only readiness, so a node that cannot stand
//! in for another one must not be ready.
//!
//! The reasons name no topic, because the port of a pod has no login.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_server::node::Node;
use tokio::time::sleep;

use super::{Watched, health};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Notices that the node has caught up, even if no check asks at that time.
pub(super) async fn watch(node: Arc<Node>, watched: Arc<Watched>) {
    let mut has_waited = false;
    while has_caught_up(&node, &watched).await.is_err() {
        if watched.is_stopping() {
            return;
        }
        has_waited = true;
        sleep(POLL_INTERVAL).await;
    }
    if has_waited {
        tracing::info!(target: "milena", "This node has caught up with the cluster");
    }
}

/// Checks that the node's replicas and its metadata log have been in sync once since its start.
///
/// The ISRs of the previous process cannot mislead this check. The registration of a broker removes it from them, and a
/// started broker has applied its own registration.
pub(super) async fn has_caught_up(node: &Node, watched: &Watched) -> Result<(), String> {
    if watched.has_caught_up.load(Ordering::Relaxed) {
        return Ok(());
    }
    health::follows_quorum(node).await?;
    health::is_unfenced(node)?;

    let behind = catching_up(&node.image(), node.id);
    if behind > 0 {
        return Err(format!("{behind} replicas have not caught up"));
    }
    watched.has_caught_up.store(true, Ordering::Relaxed);
    Ok(())
}

/// Checks that a voter follows the quorum now, and that no partition without a spare replica lacks this node.
pub(super) async fn is_in_sync(node: &Node) -> Result<(), String> {
    health::follows_quorum(node).await?;

    let image = node.image();
    let mut lacking = BTreeMap::<i32, usize>::new();
    for topic in image.topics.iter() {
        let min_in_sync = node.min_in_sync(&image, &topic.name);
        let at_risk = topic.partitions.values().filter(|it| !health::needed(it, min_in_sync).is_empty());
        for replica in at_risk.flat_map(|it| out_of_sync(it)) {
            *lacking.entry(replica).or_default() += 1;
        }
    }

    let brokers: Vec<(i32, bool)> = image.brokers.iter().map(|broker| (broker.id, broker.fenced)).collect();
    match lacking.get(&node.id) {
        Some(count) if !is_last_ready(node.id, &brokers, &lacking) => Err(format!(
            "{count} partitions do not have this node in their ISR yet, and are at or below min.insync.replicas"
        )),
        _ => Ok(()),
    }
}

/// Counts a broker's replicas that are out of sync. A replica in an offline log dir never catches up, and does not count.
fn catching_up(image: &MetadataImage, node_id: i32) -> usize {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    let behind = partitions.filter(|it| out_of_sync(it).any(|replica| replica == node_id));
    behind.filter(|it| !image.brokers.is_replica_offline(it, node_id)).count()
}

/// Returns the replicas that could be in sync and are not. A replica needs a leader to catch up, and one that a
/// reassignment adds may take hours.
fn out_of_sync(partition: &PartitionRegistration) -> impl Iterator<Item = i32> {
    partition.replicas.iter().copied().filter(move |replica| {
        partition.has_leader() && !partition.isr.contains(replica) && !partition.adding_replicas.contains(replica)
    })
}

/// Returns whether a lagging broker stays ready, so that clients still find the cluster when all brokers lag. The two or
/// more other brokers are then unready, which exhausts the budget. `brokers` has each id, and whether it is fenced.
fn is_last_ready(node_id: i32, brokers: &[(i32, bool)], lacking: &BTreeMap<i32, usize>) -> bool {
    let is_unready = |id: i32, is_fenced: bool| is_fenced || (id < node_id && lacking.contains_key(&id));
    brokers.len() > 2 && brokers.iter().all(|&(id, is_fenced)| id == node_id || is_unready(id, is_fenced))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::partition;

    #[test]
    fn only_a_replica_that_can_catch_up_soon_is_out_of_sync() {
        let check = |partition: PartitionRegistration, expected: &[i32]| {
            assert_eq!(out_of_sync(&partition).collect::<Vec<_>>(), expected, "{partition:?}");
        };
        check(partition(&[1, 2, 3], &[1, 2, 3]), &[]);
        check(PartitionRegistration { elr: vec![2], ..partition(&[1, 2, 3], &[1]) }, &[2, 3]);
        check(PartitionRegistration { elr: vec![1], ..partition(&[1, 2, 3], &[]) }, &[]);
        check(PartitionRegistration { adding_replicas: vec![4], ..partition(&[1, 2, 3, 4], &[1, 2]) }, &[3]);
    }

    #[test]
    fn one_broker_stays_ready_when_all_others_are_unready() {
        let ready = |brokers: &[(i32, bool)], lagging: &[i32]| -> Vec<i32> {
            let lacking: BTreeMap<i32, usize> = lagging.iter().map(|id| (*id, 1)).collect();
            let unfenced = brokers.iter().filter(|broker| !broker.1).map(|broker| broker.0);
            unfenced.filter(|id| !lacking.contains_key(id) || is_last_ready(*id, brokers, &lacking)).collect()
        };
        let three = [(0, false), (1, false), (2, false)];
        assert_eq!(ready(&three, &[2]), [0, 1]);
        assert_eq!(ready(&three, &[1, 2]), [0]);
        assert_eq!(ready(&three, &[0, 1, 2]), [2]);
        assert_eq!(ready(&[(0, false), (1, false), (2, true)], &[0, 1, 2]), [1]);
        assert!(ready(&three[..2], &[0, 1]).is_empty(), "the budget would let a single unready pod be evicted");
    }
}
