//! The checks and queries of [`Group`](super::super::Group) for a consumer group.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::super::membership::MemberEpoch;
use super::super::record::GroupRecord;
use super::ConsumerGroup;

impl ConsumerGroup {
    pub(in super::super) fn member_epoch(&self, id: &str) -> Result<MemberEpoch, ResponseError> {
        let member = self.member(id).ok_or(ResponseError::UnknownMemberId)?;
        Ok(MemberEpoch { epoch: member.epoch, is_classic: member.is_classic() })
    }

    pub(in super::super) fn check_owned_since(
        &self,
        member_id: &str,
        member_epoch: i32,
        _topic: &str,
        topic_id: Uuid,
        partition: i32,
    ) -> Result<(), ResponseError> {
        let member = self.member(member_id).ok_or(ResponseError::UnknownMemberId)?;
        let partition = TopicIdPartition::new(topic_id, partition);
        let owned_since = member.assigned.get(&partition).or_else(|| member.pending_revocation.get(&partition));
        match owned_since {
            Some(epoch) if *epoch <= member_epoch => Ok(()),
            _ => Err(self.member_epoch(member_id)?.mismatch()),
        }
    }

    pub(in super::super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribes_to(topic)
    }

    pub(in super::super) fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    pub(in super::super) fn tombstones(&self, name: &Arc<str>, records: &mut Vec<GroupRecord>) {
        let group = || Arc::clone(name);
        let members = || self.members().keys().cloned();
        records.extend(members().map(|member| GroupRecord::ConsumerGroupCurrentMemberAssignment {
            group: group(),
            member,
            value: None,
        }));
        records.extend(members().map(|member| GroupRecord::ConsumerGroupTargetAssignmentMember {
            group: group(),
            member,
            value: None,
        }));
        records.push(GroupRecord::ConsumerGroupTargetAssignmentMetadata { group: group(), value: None });
        records.extend(members().map(|member| GroupRecord::ConsumerGroupMemberMetadata {
            group: group(),
            member,
            value: None,
        }));
        records.extend(self.resolved_regexes().keys().map(|regex| GroupRecord::ConsumerGroupRegularExpression {
            group: group(),
            regex: Arc::clone(regex),
            value: None,
        }));
        records.push(GroupRecord::ConsumerGroupPartitionMetadata { group: group() });
        records.push(GroupRecord::ConsumerGroupMetadata { group: group(), value: None });
    }

    pub(in super::super) fn member_count(&self) -> usize {
        self.members().len()
    }

    /// The state's name. Assigning: the target assignment is behind the group epoch. Reconciling: a member is behind
    /// the target assignment.
    pub(in super::super) fn state_name(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members().values().all(|member| member.is_reconciled_to(self.assignment_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }
}
