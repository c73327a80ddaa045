//! Topics by name and by id, and the state of their partitions.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use uuid::Uuid;

use crate::record::{Record, TopicRecord};
use crate::registration::PartitionRegistration;

/// All topics. Both maps hold the same topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicsImage {
    by_name: OrdMap<Arc<str>, Arc<TopicImage>>,
    by_id: OrdMap<Uuid, Arc<TopicImage>>,
}

/// One topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    pub name: Arc<str>,
    pub id: Uuid,
    /// Its partitions, numbered from 0 without a gap.
    pub partitions: OrdMap<i32, Arc<PartitionRegistration>>,
    by_broker: ByBroker,
}

/// The broker and the partition of each replica, sorted. This index is built on first use, so only the active
/// controller has it. Later images share it until the replicas change.
#[derive(Debug, Clone, Default, Eq)]
struct ByBroker(Arc<OnceLock<Vec<(i32, i32)>>>);

impl PartialEq for ByBroker {
    /// Always true, because the index is derived from the partitions.
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl TopicImage {
    /// A topic without partitions.
    pub(super) fn new(name: Arc<str>, id: Uuid) -> Self {
        Self { name, id, partitions: OrdMap::new(), by_broker: ByBroker::default() }
    }

    /// Adds or replaces a partition.
    pub(super) fn set_partition(&mut self, index: i32, partition: Arc<PartitionRegistration>) {
        if self.partitions.get(&index).is_none_or(|before| before.replicas != partition.replicas) {
            self.by_broker = ByBroker::default();
        }
        self.partitions.insert(index, partition);
    }

    /// The partitions that have a replica on this broker, in order.
    pub(crate) fn partitions_on(&self, broker: i32) -> impl Iterator<Item = (i32, &PartitionRegistration)> {
        let replicas = self.by_broker.0.get_or_init(|| {
            let each = self.partitions.iter().flat_map(|(index, it)| it.replicas.iter().map(|id| (*id, *index)));
            let mut replicas: Vec<_> = each.collect();
            replicas.sort_unstable();
            replicas.dedup();
            replicas
        });
        let from_first = &replicas[replicas.partition_point(|(id, _)| *id < broker)..];
        let indexes = from_first.iter().take_while(move |(id, _)| *id == broker).map(|(_, index)| *index);
        indexes.filter_map(|index| Some((index, &**self.partitions.get(&index)?)))
    }

    pub fn partition_count(&self) -> i32 {
        self.partitions.len() as i32
    }

    /// The number of replicas of the first partition. Kafka reports the same number for the topic.
    pub fn replication_factor(&self) -> i16 {
        self.partitions.get(&0).map_or(0, |partition| partition.replicas.len() as i16)
    }
}

impl TopicsImage {
    /// The topic of that name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// The topic of that id.
    pub fn by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// One partition of the topic of that name.
    pub fn partition(&self, name: &str, partition_id: i32) -> Option<&Arc<PartitionRegistration>> {
        self.by_name(name)?.partitions.get(&partition_id)
    }

    /// One partition of the topic of that id.
    pub fn partition_by_id(&self, id: Uuid, partition_id: i32) -> Option<&Arc<PartitionRegistration>> {
        self.by_id(id)?.partitions.get(&partition_id)
    }

    /// All topics, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values()
    }

    /// The topics from `name` on (inclusive), sorted by name.
    pub fn iter_from<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> + use<'a> {
        self.by_name.range(Arc::<str>::from(name)..).map(|(_, topic)| topic)
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Whether no partition has this broker as its only in-sync replica.
    pub fn stay_available_without(&self, broker: i32) -> bool {
        self.iter().all(|topic| topic.partitions.values().all(|partition| partition.isr != [broker]))
    }

    pub(super) fn by_id_map(&self) -> &OrdMap<Uuid, Arc<TopicImage>> {
        &self.by_id
    }

    pub(super) fn insert(&mut self, topic: TopicImage) {
        let topic = Arc::new(topic);
        self.by_name.insert(Arc::clone(&topic.name), Arc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        self.by_name.remove(&topic.name);
        Some(topic)
    }

    /// Changes one topic through `change`; None when there is no such topic.
    pub(super) fn update(&mut self, id: Uuid, change: impl FnOnce(&mut TopicImage)) -> Option<()> {
        let mut topic = TopicImage::clone(self.by_id.get(&id)?);
        change(&mut topic);
        self.insert(topic);
        Some(())
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        for topic in self.by_id.values() {
            records.push(Record::Topic(TopicRecord { name: Arc::clone(&topic.name), topic_id: topic.id }));
            for (partition_id, partition) in &topic.partitions {
                records.push(Record::Partition(partition.to_record(topic.id, *partition_id)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::integrity::PartitionIntegrity;
    use crate::record::NO_LEADER;

    fn on(replicas: &[i32]) -> Arc<PartitionRegistration> {
        Arc::new(PartitionRegistration {
            replicas: replicas.to_vec(),
            directories: Vec::new(),
            isr: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            partial_election_epoch: -1,
            integrity: PartitionIntegrity::default(),
            leader: NO_LEADER,
            leader_recovery_state: 0,
            leader_epoch: 0,
            partition_epoch: 0,
        })
    }

    #[test]
    fn each_image_finds_the_partitions_of_a_broker_by_its_own_replicas() {
        let of = |topic: &TopicImage| {
            [1, 2, 3].map(|id| topic.partitions_on(id).map(|(index, _)| index).collect::<Vec<_>>())
        };
        let mut first = TopicImage::new("t".into(), Uuid::nil());
        first.set_partition(0, on(&[2, 1]));
        let mut grown = first.clone();
        grown.set_partition(1, on(&[2, 3]));
        assert_eq!(of(&first), [vec![0], vec![0], vec![]]);
        assert_eq!(of(&grown), [vec![0], vec![0, 1], vec![1]]);

        let mut moved = grown.clone();
        moved.set_partition(0, on(&[3]));
        assert_eq!(of(&moved), [vec![], vec![1], vec![0, 1]]);
        assert_eq!(of(&grown), [vec![0], vec![0, 1], vec![1]]);
    }
}
