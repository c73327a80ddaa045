//! Decides which brokers get which replicas. This module does no IO.
//!
//! The planner changes a model of the cluster one replica at a time; the plan is the difference at the end. Only open
//! brokers with enough disk space get replicas. `rebalance` and `empty` do not change a partition that is moving or has
//! no leader.

mod balance;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use milena_client::TopicPartition;

use crate::layout::{Layout, State};

/// The new replicas of each partition, in the order of the layout.
pub(crate) type Target = Vec<Vec<i32>>;

/// Spreads replicas over racks, and evens out the bytes, the replicas and the preferred leaders of the open brokers.
pub(crate) fn rebalance(layout: &Layout) -> Target {
    let mut model = Model::new(layout);
    model.balance();
    model.target()
}

/// Replaces every replica on one broker, and moves no other replica. The error names a partition that fits nowhere.
pub(crate) fn empty(layout: &Layout, id: i32) -> Result<Target, TopicPartition> {
    let mut model = Model::new(layout);
    let Some(leaving) = model.brokers.iter().position(|broker| broker.id == id) else { return Ok(model.target()) };

    // Large partitions go first, so that small ones can fill the gaps.
    let mut held: Vec<usize> = model.brokers[leaving].held.iter().copied().collect();
    held.retain(|partition| !model.partitions[*partition].is_pinned);
    held.sort_by_key(|partition| Reverse(model.partitions[*partition].bytes));
    let led: Vec<usize> = held.iter().copied().filter(|it| model.partitions[*it].replicas[0] == leaving).collect();

    for partition in held {
        let to =
            model.best_broker(partition, Some(leaving)).ok_or_else(|| layout.partitions[partition].name.clone())?;
        model.replace(partition, leaving, to);
    }
    model.choose_leaders(&led);
    Ok(model.target())
}

/// Adds replicas to the wanted partitions until each has `factor`. Existing replicas stay in place.
pub(crate) fn replicate(layout: &Layout, is_wanted: impl Fn(&TopicPartition) -> bool, factor: usize) -> Target {
    let mut model = Model::new(layout);
    let lacking =
        layout.partitions.iter().enumerate().filter(|(_, it)| it.replicas.len() < factor && is_wanted(&it.name));
    let lacking: Vec<usize> = lacking.map(|(partition, _)| partition).collect();

    for &partition in &lacking {
        while model.partitions[partition].replicas.len() < factor
            && let Some(to) = model.best_broker(partition, None)
        {
            model.change(partition, |replicas| replicas.push(to));
        }
    }
    model.choose_leaders(&lacking);
    model.target()
}

/// A mutable copy of a layout. It identifies brokers, partitions, racks and topics by index.
struct Model {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
    /// The number of replicas that the search for moves has examined.
    examined: usize,
}

#[derive(Default)]
struct Broker {
    id: i32,
    rack: Option<usize>,
    is_open: bool,
    /// Free bytes after the planned copies. A departing replica frees no space, because it may be the last to move.
    available_bytes: u64,
    held: BTreeSet<usize>,
    /// The number of replicas on this broker, by topic.
    by_topic: Vec<i64>,
    leaders: i64,
    /// The number of partitions whose preferred leader is this broker, by topic.
    leaders_by_topic: Vec<i64>,
    weight: i64,
}

struct Partition {
    topic: usize,
    before: Vec<usize>,
    replicas: Vec<usize>,
    bytes: u64,
    /// The size in MiB, or 0 if the partition is too small to help with balancing bytes.
    weight: i64,
    is_pinned: bool,
}

