//! Topics, their ids, and the states of their partitions. Sources: `TopicZNode`, `TopicPartitionStateZNode`.
//!
//! Kafka 2.7 and older have no topic ids. With later releases, an old tool may have erased the id in ZooKeeper, and the controller
//! then made one that the disks do not have (KAFKA-14190). So the id on the disks comes first.

use std::collections::{BTreeMap, BTreeSet};

use milena_metadata::decide::validate_topic_name;
use milena_metadata::record::{LEADER_RECOVERED, NO_LEADER, PartitionRecord, TopicRecord};
use milena_metadata::{Record, UNASSIGNED_DIRECTORY};
use milena_protocol::kafka_uuid;
use milena_storage::LogDir;
use milena_storage::log_dir::PartitionDirKind;
use milena_zookeeper::{KafkaCluster, KafkaZnode};
use serde::Deserialize;
use uuid::Uuid;

use super::import::{Import, Obstacle, json};
use crate::Blocker;

const TOPICS: &str = "/brokers/topics";
const REASSIGNMENT: &str = "/admin/reassign_partitions";
/// Upper bound of an imported epoch, so that later elections cannot overflow it.
const EPOCH_MAX: i32 = 2_000_000_000;

/// Broker ids by partition.
type Assignment = BTreeMap<i32, Vec<i32>>;

#[derive(Deserialize)]
struct TopicZnode {
    /// 2 adds the reassignments, 3 the id.
    version: u8,
    topic_id: Option<String>,
    partitions: Assignment,
    #[serde(default)]
    adding_replicas: Assignment,
    #[serde(default)]
    removing_replicas: Assignment,
}

#[derive(Deserialize)]
struct StateZnode {
    version: u8,
    leader_epoch: i32,
    isr: Vec<i32>,
}

struct Topic {
    /// The id in ZooKeeper.
    id: Option<Uuid>,
    /// They have no topic id yet.
    partitions: Vec<PartitionRecord>,
    is_reassigned: bool,
}

/// The topic ids in this node's `partition.metadata` files, by topic. Only reads.
pub fn local_topic_ids(dirs: &[LogDir]) -> Result<BTreeMap<String, Uuid>, Blocker> {
    let mut found = BTreeMap::new();
    for dir in dirs {
        let listed = dir.partitions().map_err(|error| Blocker::new(error.to_string(), "Make the log dir readable"))?;
        for partition in listed.into_iter().filter(|partition| partition.kind == PartitionDirKind::Current) {
            let Some(id) = partition.topic_id.filter(|id| !id.is_nil()) else { continue };
            let topic = partition.topic_partition.topic.to_string();
            let (first_id, first) = found.entry(topic).or_insert_with(|| (id, partition.path.clone()));
            if *first_id != id {
                return Err(Blocker::new(
                    format!("{} and {} have different topic ids", first.display(), partition.path.display()),
                    "If one of the two directories is left over from a deleted topic, move it out of the log dir. \
                     Otherwise delete the partition.metadata files whose id differs from ZooKeeper's",
                ));
            }
        }
    }
    Ok(found.into_iter().map(|(topic, (id, _))| (topic, id)).collect())
}

/// The brokers that are in the ISR of some partition. An adoption must wait for them.
pub fn in_sync_brokers(znodes: &KafkaCluster) -> BTreeSet<i32> {
    let topics = topic_znodes(znodes).filter_map(|(name, znode)| read_topic(znodes, name, znode).ok());
    topics.flat_map(|topic| topic.partitions).flat_map(|partition| partition.isr).collect()
}

pub(super) fn import(import: &mut Import<'_>, on_disks: &BTreeMap<i32, BTreeMap<String, Uuid>>) {
    let kafka = import.kafka;
    if kafka.znodes.contains_key(REASSIGNMENT) {
        import.refuse(Obstacle::Reassignment, REASSIGNMENT);
    }

    for (name, znode) in topic_znodes(kafka) {
        if kafka.znodes.contains_key(&format!("/admin/delete_topics/{name}")) {
            import.refuse(Obstacle::Deletion, name);
            continue;
        }
        match read_topic(kafka, name, znode) {
            Ok(topic) if topic.is_reassigned => import.refuse(Obstacle::Reassignment, name),
            Ok(topic) => match ids_on_disks(name, &topic, on_disks)[..] {
                [] => {
                    let id = topic.id.unwrap_or_else(|| import.derive_id(&format!("{name} {}", znode.created)));
                    add_topic(import, name, id, topic);
                }
                [(id, _)] => add_topic(import, name, id, topic),
                [(_, one), (_, other), ..] => {
                    import.refuse(Obstacle::TopicIds, &format!("{name} (brokers {one} and {other})"));
                }
            },
            Err(path) => import.refuse(Obstacle::Unreadable, &path),
        }
    }
}

