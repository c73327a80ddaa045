//! Decides which offsets of the source's groups are written to their coordinators in this cluster.
//!
//! Until a partition is stopped, the source's offset replaces any lower one. Afterwards it replaces a client's commit,
//! or a missing offset, only if it has changed at the source. So an operator's reset or deletion is kept. When the
//! coordinator writes the offset, it checks that the group has no members, and that the offset increases.
//!
//! | subject | rule |
//! |---|---|
//! | value | A copied offset keeps its metadata string, gets leader epoch -1, and is capped at the target's high watermark or stop offset. |
//! | conditions | An offset is copied only if that cap is known, the topic is not FAILED, and the source's topic id is unchanged. The coordinator checks atomically that the group is empty, the offset increases, and no transaction is open. |
//! | protocol | The copied offsets are stored in a simple group (a group without a protocol), which classic, consumer and streams members can join. |
//! | expiry | The mirror rewrites a copied offset after a tenth of `offsets.retention.minutes` to keep it from expiring, as long as the source still has an offset for that partition. |
//! | share groups | The broker reads start offsets from the source's share coordinators. It writes them only if the group on the target is empty and its group epoch is unchanged. |
//! | reverse mirrors | If the source mirrors a stopped partition back from the target, its group offsets are not copied, because they came from the target. |
//! | after the cutover | Offsets that the mirror wrote are marked with tagged field 127, and still follow the source. For them, OffsetFetch returns at least the log start offset that the partition had at the cutover. The mirror overwrites a client's commit, adds a missing offset, or moves a share group only when it sees the source's offset change. |
//!
//! After the cutover, a group may still consume from the source. The target's coordinator notices its commits by
//! comparing the source's offsets with the previous ones, which it keeps only in memory. After a coordinator failover,
//! these previous offsets are gone. The new coordinator then misses two kinds of changes that happened on the source
//! before its election: the progress of a share group, and the first commit of a group. `--describe` shows such groups
//! as behind. Below `metadata.version` 4.0, the new coordinator misses the earlier changes of every group, because it
//! cannot tell copied offsets from clients' commits.

pub mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_metadata::mirror::{MirrorState, MirroredPartition, MirroredTopic};
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use uuid::Uuid;

use crate::api;

/// Maximum groups of one mirror.
pub const GROUPS_MAX: usize = 100_000;
/// How long a group is remembered after the source has last listed it. No broker lists it while its coordinator moves.
const REMEMBERED_FOR_MS: i64 = 3_600_000;

/// The offsets of one group at the source.
pub type Offsets = BTreeMap<TopicIdPartition, SourceOffset>;

/// A committed offset, or the start offset of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceOffset {
    /// The next offset to read.
    pub offset: Offset,
    /// An epoch of the source's partition, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The metadata that the client has committed with the offset.
    pub metadata: Arc<str>,
}

/// Where the source's records end in a partition here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    /// `None` if group offsets cannot be copied yet.
    pub offset: Option<Offset>,
    /// Whether the partition has a stop offset.
    pub is_stopped: bool,
}

impl End {
    /// `source_topic_id` must have been read from the source after the group offsets.
    pub fn new(
        topic: &MirroredTopic,
        partition: MirroredPartition,
        source_topic_id: Option<Uuid>,
        high_watermark: Option<Offset>,
    ) -> Self {
        let is_same = source_topic_id.is_some_and(|id| topic.source_topic_id.is_nil() || id == topic.source_topic_id);
        // After a forced stop, the high watermark may already count records of this cluster's producers.
        let is_copy = !matches!(topic.state, MirrorState::Failed | MirrorState::Forced) && partition.joins_at.is_none();
        let offset = partition.stop_offset.or(high_watermark.filter(|_| is_copy));
        Self { offset: offset.filter(|_| is_same), is_stopped: partition.stop_offset.is_some() }
    }
}

