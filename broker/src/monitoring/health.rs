//! Checks whether the node is alive, is ready, and can be stopped safely. An `Err` holds the reason why not.

use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_controller::{QuorumReplica, QuorumStatus};
use milena_metadata::PartitionRegistration;
use milena_server::node::Node;
use tokio::time::{Instant, sleep, timeout};

use super::Watched;

/// How long a runtime or the active controller may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other voters have to show that they are alive.
const VOTER_TIMEOUT: Duration = Duration::from_secs(3);

const NO_LEADER: &str = "the quorum has no leader";
const BEHIND: &str = "the node is behind the leader of the quorum";

/// Checks that the runtimes run tasks. Log recovery and a missing quorum pass, because a restart helps with neither.
pub(super) async fn makes_progress(watched: &Watched) -> Result<(), String> {
    let controller = watched.node.get().filter(|_| !watched.is_stopping()).map(|node| node.controller.runtime());
    for (name, runtime) in [("broker", &watched.runtime)].into_iter().chain(controller.map(|it| ("controller", it))) {
        if timeout(RESPONSE_TIMEOUT, runtime.spawn(async {})).await.is_err() {
            return Err(format!("the {name} is not responding: its threads make no progress"));
        }
    }
    Ok(())
}

/// Returns the node if it is ready for clients. Ignores other nodes, so that one failure cannot make all nodes unready.
pub(super) fn serving(watched: &Watched) -> Result<&Node, String> {
    let node =
        watched.node.get().filter(|_| watched.has_users.load(Ordering::Acquire)).ok_or_else(|| starting(watched))?;
    if watched.is_stopping() {
        return Err("the node is shutting down".to_owned());
    }
    is_unfenced(node).map(|()| &**node).map_err(str::to_owned)
}

/// Says what a starting node waits for.
fn starting(watched: &Watched) -> String {
    let status = watched.status.get();
    let step = status.startup_step.map(|step| format!(": {step}")).unwrap_or_default();
    let no_leader = status.no_leader.map(|no_leader| format!(". {no_leader}")).unwrap_or_default();
    format!("the node is starting{step}{no_leader}")
}

/// Checks that the broker is not fenced. `milena health` uses this check on a node that has started.
pub(crate) fn is_unfenced(node: &Node) -> Result<(), &'static str> {
    let is_fenced = node.config.process_roles.broker && !node.image().brokers.is_unfenced(node.id);
    if is_fenced { Err("the broker is fenced") } else { Ok(()) }
}

/// Checks that, without this node, the quorum keeps its majority and every replicated partition keeps its
/// `min.insync.replicas`.
pub(super) async fn is_safe_to_stop(watched: &Watched) -> Result<(), String> {
    let node = watched.node.get().ok_or_else(|| starting(watched))?;
    wait_for_voters(node, |voters| voters.can_spare(node.id).is_ok()).await?.can_spare(node.id)?;

    let image = node.controller.image();
    let mut needing = image.topics.iter().flat_map(|topic| {
        let min_in_sync = node.min_in_sync(&image, &topic.name);
        let needing = topic.partitions.iter().filter(move |(_, it)| needed(it, min_in_sync).contains(&node.id));
        needing.map(|(index, _)| (&topic.name, index))
    });
    needing.next().map_or(Ok(()), |(topic, index)| {
        Err(format!(
            "{topic}-{index} and {} more partitions would fall below min.insync.replicas if this node stopped",
            needing.count()
        ))
    })
}

/// The voters as the leader of the quorum sees them.
pub(super) struct Voters {
    pub(super) leader: i32,
    pub(super) count: usize,
    /// The voters that keep up with the metadata log, and have responded to the leader since the check began.
    pub(super) alive: Vec<i32>,
}

impl Voters {
    /// Checks that a majority is alive without this node.
    pub(super) fn can_spare(&self, node_id: i32) -> Result<(), String> {
        let left = self.alive.iter().filter(|id| **id != node_id).count();
        if left * 2 > self.count {
            Ok(())
        } else {
            Err(format!("only {left} of {} voters would be left, so the quorum would have no majority", self.count))
        }
    }
}

/// Waits until the leader hears from enough voters, but at most for [`VOTER_TIMEOUT`]. Earlier contact does not count,
/// because the previous node of a rolling restart may have stopped a moment ago.
///
/// On success, this node's metadata is as new as the leader's was when the check began.
pub(super) async fn wait_for_voters(node: &Node, is_enough: impl Fn(&Voters) -> bool) -> Result<Voters, String> {
    let (deadline, mut at_start) = (Instant::now() + VOTER_TIMEOUT, None);
    loop {
        let quorum = node.controller.describe_quorum(Instant::now() + RESPONSE_TIMEOUT).await.ok_or(NO_LEADER)?;
        let (leader, now) = quorum.leader.zip(leaders_clock(&quorum)).ok_or(NO_LEADER)?;
        let (since, high_watermark) = *at_start.get_or_insert((now, quorum.high_watermark));
        // Timestamps are rounded, so two reports of the same event may differ by a millisecond.
        let is_alive = |voter: &&QuorumReplica| voter.last_fetch_timestamp > since + 1 && keeps_up(node, voter, since);
        let alive = quorum.voters.iter().filter(is_alive).map(|voter| voter.node.id).collect();
        let voters = Voters { leader: leader.id, count: quorum.voters.len(), alive };

        let is_current = node.controller.image().offset + 1 >= high_watermark;
        if is_current && is_enough(&voters) {
            return Ok(voters);
        }
        if Instant::now() >= deadline {
            return if is_current { Ok(voters) } else { Err(BEHIND.to_owned()) };
        }
        sleep(VOTER_TIMEOUT / 30).await;
    }
}

