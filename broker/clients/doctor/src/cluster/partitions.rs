//! Checks brokers, leaders and the placement of replicas.

use std::collections::BTreeSet;

use super::layout::Layout;
use crate::{
    kinds,
    report::{Finding, Observations, list, tool, word},
};

pub(super) fn judge_brokers(layout: &Layout) -> Vec<Finding> {
    let with_replicas = layout.partitions().flat_map(|partition| &partition.replicas);
    let absent = with_replicas.filter(|id| !layout.nodes.contains_key(id) && !layout.unlisted.contains(id));

    let mut seen = Observations::default();
    for id in &layout.unlisted {
        seen.add(
            &kinds::LISTENER_MISSING,
            format!("broker {id} has in-sync replicas, but no address in the Metadata response"),
            [],
        );
    }
    for id in absent.chain(layout.fenced.keys()).collect::<BTreeSet<_>>() {
        let state = if layout.fenced.contains_key(id) { "is fenced" } else { "is missing from Metadata" };
        let replicas = layout.partitions().filter(|partition| partition.replicas.contains(id)).count();
        seen.add(&kinds::BROKER_DOWN, format!("broker {id} {state}; replicas on it: {replicas}"), []);
    }
    seen.findings()
}

pub(super) fn judge(layout: &Layout) -> Vec<Finding> {
    let mut seen = Observations::default();
    judge_leaders(&mut seen, layout);
    judge_factors(&mut seen, layout);
    judge_racks(&mut seen, layout);
    seen.findings()
}

fn judge_leaders(seen: &mut Observations, layout: &Layout) {
    for partition in layout.partitions() {
        let behind: Vec<_> = partition.replicas.iter().filter(|id| !partition.in_sync_replicas.contains(id)).collect();
        if !partition.is_online {
            let is_running = |id: &&i32| layout.nodes.contains_key(id) && !layout.silent.contains(id);
            let running = list(partition.replicas.iter().filter(is_running));
            let running = if running.is_empty() { running } else { format!(", and broker {running} is running") };
            let evidence = format!("{} has replicas [{}]{running}", partition.name, list(&partition.replicas));
            seen.add(&kinds::PARTITIONS_OFFLINE, evidence, [tool("topics", "--describe --unavailable-partitions")]);
        } else if !behind.is_empty() {
            let evidence = format!("{} has out-of-sync replicas [{}]", partition.name, list(behind));
            let command = tool("topics", "--describe --under-replicated-partitions");
            seen.add(&kinds::PARTITIONS_UNDER_REPLICATED, evidence, [command]);
        }
    }
}

fn judge_factors(seen: &mut Observations, layout: &Layout) {
    let brokers = layout.broker_count();
    for (name, topic) in layout.topics.iter().filter(|(_, topic)| brokers > topic.replication_factor()) {
        let (kind, replicas) = match (topic.replication_factor(), topic.is_internal) {
            (1, false) => (&kinds::TOPIC_ONE_REPLICA, "1 replica"),
            (1, true) => (&kinds::INTERNAL_TOPIC_ONE_REPLICA, "1 replica"),
            (2, true) => (&kinds::INTERNAL_TOPIC_TWO_REPLICAS, "2 replicas"),
            _ => continue,
        };
        let evidence = format!("topic {name} has {replicas}, and the cluster has {brokers} brokers");
        seen.add(kind, evidence, [replicate(name, brokers.min(3))]);
    }
}

fn judge_racks(seen: &mut Observations, layout: &Layout) {
    let racks = layout.racks();
    let count = racks.values().flatten().collect::<BTreeSet<_>>().len();

    for partition in layout.partitions().filter(|partition| count > 1 && partition.replicas.len() > 1) {
        let used: BTreeSet<_> = partition.replicas.iter().map(|id| racks.get(id).copied().flatten()).collect();
        if let (1, Some(Some(rack))) = (used.len(), used.first()) {
            let evidence =
                format!("{} has replicas [{}], all in rack {rack}", partition.name, list(&partition.replicas));
            seen.add(&kinds::REPLICAS_IN_ONE_RACK, evidence, [tool("rebalance", "")]);
        }
    }
}

/// Returns the command that gives a topic more replicas.
pub(super) fn replicate(topic: &str, factor: usize) -> String {
    tool("replicate", format_args!("--replication-factor {factor} --topic {}", word(topic)))
}

#[cfg(test)]
mod tests {
    use milena_client::{TopicPartition, reassignments::Reassignment};

    use super::*;
    use crate::report::ids;

    #[test]
    fn one_rack_is_wrong_only_if_there_is_another() {
        let check = |racks: &[&str]| ids(&judge(&Layout::of(racks, &[1, 2], &[1, 2])));
        assert_eq!(check(&["a", "a", "b"]), ["replicas-in-one-rack"]);
        for racks in [&["a", "b", "b"][..], &["a", "a", "a"], &["a", "a", ""], &["", "", "a", "b"], &["a", "", "b"]] {
            assert_eq!(check(racks), [""; 0], "{racks:?}");
        }
    }

    #[test]
    fn a_replica_that_is_being_added_is_not_behind() {
        let mut layout = Layout::of(&["", "", ""], &[1, 2, 3], &[1, 2]);
        assert_eq!(ids(&judge(&layout)), ["partitions-under-replicated"]);

        let reassignment = Reassignment { replicas: vec![1, 2, 3], adding: vec![3], removing: vec![] };
        layout.note_reassignments(&[(TopicPartition::new("t", 0), reassignment)].into());
        assert_eq!(judge(&layout), []);
    }

    #[test]
    fn a_broker_is_down_also_if_the_cluster_does_not_list_fenced_ones() {
        let findings = judge_brokers(&Layout::of(&["", ""], &[1, 2, 3], &[1, 2]));
        assert_eq!(findings[0].evidence, ["broker 3 is missing from Metadata; replicas on it: 1"]);
    }
}
