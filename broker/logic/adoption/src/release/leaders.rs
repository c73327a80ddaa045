//! The state in which Kafka gets a partition: without a leader, as if its controller had fenced the followers and then the leader.
//!
//! The leader has every acknowledged record, so it stays the candidate. With the whole ISR, Kafka would elect the member that
//! registers last. Source: `PartitionChangeBuilder`.
//!
//! | eligible leader replicas | ISR | ELR | last known leader |
//! |---|---|---|---|
//! | off | the leader | | |
//! | on, `min.insync.replicas` 1 | empty | the leader | the leader |
//! | on, above 1 | empty | the former ISR and ELR; Kafka drops a member that has crashed | the leader |

use milena_metadata::integrity::PartitionIntegrity;
use milena_metadata::record::{NO_LEADER, PartitionRecord};
use milena_metadata::{MetadataImage, PartitionRegistration};

/// Whether Milena waits for the replicas' logs before it elects one.
pub(super) fn is_undecided(image: &MetadataImage, partition: &PartitionRegistration) -> bool {
    partition.replicas.len() > 1
        && partition.isr.is_empty()
        && (partition.elr.is_empty() || !image.features.elr_enabled())
}

pub(super) fn take_leader(image: &MetadataImage, partition: &mut PartitionRecord) {
    partition.partial_election_epoch = -1;
    partition.integrity = PartitionIntegrity::default();
    let before = partition.clone();
    let mut eligible = partition.eligible_leader_replicas.take().unwrap_or_default();
    let last_known = partition.last_known_elr.take().unwrap_or_default().first().copied();
    let in_sync = match &*partition.replicas {
        [only] => vec![*only],
        _ => partition.isr.clone(),
    };
    let mut leaders = [Some(partition.leader), last_known].into_iter().flatten();
    let leader = leaders.find(|id| in_sync.contains(id)).or(in_sync.first().copied());

    if image.features.elr_enabled() {
        // A leader that commits alone must be the only eligible replica, because any other would lack those records.
        if min_insync_replicas(image, partition) > 1 {
            eligible.extend(in_sync);
            eligible.sort_unstable();
            eligible.dedup();
        } else if let Some(leader) =
            leader.or(last_known.filter(|id| eligible.contains(id))).or(eligible.first().copied())
        {
            eligible = vec![leader];
        }
        partition.isr.clear();
        partition.last_known_elr = leader.or(last_known).or(eligible.first().copied()).map(|id| vec![id]);
        partition.eligible_leader_replicas = (!eligible.is_empty()).then_some(eligible);
    } else {
        partition.isr = Vec::from_iter(leader);
    }

    if partition.leader != NO_LEADER {
        partition.leader = NO_LEADER;
        partition.leader_epoch = partition.leader_epoch.saturating_add(1);
    }
    if *partition != before {
        partition.partition_epoch = partition.partition_epoch.saturating_add(1);
    }
}

/// With eligible leader replicas, `min.insync.replicas` cannot be set for a single broker.
fn min_insync_replicas(image: &MetadataImage, partition: &PartitionRecord) -> usize {
    let of_topic = image.topics.by_id(partition.topic_id).map(|topic| image.configs.topic(&topic.name));
    let mut layers = of_topic.into_iter().chain([image.configs.default_broker()]);
    let value = layers.find_map(|configs| configs.get("min.insync.replicas"));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(1).min(partition.replicas.len())
}
