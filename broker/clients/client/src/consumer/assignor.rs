//! How the leader of a classic group divides partitions among the members.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::TopicPartition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Assignor {
    /// Each topic is cut into consecutive ranges.
    Range,
    /// The partitions of all topics are assigned to the members in turn.
    RoundRobin,
}

impl Assignor {
    pub(super) fn of_class(class: &str) -> Option<Self> {
        match class.trim().strip_prefix("org.apache.kafka.clients.consumer.")? {
            "RangeAssignor" => Some(Self::Range),
            "RoundRobinAssignor" => Some(Self::RoundRobin),
            _ => None,
        }
    }

    /// The protocol name in JoinGroup.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    /// The partitions for each subscription. `counts` has the number of partitions of each topic.
    pub(super) fn assign(
        self,
        subscriptions: &[BTreeSet<String>],
        counts: &BTreeMap<String, usize>,
    ) -> Vec<Vec<TopicPartition>> {
        let mut shares = vec![Vec::new(); subscriptions.len()];
        let mut turns = (0..subscriptions.len()).cycle();
        for (topic, count) in counts {
            let members: Vec<usize> = (0..shares.len()).filter(|it| subscriptions[*it].contains(topic)).collect();
            let owners: Vec<usize> = match self {
                _ if members.is_empty() => continue,
                Self::Range => {
                    let mut owners: Vec<usize> = members.iter().copied().cycle().take(*count).collect();
                    owners.sort_unstable();
                    owners
                }
                Self::RoundRobin => turns.by_ref().filter(|member| members.contains(member)).take(*count).collect(),
            };
            for (partition, owner) in (0..).zip(owners) {
                shares[owner].push(TopicPartition::new(topic, partition));
            }
        }
        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_goes_to_one_subscriber() {
        let subscriptions = ["a b", "a b", "b"].map(|topics| topics.split(' ').map(str::to_owned).collect());
        let counts = ["a", "b", "c"].into_iter().map(|topic| (topic.to_owned(), 3)).collect();
        let shares = |assignor: Assignor| -> Vec<String> {
            let text = |share: Vec<TopicPartition>| share.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            assignor.assign(&subscriptions, &counts).into_iter().map(text).collect()
        };
        assert_eq!(shares(Assignor::Range), ["a-0 a-1 b-0", "a-2 b-1", "b-2"]);
        assert_eq!(shares(Assignor::RoundRobin), ["a-0 a-2 b-2", "a-1 b-0", "b-1"]);
    }
}
