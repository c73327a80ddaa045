//! Logs leadership changes, which explain why a client gets NOT_LEADER_OR_FOLLOWER.

use milena_metadata::image::TopicsDelta;
use milena_utils::text::short_list;

const NAMES_MAX: usize = 5;

/// Logs the existing partitions that this broker begins or ceases to lead.
pub(crate) fn log_changes(id: i32, delta: &TopicsDelta) {
    for (verb, leads_now) in [("is now", true), ("is no longer", false)] {
        let moved = delta.changed.values().flat_map(|topic| {
            let has_moved = move |index: &&i32| {
                let pair = topic.before.partitions.get(*index).zip(topic.after.partitions.get(*index));
                pair.is_some_and(|(before, after)| {
                    (before.leader == id) != leads_now && (after.leader == id) == leads_now
                })
            };
            topic.partitions.iter().filter(has_moved).map(|index| (&topic.after.name, index))
        });
        let names = short_list(moved.map(|(topic, index)| format!("{topic}-{index}")), NAMES_MAX);
        if !names.is_empty() {
            tracing::info!(target: "kafka.server.ReplicaManager", "Broker {id} {verb} the leader of {names}");
        }
    }
}
