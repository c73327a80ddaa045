//! The records of `__consumer_offsets`.
//!
//! Types and versions are those that Kafka 4.3 writes and reads (`GroupCoordinatorRecordHelpers`,
//! `GroupCoordinatorRecordSerde`); a value of `None` is a tombstone. Unknown types are skipped.

mod codec;
pub(super) mod modern;
pub(super) mod share;
pub(super) mod streams;

use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

/// A topic's partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicPartitions {
    /// The topic's id.
    pub topic_id: Uuid,
    /// Its partitions, ascending.
    pub partitions: Vec<i32>,
    /// For each partition the member epoch at which it was assigned; empty where the record has none (`AssignmentEpochs`).
    pub assignment_epochs: Vec<i32>,
}

/// One record of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupRecord {
    /// Types 0 and 1.
    OffsetCommit { group: Arc<str>, topic: Arc<str>, partition: i32, value: Option<OffsetCommitValue> },
    /// Type 2: a classic group.
    GroupMetadata { group: Arc<str>, value: Option<GroupMetadataValue> },
    /// Type 3: a consumer group's epoch.
    ConsumerGroupMetadata { group: Arc<str>, value: Option<ConsumerGroupMetadataValue> },
    /// Type 4: written by Kafka 4.0 only; read and forgotten, tombstones are written.
    ConsumerGroupPartitionMetadata { group: Arc<str> },
    /// Type 5: a member's subscription.
    ConsumerGroupMemberMetadata { group: Arc<str>, member: Arc<str>, value: Option<ConsumerGroupMemberMetadataValue> },
    /// Type 6: the epoch of the target assignment.
    ConsumerGroupTargetAssignmentMetadata { group: Arc<str>, value: Option<TargetAssignmentMetadataValue> },
    /// Type 7: a member's part of the target assignment.
    ConsumerGroupTargetAssignmentMember { group: Arc<str>, member: Arc<str>, value: Option<Vec<TopicPartitions>> },
    /// Type 8: a member's current assignment.
    ConsumerGroupCurrentMemberAssignment {
        group: Arc<str>,
        member: Arc<str>,
        value: Option<CurrentMemberAssignmentValue>,
    },
    /// Type 16: the topics that a regular expression matches.
    ConsumerGroupRegularExpression { group: Arc<str>, regex: Arc<str>, value: Option<RegularExpressionValue> },
    /// Types 10 to 15: a share group.
    Share { group: Arc<str>, entry: modern::Entry<share::Share> },
    /// Types 17 and 19 to 23: a streams group.
    Streams { group: Arc<str>, entry: modern::Entry<streams::Streams> },
    /// Type 20000, which is Milena's own: a group's offset in a deleted topic whose logs are kept.
    KeptOffset { topic_id: Uuid, group: Arc<str>, partition: i32, value: Option<OffsetCommitValue> },
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommitValue {
    /// The next offset to read.
    pub offset: Offset,
    /// Epoch of the last record read, -1 unknown.
    pub leader_epoch: LeaderEpoch,
    /// The client's own text.
    pub metadata: Arc<str>,
    /// When it was committed.
    pub commit_timestamp: Timestamp,
    /// When it expires; -1 where retention decides (clients of v2-4 may give one).
    pub expire_timestamp: Timestamp,
    /// The topic's id; nil if unknown.
    pub topic_id: Uuid,
    /// Whether a mirror has written it, and not a client.
    pub is_copy: bool,
}

/// A classic group as its last completed rebalance left it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupMetadataValue {
    /// `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// Rises with every rebalance.
    pub generation: i32,
    /// The chosen protocol.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id.
    pub leader: Option<Arc<str>>,
    /// When the group entered its state; -1 if unknown.
    pub current_state_timestamp: Timestamp,
    pub members: Vec<MemberMetadata>,
}

/// A member of a classic group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    pub member_id: Arc<str>,
    pub group_instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The member's metadata for the chosen protocol.
    pub subscription: Bytes,
    /// The assignment from the group's leader.
    pub assignment: Bytes,
}

/// A consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroupMetadataValue {
    /// The group epoch: rises when members, subscriptions or topics change.
    pub epoch: i32,
    /// Hash over the subscribed topics' metadata.
    pub metadata_hash: i64,
}

/// A member of a consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroupMemberMetadataValue {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub subscribed_topic_names: Vec<Arc<str>>,
    pub subscribed_topic_regex: Option<Arc<str>>,
    pub rebalance_timeout_ms: i32,
    pub server_assignor: Option<Arc<str>>,
    /// Set for a member that uses the classic protocol.
    pub classic_member_metadata: Option<ClassicMemberMetadata>,
}

/// What a classic member of a consumer group sent in its JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicMemberMetadata {
    pub session_timeout_ms: i32,
    /// Protocol name and metadata, in the member's order of preference.
    pub supported_protocols: Vec<(Arc<str>, Bytes)>,
}

/// The target assignment as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetAssignmentMetadataValue {
    /// The group epoch it was computed for.
    pub assignment_epoch: i32,
    /// When it was computed.
    pub assignment_timestamp: Timestamp,
}

/// A member's assigned partitions, and those that it must revoke.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentMemberAssignmentValue {
    pub member_epoch: i32,
    pub previous_member_epoch: i32,
    /// `MemberState`: 0 stable, 1 unrevoked partitions, 2 unreleased partitions, 127 unknown.
    pub state: i8,
    pub assigned_partitions: Vec<TopicPartitions>,
    pub partitions_pending_revocation: Vec<TopicPartitions>,
}

/// A resolved regular expression.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegularExpressionValue {
    /// The topics it matches.
    pub topics: Vec<Arc<str>>,
    /// The metadata's version at that time.
    pub version: i64,
    /// When it was resolved.
    pub timestamp: Timestamp,
}
