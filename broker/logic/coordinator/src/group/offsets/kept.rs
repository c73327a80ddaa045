//! The committed offsets of deleted topics whose logs are kept, and their return in an undelete.
//!
//! They are stored by topic id, so a newer topic with the same name cannot overwrite them. No request of Kafka sees
//! them, and they keep no group alive. Offsets that wait for their transaction are not kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::MetadataImage;
use milena_metadata::deleted::{DeletedState, DeletedTopic};
use milena_protocol::types::{NO_LEADER_EPOCH, NO_TIMESTAMP};
use uuid::Uuid;

use super::{Committed, Key, OffsetCommitValue, Offsets};
use crate::group::record::GroupRecord;
use crate::group::request::{GroupReply, KeptGroups};
use crate::group::{Group, GroupMoment, GroupShard};
use crate::shard::Outcome;
use crate::weight::{Weigh, fits};

/// The `metadata.version` of Kafka 3.5. An older Kafka cannot load a partition with an unknown record (KIP-915), and a
/// cluster at a lower level may return to one.
const SKIPS_UNKNOWN_RECORDS: i16 = 9;

/// The partition of the record that says that a shard has not kept all offsets of a topic. Its group is empty.
const INCOMPLETE: i32 = -1;

/// The offsets of one topic, by group and partition.
type OfTopic = BTreeMap<(Arc<str>, i32), OffsetCommitValue>;

/// The kept offsets of a shard.
#[derive(Debug, Default)]
pub(super) struct Kept {
    by_topic: BTreeMap<Uuid, OfTopic>,
    weight: usize,
}

impl Weigh for Kept {
    fn weight(&self) -> usize {
        self.weight
    }
}

impl Kept {
    #[cfg(test)]
    pub(super) fn recount(&self) -> usize {
        self.by_topic.values().flatten().map(|((group, _), value)| group.len() + value.weight()).sum()
    }

    pub(super) fn apply(&mut self, topic_id: Uuid, group: Arc<str>, partition: i32, value: Option<OffsetCommitValue>) {
        let (offsets, name_bytes) = (self.by_topic.entry(topic_id).or_default(), group.len());
        let replaced = match value {
            Some(value) => {
                self.weight += name_bytes + value.weight();
                offsets.insert((group, partition), value)
            }
            None => offsets.remove(&(group, partition)),
        };
        self.weight -= replaced.map_or(0, |value| name_bytes + value.weight());
        if offsets.is_empty() {
            self.by_topic.remove(&topic_id);
        }
    }

    /// The tombstones for the topics that are no longer kept. A live topic means that this image is older than the log.
    pub(super) fn tombstones(&self, image: &MetadataImage) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        for (&topic_id, offsets) in &self.by_topic {
            if !is_kept(image, topic_id) && image.topics.by_id(topic_id).is_none() {
                records.extend(offsets.keys().map(|(group, partition)| GroupRecord::KeptOffset {
                    topic_id,
                    group: Arc::clone(group),
                    partition: *partition,
                    value: None,
                }));
            }
        }
        records
    }
}

fn is_kept(image: &MetadataImage, topic_id: Uuid) -> bool {
    image.deleted.get(topic_id).is_some_and(|entry| entry.state == DeletedState::Kept)
}

impl Offsets {
    /// The records that keep the committed offsets of all kept topics, unless they are kept already.
    pub(super) fn copies(&self, at: GroupMoment<'_>) -> Vec<GroupRecord> {
        let mut by_name: BTreeMap<_, Vec<&DeletedTopic>> = BTreeMap::new();
        for entry in at.image.deleted.iter() {
            if let Some(name) = self.topics.find(&entry.name) {
                by_name.entry(name).or_default().push(entry);
            }
        }
        if by_name.is_empty() {
            return Vec::new();
        }

        let copies = self.committed.iter().filter_map(|(key, offset)| {
            let topic_id = topic_of(at.image, &offset.value, by_name.get(&key.topic)?)?;
            self.copy(at.image, topic_id, *key, offset)
        });
        self.within_memory(at, copies.collect())
    }

