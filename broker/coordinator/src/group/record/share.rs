//! The values of a share group's records.

use std::sync::Arc;

use milena_protocol::flexible_structs;
use uuid::Uuid;

use super::modern::Schema;

/// Share groups (KIP-932).
#[derive(Clone, Debug, PartialEq)]
pub struct Share;

impl Schema for Share {
    const TYPES: [i16; 6] = [11, 15, 12, 10, 13, 14];
    type Epoch = Epoch;
    type Topics = StatePartitions;
    type Metadata = Metadata;
    type Target = Target;
    type Current = Current;
}

flexible_structs! {
    /// `ShareGroupMetadataValue`
    pub struct Epoch {
        epoch: i32 = 1,
        metadata_hash: i64,
    }

    /// `ShareGroupStatePartitionMetadataValue`
    pub struct StatePartitions {
        initializing_topics: Vec<NamedPartitions>,
        initialized_topics: Vec<NamedPartitions>,
        deleting_topics: Vec<NamedTopic>,
    }

    pub struct NamedPartitions {
        topic_id: Uuid,
        topic_name: Arc<str>,
        partitions: Vec<i32>,
    }

    pub struct NamedTopic {
        topic_id: Uuid,
        topic_name: Arc<str>,
    }

    /// `ShareGroupMemberMetadataValue`
    pub struct Metadata {
        rack_id: Option<Arc<str>>,
        client_id: Arc<str>,
        client_host: Arc<str>,
        subscribed_topic_names: Vec<Arc<str>>,
    }

    /// `ShareGroupTargetAssignmentMemberValue`
    pub struct Target {
        topics: Vec<Partitions>,
    }

    /// `ShareGroupCurrentMemberAssignmentValue`. The state is always 0, stable.
    pub struct Current {
        member_epoch: i32,
        previous_member_epoch: i32 = -1,
        state: i8,
        assigned_partitions: Vec<Partitions>,
    }

    pub struct Partitions {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
}
