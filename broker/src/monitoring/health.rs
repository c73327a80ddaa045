//! Checks whether the node is alive, is ready, and can be stopped safely. An `Err` holds the reason why not.

use std::time::Duration;

use milena_controller::{QuorumReplica, QuorumStatus};
use milena_metadata::PartitionRegistration;
use milena_server::node::Node;
use tokio::time::{Instant, sleep, timeout};

use super::Watched;

/// How long a runtime or the active controller may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long the other voters have to show that they are alive.
const VOTER_PATIENCE: Duration = Duration::from_secs(3);

/// Checks that the runtimes run tasks. Log recovery and a missing quorum pass, because a restart helps with neither.
pub(super) async fn makes_progress(watched: &Watched) -> Result<(), String> {
    let controller = watched.node.get().filter(|_| !watched.is_stopping()).map(|node| node.controller.runtime());
    for (name, runtime) in [("broker", &watched.runtime)].into_iter().chain(controller.map(|it| ("controller", it))) {
        if timeout(PATIENCE, runtime.spawn(async {})).await.is_err() {
            return Err(format!("the threads of the {name} make no progress"));
        }
    }
    Ok(())
}

/// Returns the node if it is ready for clients. Ignores other nodes, so that one failure cannot make all nodes unready.
pub(super) fn serving(watched: &Watched) -> Result<&Node, String> {
    let node = watched.node.get().ok_or("the node is starting")?;
    if watched.is_stopping() {
        return Err("the node is stopping".to_owned());
    }
    is_unfenced(node).map(|()| &**node).map_err(str::to_owned)
}

/// Checks that the broker is not fenced. `milena health` uses this check on a node that has started.
pub(crate) fn is_unfenced(node: &Node) -> Result<(), &'static str> {
    let is_fenced = node.config.process_roles.broker && !node.image().brokers.is_unfenced(node.id);
    if is_fenced { Err("the broker is fenced") } else { Ok(()) }
}

/// Checks that, without this node, the quorum keeps its majority and every replicated partition keeps its
/// `min.insync.replicas`.
pub(super) async fn is_safe_to_stop(watched: &Watched) -> Result<(), String> {
    let node = watched.node.get().ok_or("the node is starting")?;
    awaits_majority(node).await?;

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

/// Waits until the leader hears from a majority without this node. Earlier contact does not count, because the previous
/// node of a rolling restart may have stopped a moment ago.
async fn awaits_majority(node: &Node) -> Result<(), String> {
    let (give_up, mut asked) = (Instant::now() + VOTER_PATIENCE, None);
    loop {
        let quorum = node.controller.describe_quorum(Instant::now() + PATIENCE).await;
        let since = *asked.get_or_insert(leaders_clock(&quorum).ok_or("the quorum has no leader")?);
        let behind_max = node.config.quorum.fetch_timeout.as_millis() as i64;
        // Timestamps are rounded, so two reports of the same event may differ by a millisecond.
        let is_left = |voter: &&QuorumReplica| {
            voter.node.id != node.id
                && voter.last_fetch_timestamp > since + 1
                && voter.last_caught_up_timestamp >= since - behind_max
        };

        let (left, voters) = (quorum.voters.iter().filter(is_left).count(), quorum.voters.len());
        if left * 2 > voters {
            return Ok(());
        }
        if Instant::now() >= give_up {
            return Err(format!("only {left} of {voters} voters would be left"));
        }
        sleep(VOTER_PATIENCE / 30).await;
    }
}

/// Returns the leader's current time, or `None` if the status does not come from the leader.
fn leaders_clock(quorum: &QuorumStatus) -> Option<i64> {
    let leader = quorum.voters.iter().find(|voter| quorum.leader.is_some_and(|leader| leader.id == voter.node.id));
    leader.map(|leader| leader.last_fetch_timestamp).filter(|now| *now >= 0)
}

/// Returns whether this node leads the quorum, and has heard from a majority within one and a half fetch timeouts.
/// Kafka's leader resigns after that time; Milena's only stops making decisions.
pub(super) fn is_active_controller(node: &Node, own_view: &QuorumStatus) -> bool {
    let silence_max = node.config.quorum.fetch_timeout.as_millis() as i64 * 3 / 2;
    leaders_clock(own_view).is_some_and(|now| {
        let heard = own_view.voters.iter().filter(|voter| voter.last_fetch_timestamp >= now - silence_max);
        heard.count() * 2 > own_view.voters.len()
    })
}

fn needs(partition: &PartitionRegistration, node_id: i32, min_in_sync: usize) -> bool {
    let PartitionRegistration { replicas, isr, .. } = partition;
    replicas.len() > 1 && isr.contains(&node_id) && isr.len() <= min_in_sync.min(replicas.len())
}
