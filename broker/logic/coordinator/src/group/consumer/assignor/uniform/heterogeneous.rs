//! For members with different subscriptions. Unassigned partitions go to the subscribers with the fewest partitions.
//! Then, topic by topic, partitions move from the subscribers with the most to those with the fewest, until no move
//! improves the balance.
//!
//! Topics with many partitions per subscriber come first, because they determine the minimum load of their subscribers.
//!
//! Source: `UniformHeterogeneousAssignmentBuilder`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use super::{Draft, Topic};

/// Maximum passes over all topics. Two are enough unless subscriptions overlap in long chains.
const ROUNDS_MAX: usize = 16;

pub(super) fn complete(draft: &mut Draft) {
    draft.topics.sort_by(Topic::cmp_by_load);
    for topic in 0..draft.topics.len() {
        give_free(draft, topic);
    }
    let shared = (0..draft.topics.len()).filter(|topic| draft.topics[*topic].subscribers.len() > 1).collect::<Vec<_>>();
    let mut last_changed = None;
    for _ in 0..ROUNDS_MAX {
        for &topic in &shared {
            if last_changed == Some(topic) {
                return;
            }
            if balance(draft, topic) || last_changed.is_none() {
                last_changed = Some(topic);
            }
        }
    }
}

impl Topic {
    /// Partitions for each subscriber, descending; subscribers, ascending; then the id, which Kafka compares as two signed numbers.
    fn cmp_by_load(&self, other: &Self) -> std::cmp::Ordering {
        let id = |topic: &Self| {
            let (most, least) = topic.id.as_u64_pair();
            (most.cast_signed(), least.cast_signed())
        };
        (other.owners.len() * self.subscribers.len())
            .cmp(&(self.owners.len() * other.subscribers.len()))
            .then(self.subscribers.len().cmp(&other.subscribers.len()))
            .then_with(|| id(self).cmp(&id(other)))
    }
}

/// Assigns the unassigned partitions of a topic to its subscribers.
fn give_free(draft: &mut Draft, topic: usize) {
    let owners = draft.topics[topic].owners.iter().enumerate();
    let free = owners.filter(|(_, owner)| owner.is_none()).map(|(partition, _)| partition).collect::<Vec<_>>();
    if free.is_empty() {
        return;
    }
    let mut takers = Takers::new(&draft.by_size(topic), &draft.sizes);
    for partition in free {
        let (_, member) = takers.next();
        draft.give(topic, partition, member);
    }
}

/// Moves partitions of a topic from subscribers with many partitions to subscribers with few. Returns whether any
/// moved.
fn balance(draft: &mut Draft, topic: usize) -> bool {
    let subscribers = draft.by_size(topic);
    let sizes = |member: Option<&usize>| member.map_or(0, |member| draft.sizes[*member]);
    if sizes(subscribers.last()) - sizes(subscribers.first()) <= 1 {
        return false;
    }
    let mut partitions = BTreeMap::<usize, Vec<usize>>::new();
    for (partition, owner) in draft.topics[topic].owners.iter().enumerate() {
        if let Some(owner) = owner {
            partitions.entry(*owner).or_default().push(partition);
        }
    }
    let mut takers = Takers::new(&subscribers, &draft.sizes);
    let mut givers = Givers::new(subscribers);
    let mut has_moved = false;
    while let Some(giver) = givers.next(&draft.sizes) {
        let Some(partition) = partitions.get_mut(&giver).and_then(Vec::pop) else {
            givers.exclude_last();
            continue;
        };
        let (fewest, taker) = takers.next();
        if draft.sizes[giver] <= fewest + 1 {
            break;
        }
        draft.give(topic, partition, taker);
        has_moved = true;
    }
    has_moved
}

impl Draft {
    /// The subscribers of a topic, those with the fewest partitions first.
    fn by_size(&self, topic: usize) -> Vec<usize> {
        let mut subscribers = self.topics[topic].subscribers.clone();
        subscribers.sort_by_key(|member| self.sizes[*member]);
        subscribers
    }
}

/// The members that receive partitions. The member with the fewest is next; ties keep their original order.
struct Takers(BinaryHeap<Reverse<(usize, usize, usize)>>);

impl Takers {
    fn new(subscribers: &[usize], sizes: &[usize]) -> Self {
        Self(
            subscribers
                .iter()
                .enumerate()
                .map(|(position, &member)| Reverse((sizes[member], position, member)))
                .collect(),
        )
    }

    /// Returns the partition count and the index of the next member, and counts one more partition for it.
    fn next(&mut self) -> (usize, usize) {
        let mut first = self.0.peek_mut().expect("a topic has subscribers");
        let Reverse((size, _, member)) = *first;
        first.0.0 += 1;
        (size, member)
    }
}

/// The members that give up partitions. In each round, every member with the most partitions gives up one.
struct Givers {
    /// The members that have not joined a round yet. The next one is last.
    rest: Vec<usize>,
    round: VecDeque<usize>,
    next: usize,
    /// The partition count of the round's members when the round began.
    size: usize,
}

impl Givers {
    fn new(subscribers: Vec<usize>) -> Self {
        Self { rest: subscribers, round: VecDeque::new(), next: 0, size: 0 }
    }

    /// Returns the next member, and assumes that it gives up one partition.
    fn next(&mut self, sizes: &[usize]) -> Option<usize> {
        if self.next == self.round.len() {
            self.size = if self.round.is_empty() { sizes[*self.rest.last()?] } else { self.size - 1 };
            while let Some(member) = self.rest.pop_if(|member| sizes[*member] == self.size) {
                self.round.push_back(member);
            }
            self.next = 0;
        }
        self.next += 1;
        Some(self.round[self.next - 1])
    }

    /// Excludes the last returned member, which has no partition of this topic.
    ///
    /// The round's first member takes its position, so that ties are broken as in Kafka.
    fn exclude_last(&mut self) {
        self.next -= 1;
        self.round.swap_remove_front(self.next);
    }
}
