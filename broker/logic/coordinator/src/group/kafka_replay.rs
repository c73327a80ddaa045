//! Finds the records of `__consumer_offsets` at which Kafka fails to load a partition, although Milena loads it.
//!
//! Kafka replays the whole log. So such a record does harm until compaction removes it, even if its group is deleted.
//!
//! Source: `GroupMetadataManager.replay`, `ClassicGroup.add`, `ConsumerGroup.addPartitionEpochs`. Absent: Kafka's checks of the
//! order of tombstones, which no release of Milena has broken.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;

use milena_protocol::TopicIdPartition;

use super::record::modern::Entry;
use super::record::{CurrentMemberAssignmentValue, GroupMetadataValue, GroupRecord};

/// A model of Kafka's state while it loads the groups of one partition.
#[derive(Debug, Default)]
pub struct KafkaReplay {
    groups: BTreeMap<Arc<str>, Kind>,
}

#[derive(Debug)]
enum Kind {
    /// A classic group that has only had offsets.
    Simple,
    Classic,
    Consumer(Ownership),
    Share,
    Streams,
}

/// The partitions of a consumer group that have an owner.
#[derive(Debug, Default)]
struct Ownership {
    all: BTreeSet<TopicIdPartition>,
    by_member: BTreeMap<Arc<str>, BTreeSet<TopicIdPartition>>,
}

