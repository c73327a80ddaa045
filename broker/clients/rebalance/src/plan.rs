//! Describes the changes that a command will make, and formats them for the user. This module does no IO.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use milena_client::TopicPartition;
use milena_utils::text::{counted, short_list, size};

use crate::{
    layout::{Layout, State},
    planner::Target,
};

/// The steps that [`execute`](crate::execute()) takes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The moves, sorted by partition.
    pub moves: Vec<Move>,
    /// The effect on each broker, sorted by id.
    pub brokers: Vec<BrokerChange>,
    /// Reassignments that are already running. The plan waits for them and does not change them.
    pub running: Vec<TopicPartition>,
    /// Reassignments that the plan cancels first.
    pub cancelled: Vec<TopicPartition>,
    /// Partitions that only need an election of their preferred leader.
    pub elections: Vec<TopicPartition>,
    /// Topics with throttled replicas. Their throttles are removed at the end.
    pub throttled_topics: Vec<String>,
    /// Brokers with a throttled rate that no topic uses. It is removed at the end.
    pub throttled_brokers: Vec<i32>,
    /// Whether a rebalance copies nothing only because there is not enough disk space.
    pub lacks_space: bool,
    /// Messages about the limitations of the plan.
    pub notes: Vec<String>,
}

/// A change of a partition's replicas or of their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub partition: TopicPartition,
    /// The current replicas, with the preferred leader first.
    pub from: Vec<i32>,
    /// The replicas after the move.
    pub to: Vec<i32>,
    /// The bytes to copy, for all new replicas together.
    pub bytes: u64,
}

/// The effect of a plan on one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerChange {
    /// `node.id`
    pub id: i32,
    /// `broker.rack`
    pub rack: Option<String>,
    /// The broker's load once the running reassignments have ended.
    pub before: Load,
    /// The broker's load after the plan.
    pub after: Load,
}

/// The replicas, leaders and bytes on one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas.
    pub replicas: usize,
    /// The number of partitions whose preferred leader is the broker.
    pub leaders: usize,
    /// The size of the replicas.
    pub bytes: u64,
}

impl Move {
    /// Returns the brokers that get a new replica.
    pub(crate) fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

impl Plan {
    /// Creates the plan that changes a layout into a target.
    pub(crate) fn new(layout: &Layout, target: &Target) -> Self {
        let mut plan = Self::default();
        let is_up = |id: &i32| layout.broker(*id).is_some_and(|broker| broker.state != State::Down);
        let racks = |ids: &[i32]| {
            let rack = |id: &i32| layout.broker(*id).and_then(|broker| broker.rack.as_ref()).ok_or(*id);
            ids.iter().map(rack).collect::<BTreeSet<_>>().len()
        };

        let mut narrowed = Vec::new();
        for (partition, to) in layout.partitions.iter().zip(target) {
            let (name, from) = (partition.name.clone(), &partition.replicas);
            if partition.is_moving {
                plan.running.push(name);
            } else if to != from {
                let mut change = Move { partition: name, from: from.clone(), to: to.clone(), bytes: 0 };
                change.bytes = partition.bytes * change.added().count() as u64;
                plan.moves.push(change);
                narrowed.extend((racks(to) < racks(from)).then_some(&partition.name));
            } else if to.first().zip(partition.leader).is_some_and(|(first, leader)| *first != leader && is_up(first)) {
                plan.elections.push(name);
            }
        }
        if !narrowed.is_empty() {
            plan.notes.push(format!("These partitions will span fewer racks: {}.", some(&narrowed)));
        }

        let before = loads(layout.partitions.iter().map(|partition| (&partition.replicas, partition.bytes)));
        let after = loads(target.iter().zip(layout.partitions.iter().map(|partition| partition.bytes)));
        for broker in &layout.brokers {
            let [before, after] = [&before, &after].map(|loads| loads.get(&broker.id).copied().unwrap_or_default());
            plan.brokers.push(BrokerChange { id: broker.id, rack: broker.rack.clone(), before, after });
        }
        plan
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty()
            && self.running.is_empty()
            && self.elections.is_empty()
            && self.cancelled.is_empty()
            && self.throttled_topics.is_empty()
            && self.throttled_brokers.is_empty()
    }

    /// Returns the total bytes that the moves copy.
    pub fn bytes(&self) -> u64 {
        self.moves.iter().map(|change| change.bytes).sum()
    }

    /// Returns the number of new replicas.
    pub(crate) fn copies(&self) -> usize {
        self.moves.iter().map(|change| change.added().count()).sum()
    }

    /// Returns a sentence for each kind of step, followed by the notes.
    pub fn summary(&self) -> Vec<String> {
        let reordered = self.moves.iter().filter(|change| change.added().next().is_none()).count();
        let steps = [
            (self.cancelled.len(), "Cancel", "running reassignment", format!(": {}", some(&self.cancelled))),
            (self.running.len(), "Wait for", "running reassignment", String::new()),
            (self.copies(), "Move", "replica", format!(", with {}", size(self.bytes()))),
            (reordered + self.elections.len(), "Change the leader of", "partition", " without copying".to_owned()),
            (self.throttled_topics.len(), "Remove the throttles of", "topic", " at the end".to_owned()),
            (self.throttled_brokers.len(), "Remove the unused throttle rates of", "broker", String::new()),
        ];

        let steps = steps.into_iter().filter(|(count, ..)| *count > 0);
        let steps = steps.map(|(count, verb, noun, rest)| format!("{verb} {}{rest}.", counted(count, noun)));
        steps.chain(self.notes.iter().cloned()).collect()
    }
}

fn loads<'a>(partitions: impl Iterator<Item = (&'a Vec<i32>, u64)>) -> BTreeMap<i32, Load> {
    let mut loads = BTreeMap::<i32, Load>::new();
    for (replicas, bytes) in partitions {
        for (position, id) in replicas.iter().enumerate() {
            let load = loads.entry(*id).or_default();
            load.replicas += 1;
            load.leaders += usize::from(position == 0);
            load.bytes += bytes;
        }
    }
    loads
}

/// Lists the first three names, and counts the others.
pub(crate) fn some(names: &[impl Display]) -> String {
    short_list(names, 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_names_each_kind_of_step() {
        let mut layout = Layout::of("abbb", &[&[1, 2], &[1, 2], &[1, 2], &[1, 2], &[1, 2]]);
        layout.partitions[0].bytes = 1_500_000;
        layout.partitions[2].is_moving = true;
        layout.partitions[3].leader = Some(2);
        let plan = Plan::new(&layout, &vec![vec![3, 4], vec![2, 1], vec![1, 2], vec![1, 2], vec![1, 2]]);

        assert_eq!(
            plan.summary(),
            [
                "Wait for 1 running reassignment.",
                "Move 2 replicas, with 3.0 MB.",
                "Change the leader of 2 partitions without copying.",
                "These partitions will span fewer racks: t-0."
            ]
        );
        let BrokerChange { before, after, .. } = plan.brokers[0];
        assert_eq!(before, Load { replicas: 5, leaders: 5, bytes: 1_500_000 });
        assert_eq!(after, Load { replicas: 4, leaders: 3, bytes: 0 });
    }
}