pub(super) fn exists(kafka: &KafkaCluster, name: &str) -> bool {
    !name.contains('/') && kafka.znodes.contains_key(&format!("{TOPICS}/{name}"))
}

fn add_topic(import: &mut Import<'_>, name: &str, topic_id: Uuid, topic: Topic) {
    let path = format!("{TOPICS}/{name}");
    if import.add(&path, Record::Topic(TopicRecord { name: name.into(), topic_id })) {
        for partition in topic.partitions {
            import.add(&path, Record::Partition(PartitionRecord { topic_id, ..partition }));
        }
    }
}

/// The different ids of a topic, each with a broker that has it. Brokers that are not in sync may have the logs of an earlier
/// topic of this name, so they count only if no in-sync broker has an id.
fn ids_on_disks(name: &str, topic: &Topic, on_disks: &BTreeMap<i32, BTreeMap<String, Uuid>>) -> Vec<(Uuid, i32)> {
    let ids_of = |brokers: fn(&PartitionRecord) -> &Vec<i32>| {
        let brokers = topic.partitions.iter().flat_map(brokers);
        let ids = brokers.filter_map(|broker| Some((*on_disks.get(broker)?.get(name)?, *broker)));
        Vec::from_iter(ids.collect::<BTreeMap<_, _>>())
    };
    let in_sync = ids_of(|partition| &partition.isr);
    if in_sync.is_empty() { ids_of(|partition| &partition.replicas) } else { in_sync }
}

fn topic_znodes(kafka: &KafkaCluster) -> impl Iterator<Item = (&str, &KafkaZnode)> {
    kafka.below(TOPICS).filter(|(name, _)| !name.contains('/'))
}

/// The error is the path of a znode that was not understood.
fn read_topic(kafka: &KafkaCluster, name: &str, znode: &KafkaZnode) -> Result<Topic, String> {
    let path = format!("{TOPICS}/{name}");
    let is_sound = |topic: &TopicZnode| {
        let are_brokers = |ids: &Vec<i32>| {
            !ids.is_empty() && ids.iter().filter(|id| **id >= 0).collect::<BTreeSet<_>>().len() == ids.len()
        };
        (1..=3).contains(&topic.version)
            && validate_topic_name(name).is_ok()
            && name != "__cluster_metadata"
            && !topic.partitions.is_empty()
            && topic.partitions.iter().zip(0..).all(|((index, ids), next)| *index == next && are_brokers(ids))
    };
    let Some(topic) = json(znode).filter(is_sound) else { return Err(path) };
    let id = topic.topic_id.map(|text| kafka_uuid::decode(&text).ok_or_else(|| path.clone())).transpose()?;

    let partition = |(index, replicas)| {
        let path = format!("{path}/partitions/{index}/state");
        read_partition(index, replicas, kafka.znodes.get(&path)).ok_or(path)
    };
    Ok(Topic {
        id: id.filter(|id| !id.is_nil()),
        partitions: topic.partitions.into_iter().map(partition).collect::<Result<_, _>>()?,
        is_reassigned: [topic.adding_replicas, topic.removing_replicas]
            .iter()
            .any(|changes| changes.values().any(|ids| !ids.is_empty())),
    })
}

/// A partition without a state never had a leader, or its znode was lost. Its ISR is empty, so the best log leads.
fn read_partition(partition_id: i32, replicas: Vec<i32>, state: Option<&KafkaZnode>) -> Option<PartitionRecord> {
    let (mut isr, mut leader_epoch, mut partition_epoch) = (Vec::new(), 0, 0);
    if let Some(znode) = state {
        let state = json(znode).filter(|state: &StateZnode| state.version == 1)?;
        let next = |epoch: i32| (0..EPOCH_MAX).contains(&epoch).then(|| epoch + 1);
        (leader_epoch, partition_epoch) = (next(state.leader_epoch)?, next(znode.version)?);

        // An interrupted reassignment may leave other brokers in the ISR. Kafka never elects them.
        let mut unseen: BTreeSet<&i32> = replicas.iter().collect();
        isr = state.isr.into_iter().filter(|id| unseen.remove(id)).collect();
    }

    Some(PartitionRecord {
        partition_id,
        topic_id: Uuid::nil(),
        directories: vec![UNASSIGNED_DIRECTORY; replicas.len()],
        replicas,
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: NO_LEADER,
        leader_recovery_state: LEADER_RECOVERED,
        leader_epoch,
        partition_epoch,
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
    })
}
