//! A member of a consumer group: its subscription, its partitions and its reconciliation state.
//!
//! Source: `ConsumerGroupMember`, `MemberState`.

use std::sync::Arc;

use milena_protocol::TopicIdPartition;

use super::owned::OwnedPartitions;
use super::regex::{self, TOPIC_WEIGHT};
use crate::group::record::{ConsumerGroupMemberMetadataValue, CurrentMemberAssignmentValue, GroupRecord};
use crate::weight::{self, Weigh};

pub(super) use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};

/// A member's progress towards its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MemberState {
    /// It owns its part of the target assignment of its epoch.
    #[default]
    Stable,
    /// It must revoke partitions before it gets the next epoch.
    UnrevokedPartitions,
    /// It has the target epoch, and waits for partitions that other members have not revoked yet.
    UnreleasedPartitions,
    /// Written by a later version.
    Unknown,
}

impl MemberState {
    /// The number in records.
    pub(super) fn id(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::UnrevokedPartitions => 1,
            Self::UnreleasedPartitions => 2,
            Self::Unknown => 127,
        }
    }

    /// The state of that number.
    pub(super) fn from_id(id: i8) -> Self {
        match id {
            0 => Self::Stable,
            1 => Self::UnrevokedPartitions,
            2 => Self::UnreleasedPartitions,
            _ => Self::Unknown,
        }
    }
}

/// A member as its records describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    /// The member's identity and subscription.
    pub(super) metadata: Arc<ConsumerGroupMemberMetadataValue>,
    /// The assignment epoch that it has reached; [`STATIC_LEAVE_EPOCH`] for a static member that is away.
    pub(super) epoch: i32,
    /// A member that has missed a response still sends this epoch.
    pub(super) previous_epoch: i32,
    pub(super) state: MemberState,
    /// The partitions that it may read.
    pub(super) assigned: OwnedPartitions,
    /// The partitions that the member was told to revoke, and may still read.
    pub(super) pending_revocation: OwnedPartitions,
}

impl Default for Member {
    /// A new member.
    fn default() -> Self {
        let metadata = ConsumerGroupMemberMetadataValue {
            rebalance_timeout_ms: -1,
            subscribed_topic_regex: Some("".into()),
            ..ConsumerGroupMemberMetadataValue::default()
        };
        Self {
            metadata: Arc::new(metadata),
            epoch: JOIN_EPOCH,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: OwnedPartitions::default(),
            pending_revocation: OwnedPartitions::default(),
        }
    }
}

impl Member {
    /// Whether it uses the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.metadata.classic_member_metadata.is_some()
    }

    /// The partitions that it may still read.
    pub(super) fn partitions(&self) -> impl Iterator<Item = &TopicIdPartition> {
        self.assigned.keys().chain(self.pending_revocation.keys())
    }

    /// The regular expression that it subscribes to.
    pub(super) fn regex(&self) -> Option<&Arc<str>> {
        regex::subscribed(&self.metadata)
    }

    /// Whether the member is stable at this assignment epoch.
    pub(super) fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The timeout for revoking partitions; `None` if the member need not revoke any.
    pub(super) fn revocation_timeout_ms(&self) -> Option<i32> {
        (self.state == MemberState::UnrevokedPartitions).then_some(self.metadata.rebalance_timeout_ms)
    }

    /// The record of its subscription.
    pub(super) fn metadata_record(&self, group: &Arc<str>, member: &Arc<str>) -> GroupRecord {
        GroupRecord::ConsumerGroupMemberMetadata {
            group: Arc::clone(group),
            member: Arc::clone(member),
            value: Some(ConsumerGroupMemberMetadataValue::clone(&self.metadata)),
        }
    }

    /// Builds the record of the member's epoch and current assignment.
    pub(super) fn assignment_record(&self, group: &Arc<str>, member: &Arc<str>) -> GroupRecord {
        GroupRecord::ConsumerGroupCurrentMemberAssignment {
            group: Arc::clone(group),
            member: Arc::clone(member),
            value: Some(CurrentMemberAssignmentValue {
                member_epoch: self.epoch,
                previous_member_epoch: self.previous_epoch,
                state: self.state.id(),
                assigned_partitions: self.assigned.to_record(),
                partitions_pending_revocation: self.pending_revocation.to_record(),
            }),
        }
    }

    /// Returns the member with a record of its current assignment applied.
    pub(super) fn with_assignment(&self, value: &CurrentMemberAssignmentValue) -> Self {
        Self {
            metadata: Arc::clone(&self.metadata),
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: MemberState::from_id(value.state),
            assigned: OwnedPartitions::from_record(&value.assigned_partitions, value.member_epoch),
            pending_revocation: OwnedPartitions::from_record(&value.partitions_pending_revocation, value.member_epoch),
        }
    }
}

/// Bytes of a member without its names, topics and partitions.
const MEMBER_WEIGHT: usize = 1_000;
/// Bytes of an owned partition: its entry in the member, and at most one claim in a block of owners.
const PARTITION_WEIGHT: usize = 50;

impl Weigh for Member {
    fn weight(&self) -> usize {
        let metadata = &self.metadata;
        let names =
            [&metadata.instance_id, &metadata.rack_id, &metadata.subscribed_topic_regex, &metadata.server_assignor];
        let topics = metadata.subscribed_topic_names.iter().map(|topic| TOPIC_WEIGHT + topic.len());
        let classic = metadata.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols);
        MEMBER_WEIGHT
            + weight::text(names)
            + metadata.client_id.len()
            + metadata.client_host.len()
            + topics.sum::<usize>()
            + classic.map(|(name, metadata)| name.len() + metadata.len()).sum::<usize>()
            + PARTITION_WEIGHT * (self.assigned.len() + self.pending_revocation.len())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn what_a_member_owns_survives_its_record() {
        let (one, two) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let member = Member {
            epoch: 7,
            previous_epoch: 6,
            state: MemberState::UnrevokedPartitions,
            assigned: OwnedPartitions::from(vec![
                (TopicIdPartition::new(one, 0), 3),
                (TopicIdPartition::new(one, 2), 7),
                (TopicIdPartition::new(two, 0), 7),
            ]),
            pending_revocation: OwnedPartitions::from(vec![(TopicIdPartition::new(two, 1), 5)]),
            ..Member::default()
        };
        let GroupRecord::ConsumerGroupCurrentMemberAssignment { value: Some(value), .. } =
            member.assignment_record(&"group".into(), &"member".into())
        else {
            panic!("another record")
        };
        assert_eq!(value.assigned_partitions.len(), 2);
        assert_eq!(Member::default().with_assignment(&value), member);
    }
}