    fn copy(&self, image: &MetadataImage, topic_id: Uuid, key: Key, offset: &Committed) -> Option<GroupRecord> {
        if !is_kept(image, topic_id) || image.features.metadata_version() < SKIPS_UNKNOWN_RECORDS {
            return None;
        }
        let (group, partition) = (Arc::clone(self.groups.name(key.group)), key.partition);
        let value =
            OffsetCommitValue { expire_timestamp: NO_TIMESTAMP, topic_id, is_copy: false, ..offset.value.clone() };
        let known = self.kept.by_topic.get(&topic_id).and_then(|offsets| offsets.get(&(Arc::clone(&group), partition)));
        if known.is_some_and(|known| *known == value || known.commit_timestamp > value.commit_timestamp) {
            return None;
        }
        Some(GroupRecord::KeptOffset { topic_id, group, partition, value: Some(value) })
    }

    /// Returns all copies, or else one [`INCOMPLETE`] record for each of their topics. The kept offsets of a shard may
    /// take as much memory as one group.
    fn within_memory(&self, at: GroupMoment<'_>, copies: Vec<GroupRecord>) -> Vec<GroupRecord> {
        let weight = |record: &GroupRecord| match record {
            GroupRecord::KeptOffset { group, value: Some(value), .. } => group.len() + value.weight(),
            _ => 0,
        };
        let after = self.kept.weight + copies.iter().map(weight).sum::<usize>();
        if fits(self.kept.weight, after, at.memory_available) {
            return copies;
        }

        let mut marks = BTreeMap::new();
        for copy in copies {
            if let GroupRecord::KeptOffset { topic_id, value: Some(value), .. } = copy
                && !self.kept.by_topic.get(&topic_id).is_some_and(is_incomplete)
            {
                let value = Some(OffsetCommitValue { metadata: Arc::default(), ..value });
                let mark = GroupRecord::KeptOffset { topic_id, group: Arc::default(), partition: INCOMPLETE, value };
                marks.insert(topic_id, mark);
            }
        }
        marks.into_values().collect()
    }

    /// The offset that an unfinished undelete is going to write for a group. A running consumer may ask before that.
    pub(super) fn awaited(
        &self,
        at: GroupMoment<'_>,
        topic_id: Uuid,
        group: &str,
        partition: i32,
    ) -> Option<OffsetCommitValue> {
        let kept = self.kept.by_topic.get(&at.image.undeleting(topic_id)?.id)?;
        restored(at, topic_id, partition, kept.get(&(Arc::<str>::from(group), partition))?)
    }

    /// The offsets of a deleted topic, once `copies` are written.
    fn kept_after(&self, copies: &[GroupRecord], wanted: Uuid) -> OfTopic {
        let mut offsets = self.kept.by_topic.get(&wanted).cloned().unwrap_or_default();
        for copy in copies {
            if let GroupRecord::KeptOffset { topic_id, group, partition, value: Some(value) } = copy
                && *topic_id == wanted
            {
                offsets.insert((Arc::clone(group), *partition), value.clone());
            }
        }
        offsets
    }
}

fn is_incomplete(offsets: &OfTopic) -> bool {
    offsets.contains_key(&(Arc::<str>::default(), INCOMPLETE))
}

/// A kept offset as an offset of the undeleted topic; `None` unless the partition exists and is still closed.
fn restored(at: GroupMoment<'_>, topic_id: Uuid, partition: i32, old: &OffsetCommitValue) -> Option<OffsetCommitValue> {
    let image = at.image;
    let exists = image.topics.by_id(topic_id)?.partitions.contains_key(&partition);
    if !exists || image.mirrors.refuses_writes(topic_id, partition).is_none() {
        return None;
    }
    let end = image.undelete_source(topic_id, partition).map_or(0, |source| source.log_end_offset);
    let (offset, leader_epoch) = if old.offset > end { (end, NO_LEADER_EPOCH) } else { (old.offset, old.leader_epoch) };
    Some(OffsetCommitValue { offset, leader_epoch, commit_timestamp: at.wall, topic_id, ..old.clone() })
}

/// The id of the topic for which an offset was committed. Older records have only the name, which the `deleted` topics
/// share. Their time decides.
fn topic_of(image: &MetadataImage, value: &OffsetCommitValue, deleted: &[&DeletedTopic]) -> Option<Uuid> {
    if !value.topic_id.is_nil() {
        return Some(value.topic_id);
    }
    let later = deleted.iter().filter(|entry| value.commit_timestamp <= entry.deleted_ms);
    let last = deleted.iter().max_by_key(|entry| entry.deleted_ms);
    let without_successor = last.filter(|entry| image.topics.by_name(&entry.name).is_none());
    later.min_by_key(|entry| entry.deleted_ms).or(without_successor).map(|entry| entry.id)
}

