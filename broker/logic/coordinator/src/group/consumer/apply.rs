//! Applies the records of consumer groups, during a replay and after an append.

use std::sync::Arc;

use super::state::ConsumerGroup;
use crate::group::record::GroupRecord;
use crate::group::{Group, GroupShard};

/// Applies a record. The first value creates the consumer group, even if it replaces a classic group. The tombstone of
/// the epoch deletes the group. A tombstone without a consumer group is ignored.
pub(in crate::group) fn apply(shard: &mut GroupShard, record: GroupRecord) {
    let (name, has_value) = match &record {
        GroupRecord::OffsetCommit { .. }
        | GroupRecord::KeptOffset { .. }
        | GroupRecord::GroupMetadata { .. }
        | GroupRecord::ConsumerGroupPartitionMetadata { .. }
        | GroupRecord::Share { .. }
        | GroupRecord::Streams { .. } => return,
        GroupRecord::ConsumerGroupMetadata { group, value } => (group, value.is_some()),
        GroupRecord::ConsumerGroupMemberMetadata { group, value, .. } => (group, value.is_some()),
        GroupRecord::ConsumerGroupTargetAssignmentMetadata { group, value } => (group, value.is_some()),
        GroupRecord::ConsumerGroupTargetAssignmentMember { group, value, .. } => (group, value.is_some()),
        GroupRecord::ConsumerGroupCurrentMemberAssignment { group, value, .. } => (group, value.is_some()),
        GroupRecord::ConsumerGroupRegularExpression { group, value, .. } => (group, value.is_some()),
    };
    if !has_value && !matches!(shard.groups.get(name), Some(Group::Consumer(_))) {
        return;
    }
    if let GroupRecord::ConsumerGroupMetadata { group, value: None } = &record {
        shard.remove(group);
        return;
    }
    shard.change(name, |groups, name| {
        if !matches!(groups.get(name), Some(Group::Consumer(_))) {
            groups.insert(Arc::clone(name), Group::Consumer(Arc::new(ConsumerGroup::default())));
        }
        groups.change(name, |group| {
            if let Group::Consumer(group) = group {
                Arc::make_mut(group).apply(&record);
            }
        });
    });
}