/// Checks that the quorum has a leader with a majority, and that this node keeps up with it. Passes on a node without
/// the controller role.
pub(super) async fn follows_quorum(node: &Node) -> Result<(), String> {
    if !node.config.process_roles.controller {
        return Ok(());
    }
    let quorum = node.controller.describe_quorum(Instant::now() + VOTER_TIMEOUT).await.ok_or(NO_LEADER)?;
    let now = leaders_clock(&quorum).filter(|_| is_active_controller(node, &quorum)).ok_or(NO_LEADER)?;
    let own = quorum.voters.iter().chain(&quorum.observers).find(|member| member.node.id == node.id);
    if own.is_some_and(|own| keeps_up(node, own, now)) { Ok(()) } else { Err(BEHIND.to_owned()) }
}

/// Returns whether a member had the whole metadata log within one fetch timeout before `time`.
fn keeps_up(node: &Node, member: &QuorumReplica, time: i64) -> bool {
    member.last_caught_up_timestamp >= time - node.config.quorum.fetch_timeout.as_millis() as i64
}

/// Returns the leader's current time, or `None` if the status does not come from the leader.
fn leaders_clock(quorum: &QuorumStatus) -> Option<i64> {
    let leader = quorum.voters.iter().find(|voter| quorum.leader.is_some_and(|leader| leader.id == voter.node.id));
    leader.map(|leader| leader.last_fetch_timestamp).filter(|now| *now >= 0)
}

/// Returns whether the status comes from a leader that has heard from a majority within one and a half fetch timeouts.
/// Kafka's leader resigns after that time; Milena's only stops making decisions.
pub(super) fn is_active_controller(node: &Node, view: &QuorumStatus) -> bool {
    let silence_max = node.config.quorum.fetch_timeout.as_millis() as i64 * 3 / 2;
    leaders_clock(view).is_some_and(|now| {
        let heard = view.voters.iter().filter(|voter| voter.last_fetch_timestamp >= now - silence_max);
        heard.count() * 2 > view.voters.len()
    })
}

/// Returns the replicas that cannot stop without taking a partition below `min.insync.replicas`, or further below it.
/// A partition with one replica or without a leader needs none, because waiting would not help it.
pub(super) fn needed(partition: &PartitionRegistration, min_in_sync: usize) -> &[i32] {
    let PartitionRegistration { replicas, isr, .. } = partition;
    let has_no_spare = replicas.len() > 1 && partition.has_leader() && isr.len() <= min_in_sync;
    if has_no_spare { isr } else { &[] }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A partition that the first member of its ISR leads.
    pub(in crate::monitoring) fn partition(replicas: &[i32], isr: &[i32]) -> PartitionRegistration {
        PartitionRegistration {
            replicas: replicas.to_vec(),
            directories: vec![milena_metadata::UNASSIGNED_DIRECTORY; replicas.len()],
            isr: isr.to_vec(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partial_election_epoch: -1,
            integrity: milena_metadata::integrity::PartitionIntegrity::default(),
            leader: isr.first().copied().unwrap_or(-1),
            leader_recovery_state: 0,
            leader_epoch: 0,
            partition_epoch: 0,
        }
    }

    #[test]
    fn a_partition_needs_its_isr_when_it_has_no_replica_to_spare() {
        assert!(needed(&partition(&[1, 2, 3], &[1, 2, 3]), 2).is_empty());
        assert_eq!(needed(&partition(&[1, 2, 3], &[1, 2]), 2), [1, 2]);
        assert_eq!(needed(&partition(&[1, 2, 3], &[3]), 2), [3]);
        assert_eq!(needed(&partition(&[1, 2], &[1, 2]), 2), [1, 2]);
        assert_eq!(needed(&partition(&[1, 2], &[1, 2]), 3), [1, 2]);
        assert!(needed(&partition(&[1], &[1]), 1).is_empty());
        assert!(needed(&PartitionRegistration { leader: -1, ..partition(&[1, 2], &[1]) }, 1).is_empty());
    }

    #[test]
    fn the_quorum_can_spare_a_node_if_a_majority_is_alive_without_it() {
        let voters = Voters { leader: 1, count: 3, alive: vec![1, 2] };
        assert_eq!([1, 2, 3, 100].map(|id| voters.can_spare(id).is_ok()), [false, false, true, true]);
        assert!(Voters { leader: 1, count: 1, alive: vec![1] }.can_spare(1).is_err());
    }
}