/// The offset to write to the coordinator for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub partition: TopicIdPartition,
    /// The source's offset, but at most the end offset in this cluster. `None` if it cannot be copied yet.
    pub offset: Option<Offset>,
    /// The epoch to store with it.
    pub leader_epoch: LeaderEpoch,
    /// The metadata that the client has committed with the offset.
    pub metadata: Arc<str>,
    /// Whether the offset may replace a client's commit, or a missing offset.
    pub overrides: bool,
    source_offset: Offset,
    is_stopped: bool,
}

impl Step {
    /// The new start offset of a share group whose current one is `present`. `None` if it stays unchanged.
    pub fn start_offset(&self, present: Option<Offset>) -> Option<Offset> {
        self.offset.filter(|offset| self.overrides && Some(*offset) > present)
    }
}

/// One broker's state about the source's groups. A new coordinator starts with an empty state.
#[derive(Debug, Default)]
pub struct SourceGroups {
    groups: BTreeMap<Arc<str>, SourceGroup>,
    /// The partitions of `__consumer_offsets` for which all groups of the source have been listed.
    complete: BTreeSet<i32>,
}

/// One group of the source.
#[derive(Debug, Default)]
pub struct SourceGroup {
    /// The group's partition of `__consumer_offsets` in this cluster.
    offsets_partition: i32,
    listed_at: Timestamp,
    /// Whether an offset that `seen` lacks is new at the source.
    is_known: bool,
    seen: BTreeMap<TopicIdPartition, Seen>,
    /// The outcome of the last copy, and when the source was asked for it.
    shown: Option<(api::Group, Timestamp)>,
}

#[derive(Debug)]
struct Seen {
    offset: Offset,
    /// Whether this offset still has to be copied to the group here.
    is_due: bool,
}

impl SourceGroups {
    /// Notes the source's groups, each with its partition of `__consumer_offsets` here. This broker leads those in `led`.
    pub fn note(&mut self, listed: &BTreeMap<Arc<str>, i32>, is_complete: bool, led: &BTreeSet<i32>, now: Timestamp) {
        let is_within_limit = self.groups.len() <= GROUPS_MAX;
        self.groups.retain(|name, source_group| {
            let is_listed = listed.contains_key(name);
            if is_complete && !is_listed {
                source_group.shown = None;
            }
            if let Some((group, _)) = &mut source_group.shown {
                group.is_unseen = true;
            }
            let has_expired = is_complete && now.saturating_sub(source_group.listed_at) >= REMEMBERED_FOR_MS;
            led.contains(&source_group.offsets_partition) && (is_listed || (is_within_limit && !has_expired))
        });
        self.complete.retain(|offsets_partition| led.contains(offsets_partition));

        for (name, offsets_partition) in listed {
            let new = SourceGroup {
                offsets_partition: *offsets_partition,
                is_known: self.complete.contains(offsets_partition),
                ..SourceGroup::default()
            };
            self.groups.entry(Arc::clone(name)).or_insert(new).listed_at = now;
        }
        if is_complete {
            self.complete.clone_from(led);
        }
    }

    /// The groups that have had offsets in mirrored topics.
    pub fn known(&self) -> impl Iterator<Item = &Arc<str>> {
        self.groups.iter().filter(|(_, source_group)| source_group.shown.is_some()).map(|(name, _)| name)
    }

    /// Looks up a group that the source has listed.
    pub fn group_mut(&mut self, name: &str) -> Option<&mut SourceGroup> {
        self.groups.get_mut(name)
    }

    /// The groups with offsets in mirrored topics, each with the time at which the source was asked for them.
    pub fn shown(&self) -> Vec<(api::Group, Timestamp)> {
        self.groups.values().filter_map(|source_group| source_group.shown.clone()).collect()
    }
}

