//! Recognises an outcome that contains the final state of its group, so that its records need not be applied again.
//!
//! A [`Draft`](super::draft::Draft) applies each record when it writes it, and then replaces the group. If the shard
//! applied the same records, that result would be discarded. Test builds still replay them, and compare the results.

use std::sync::Arc;

use super::record::GroupRecord;
use super::{Group, GroupShard, GroupSoft};
use crate::shard::{Outcome, RecordContext, Shard as _};

/// Whether the outcome replaces one group, and its records change nothing else.
pub(super) fn replaces_its_group(shard: &GroupShard, outcome: &Outcome<GroupShard>) -> bool {
    let [GroupSoft::Put(name, group)] = outcome.soft.as_slice() else { return false };
    // A classic group is no draft.
    let is_draft = !matches!(group, Group::Classic(_)) && !outcome.records.is_empty();
    if !is_draft || outcome.records.iter().any(|record| drafted_group(record) != Some(name)) {
        return false;
    }
    debug_assert!(replays_to(shard, name, &outcome.records, group), "group {name:?} differs from its records");
    true
}

/// The consumer, share or streams group of a record.
fn drafted_group(record: &GroupRecord) -> Option<&Arc<str>> {
    match record {
        GroupRecord::OffsetCommit { .. } | GroupRecord::KeptOffset { .. } | GroupRecord::GroupMetadata { .. } => None,
        GroupRecord::ConsumerGroupMetadata { group, .. }
        | GroupRecord::ConsumerGroupPartitionMetadata { group }
        | GroupRecord::ConsumerGroupMemberMetadata { group, .. }
        | GroupRecord::ConsumerGroupTargetAssignmentMetadata { group, .. }
        | GroupRecord::ConsumerGroupTargetAssignmentMember { group, .. }
        | GroupRecord::ConsumerGroupCurrentMemberAssignment { group, .. }
        | GroupRecord::ConsumerGroupRegularExpression { group, .. }
        | GroupRecord::Share { group, .. }
        | GroupRecord::Streams { group, .. } => Some(group),
    }
}

/// Whether a replay of `records` turns the shard's group into `expected`, apart from soft state.
fn replays_to(shard: &GroupShard, name: &Arc<str>, records: &[GroupRecord], expected: &Group) -> bool {
    let mut copy = GroupShard::new(0);
    if let Some(group) = shard.groups.get(name) {
        copy.groups.insert(Arc::clone(name), group.clone());
    }
    for record in records {
        copy.apply(RecordContext { offset: 0, producer: None }, record.clone());
    }
    match (copy.groups.get(name), expected) {
        (Some(Group::Consumer(replayed)), Group::Consumer(expected)) => replayed.has_same_stored_state(expected),
        (Some(Group::Share(replayed)), Group::Share(expected)) => replayed.has_same_stored_state(expected),
        (Some(Group::Streams(replayed)), Group::Streams(expected)) => replayed.has_same_stored_state(expected),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::classic::ClassicGroup;
    use crate::group::record::ConsumerGroupMetadataValue;

    fn epoch(group: &str, epoch: i32) -> GroupRecord {
        let value = Some(ConsumerGroupMetadataValue { epoch, metadata_hash: 0 });
        GroupRecord::ConsumerGroupMetadata { group: group.into(), value }
    }

    /// A new consumer group in epoch 2.
    fn group() -> Group {
        let mut shard = GroupShard::new(0);
        shard.apply(RecordContext { offset: 0, producer: None }, epoch("group", 2));
        shard.groups["group"].clone()
    }

    #[test]
    fn records_are_applied_unless_the_outcome_replaces_all_that_they_change() {
        let shard = GroupShard::new(0);
        let outcome = |more: Option<GroupRecord>| Outcome::<GroupShard> {
            records: more.into_iter().chain([epoch("group", 2)]).collect(),
            soft: vec![GroupSoft::Put("group".into(), group())],
            ..Outcome::default()
        };
        assert!(!outcome(None).needs_apply(&shard));

        let offset = GroupRecord::OffsetCommit { group: "group".into(), topic: "a".into(), partition: 0, value: None };
        for other in [offset, epoch("other", 2), GroupRecord::GroupMetadata { group: "group".into(), value: None }] {
            assert!(outcome(Some(other)).needs_apply(&shard));
        }
        let without_group = Outcome { soft: Vec::new(), ..outcome(None) };
        let divisible = Outcome { is_divisible: true, ..outcome(None) };
        assert!(without_group.needs_apply(&shard));
        assert!(divisible.needs_apply(&shard));
    }

    #[test]
    fn the_tombstones_of_a_group_that_becomes_classic_are_applied() {
        let classic = Group::Classic(Arc::new(ClassicGroup::new("group".into(), 0)));
        let outcome = Outcome::<GroupShard> {
            records: vec![GroupRecord::ConsumerGroupMetadata { group: "group".into(), value: None }],
            soft: vec![GroupSoft::Put("group".into(), classic)],
            ..Outcome::default()
        };
        assert!(outcome.needs_apply(&GroupShard::new(0)));
    }

    #[test]
    fn the_comparison_notices_a_record_that_the_group_lacks() {
        let (shard, name) = (GroupShard::new(0), Arc::<str>::from("group"));
        let value = Some(Vec::new());
        let target =
            GroupRecord::ConsumerGroupTargetAssignmentMember { group: "group".into(), member: "1".into(), value };
        assert!(replays_to(&shard, &name, &[epoch("group", 2)], &group()));
        assert!(!replays_to(&shard, &name, &[epoch("group", 3)], &group()));
        assert!(!replays_to(&shard, &name, &[epoch("group", 2), target], &group()));
    }
}
