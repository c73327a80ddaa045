//! Whether the node lives, serves, and may be stopped. An `Err` has the reason.

use std::time::Duration;

use milena_controller::QuorumStatus;
use milena_metadata::PartitionRegistration;
use tokio::time::{Instant, timeout};

use super::Watched;
use crate::node::Node;

/// How long a runtime or the active controller may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Whether the runtimes run tasks. A recovery and a missing quorum do not count: a restart helps neither.
pub(super) async fn makes_progress(watched: &Watched) -> Result<(), String> {
    let controller = watched.node.get().filter(|_| !watched.is_stopping()).map(|node| node.controller.runtime());
    for (name, runtime) in [("broker", &watched.runtime)].into_iter().chain(controller.map(|it| ("controller", it))) {
        if timeout(PATIENCE, runtime.spawn(async {})).await.is_err() {
            return Err(format!("the threads of the {name} make no progress"));
        }
    }
    Ok(())
}

/// The node, if it is ready for clients. Other nodes do not count: one failure must not make all of them unready.
pub(super) fn serving(watched: &Watched) -> Result<&Node, String> {
    let node = watched.node.get().ok_or("the node is starting")?;
    if watched.is_stopping() {
        return Err("the node is stopping".to_owned());
    }
    is_unfenced(node).map(|()| &**node).map_err(str::to_owned)
}

/// What `milena health` asks of a node that has started.
pub(crate) fn is_unfenced(node: &Node) -> Result<(), &'static str> {
    let is_fenced = node.config.process_roles.broker && !node.image().brokers.is_unfenced(node.id);
    if is_fenced { Err("the broker is fenced") } else { Ok(()) }
}

/// Whether the quorum keeps its majority without this node, and every replicated partition its `min.insync.replicas`.
pub(super) async fn is_safe_to_stop(watched: &Watched) -> Result<(), String> {
    let node = watched.node.get().ok_or("the node is starting")?;
    let quorum = node.controller.describe_quorum(Instant::now() + PATIENCE).await;
    keeps_majority(&quorum, node.id, node.config.quorum.fetch_timeout)?;

    let image = node.controller.image();
    let mut needing = image.topics.iter().flat_map(|topic| {
        let min_in_sync = node.min_in_sync(&image, &topic.name);
        let needing = topic.partitions.iter().filter(move |(_, partition)| needs(partition, node.id, min_in_sync));
        needing.map(|(index, _)| (&topic.name, index))
    });
    needing.next().map_or(Ok(()), |(topic, index)| {
        Err(format!("{topic}-{index} and {} more partitions would fall below min.insync.replicas", needing.count()))
    })
}

/// A voter counts if it has had the leader's whole log within `silence_max`.
fn keeps_majority(quorum: &QuorumStatus, node_id: i32, silence_max: Duration) -> Result<(), String> {
    // The leader's own timestamp is its clock. It is unknown if the leader has not answered.
    let leader = quorum.voters.iter().find(|voter| quorum.leader.is_some_and(|leader| leader.id == voter.node.id));
    let now = leader.map(|leader| leader.last_caught_up_timestamp).filter(|now| *now >= 0);
    let oldest = now.ok_or("the quorum has no leader")? - silence_max.as_millis() as i64;

    let others =
        quorum.voters.iter().filter(|voter| voter.node.id != node_id && voter.last_caught_up_timestamp >= oldest);
    let (left, voters) = (others.count(), quorum.voters.len());
    if left * 2 > voters { Ok(()) } else { Err(format!("only {left} of {voters} voters would be left")) }
}

fn needs(partition: &PartitionRegistration, node_id: i32, min_in_sync: usize) -> bool {
    let PartitionRegistration { replicas, isr, .. } = partition;
    replicas.len() > 1 && isr.contains(&node_id) && isr.len() <= min_in_sync.min(replicas.len())
}
