//! Committed offsets: of groups, of simple consumers, and those that wait for their transaction.
//!
//! One ordered map holds all committed offsets of a shard. Its key is three small numbers; each name is stored once. A
//! group that never had members exists only through its offsets (Kafka's simple group). After its last offset is gone,
//! it remains as an empty group for a while.
//!
//! Source: `OffsetMetadataManager`.

mod commit;
mod copy;
mod delete;
mod fetch;
mod kept;
mod names;
mod pending;
mod retention;
#[cfg(test)]
mod tests;
mod transacted;
mod unreplicated;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use milena_protocol::Offset;
use milena_protocol::control_record::TransactionResult;
use uuid::Uuid;

use super::record::{GroupRecord, OffsetCommitValue};
use crate::shard::{Millis, ProducerIdAndEpoch, RecordContext};
use crate::weight::{Weigh, fits};
use kept::Kept;
use names::{NameId, Names};
use pending::Pending;
use transacted::Transacted;
use unreplicated::Unreplicated;

pub(super) use commit::{commit, commit_in_transaction};
pub(super) use copy::copy;
pub(super) use delete::{delete, on_image};
pub(super) use fetch::fetch;
pub(super) use kept::{after_load, keep_overwritten, list_kept, restore_kept};
pub(super) use retention::{expire, loaded};

/// All committed offsets of a shard.
#[derive(Debug, Default)]
pub struct Offsets {
    groups: Names,
    topics: Names,
    committed: BTreeMap<Key, Committed>,
    pending: Pending,
    kept: Kept,
    unreplicated: Unreplicated,
    transacted: Transacted,
    /// Bytes of all committed and pending offsets, without their names.
    weight: usize,
    /// The time of the next retention check, and the group after which it continues.
    retention: Option<(Millis, Option<Arc<str>>)>,
}

/// A change that is not written to the log.
#[derive(Debug)]
pub enum OffsetsSoft {
    /// Schedules the next retention check.
    CheckRetention {
        at: Millis,
        /// The last group that was checked, if the scan is not complete.
        after: Option<Arc<str>>,
    },
}

/// Identifies the offset of one group for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    group: NameId,
    topic: NameId,
    partition: i32,
}

impl Key {
    fn all_of(group: NameId) -> RangeInclusive<Key> {
        Key { group, topic: NameId::MIN, partition: i32::MIN }..=Key { group, topic: NameId::MAX, partition: i32::MAX }
    }
}

/// A committed offset, and the log offset of its record. Between a transactional and a plain commit, the later record
/// wins.
#[derive(Debug)]
struct Committed {
    record_offset: Offset,
    value: OffsetCommitValue,
}

/// Bytes of an offset without its metadata and its names.
const OFFSET_WEIGHT: usize = 160;

impl Weigh for OffsetCommitValue {
    fn weight(&self) -> usize {
        OFFSET_WEIGHT + self.metadata.len()
    }
}

impl Committed {
    /// Whether it was committed for this topic, as far as both ids are known.
    fn is_for(&self, topic_id: Uuid) -> bool {
        topic_id.is_nil() || self.value.topic_id.is_nil() || self.value.topic_id == topic_id
    }
}

impl Weigh for Offsets {
    fn weight(&self) -> usize {
        self.weight + self.groups.weight() + self.topics.weight() + self.kept.weight()
    }
}

#[cfg(test)]
impl Offsets {
    pub(super) fn recount(&self) -> usize {
        let offsets = self.committed.values().chain(self.pending.iter().map(|(_, offset)| offset));
        let names = self.groups.iter_after(None).chain(self.topics.iter_after(None));
        offsets.map(|offset| offset.value.weight()).chain(names.map(|name| names::weight(name))).sum::<usize>()
            + self.kept.recount()
    }
}

impl Offsets {
    /// Applies a record. Returns the group's name if this deleted its last offset.
    pub(super) fn apply(
        &mut self,
        at: RecordContext,
        group: Arc<str>,
        topic: Arc<str>,
        partition: i32,
        value: Option<OffsetCommitValue>,
    ) -> Option<Arc<str>> {
        let Some(value) = value else {
            let key = self.find(&group, &topic, partition)?;
            self.unreplicated.on_deletion(at.offset);
            return self.forget(key);
        };
        let key = Key { group: self.groups.hold(group), topic: self.topics.hold(topic), partition };
        self.weight += value.weight();
        let offset = Committed { record_offset: at.offset, value };
        let replaced = match at.producer {
            None => self.committed.insert(key, offset),
            Some(producer) => self.pending.insert(producer.producer_id, key, offset),
        };
        let without_offsets = replaced.as_ref().and_then(|replaced| self.release(key, replaced));
        if at.producer.is_none() {
            self.unreplicated.on_commit(at.offset, key, replaced);
        }
        without_offsets
    }

    pub(super) fn apply_kept(
        &mut self,
        topic_id: Uuid,
        group: Arc<str>,
        partition: i32,
        value: Option<OffsetCommitValue>,
    ) {
        self.kept.apply(topic_id, group, partition, value);
    }

    /// Topic, partition and offset of each commit of a group.
    pub(super) fn committed_by(&self, group: &str) -> Vec<(Arc<str>, i32, Offset)> {
        let all = self.groups.find(group).into_iter().flat_map(|group| self.committed.range(Key::all_of(group)));
        all.map(|(key, it)| (Arc::clone(self.topics.name(key.topic)), key.partition, it.value.offset)).collect()
    }

