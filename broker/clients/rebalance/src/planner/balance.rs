//! Evens out the open brokers by single moves from a fuller broker to an emptier one.
//!
//! The search ends because each move lowers one of these values and raises no earlier one: the replicas of a partition
//! that share a rack, the excess of bytes, and the spreads of replica counts, of each topic's leaders and of all leaders.
//! Whether a move is allowed depends only on the current layout, so a second search on the result finds no move.

use std::{cmp::Reverse, collections::BTreeSet};

use super::{Broker, Model};

/// Brokers count as balanced if their bytes differ by at most this percentage of the mean, or by `TOLERANCE_MIN` MiB.
const TOLERANCE_PERCENT: i64 = 10;
const TOLERANCE_MIN: i64 = 16;
/// How many allowed moves are compared before one is chosen.
const CANDIDATES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    Replicas,
    Bytes,
    Leaders,
}

impl Goal {
    fn level(self, broker: &Broker) -> i64 {
        match self {
            Self::Replicas => broker.held.len() as i64,
            Self::Bytes => broker.weight,
            Self::Leaders => broker.leaders,
        }
    }
}

/// The range of weights around the mean in which brokers count as balanced.
#[derive(Clone, Copy)]
struct Band {
    mean: i64,
    width: i64,
}

impl Band {
    /// Returns the square of a weight's distance from the band.
    fn excess(self, weight: i64) -> i128 {
        i128::from(((weight - self.mean).abs() - self.width / 2).max(0)).pow(2)
    }
}

impl Model {
    pub(super) fn balance(&mut self) {
        let open: Vec<usize> = (0..self.brokers.len()).filter(|broker| self.brokers[*broker].is_open).collect();
        let mean = open.iter().map(|broker| self.brokers[*broker].weight).sum::<i64>() / open.len().max(1) as i64;
        let band = Band { mean, width: (mean * TOLERANCE_PERCENT / 100).max(TOLERANCE_MIN) };

        // Balance replica counts before bytes: those moves are chosen by size, so they also balance most of the bytes.
        while self.spread_over_racks()
            + self.even_out(Goal::Replicas, &open, band)
            + self.even_out(Goal::Bytes, &open, band)
            > 0
        {}
        while self.even_out(Goal::Leaders, &open, band) + self.spread_leaders_of_topics() > 0 {}
    }

    /// Balances the preferred leaders of each topic. Equal totals are not enough, because one topic can have all the
    /// traffic. Returns the number of changes.
    fn spread_leaders_of_topics(&mut self) -> usize {
        let mut changes = 0;
        for index in 0..self.partitions.len() {
            let partition = &self.partitions[index];
            let leads = |broker: usize| self.brokers[broker].leaders_by_topic[partition.topic];
            let open = partition.replicas.iter().copied().filter(|broker| self.brokers[*broker].is_open);
            if let Some(to) = open.min_by_key(|broker| (leads(*broker), self.brokers[*broker].leaders))
                && !partition.is_pinned
                && self.brokers[partition.replicas[0]].is_open
                && leads(partition.replicas[0]) > leads(to) + 1
            {
                self.change(index, |replicas| replicas.sort_by_key(|broker| *broker != to));
                changes += 1;
            }
        }
        changes
    }

    /// Moves replicas that share a rack to a rack with fewer replicas of their partition. Returns the number of moves.
    fn spread_over_racks(&mut self) -> usize {
        let mut moves = 0;
        for partition in 0..self.partitions.len() {
            let movable = self.partitions[partition].replicas.iter().copied().filter(|it| self.brokers[*it].is_open);
            let crowded =
                movable.map(|from| (self.neighbours(partition, from, Some(from)), self.brokers[from].held.len(), from));
            if let Some((neighbours @ 1.., _, from)) = crowded.max()
                && !self.partitions[partition].is_pinned
                && let Some(to) = self.best_broker(partition, Some(from))
                && self.neighbours(partition, to, Some(from)) < neighbours
            {
                self.replace(partition, from, to);
                moves += 1;
            }
        }
        moves
    }

    /// Repeatedly makes a move between the most uneven pair of brokers, and drops a pair once it has no allowed move.
    /// Returns the number of moves.
    fn even_out(&mut self, goal: Goal, open: &[usize], band: Band) -> usize {
        let allowed_gap = if goal == Goal::Bytes { band.width } else { 1 };
        let (mut order, mut exhausted, mut moves) = (open.to_vec(), BTreeSet::new(), 0);
        loop {
            let level = |broker: usize| goal.level(&self.brokers[broker]);
            order.sort_by_key(|broker| level(*broker));
            let mut pairs = order.iter().rev().flat_map(|&from| {
                order.iter().take_while(move |to| level(from) - level(**to) > allowed_gap).map(move |&to| (from, to))
            });
            let Some((from, to)) = pairs.find(|pair| !exhausted.contains(pair)) else { return moves };

            let Some(partition) = self.choose(goal, from, to, band) else {
                exhausted.insert((from, to));
                continue;
            };
            if goal == Goal::Leaders {
                self.change(partition, |replicas| replicas.sort_by_key(|broker| *broker != to));
            } else {
                self.replace(partition, from, to);
            }
            moves += 1;
        }
    }

    /// Chooses the best of a few allowed moves between two brokers. Returns `None` only if no move is allowed.
    fn choose(&mut self, goal: Goal, from: usize, to: usize, band: Band) -> Option<usize> {
        // Each search begins at a different partition, so that the same rejected ones are not examined every time.
        let start = self.examined.wrapping_mul(7919) % self.partitions.len();
        let (source, sink) = (&self.brokers[from], &self.brokers[to]);
        let mut examined = 0;
        let held = source.held.range(start..).chain(source.held.range(..start)).copied().inspect(|_| examined += 1);
        let candidates = held.filter(|partition| self.allows(goal, *partition, from, to, band)).take(CANDIDATES);

        // Moves of the ideal weight would close the gaps in bytes and in replicas together.
        let gap = source.weight - sink.weight;
        let ideal = gap / if goal == Goal::Replicas { goal.level(source) - goal.level(sink) } else { 2 };
        let chosen = candidates.min_by_key(|index| {
            let partition = &self.partitions[*index];
            let topic_gap = source.by_topic[partition.topic] - sink.by_topic[partition.topic];
            if goal == Goal::Leaders {
                (partition.replicas == partition.before, 0, Reverse(0))
            } else {
                (topic_gap < 2, (partition.weight - ideal).abs(), Reverse(topic_gap))
            }
        });
        self.examined += examined;
        chosen
    }

    fn allows(&self, goal: Goal, index: usize, from: usize, to: usize, band: Band) -> bool {
        let partition = &self.partitions[index];
        let (weight, source, sink) = (partition.weight, self.brokers[from].weight, self.brokers[to].weight);
        let can_move = || {
            self.can_take(to, index)
                && self.neighbours(index, to, Some(from)) <= self.neighbours(index, from, Some(from))
        };

        !partition.is_pinned
            && match goal {
                Goal::Leaders => {
                    let leads = |broker: usize| self.brokers[broker].leaders_by_topic[partition.topic];
                    partition.replicas[0] == from && partition.replicas.contains(&to) && leads(from) > leads(to)
                }
                // A larger replica would leave the gap almost as wide as it is, in the other direction.
                Goal::Bytes => weight > 0 && weight * 4 <= (source - sink) * 3 && can_move(),
                Goal::Replicas => {
                    can_move()
                        && band.excess(source - weight) + band.excess(sink + weight)
                            <= band.excess(source) + band.excess(sink)
                }
            }
    }
}
