//! A manifest: the topics, offsets, groups and ACLs of a point.
//!
//! It has no time of its own, so a point after no change names the manifest of the point before it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use milena_protocol::Offset;
use serde::{Deserialize, Serialize};

use crate::chunk::{Chunk, Extent};
use crate::index::IndexRef;
use crate::partition::{Cleanup, Partition};

/// Kafka's default for `delete.retention.ms`.
const TOMBSTONE_RETENTION_MS: i64 = 86_400_000;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub topics: BTreeMap<String, Topic>,
    /// The name of the schema registry's topic. It need not be among the topics.
    pub schemas_topic: String,
    /// `None` if the source has no authorizer, or does not show its ACLs to the backup.
    pub acls: Option<Vec<Acl>>,
    /// Sorted. `None` if the source does not show its quotas to the backup.
    #[serde(default)]
    pub quotas: Option<Vec<Quota>>,
    /// The SCRAM users, without their credentials. `None` if the source does not show them to the backup.
    #[serde(default)]
    pub users: Option<Users>,
    /// The offsets that the source deleted before they were saved, since the previous point.
    pub losses: Vec<Loss>,
    /// Oldest first.
    pub indexes: Vec<IndexRef>,
    /// The ids of the requests for a whole copy that the backup has followed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub copy_requests: BTreeSet<u32>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Topic {
    /// The topic id in the source, as Kafka's tools print it.
    pub id: String,
    pub replication_factor: i16,
    /// The configs that the topic itself sets.
    pub configs: BTreeMap<String, String>,
    /// The source's defaults, for the other keys that decide which records a topic takes and keeps.
    pub inherited: BTreeMap<String, String>,
    /// By index.
    pub partitions: Vec<Partition>,
    /// The committed offsets, by group and partition.
    pub groups: BTreeMap<String, GroupOffsets>,
}

/// A group's offsets in one topic, by partition.
pub type GroupOffsets = BTreeMap<i32, CommittedOffset>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedOffset {
    pub offset: Offset,
    /// Kafka Streams keeps its stream time here.
    pub metadata: String,
}

/// An ACL, with the codes of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

/// Names by entity type, such as `user`. `None` stands for the default entity.
pub type Entity = BTreeMap<String, Option<String>>;

/// The iteration count of each credential, by user and by Kafka's code of the mechanism.
pub type Users = BTreeMap<String, BTreeMap<i8, i32>>;

/// One client quota.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Quota {
    pub entity: Entity,
    pub key: String,
    /// A floating-point number. It is text, because JSON has no infinity.
    pub value: String,
}

/// Offsets that are in no point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub topic: String,
    pub partition: i32,
    pub start: Offset,
    /// Exclusive.
    pub end: Offset,
}

impl Manifest {
    /// Each partition with its topic's name and its index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &Partition)> {
        let topics = self.topics.iter();
        topics.flat_map(|(name, topic)| (0..).zip(&topic.partitions).map(move |(index, it)| (&**name, index, it)))
    }

    pub fn partitions_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.topics.values_mut().flat_map(|topic| &mut topic.partitions)
    }

    pub fn partition_mut(&mut self, topic: &str, index: i32) -> Option<&mut Partition> {
        self.topics.get_mut(topic)?.partitions.get_mut(usize::try_from(index).ok()?)
    }
}

impl Topic {
    /// The value that was in force in the source.
    pub fn config(&self, key: &str) -> Option<&str> {
        self.configs.get(key).or(self.inherited.get(key)).map(|value| value.trim())
    }

    pub fn cleanup(&self) -> Cleanup {
        let tombstones_ms = self.config("delete.retention.ms").and_then(|value| value.parse().ok());
        Cleanup {
            compacts: self.config("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
                && !self.config("remote.storage.enable").is_some_and(|value| value.eq_ignore_ascii_case("true")),
            tombstones_ms: tombstones_ms.unwrap_or(TOMBSTONE_RETENTION_MS),
        }
    }

    /// Lowers the group offsets in each stale partition to the end of its saved records, so that no group skips
    /// records that are written after a restore.
    pub fn cap_stale_groups(&mut self) {
        for (index, committed) in self.groups.values_mut().flatten() {
            let partition = usize::try_from(*index).ok().and_then(|index| self.partitions.get(index));
            if let Some(partition) = partition.filter(|partition| partition.stale.is_some()) {
                committed.offset = committed.offset.min(partition.saved.map_or(0, |saved| saved.end));
            }
        }
    }
}

/// The offsets of each chain that some manifests need, for a restore or to continue the chain.
#[derive(Debug, Default)]
pub struct Needs(BTreeMap<(i32, u64), Range<Offset>>);

impl Needs {
    pub fn of(manifest: &Manifest) -> Self {
        let mut needs = Self::default();
        needs.add(manifest);
        needs
    }

    pub fn add(&mut self, manifest: &Manifest) {
        manifest.topics.values().for_each(|topic| self.add_topic(topic));
    }

    pub(crate) fn add_topic(&mut self, topic: &Topic) {
        for (index, partition) in (0..).zip(&topic.partitions) {
            for (chain, offsets) in partition.needed_offsets().filter(|(_, offsets)| !offsets.is_empty()) {
                let needed = self.0.entry((index, chain)).or_insert(offsets.clone());
                *needed = needed.start.min(offsets.start)..needed.end.max(offsets.end);
            }
        }
    }

    pub fn includes(&self, chunk: &Chunk) -> bool {
        chunk.extents.iter().any(|extent| self.includes_extent(extent))
    }

    pub fn includes_extent(&self, extent: &Extent) -> bool {
        let needed = self.0.get(&(extent.partition, extent.chain));
        needed.is_some_and(|needed| extent.start < needed.end && needed.start < extent.end)
    }
}
