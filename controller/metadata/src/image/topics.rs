//! Topics by name and by id, and the state of their partitions.

use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use uuid::Uuid;

use crate::integrity::PartitionIntegrity;
use crate::record::{NO_LEADER, PartitionRecord, Record, TopicRecord};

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

/// The state of one partition as the controller decided it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRegistration {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<i32>,
    /// Eligible leader replicas (KIP-966): replicas that are out of sync, but have all committed records.
    pub elr: Vec<i32>,
    /// The last known leader, and then the replicas that an election must remember although they are neither in sync nor eligible:
    ///
    /// * those that had all committed records, but have crashed or lost their logs, or were not chosen in an election by
    ///   logs. They stay until the ISR is large enough to commit records without them;
    /// * those that a reassignment is adding, and that have been in sync.
    ///
    /// It is empty while there is a leader and no such replica. Kafka has only [the leader](Self::last_known_leader) here.
    pub last_known_elr: Vec<i32>,
    /// The leader epoch of the last unclean election that passed over a replica's log, or of the last recorded loss; -1 without
    /// either. A replica that is still in an earlier epoch may have acknowledged records that the leader lacks.
    pub partial_election_epoch: i32,
    /// The known defects of its replicas.
    pub integrity: PartitionIntegrity,
    /// The leader, or [`NO_LEADER`].
    pub leader: i32,
    /// [`crate::record::LEADER_RECOVERED`] or [`crate::record::LEADER_RECOVERING`].
    pub leader_recovery_state: i8,
    /// Rises with every change of the leader.
    pub leader_epoch: i32,
    /// Rises with every change.
    pub partition_epoch: i32,
}

impl PartitionRegistration {
    pub fn has_leader(&self) -> bool {
        self.leader != NO_LEADER
    }

    /// The first replica, which leads whenever it may.
    pub fn preferred_replica(&self) -> i32 {
        self.replicas.first().copied().unwrap_or(NO_LEADER)
    }

    /// Whether the preferred replica leads.
    pub fn has_preferred_leader(&self) -> bool {
        self.leader == self.preferred_replica()
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.removing_replicas.is_empty() || !self.adding_replicas.is_empty()
    }

    /// The replica that has led last, while the partition has no leader.
    pub fn last_known_leader(&self) -> Option<i32> {
        if self.has_leader() { None } else { self.last_known_elr.first().copied() }
    }

    /// Whether an election must consider the records of this replica: it is in the ISR, the ELR or the last known ELR.
    pub fn counts_on(&self, replica: i32) -> bool {
        [&self.isr, &self.elr, &self.last_known_elr].into_iter().any(|replicas| replicas.contains(&replica))
    }

    /// Whether this replica was in sync or eligible when the last record was committed.
    pub fn had_all_committed(&self, replica: i32) -> bool {
        // A replica that is being added stays in the last known ELR even if it left the ISR long ago.
        self.last_known_leader() == Some(replica)
            || (self.counts_on(replica) && !self.adding_replicas.contains(&replica))
    }

    /// The leader epoch of the last election that may have given up committed records; -1 without one.
    pub fn lossy_election_epoch(&self) -> i32 {
        self.integrity.lossy_election_epoch.unwrap_or(-1)
    }

    /// The leader epoch of an unclean election or a declared loss that may have given up committed records of this
    /// replica. A newcomer may have its log from an earlier assignment.
    ///
    /// An earlier release lists a replica as passed over, but records no epoch. The present epoch then stands for it.
    pub fn given_up_in(&self, replica: i32) -> Option<i32> {
        let integrity = &self.integrity;
        let recorded = integrity.lossy_election_epoch.max(integrity.loss_epoch);
        if integrity.passed_over.contains(&replica) {
            Some(recorded.unwrap_or(self.leader_epoch))
        } else {
            recorded.filter(|_| self.is_newcomer(replica))
        }
    }

    /// Whether this replica is in sync or eligible, so that a clean election may choose it.
    pub fn is_electable(&self, replica: i32) -> bool {
        self.isr.contains(&replica) || self.elr.contains(&replica)
    }

    /// Whether the partition has a leader that is not known to lack records.
    pub fn has_complete_leader(&self) -> bool {
        self.has_leader() && !self.integrity.incomplete.contains(&self.leader)
    }

    /// Whether the election of this replica counts as unclean in Kafka's metrics and logs.
    pub fn is_unclean_leader(&self, leader: i32) -> bool {
        leader >= 0 && !self.is_electable(leader) && !self.adding_replicas.contains(&leader)
    }

    /// Whether a reassignment is adding this replica, and it has never been in sync.
    pub fn is_newcomer(&self, replica: i32) -> bool {
        self.adding_replicas.contains(&replica) && !self.counts_on(replica)
    }

    /// The log directory of a replica; None when it does not replicate this partition.
    pub fn directory(&self, replica: i32) -> Option<Uuid> {
        let index = self.replicas.iter().position(|id| *id == replica)?;
        self.directories.get(index).copied()
    }

    /// The record that describes this state.
    pub fn to_record(&self, topic_id: Uuid, partition_id: i32) -> PartitionRecord {
        let unless_empty = |replicas: &Vec<i32>| (!replicas.is_empty()).then(|| replicas.clone());
        PartitionRecord {
            partition_id,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_recovery_state: self.leader_recovery_state,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            eligible_leader_replicas: unless_empty(&self.elr),
            last_known_elr: unless_empty(&self.last_known_elr),
            partial_election_epoch: self.partial_election_epoch,
            integrity: self.integrity.clone(),
        }
    }
}

impl From<&PartitionRecord> for PartitionRegistration {
    /// A record without directories (version 0) leaves them unassigned.
    fn from(record: &PartitionRecord) -> Self {
        let directories = if record.directories.is_empty() {
            vec![crate::UNASSIGNED_DIRECTORY; record.replicas.len()]
        } else {
            record.directories.clone()
        };
        PartitionRegistration {
            replicas: record.replicas.clone(),
            directories,
            isr: record.isr.clone(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            partial_election_epoch: record.partial_election_epoch,
            integrity: record.integrity.clone(),
            leader: record.leader,
            leader_recovery_state: record.leader_recovery_state,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        }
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
