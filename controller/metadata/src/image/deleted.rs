//! The deleted topics whose files brokers may still have.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::MetadataImage;
use super::delta::key;
use crate::deleted::{DeletedRecord, DeletedTopic, Source};
use crate::record::Record;

/// The deleted topics, by id.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeletedImage {
    by_id: OrdMap<Uuid, Arc<DeletedTopic>>,
}

impl DeletedImage {
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The entry of the deleted topic with this id.
    pub fn get(&self, topic_id: Uuid) -> Option<&Arc<DeletedTopic>> {
        self.by_id.get(&topic_id)
    }

    /// All entries, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<DeletedTopic>> {
        self.by_id.values()
    }

    /// The ids whose entries differ in `after`.
    pub(super) fn changed(&self, after: &Self) -> BTreeSet<Uuid> {
        self.by_id.diff(&after.by_id).map(|item| *key(&item)).collect()
    }

    /// Returns `None` if the record changes an entry that does not exist.
    pub(super) fn replay(&mut self, record: &DeletedRecord) -> Option<()> {
        match record {
            DeletedRecord::Set(entry) => _ = self.by_id.insert(entry.id, Arc::clone(entry)),
            DeletedRecord::DeletedBy { topic_id, principal } => {
                Arc::make_mut(self.by_id.get_mut(topic_id)?).deleted_by = Some(Arc::clone(principal));
            }
            DeletedRecord::Released { topic_id, broker_id } => {
                Arc::make_mut(self.by_id.get_mut(topic_id)?).holders.remove(broker_id);
            }
            DeletedRecord::Removed { topic_id } => _ = self.by_id.remove(topic_id)?,
        }
        Some(())
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        records.extend(self.iter().cloned().map(DeletedRecord::Set).map(Record::Deleted));
    }
}

impl MetadataImage {
    /// The entry whose unfinished undelete has created this topic.
    pub fn undeleting(&self, new_topic_id: Uuid) -> Option<&Arc<DeletedTopic>> {
        let entry = self.deleted.get(self.mirrors.restore_id(new_topic_id)?)?;
        (entry.undelete.as_ref()?.topic_id == new_topic_id).then_some(entry)
    }

    /// The kept log from which an unfinished undelete takes this partition.
    pub fn undelete_source(&self, new_topic_id: Uuid, partition: i32) -> Option<&Source> {
        let undelete = self.undeleting(new_topic_id)?.undelete.as_ref()?;
        undelete.sources.get(usize::try_from(partition).ok()?)?.as_ref()
    }
}