    pub(super) fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.unreplicated.on_high_watermark(high_watermark);
    }

    /// See [`GroupShard::transacted_since`](super::GroupShard::transacted_since).
    pub(super) fn transacted_since(&self, start: Offset) -> Option<Vec<Arc<str>>> {
        Some(self.transacted.since(start)?.map(|group| Arc::clone(self.groups.name(group))).collect())
    }

    fn forget(&mut self, key: Key) -> Option<Arc<str>> {
        let committed = self.committed.remove(&key);
        let pending = self.pending.forget(key);
        // Their transactions may still commit.
        for offset in &pending {
            self.transacted.note(key.group, offset.record_offset);
        }
        let gone = pending.into_iter().chain(committed);
        gone.filter_map(|offset| self.release(key, &offset)).last()
    }

    /// Accounts for a removed offset. Each committed or pending offset holds one reference to the names of its key.
    /// Returns the group's name if the group has no offsets left.
    fn release(&mut self, key: Key, gone: &Committed) -> Option<Arc<str>> {
        self.weight -= gone.value.weight();
        self.topics.release(key.topic);
        let name = self.groups.release(key.group)?;
        self.transacted.remove(key.group);
        Some(name)
    }

    pub(super) fn apply_soft(&mut self, soft: OffsetsSoft) {
        match soft {
            OffsetsSoft::CheckRetention { at, after } => self.retention = Some((at, after)),
        }
    }

    /// Commits or discards a transaction's pending offsets. Returns the groups that have no offsets left.
    pub(super) fn complete_transaction(
        &mut self,
        producer: ProducerIdAndEpoch,
        result: TransactionResult,
    ) -> Vec<Arc<str>> {
        let mut without_offsets = Vec::new();
        for (key, offset) in self.pending.end(producer.producer_id) {
            if result == TransactionResult::Commit {
                self.transacted.note(key.group, offset.record_offset);
            }
            let is_latest = || self.committed.get(&key).is_none_or(|known| known.record_offset < offset.record_offset);
            let gone = match result {
                TransactionResult::Commit if is_latest() => self.committed.insert(key, offset),
                TransactionResult::Commit | TransactionResult::Abort => Some(offset),
            };
            if let Some(gone) = gone {
                without_offsets.extend(self.release(key, &gone));
            }
        }
        without_offsets
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        self.retention.as_ref().map(|(at, _)| *at)
    }

    /// Whether anything is committed under this name, pending transactions included: then it is at least a simple group.
    pub(super) fn contains(&self, group: &str) -> bool {
        self.groups.find(group).is_some()
    }

    /// The names under which something is committed.
    pub(super) fn groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups.iter_after(None)
    }

    /// Appends the tombstones of all offsets of a group.
    pub(super) fn tombstones(&self, group: &Arc<str>, records: &mut Vec<GroupRecord>) {
        let Some(group) = self.groups.find(group) else { return };
        records.extend(self.committed.range(Key::all_of(group)).map(|(key, _)| self.tombstone(*key)));
        let mut pending: Vec<_> = self.pending.of_group(group).collect();
        pending.dedup();
        pending.retain(|key| !self.committed.contains_key(key));
        records.extend(pending.into_iter().map(|key| self.tombstone(key)));
    }

    /// Writes a group's offsets again, except those that an open transaction would then fail to replace.
    pub(super) fn rewrite(&self, group: &str, records: &mut Vec<GroupRecord>) {
        let all = self.groups.find(group).into_iter().flat_map(|group| self.committed.range(Key::all_of(group)));
        let settled = all.filter(|(key, _)| !self.pending.contains(**key));
        records.extend(settled.map(|(key, offset)| self.record(*key, Some(offset.value.clone()))));
    }

    fn tombstone(&self, key: Key) -> GroupRecord {
        self.record(key, None)
    }

    fn record(&self, key: Key, value: Option<OffsetCommitValue>) -> GroupRecord {
        let (group, topic) = (Arc::clone(self.groups.name(key.group)), Arc::clone(self.topics.name(key.topic)));
        GroupRecord::OffsetCommit { group, topic, partition: key.partition, value }
    }

    /// Whether these records fit into the memory limit. An offset that replaces one of at least the same size needs no
    /// memory.
    fn has_memory_for(&self, records: &[GroupRecord], memory_available: usize) -> bool {
        let weight = |record: &GroupRecord| match record {
            GroupRecord::OffsetCommit { group, topic, value: Some(value), .. } => {
                value.weight() + names::weight(group) + names::weight(topic)
            }
            _ => 0,
        };
        let is_new = |record: &&GroupRecord| match record {
            GroupRecord::OffsetCommit { group, topic, partition, value: Some(value) } => {
                let known = self.find(group, topic, *partition).and_then(|key| self.committed.get(&key));
                known.is_none_or(|known| known.value.weight() < value.weight())
            }
            _ => false,
        };
        // Usually enough memory is free, and the first check avoids the lookups.
        fits(0, records.iter().map(weight).sum(), memory_available)
            || fits(0, records.iter().filter(is_new).map(weight).sum(), memory_available)
    }

    fn find(&self, group: &str, topic: &str, partition: i32) -> Option<Key> {
        Some(Key { group: self.groups.find(group)?, topic: self.topics.find(topic)?, partition })
    }
}
