//! The partitions of one member of a consumer group, each with the member epoch at which the member got it (KIP-1251).
//!
//! Records, responses and target assignments list partitions in ascending order. This list does too, so a conversion
//! takes one pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::TopicIdPartition;

use crate::group::record::TopicPartitions;

/// A topic id and a partition, and the member epoch at which the member got it.
pub(super) type Owned = (TopicIdPartition, i32);

/// Partitions in ascending order, without repeats. Copies share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OwnedPartitions(Arc<[Owned]>);

impl OwnedPartitions {
    /// Records from before 4.3 have no epochs: then the member has had its partitions since its own epoch.
    pub(super) fn from_record(topics: &[TopicPartitions], member_epoch: i32) -> Self {
        let mut all: Vec<Owned> = Vec::new();
        for topic in topics {
            let partitions = topic.partitions.iter().map(|partition| TopicIdPartition::new(topic.topic_id, *partition));
            if topic.assignment_epochs.len() == topic.partitions.len() {
                all.extend(partitions.zip(topic.assignment_epochs.iter().copied()));
            } else {
                all.extend(partitions.map(|partition| (partition, member_epoch.max(0))));
            }
        }
        all.into()
    }

    pub(super) fn to_record(&self) -> Vec<TopicPartitions> {
        let topic = |owned: &[Owned]| TopicPartitions {
            topic_id: owned[0].0.topic_id,
            partitions: owned.iter().map(|(id, _)| id.partition).collect(),
            assignment_epochs: owned.iter().map(|(_, epoch)| *epoch).collect(),
        };
        self.0.chunk_by(|one, next| one.0.topic_id == next.0.topic_id).map(topic).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Owned> {
        self.0.iter().copied()
    }

    /// The partitions without their epochs.
    pub(super) fn keys(&self) -> impl Iterator<Item = &TopicIdPartition> {
        self.0.iter().map(|(partition, _)| partition)
    }

    /// The member epoch at which the member got a partition.
    pub(super) fn get(&self, partition: &TopicIdPartition) -> Option<&i32> {
        self.0.binary_search_by(|(known, _)| known.cmp(partition)).ok().map(|index| &self.0[index].1)
    }

    pub(super) fn contains_key(&self, partition: &TopicIdPartition) -> bool {
        self.get(partition).is_some()
    }
}

impl From<Vec<Owned>> for OwnedPartitions {
    /// Takes any order, as Kafka and the leaders of classic groups write it. Of a repeated partition, the last epoch counts.
    fn from(all: Vec<Owned>) -> Self {
        if all.is_empty() {
            return Self::default();
        }
        if all.is_sorted_by(|one, next| one.0 < next.0) {
            return Self(all.into());
        }
        let mut sorted = BTreeMap::<TopicIdPartition, i32>::new();
        sorted.extend(all);
        Self(sorted.into_iter().collect())
    }
}

impl FromIterator<Owned> for OwnedPartitions {
    fn from_iter<I: IntoIterator<Item = Owned>>(all: I) -> Self {
        Self::from(Vec::<Owned>::from_iter(all))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::member::STATIC_LEAVE_EPOCH;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn partitions_without_epochs_are_owned_since_the_members_epoch_which_is_none_for_one_that_is_away() {
        let topic_id = Uuid::from_u128(1);
        let topics = [TopicPartitions { topic_id, partitions: vec![4], assignment_epochs: vec![] }];
        let since =
            |epoch| OwnedPartitions::from_record(&topics, epoch).get(&TopicIdPartition::new(topic_id, 4)).copied();
        assert_eq!((since(9), since(STATIC_LEAVE_EPOCH)), (Some(9), Some(0)));
    }

    proptest! {
        #[test]
        fn behaves_as_a_btree_map_and_survives_its_record(entries in proptest::collection::vec((0..3_u8, -1..4, 0..9), 0..8)) {
            let (mut all, mut model) = (Vec::<Owned>::new(), BTreeMap::new());
            for (topic, partition, epoch) in entries {
                let partition = TopicIdPartition::new(Uuid::from_u128(u128::from(topic)), partition);
                all.push((partition, epoch));
                model.insert(partition, epoch);
            }
            let owned = OwnedPartitions::from(all);
            prop_assert!(owned.iter().eq(model.clone()));
            for partition in (-1..4).map(|partition| TopicIdPartition::new(Uuid::from_u128(1), partition)) {
                prop_assert_eq!(owned.get(&partition), model.get(&partition));
            }
            prop_assert_eq!(OwnedPartitions::from_record(&owned.to_record(), 99), owned);
        }
    }
}