impl SourceGroup {
    /// Remembers a group's offsets at the source, and returns the steps that copy them.
    /// A partition that `ends` lacks is no longer mirrored.
    pub fn plan(&mut self, offsets: Offsets, ends: &BTreeMap<TopicIdPartition, End>) -> Vec<Step> {
        let mut steps = Vec::with_capacity(offsets.len());
        for (partition, SourceOffset { offset, metadata, .. }) in offsets {
            let Some(end) = ends.get(&partition) else { continue };
            let has_moved = self.seen.get(&partition).map_or(self.is_known, |it| it.is_due || it.offset != offset);
            let is_due = has_moved || !end.is_stopped;
            self.seen.insert(partition, Seen { offset, is_due });

            steps.push(Step {
                partition,
                offset: end.offset.map(|end| end.min(offset)),
                // A Java consumer reads nothing while its epoch is above that of the leader.
                leader_epoch: NO_LEADER_EPOCH,
                metadata,
                overrides: is_due,
                source_offset: offset,
                is_stopped: end.is_stopped,
            });
        }
        self.is_known = true;
        if steps.is_empty() {
            self.shown = None;
        }
        steps
    }

    /// Records the offset that the group has in this cluster after each step. The counts of partitions behind and ahead
    /// are added to `group`.
    pub fn confirm(
        &mut self,
        mut group: api::Group,
        steps: &[Step],
        present: &[Option<Offset>],
        requested_at: Timestamp,
    ) {
        for (step, present) in steps.iter().zip(present) {
            let is_behind = *present < Some(step.source_offset);
            let has_last = step.is_stopped && step.offset.is_some() && *present >= step.offset;
            group.partitions_behind += usize::from(is_behind);
            group.partitions_ahead += usize::from(*present > Some(step.source_offset));
            if let Some(seen) = self.seen.get_mut(&step.partition) {
                seen.is_due &= is_behind && !has_last && !group.has_members;
            }
        }
        self.shown = Some((group, requested_at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: TopicIdPartition = TopicIdPartition::new(Uuid::from_u128(1), 0);
    const STOPPED: End = End { offset: Some(50), is_stopped: true };

    fn copying(offset: Option<Offset>) -> End {
        End { offset, is_stopped: false }
    }

    fn list(memory: &mut SourceGroups, names: &[&str], is_complete: bool, now: Timestamp) {
        let listed = names.iter().map(|name| (Arc::from(*name), 3)).collect();
        memory.note(&listed, is_complete, &BTreeSet::from([3]), now);
    }

    fn listed() -> SourceGroups {
        let mut memory = SourceGroups::default();
        list(&mut memory, &["g"], true, 0);
        memory
    }

    /// One round for the group "g". `present` is its offset here, and a coordinator without members raises it.
    fn round(memory: &mut SourceGroups, offset: Offset, end: End, present: Option<Offset>) -> (Step, Option<Offset>) {
        let offsets = Offsets::from([(PARTITION, SourceOffset { offset, leader_epoch: 57, metadata: "m".into() })]);
        let source_group = memory.group_mut("g").unwrap();
        let mut steps = source_group.plan(offsets, &BTreeMap::from([(PARTITION, end)]));
        let after = steps[0].start_offset(present).or(present);
        source_group.confirm(api::Group::default(), &steps, &[after], 0);
        (steps.remove(0), after)
    }

    #[test]
    fn an_offset_keeps_its_metadata_and_loses_its_leader_epoch() {
        let (step, _) = round(&mut listed(), 7, copying(Some(9)), None);
        assert_eq!((step.offset, step.leader_epoch, &*step.metadata), (Some(7), -1, "m"));
    }

    #[test]
    fn an_offset_stays_within_the_copy_and_waits_for_an_unknown_end() {
        let mut memory = listed();
        for (end, expected, behind) in [(None, None, 1), (Some(4), Some(4), 1), (Some(9), Some(7), 0)] {
            assert_eq!(round(&mut memory, 7, copying(end), None).1, expected);
            assert_eq!(memory.shown()[0].0.partitions_behind, behind);
        }
        assert_eq!(round(&mut memory, 70, STOPPED, Some(7)).1, Some(50));
    }

    #[test]
    fn a_reset_at_the_source_is_shown_and_not_copied() {
        let mut memory = listed();
        for (offset, ahead) in [(7, 0), (2, 1)] {
            assert_eq!(round(&mut memory, offset, copying(Some(9)), Some(7)).1, Some(7));
            assert_eq!(memory.shown()[0].0.partitions_ahead, ahead);
        }
    }

    #[test]
    fn a_reset_after_the_stop_stays_until_the_source_moves() {
        let mut memory = listed();
        round(&mut memory, 7, copying(Some(9)), None);
        assert_eq!(round(&mut memory, 7, copying(Some(9)), Some(2)).1, Some(7));
        assert_eq!(round(&mut memory, 7, STOPPED, Some(2)).1, Some(2));
        assert_eq!(round(&mut memory, 7, STOPPED, None).1, None);
        assert_eq!(round(&mut memory, 70, STOPPED, None).1, Some(50));
        assert_eq!(round(&mut memory, 70, STOPPED, Some(2)).1, Some(2));
    }

    #[test]
    fn an_offset_that_had_to_wait_is_brought_after_the_stop() {
        let mut memory = listed();
        round(&mut memory, 7, copying(None), None);
        assert_eq!(round(&mut memory, 7, STOPPED, None).1, Some(7));
    }

    #[test]
    fn after_the_stop_only_a_group_that_is_new_at_the_source_is_created() {
        for (was_complete, expected) in [(true, Some(7)), (false, None)] {
            let mut memory = SourceGroups::default();
            list(&mut memory, &[], was_complete, 0);
            list(&mut memory, &["g"], true, 1);
            assert_eq!(round(&mut memory, 7, STOPPED, None).1, expected);
        }
    }

    #[test]
    fn a_group_that_is_missing_for_a_while_is_not_new() {
        let mut memory = listed();
        round(&mut memory, 7, STOPPED, None);
        list(&mut memory, &[], true, 1);
        assert!(memory.shown().is_empty());
        list(&mut memory, &[], false, 2 * REMEMBERED_FOR_MS);
        list(&mut memory, &["g"], true, 2 * REMEMBERED_FOR_MS);
        assert_eq!(round(&mut memory, 7, STOPPED, None).1, None);

        list(&mut memory, &[], true, 3 * REMEMBERED_FOR_MS);
        assert!(memory.group_mut("g").is_none());
    }

    #[test]
    fn only_a_sound_copy_of_the_same_topic_has_an_end() {
        let (id, plain) = (Uuid::from_u128(8), MirroredPartition::default());
        let end = |state, partition, source_topic_id| {
            let topic = MirroredTopic { mirror: None, source_topic_id: id, state, reason: None, restore_id: None };
            End::new(&topic, partition, source_topic_id, Some(9)).offset
        };
        let stopped = MirroredPartition { stop_offset: Some(5), ..plain };
        assert_eq!(end(MirrorState::Paused, plain, Some(id)), Some(9));
        assert_eq!(end(MirrorState::Forced, stopped, Some(id)), Some(5));
        assert_eq!(end(MirrorState::Forced, plain, Some(id)), None);
        assert_eq!(end(MirrorState::Failed, plain, Some(id)), None);
        assert_eq!(end(MirrorState::Mirroring, MirroredPartition { joins_at: Some(9), ..plain }, Some(id)), None);
        assert_eq!(end(MirrorState::Mirroring, plain, None), None);
        assert_eq!(end(MirrorState::Stopped, stopped, Some(Uuid::from_u128(9))), None);
    }

    #[test]
    fn a_group_is_unseen_until_a_round_confirms_it() {
        let mut memory = listed();
        round(&mut memory, 7, copying(Some(9)), None);
        list(&mut memory, &[], false, 1);
        assert!(memory.shown()[0].0.is_unseen);
        round(&mut memory, 7, copying(Some(9)), Some(7));
        assert!(!memory.shown()[0].0.is_unseen);
    }
}
