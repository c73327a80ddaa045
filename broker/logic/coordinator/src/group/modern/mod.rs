//! The state that share groups and streams groups have in common.
//!
//! Such a group consists only of the last value of each of its keys; a replay derives nothing. So a replay accepts
//! every log that compaction can leave: records in any order, and any of them missing. Source: `ModernGroup`,
//! `StreamsGroup`.

mod draft;

use std::fmt::Debug;
use std::sync::Arc;

use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::GroupShard;
use super::draft::Draftable;
use super::record::GroupRecord;
use super::record::modern::{Entry, Schema, TargetEpoch, Value};
use super::timers::GroupTimers;
use crate::weight::{Weigh, WeighedSmallMap};

/// The epoch by which a member joins, or joins again.
pub(super) const JOIN_EPOCH: i32 = 0;
/// The epoch by which a member leaves.
pub(super) const LEAVE_EPOCH: i32 = -1;
/// The epoch by which a static member leaves temporarily. Its partitions stay reserved for it.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// Share groups or streams groups.
pub trait Kind: Schema {
    /// The soft state that only this kind has.
    type SoftState: Clone + Debug + Default;

    /// The record of an entry.
    fn record(group: Arc<str>, entry: Entry<Self>) -> GroupRecord;

    /// The memory of the state that clients send and that no record stores.
    fn soft_weight(_soft: &Self::SoftState) -> usize {
        0
    }
}

/// A share group or a streams group. A copy costs a few reference counts.
#[derive(Clone, Debug)]
pub struct ModernGroup<K: Kind> {
    pub(super) epoch: Value<K::Epoch>,
    pub(super) topics: Option<Value<K::Topics>>,
    pub(super) target_epoch: Value<TargetEpoch>,
    pub(super) members: WeighedSmallMap<Value<K::Metadata>>,
    pub(super) targets: WeighedSmallMap<Value<K::Target>>,
    pub(super) current: WeighedSmallMap<Value<K::Current>>,

    // The remaining fields have no records. A new coordinator rebuilds them.
    /// The offset of the metadata that a heartbeat last compared the group with. Every record clears it, except a member's
    /// current assignment: no comparison reads that.
    pub(super) checked: Option<i64>,
    pub(super) timers: GroupTimers,
    pub(super) soft_state: K::SoftState,
}

impl<K: Kind> Default for ModernGroup<K> {
    fn default() -> Self {
        Self {
            epoch: Value::default(),
            topics: None,
            target_epoch: Value::default(),
            members: WeighedSmallMap::default(),
            targets: WeighedSmallMap::default(),
            current: WeighedSmallMap::default(),
            checked: None,
            timers: GroupTimers::default(),
            soft_state: K::SoftState::default(),
        }
    }
}

impl<K: Kind> Weigh for ModernGroup<K> {
    fn weight(&self) -> usize {
        self.weight_without_members() + self.members.weight() + self.targets.weight() + self.current.weight()
    }
}

impl<K: Kind> ModernGroup<K> {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// A member's epoch and assignment; the default before its first ones.
    pub(super) fn current_of(&self, member: &str) -> Value<K::Current> {
        self.current.get(member).cloned().unwrap_or_default()
    }

    /// The tombstones of a group without members.
    pub(super) fn tombstones(name: &Arc<str>) -> [GroupRecord; 3] {
        [Entry::TargetEpoch(None), Entry::Topics(None), Entry::Epoch(None)]
            .map(|entry| K::record(Arc::clone(name), entry))
    }

    /// Whether two groups are equal, apart from their soft state.
    pub(super) fn has_same_stored_state(&self, other: &Self) -> bool {
        self.epoch == other.epoch
            && self.topics == other.topics
            && self.target_epoch == other.target_epoch
            && *self.members == *other.members
            && *self.targets == *other.targets
            && *self.current == *other.current
    }

    #[cfg(test)]
    pub(super) fn recount(&self) -> usize {
        self.weight_without_members() + self.members.recount() + self.targets.recount() + self.current.recount()
    }

    /// The group without its soft state, as text for comparisons.
    #[cfg(test)]
    pub(super) fn facts(&self) -> String {
        format!(
            "{:?}",
            Self { checked: None, timers: GroupTimers::default(), soft_state: K::SoftState::default(), ..self.clone() }
        )
    }

    fn weight_without_members(&self) -> usize {
        let topics = self.topics.as_ref().map_or(0, Weigh::weight);
        self.epoch.weight() + self.target_epoch.weight() + topics + K::soft_weight(&self.soft_state)
    }

    fn apply(&mut self, entry: Entry<K>) {
        fn set<V: Weigh + Clone>(map: &mut WeighedSmallMap<V>, member: Arc<str>, value: Option<V>) {
            match value {
                Some(value) => map.insert(member, value),
                None => map.remove(&member),
            };
        }

        if !matches!(entry, Entry::Current(..)) {
            self.checked = None;
        }
        match entry {
            Entry::Epoch(value) => self.epoch = value.unwrap_or_default(),
            Entry::Topics(value) => self.topics = value,
            Entry::TargetEpoch(value) => self.target_epoch = value.unwrap_or_default(),
            Entry::Member(member, None) => {
                self.members.remove(&member);
                self.targets.remove(&member);
                self.current.remove(&member);
                self.timers.remove(&member);
            }
            Entry::Member(member, value) => set(&mut self.members, member, value),
            Entry::Target(member, value) => set(&mut self.targets, member, value),
            Entry::Current(member, value) => set(&mut self.current, member, value),
        }
    }
}

/// Applies a record. The first value creates the group, even if it replaces a group of another kind.
pub(super) fn apply<K: Kind>(shard: &mut GroupShard, name: &Arc<str>, entry: Entry<K>)
where
    ModernGroup<K>: Draftable,
{
    let mut group = match (shard.groups.get(name).and_then(ModernGroup::<K>::of), &entry) {
        (Some(_), Entry::Epoch(None)) => return shard.remove(name),
        (Some(group), _) => group.clone(),
        (None, _) if entry.is_tombstone() => return,
        (None, _) => ModernGroup::default(),
    };
    group.apply(entry);
    shard.put(name, group.wrap());
}

/// Collects the values of each key. Equal keys must be adjacent.
pub(super) fn grouped<K: PartialEq, V>(pairs: impl IntoIterator<Item = (K, V)>) -> impl Iterator<Item = (K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.last_mut().filter(|(last, _)| *last == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups.into_iter()
}

/// Groups ascending partitions by topic.
pub(super) fn by_topic(
    partitions: impl IntoIterator<Item = TopicIdPartition>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    grouped(partitions.into_iter().map(|id| (id.topic_id, id.partition)))
}
