//! The assignor `simple`: every partition gets the same number of members, and every member at least one partition.
//!
//! Members keep their previous partitions where these rules allow it. If the subscriptions differ, each topic is
//! assigned separately. Source: `SimpleAssignor`, which takes members and partitions in the order of its hash tables.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_protocol::TopicIdPartition;
use uuid::Uuid;

/// Topic ids and partitions.
pub(super) type PartitionSet = BTreeSet<TopicIdPartition>;

/// What the assignor knows of a member.
#[derive(Clone, Debug)]
pub(super) struct MemberSpec {
    pub(super) topics: BTreeSet<Uuid>,
    /// Its part of the last target assignment.
    pub(super) previous: PartitionSet,
}

/// The partitions of one topic.
pub(super) fn of_topic(partitions: &PartitionSet, topic: Uuid) -> impl DoubleEndedIterator<Item = TopicIdPartition> {
    partitions.range(TopicIdPartition::new(topic, i32::MIN)..=TopicIdPartition::new(topic, i32::MAX)).copied()
}

/// The partitions of each member, in the order of `members`.
pub(super) fn assign(members: &[MemberSpec], assignable: &PartitionSet) -> Vec<PartitionSet> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in &member.topics {
            subscribers.entry(*topic).or_default().push(index);
        }
    }

    let pools: Vec<(Vec<Uuid>, Vec<usize>)> = if subscribers.values().all(|some| some.len() == members.len()) {
        vec![(subscribers.into_keys().collect(), (0..members.len()).collect())]
    } else {
        subscribers.into_iter().map(|(topic, subscribers)| (vec![topic], subscribers)).collect()
    };

    let mut assignment = vec![PartitionSet::new(); members.len()];
    for (topics, subscribers) in pools {
        let of_pool = |all: &PartitionSet| topics.iter().flat_map(|topic| of_topic(all, *topic)).collect::<Vec<_>>();
        let previous = subscribers.iter().map(|index| of_pool(&members[*index].previous)).collect();
        for (partition, holders) in spread(of_pool(assignable), previous) {
            for holder in holders {
                assignment[subscribers[holder]].insert(partition);
            }
        }
    }
    assignment
}

/// The members of each partition, as indexes into `previous`.
fn spread<P: Ord>(partitions: Vec<P>, previous: Vec<Vec<P>>) -> BTreeMap<P, BTreeSet<usize>> {
    let mut holders: BTreeMap<P, BTreeSet<usize>> = partitions.into_iter().map(|it| (it, BTreeSet::new())).collect();
    if holders.is_empty() {
        return holders;
    }
    let members = previous.len();
    let sharing = members.div_ceil(holders.len());
    let slots = sharing * holders.len();

    let mut unfilled = VecDeque::new();
    for (member, previous) in previous.into_iter().enumerate() {
        let mut wanted = (slots * (member + 1)).div_ceil(members) - (slots * member).div_ceil(members);
        for partition in previous {
            if let Some(holders) = holders.get_mut(&partition).filter(|holders| wanted > 0 && holders.len() < sharing) {
                holders.insert(member);
                wanted -= 1;
            }
        }
        if wanted > 0 {
            unfilled.push_back((member, wanted));
        }
    }

    // The members take turns. Each member is considered once for each partition.
    for holders in holders.values_mut() {
        for _ in 0..unfilled.len() {
            let Some((member, wanted)) = unfilled.pop_front_if(|_| holders.len() < sharing) else { break };
            let wanted = wanted - usize::from(holders.insert(member));
            if wanted > 0 {
                unfilled.push_back((member, wanted));
            }
        }
    }
    holders
}
