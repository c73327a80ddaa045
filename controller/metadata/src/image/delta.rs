//! The changes that a batch of records made to an image.
//!
//! A delta is the difference between two images, not the sequence of records between them. A topic that one batch
//! creates and deletes is not listed. A value that is set twice is changed once, and a value that is set to its old
//! value is not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use uuid::Uuid;

use super::{ConfigResource, MetadataImage, TopicImage};

/// What changed between two images. ACLs, credentials and tiers are not listed: their readers always use the newest image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataDelta {
    /// Topics that were created, changed or deleted.
    pub topics: TopicsDelta,
    /// Resources whose dynamic configuration changed.
    pub configs: ConfigsDelta,
    /// Brokers whose registration was added, changed or removed.
    pub brokers: BTreeSet<i32>,
    /// Features whose finalized level changed.
    pub features: BTreeSet<Arc<str>>,
    /// Whether a block of producer ids was handed out.
    pub producer_ids: bool,
    /// Whether a client quota changed.
    pub client_quotas: bool,
    /// Whether a mirror was created or deleted, or its keys or rules changed.
    pub mirrors: bool,
    /// Mirrored topics that were added or removed, or whose state or stop offsets changed.
    pub mirrored_topics: BTreeSet<Uuid>,
    /// The ids whose entries in [`MetadataImage::deleted`] were added, changed or removed.
    pub deleted_entries: BTreeSet<Uuid>,
}

/// Resources whose dynamic configuration changed.
pub type ConfigsDelta = BTreeSet<ConfigResource>;

/// Topics that were created, changed or deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicsDelta {
    /// New topics as they are now, all their partitions included.
    pub created: BTreeMap<Uuid, Arc<TopicImage>>,
    /// Existing topics with changed or new partitions.
    pub changed: BTreeMap<Uuid, TopicChange>,
    /// Deleted topics, in their last state.
    pub deleted: BTreeMap<Uuid, Arc<TopicImage>>,
}

/// A changed topic that exists in both images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicChange {
    /// The topic before.
    pub before: Arc<TopicImage>,
    /// The topic now.
    pub after: Arc<TopicImage>,
    /// The partitions that are new or differ.
    pub partitions: BTreeSet<i32>,
}

impl TopicsDelta {
    /// Whether no topic changed.
    pub fn is_empty(&self) -> bool {
        self.created.is_empty() && self.changed.is_empty() && self.deleted.is_empty()
    }
}

impl MetadataDelta {
    /// Computes the difference between two images. It skips the parts that they share, so its cost depends only on the
    /// changes.
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> Self {
        let mut delta = MetadataDelta::default();
        for item in before.topics.by_id_map().diff(after.topics.by_id_map()) {
            match item {
                DiffItem::Add(id, topic) => {
                    delta.topics.created.insert(*id, Arc::clone(topic));
                }
                DiffItem::Remove(id, topic) => {
                    delta.topics.deleted.insert(*id, Arc::clone(topic));
                }
                DiffItem::Update { old: (id, before), new: (_, after) } => {
                    let partitions = before.partitions.diff(&after.partitions).map(|item| *key(&item)).collect();
                    let change = TopicChange { before: Arc::clone(before), after: Arc::clone(after), partitions };
                    delta.topics.changed.insert(*id, change);
                }
            }
        }
        delta.configs =
            before.configs.by_resource().diff(after.configs.by_resource()).map(|item| key(&item).clone()).collect();
        delta.brokers = before.brokers.by_id.diff(&after.brokers.by_id).map(|item| *key(&item)).collect();
        delta.features =
            before.features.finalized.diff(&after.features.finalized).map(|item| Arc::clone(key(&item))).collect();
        delta.producer_ids = before.producer_ids != after.producer_ids;
        delta.client_quotas = before.client_quotas.by_entity.diff(&after.client_quotas.by_entity).next().is_some();
        delta.mirrors = before.mirrors.by_name.diff(&after.mirrors.by_name).next().is_some();
        delta.mirrored_topics = before.mirrors.changed_topics(&after.mirrors);
        delta.deleted_entries = before.deleted.changed(&after.deleted);
        delta
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == MetadataDelta::default()
    }
}

pub(super) fn key<'a, K, V>(item: &DiffItem<'a, 'a, K, V>) -> &'a K {
    match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    }
}