impl Model {
    fn new(layout: &Layout) -> Self {
        let topics = indexes(layout.partitions.iter().map(|partition| &partition.name.topic));
        let racks = indexes(layout.brokers.iter().filter_map(|broker| broker.rack.as_ref()));
        let holders = layout.partitions.iter().flat_map(|partition| &partition.replicas);
        let ids = indexes(layout.brokers.iter().map(|broker| &broker.id).chain(holders));

        let brokers = ids.keys().map(|&&id| {
            let known = layout.broker(id);
            Broker {
                id,
                rack: known.and_then(|broker| broker.rack.as_ref()).map(|rack| racks[rack]),
                is_open: known.is_some_and(|broker| broker.state == State::Open),
                available_bytes: known.map_or(0, |broker| broker.available_bytes),
                by_topic: vec![0; topics.len()],
                leaders_by_topic: vec![0; topics.len()],
                ..Broker::default()
            }
        });

        let total_mebibytes: u64 = layout.partitions.iter().map(|partition| partition.bytes >> 20).sum();
        let small = total_mebibytes / layout.partitions.len().max(1) as u64 / 10;
        let partitions = layout.partitions.iter().map(|partition| {
            let replicas: Vec<usize> = partition.replicas.iter().map(|id| ids[id]).collect();
            let mebibytes = partition.bytes >> 20;
            Partition {
                topic: topics[&partition.name.topic],
                before: replicas.clone(),
                replicas,
                bytes: partition.bytes,
                weight: if mebibytes < small { 0 } else { mebibytes as i64 },
                is_pinned: partition.is_moving || partition.leader.is_none(),
            }
        });

        let mut model = Self { brokers: brokers.collect(), partitions: partitions.collect(), examined: 0 };
        for partition in 0..model.partitions.len() {
            model.count(partition, 1);
        }
        model
    }

    fn target(&self) -> Target {
        let ids = |partition: &Partition| partition.replicas.iter().map(|broker| self.brokers[*broker].id).collect();
        self.partitions.iter().map(ids).collect()
    }

    /// Adds a partition to the totals of its brokers if `sign` is 1, or subtracts it if `sign` is -1.
    fn count(&mut self, index: usize, sign: i64) {
        let partition = &self.partitions[index];
        for (position, id) in partition.replicas.iter().enumerate() {
            let broker = &mut self.brokers[*id];
            broker.by_topic[partition.topic] += sign;
            broker.weight += sign * partition.weight;
            if position == 0 {
                broker.leaders += sign;
                broker.leaders_by_topic[partition.topic] += sign;
            }

            let copied = if partition.before.contains(id) { 0 } else { partition.bytes };
            if sign > 0 {
                broker.held.insert(index);
                broker.available_bytes -= copied;
            } else {
                broker.held.remove(&index);
                broker.available_bytes += copied;
            }
        }
    }

    fn change(&mut self, partition: usize, edit: impl FnOnce(&mut Vec<usize>)) {
        self.count(partition, -1);
        edit(&mut self.partitions[partition].replicas);
        self.count(partition, 1);
    }

    fn replace(&mut self, partition: usize, from: usize, to: usize) {
        self.change(partition, |replicas| replicas.iter_mut().filter(|it| **it == from).for_each(|it| *it = to));
    }

    fn can_take(&self, to: usize, partition: usize) -> bool {
        let (broker, partition) = (&self.brokers[to], &self.partitions[partition]);
        let fits = partition.bytes < broker.available_bytes || partition.before.contains(&to);
        broker.is_open && fits && !partition.replicas.contains(&to)
    }

    /// Counts a partition's replicas in a broker's rack, except the replica on `leaving`.
    fn neighbours(&self, partition: usize, broker: usize, leaving: Option<usize>) -> usize {
        let Some(rack) = self.brokers[broker].rack else { return 0 };
        let staying = self.partitions[partition].replicas.iter().filter(|it| Some(**it) != leaving);
        staying.filter(|it| self.brokers[**it].rack == Some(rack)).count()
    }

    /// Chooses the broker for a new replica: the emptiest one in the rack with the fewest replicas of the partition.
    fn best_broker(&self, partition: usize, leaving: Option<usize>) -> Option<usize> {
        let cost = |index: &usize| {
            let broker = &self.brokers[*index];
            let weight = if self.partitions[partition].weight > 0 { broker.weight } else { 0 };
            (self.neighbours(partition, *index, leaving), weight, broker.held.len())
        };
        (0..self.brokers.len()).filter(|broker| self.can_take(*broker, partition)).min_by_key(cost)
    }

    /// For each partition, makes the replica whose broker leads the fewest partitions the preferred leader.
    fn choose_leaders(&mut self, partitions: &[usize]) {
        for partition in partitions {
            self.count(*partition, -1);
        }

        for &partition in partitions {
            let replicas = &mut self.partitions[partition].replicas;
            let cost = |broker: &Broker| (!broker.is_open, broker.leaders);
            if let Some(leader) = (0..replicas.len()).min_by_key(|at| cost(&self.brokers[replicas[*at]])) {
                replicas[..=leader].rotate_right(1);
            }
            self.count(partition, 1);
        }
    }
}

/// Numbers the distinct values in their sorted order.
fn indexes<T: Ord>(values: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    values.collect::<BTreeSet<T>>().into_iter().zip(0..).collect()
}