/// The records for the deletions that happened without a coordinator. An offset without a topic id gets no tombstone,
/// because it may belong to a live topic.
///
/// A load waits for its records. So the retention check removes the kept offsets that have ended meanwhile.
pub(in crate::group) fn after_load(shard: &GroupShard, at: GroupMoment<'_>) -> Vec<GroupRecord> {
    let offsets = &shard.offsets;
    let mut records = offsets.copies(at);
    if !records.is_empty() {
        records.extend(offsets.tombstones_where(|_, offset| is_kept(at.image, offset.value.topic_id)));
    }
    records
}

/// Keeps the offsets that a commit overwrites. A commit for a recreated topic can arrive before the shard has handled
/// the deletion.
pub(in crate::group) fn keep_overwritten(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    mut outcome: Outcome<GroupShard>,
) -> Outcome<GroupShard> {
    if at.image.deleted.is_empty() {
        return outcome;
    }
    let offsets = &shard.offsets;
    let copies = outcome.records.iter().filter_map(|record| {
        let GroupRecord::OffsetCommit { group, topic, partition, .. } = record else { return None };
        let key = offsets.find(group, topic, *partition)?;
        let known = offsets.committed.get(&key)?;
        offsets.copy(at.image, known.value.topic_id, key, known)
    });
    let mut records = offsets.within_memory(at, copies.collect());
    if !records.is_empty() {
        records.append(&mut outcome.records);
        outcome.records = records;
    }
    outcome
}

/// Handles ListKept.
pub(in crate::group) fn list_kept(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    topic_id: Uuid,
    replaced: Option<Uuid>,
) -> Outcome<GroupShard> {
    let (image, offsets) = (at.image, &shard.offsets);
    let kept = offsets.kept_after(&offsets.copies(at), topic_id);
    let groups = receivers(shard, &kept);
    let lacks_offsets = is_incomplete(&kept) || image.features.metadata_version() < SKIPS_UNKNOWN_RECORDS;

    let name_of = |id: Uuid| {
        let live = image.topics.by_id(id).map(|topic| &topic.name);
        live.or_else(|| image.deleted.get(id).map(|entry| &entry.name))
    };
    let mut running = Vec::new();
    if let Some(topic) = replaced.and_then(name_of) {
        for (name, group) in shard.groups.iter().filter(|(_, group)| !group.is_empty()) {
            if group.is_subscribed_to(topic) || offsets.committed_by(name).iter().any(|(known, ..)| known == topic) {
                running.push(Arc::clone(name));
            }
        }
    }
    Outcome::reply(GroupReply::Kept(KeptGroups { groups, running, lacks_offsets, error: None }))
}

/// The groups of these offsets. A share group cannot have offsets.
fn receivers(shard: &GroupShard, kept: &OfTopic) -> Vec<Arc<str>> {
    let names: BTreeSet<_> = kept.keys().filter(|key| key.1 != INCOMPLETE).map(|(group, _)| group).collect();
    names.into_iter().filter(|name| !matches!(shard.groups.get(*name), Some(Group::Share(_)))).cloned().collect()
}

/// Handles RestoreKept. It needs no check of the memory, because the kept offsets have passed one, and go soon.
pub(in crate::group) fn restore_kept(shard: &GroupShard, at: GroupMoment<'_>, topic_id: Uuid) -> Outcome<GroupShard> {
    let reply = |groups: KeptGroups| Outcome::<GroupShard>::reply(GroupReply::Kept(groups));
    let image = at.image;
    let Some(topic) = image.topics.by_id(topic_id) else {
        return reply(KeptGroups { error: Some(ResponseError::UnknownTopicId), ..KeptGroups::default() });
    };
    let Some(entry) = image.undeleting(topic_id) else { return reply(KeptGroups::default()) };

    // The new records may overwrite offsets that are not kept yet.
    let mut records = shard.offsets.copies(at);
    let kept = shard.offsets.kept_after(&records, entry.id);
    let groups = receivers(shard, &kept);
    for ((group, partition), old) in kept {
        let value = restored(at, topic_id, partition, &old);
        if value.is_some() && groups.binary_search(&group).is_ok() {
            records.push(GroupRecord::OffsetCommit { group, topic: Arc::clone(&topic.name), partition, value });
        }
    }
    Outcome { records, is_divisible: true, ..reply(KeptGroups { groups, ..KeptGroups::default() }) }
}
