//! Which member of a consumer group may still read each partition.
//!
//! One entry covers a block of 64 partitions of a topic, with a bit mask for each member that owns some of them. A member's record
//! writes only the blocks in which its mask changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use crate::small_map::SmallMap;
use crate::weight::Weigh;

/// A topic id, and a partition divided by 64.
type Block = (Uuid, i32);

/// A member id, and one bit for each partition of a block.
type Claim = (Arc<str>, u64);

/// The masks of a block are ascending, disjoint and not zero. A block without owners is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Owners(SmallMap<Block, Arc<[Claim]>>);

impl Owners {
    /// The owner of a partition.
    pub(super) fn get(&self, topic_id: Uuid, partition: i32) -> Option<&Arc<str>> {
        let (block, bit) = locate(topic_id, partition);
        self.claims(block).iter().find(|(_, mask)| mask & bit != 0).map(|(owner, _)| owner)
    }

    /// A test of whether a member other than `id` owns a partition. Consecutive partitions of one block share a look-up.
    pub(super) fn other_than<'a>(&'a self, id: &'a str) -> impl FnMut(Uuid, i32) -> bool {
        let (mut last, mut taken) = (None::<Block>, 0_u64);
        move |topic_id, partition| {
            let (block, bit) = locate(topic_id, partition);
            if last != Some(block) {
                let others = self.claims(block).iter().filter(|(owner, _)| **owner != *id);
                (last, taken) = (Some(block), others.fold(0_u64, |all, (_, mask)| all | mask));
            }
            taken & bit != 0
        }
    }

    /// Changes a member's partitions from `before` to `after`.
    ///
    /// In the records of Milena 0.8 and earlier, two members may have the same partition. The one with the later record is its owner.
    pub(super) fn update<'a>(
        &mut self,
        id: &Arc<str>,
        before: impl Iterator<Item = &'a TopicIdPartition>,
        after: impl Iterator<Item = &'a TopicIdPartition>,
    ) {
        let mut wanted: BTreeMap<Block, u64> = masks(before).into_iter().map(|(block, _)| (block, 0)).collect();
        for (block, mask) in masks(after) {
            *wanted.entry(block).or_default() |= mask;
        }
        for (block, mask) in wanted {
            self.set(id, block, mask);
        }
    }

    fn set(&mut self, id: &Arc<str>, block: Block, mask: u64) {
        let claims = self.claims(block);
        if claims.iter().find(|(owner, _)| owner == id).map_or(0, |(_, known)| *known) == mask {
            return;
        }

        let others = claims.iter().filter(|(owner, _)| owner != id);
        let mut claims: Vec<Claim> = others.map(|(owner, known)| (Arc::clone(owner), known & !mask)).collect();
        claims.push((Arc::clone(id), mask));
        claims.retain(|(_, known)| *known != 0);
        claims.sort_unstable_by_key(|(_, known)| *known);
        if claims.is_empty() {
            self.0.remove(&block);
        } else {
            self.0.insert(block, claims.into());
        }
    }

    fn claims(&self, block: Block) -> &[Claim] {
        self.0.get(&block).map_or(&[][..], |claims| &claims[..])
    }
}

/// Bytes of a block without its claims. Those count with the partitions of the members.
const BLOCK_WEIGHT: usize = 120;

impl Weigh for Owners {
    fn weight(&self) -> usize {
        BLOCK_WEIGHT * self.0.len()
    }
}

/// The block of a partition, and its bit there.
fn locate(topic_id: Uuid, partition: i32) -> (Block, u64) {
    ((topic_id, partition.div_euclid(64)), 1 << partition.rem_euclid(64))
}

/// A mask for each run of partitions that lie in one block.
fn masks<'a>(partitions: impl Iterator<Item = &'a TopicIdPartition>) -> Vec<(Block, u64)> {
    let mut runs: Vec<(Block, u64)> = Vec::new();
    for &TopicIdPartition { topic_id, partition } in partitions {
        let (block, bit) = locate(topic_id, partition);
        match runs.last_mut() {
            Some((last, mask)) if *last == block => *mask |= bit,
            _ => runs.push((block, bit)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Both sides of the borders of blocks, in two topics.
    fn partitions() -> Vec<TopicIdPartition> {
        let of_topic = |id| {
            [i32::MIN, -1, 0, 1, 63, 64, 65, i32::MAX].map(|index| TopicIdPartition::new(Uuid::from_u128(id), index))
        };
        [of_topic(1), of_topic(2)].concat()
    }

    #[test]
    fn a_record_writes_only_the_blocks_that_it_changes() {
        let all: Vec<TopicIdPartition> =
            (0..1_000).map(|partition| TopicIdPartition::new(Uuid::nil(), partition)).collect();
        let (id, mut before) = (Arc::<str>::from("member"), Owners::default());
        before.update(&id, std::iter::empty(), all.iter());
        let mut after = before.clone();
        after.update(&id, all.iter(), all[..990].iter());

        let written = before.0.values().zip(after.0.values()).filter(|(old, new)| !Arc::ptr_eq(old, new));
        assert_eq!((after.0.len(), written.count()), (16, 1));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn behaves_as_a_map_of_partitions(steps in vec((0..3_usize, vec(select(partitions()), 0..8)), 0..20)) {
            let ids = ["a", "b", "c"].map(Arc::<str>::from);
            let mut members: [Vec<TopicIdPartition>; 3] = Default::default();
            let (mut owners, mut model) = (Owners::default(), BTreeMap::<TopicIdPartition, &Arc<str>>::new());
            for (member, after) in steps {
                let id = &ids[member];
                owners.update(id, members[member].iter(), after.iter());
                model.retain(|_, owner| *owner != id);
                model.extend(after.iter().map(|partition| (*partition, id)));
                members[member] = after;

                let mut is_taken = owners.other_than(id);
                for TopicIdPartition { topic_id, partition } in partitions() {
                    let expected = model.get(&TopicIdPartition::new(topic_id, partition)).copied();
                    prop_assert_eq!(owners.get(topic_id, partition), expected);
                    prop_assert_eq!(is_taken(topic_id, partition), expected.is_some_and(|owner| owner != id));
                }
            }

            for (id, before) in ids.iter().zip(&members) {
                owners.update(id, before.iter(), std::iter::empty());
            }
            prop_assert_eq!(owners, Owners::default());
        }
    }
}
