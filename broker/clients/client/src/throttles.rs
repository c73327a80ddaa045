//! The configs that throttle a reassignment (KIP-73): rates on brokers, lists of replicas on topics.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    client::{Client, Error, TopicPartition, by_topic},
    configs::{Resource, alter},
    reassignments::{Assignment, Ongoing},
};

/// Bytes a second that a broker sends for throttled replicas.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// Bytes a second that a broker receives for throttled replicas.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// The replicas of a topic that are throttled as leaders.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The replicas of a topic that are throttled as followers.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The brokers that have a partition, and those that copy it.
#[derive(Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The brokers that have the partition.
    pub sources: Vec<i32>,
    /// The brokers that copy the partition.
    pub destinations: Vec<i32>,
}

/// Transfers by partition.
pub type Transfers = BTreeMap<TopicPartition, Transfer>;

/// The transfers that are in progress once the reassignment `wanted` has begun.
pub fn transfers(ongoing: &Ongoing, current: &Assignment, wanted: &Assignment) -> Transfers {
    let without = |all: &[i32], some: &[i32]| all.iter().copied().filter(|id| !some.contains(id)).collect::<Vec<_>>();
    let at_rest = current.iter().map(|(partition, replicas)| (partition, replicas.clone(), replicas));
    let moving = ongoing.iter().map(|(partition, it)| (partition, without(&it.replicas, &it.adding), &it.replicas));
    let transfers = at_rest.chain(moving).map(|(partition, sources, replicas)| {
        let destinations = without(wanted.get(partition).unwrap_or(replicas), &sources);
        (partition.clone(), Transfer { sources, destinations })
    });
    transfers.collect()
}

/// Replaces the lists of throttled replicas of the topics that these transfers belong to.
pub async fn list_replicas(client: &mut Client, transfers: &Transfers) -> Result<(), Error> {
    for (topic, entries) in by_topic(transfers) {
        let list = |side: fn(&Transfer) -> &[i32]| {
            let pairs =
                entries.iter().flat_map(|(index, it)| side(it).iter().map(move |broker| format!("{index}:{broker}")));
            Vec::from_iter(pairs.collect::<BTreeSet<_>>()).join(",")
        };
        let (leaders, followers) = (list(|it| &it.sources), list(|it| &it.destinations));
        alter(
            client,
            &Resource::topic(topic),
            &[(LEADER_REPLICAS, Some(&leaders)), (FOLLOWER_REPLICAS, Some(&followers))],
        )
        .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reassignments::Reassignment;

    #[test]
    fn a_replica_that_is_still_being_added_is_no_source() {
        let partition = || TopicPartition::new("t", 0);
        let ongoing = [(partition(), Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] })].into();
        let found = transfers(&ongoing, &[(partition(), vec![2, 1])].into(), &[(partition(), vec![2, 3])].into());
        assert_eq!(found[&partition()], Transfer { sources: vec![1], destinations: vec![2, 3] });
    }
}