impl KafkaReplay {
    /// Replays the next record.
    ///
    /// # Errors
    /// The record's group, if Kafka may fail at this record.
    pub fn apply<'a>(&mut self, record: &'a GroupRecord) -> Result<(), &'a Arc<str>> {
        let consumer = || Kind::Consumer(Ownership::default());
        let (name, kind, has_value) = match record {
            GroupRecord::OffsetCommit { value: None, .. } | GroupRecord::KeptOffset { .. } => return Ok(()),
            GroupRecord::OffsetCommit { group, .. } => {
                self.groups.entry(Arc::clone(group)).or_insert(Kind::Simple);
                return Ok(());
            }
            GroupRecord::GroupMetadata { group, value } => return self.apply_classic(group, value.as_ref()),
            GroupRecord::ConsumerGroupPartitionMetadata { group } => (group, consumer(), false),
            GroupRecord::ConsumerGroupMetadata { group, value } => (group, consumer(), value.is_some()),
            GroupRecord::ConsumerGroupMemberMetadata { group, value, .. } => (group, consumer(), value.is_some()),
            GroupRecord::ConsumerGroupTargetAssignmentMetadata { group, value } => (group, consumer(), value.is_some()),
            GroupRecord::ConsumerGroupTargetAssignmentMember { group, value, .. } => {
                (group, consumer(), value.is_some())
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment { group, value, .. } => {
                (group, consumer(), value.is_some())
            }
            GroupRecord::ConsumerGroupRegularExpression { group, value, .. } => (group, consumer(), value.is_some()),
            GroupRecord::Share { group, entry } => (group, Kind::Share, !entry.is_tombstone()),
            GroupRecord::Streams { group, entry } => (group, Kind::Streams, !entry.is_tombstone()),
        };

        // Even a tombstone turns a simple group into a consumer or streams group.
        match self.groups.get(name) {
            None if !has_value => return Ok(()),
            Some(known) if discriminant(known) == discriminant(&kind) => {}
            Some(Kind::Simple) if matches!(kind, Kind::Share) => return Err(name),
            None | Some(Kind::Simple) => _ = self.groups.insert(Arc::clone(name), kind),
            Some(_) => return Err(name),
        }

        match record {
            GroupRecord::ConsumerGroupMetadata { value: None, .. }
            | GroupRecord::Share { entry: Entry::Epoch(None), .. }
            | GroupRecord::Streams { entry: Entry::Epoch(None), .. } => _ = self.groups.remove(name),
            GroupRecord::ConsumerGroupCurrentMemberAssignment { member, value, .. } => {
                if let Some(Kind::Consumer(ownership)) = self.groups.get_mut(name)
                    && !ownership.assign(member, value.as_ref())
                {
                    return Err(name);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn apply_classic<'a>(
        &mut self,
        name: &'a Arc<str>,
        value: Option<&GroupMetadataValue>,
    ) -> Result<(), &'a Arc<str>> {
        let Some(value) = value else {
            self.groups.remove(name);
            return Ok(());
        };
        let is_simple = value.protocol_type.is_empty() && value.members.is_empty();
        self.groups.insert(Arc::clone(name), if is_simple { Kind::Simple } else { Kind::Classic });

        let mut ids = BTreeSet::new();
        if value.members.iter().all(|member| ids.insert(&member.member_id)) { Ok(()) } else { Err(name) }
    }
}

impl Ownership {
    /// Returns false if another member owns one of the partitions. Recent Kafkas tolerate that if the other's epoch is lower.
    fn assign(&mut self, member: &Arc<str>, value: Option<&CurrentMemberAssignmentValue>) -> bool {
        for partition in self.by_member.remove(member).unwrap_or_default() {
            self.all.remove(&partition);
        }
        let Some(value) = value else { return true };

        let topics = value.assigned_partitions.iter().chain(&value.partitions_pending_revocation);
        let owned = topics.flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicIdPartition::new(topic.topic_id, *partition))
        });
        let owned: BTreeSet<_> = owned.collect();
        let is_free = self.all.is_disjoint(&owned);
        self.all.extend(&owned);
        self.by_member.insert(Arc::clone(member), owned);
        is_free
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::group::record::{MemberMetadata, OffsetCommitValue, TopicPartitions};

    fn first_failure(records: &[GroupRecord]) -> Option<usize> {
        let mut replay = KafkaReplay::default();
        records.iter().position(|record| replay.apply(record).is_err())
    }

    fn owns(member: &str, partitions: Option<&[i32]>) -> GroupRecord {
        let value = partitions.map(|partitions| CurrentMemberAssignmentValue {
            assigned_partitions: vec![TopicPartitions { partitions: partitions.to_vec(), ..Default::default() }],
            ..Default::default()
        });
        GroupRecord::ConsumerGroupCurrentMemberAssignment { group: "g".into(), member: member.into(), value }
    }

    fn classic(ids: &[&str]) -> GroupRecord {
        let members = ids.iter().map(|id| MemberMetadata { member_id: (*id).into(), ..Default::default() }).collect();
        let value = GroupMetadataValue { protocol_type: "consumer".into(), members, ..Default::default() };
        GroupRecord::GroupMetadata { group: "g".into(), value: Some(value) }
    }

    #[test]
    fn a_partition_has_one_owner_at_a_time() {
        let handed_over = [owns("a", Some(&[0, 1])), owns("a", Some(&[0])), owns("b", Some(&[1]))];
        assert_eq!(first_failure(&handed_over), None);
        assert_eq!(first_failure(&[owns("a", Some(&[0])), owns("a", None), owns("b", Some(&[0]))]), None);
        assert_eq!(first_failure(&[owns("a", Some(&[0, 1])), owns("b", Some(&[1])), owns("b", None)]), Some(1));
    }

    #[test]
    fn classic_members_have_different_ids() {
        assert_eq!(first_failure(&[classic(&["a", "b"]), classic(&["a", "b", "a"]), classic(&[])]), Some(1));
    }

    #[test]
    fn tombstones_of_two_protocols_conflict_only_after_an_offset() {
        let value = OffsetCommitValue {
            offset: 1,
            leader_epoch: 0,
            metadata: "".into(),
            commit_timestamp: 0,
            expire_timestamp: -1,
            topic_id: Uuid::nil(),
            is_copy: false,
        };
        let offset =
            GroupRecord::OffsetCommit { group: "g".into(), topic: "t".into(), partition: 0, value: Some(value) };
        let mut records =
            [offset, owns("a", None), GroupRecord::Streams { group: "g".into(), entry: Entry::Epoch(None) }];
        assert_eq!(first_failure(&records), Some(2));
        records.rotate_left(1);
        assert_eq!(first_failure(&records), None);
    }
}
