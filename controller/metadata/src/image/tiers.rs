//! The tiers of all partitions that are tiered or once were, and the deleted topics whose objects must still be removed.

use imbl::{OrdMap, OrdSet};
use milena_protocol::TopicIdPartition;
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use super::{MetadataImage, default_broker_config};
use crate::record::{Record, Tier, TierRecord};

/// The topic's key that switches tiering on.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
/// While this default of all brokers is true, no object is removed from the store. A recovery of the metadata sets it.
pub const REMOVAL_PAUSED: &str = "remote.log.orphan.removal.paused";

/// This default of all brokers has the id of the store that holds the tiers. The first commit sets it.
pub(super) const STORE_ID: &str = "remote.log.store.id";

/// The state of remote storage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TiersImage {
    pub(super) by_partition: OrdMap<TopicIdPartition, Tier>,
    pub(super) deleted: OrdSet<Uuid>,
}

impl TiersImage {
    /// The tier of a partition; [`Tier::NONE`] if it never had one.
    pub fn get(&self, topic_id: Uuid, partition_id: i32) -> Tier {
        self.by_partition.get(&TopicIdPartition::new(topic_id, partition_id)).copied().unwrap_or(Tier::NONE)
    }

    /// Whether the store has nothing of this cluster.
    pub fn is_empty(&self) -> bool {
        self.by_partition.is_empty() && self.deleted.is_empty()
    }

    /// Whether any partition has a manifest.
    pub fn has_manifests(&self) -> bool {
        self.by_partition.values().any(|tier| tier.manifest.is_some())
    }

    /// The deleted topics that may still have objects.
    pub fn deleted(&self) -> impl Iterator<Item = Uuid> {
        self.deleted.iter().copied()
    }

    fn of_topic(&self, topic_id: Uuid) -> Vec<(TopicIdPartition, Tier)> {
        self.by_partition
            .range(TopicIdPartition::new(topic_id, i32::MIN)..=TopicIdPartition::new(topic_id, i32::MAX))
            .map(|(key, tier)| (*key, *tier))
            .collect()
    }

    pub(super) fn on_topic_removed(&mut self, topic_id: Uuid) {
        for (key, _) in self.of_topic(topic_id) {
            self.by_partition.remove(&key);
            self.deleted.insert(topic_id);
        }
    }

    pub(super) fn switch_off(&mut self, topic_id: Uuid) {
        for (key, tier) in self.of_topic(topic_id).into_iter().filter(|(_, tier)| tier.is_on()) {
            self.by_partition.insert(key, tier.switched_off());
        }
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        let record = |(id, &tier): (&TopicIdPartition, _)| {
            Record::Tier(TierRecord { topic_id: id.topic_id, partition_id: id.partition, tier })
        };
        records.extend(self.by_partition.iter().map(record));
        records.extend(self.deleted().map(|topic_id| Record::DeletedTier { topic_id, has_objects: true }));
    }
}

impl MetadataImage {
    /// Whether a topic has `remote.storage.enable=true`.
    pub fn is_tiered(&self, topic: &str) -> bool {
        self.configs.topic(topic).get(REMOTE_STORAGE_ENABLE).is_some_and(|value| is_true(value))
    }

    /// The id of the store that holds the tiers; `None` until a commit has named one.
    pub fn store_id(&self) -> Option<Uuid> {
        kafka_uuid::decode(self.configs.default_broker().get(STORE_ID)?)
    }

    /// Whether the removal of objects waits for the operator's consent. Only `false` or no value ends the pause.
    pub fn is_removal_paused(&self) -> bool {
        self.configs
            .default_broker()
            .get(REMOVAL_PAUSED)
            .is_some_and(|value| !value.trim().eq_ignore_ascii_case("false"))
    }
}

/// The record that pauses the removal of objects.
pub(crate) fn pause_removal() -> Record {
    default_broker_config(REMOVAL_PAUSED, "true")
}

/// The record that names the store.
pub(crate) fn name_store(id: Uuid) -> Record {
    default_broker_config(STORE_ID, &kafka_uuid::encode(id))
}

/// Reads a value as Kafka's type BOOLEAN does.
pub(crate) fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}
