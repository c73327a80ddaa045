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

    /// Kafka 4.0 wrote no `metadata_hash` under the same version. Its record stays until compaction, also after its group is deleted.
    fn upgrade_epoch(value: &[u8]) -> Option<Vec<u8>> {
        let [version_and_epoch @ .., 0] = <[u8; 7]>::try_from(value).ok()? else { return None };
        Some([&version_and_epoch[..], &0_i64.to_be_bytes(), &[0]].concat())
    }
}

flexible_structs! {
    /// `ShareGroupMetadataValue`
    pub struct Epoch {
        epoch: i32 = 1,
        metadata_hash: i64,
    }

    /// `ShareGroupStatePartitionMetadataValue`. The tagged fields are Milena's own, and Kafka skips them.
    pub struct StatePartitions {
        initializing_topics: Vec<NamedPartitions>,
        initialized_topics: Vec<NamedPartitions>,
        deleting_topics: Vec<NamedTopic>,
    } + tagged {
        10_000 => added_topics: Vec<Partitions>,
        10_001 => unnamed_topics: Vec<Partitions>,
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

#[cfg(test)]
mod tests {
    use milena_protocol::wire::{Encoding, Reader};

    use super::super::modern::Entry;
    use super::*;

    /// The record kept all groups of its partition of `__consumer_offsets` from loading.
    #[test]
    fn the_epoch_of_kafka_4_0_has_no_hash() {
        let entry = Entry::<Share>::read(11, &mut Reader::new(&[], Encoding::Flexible), Some(&[0, 0, 0, 0, 0, 3, 0]));
        assert!(matches!(entry, Ok(Entry::Epoch(Some(value))) if (value.epoch, value.metadata_hash) == (3, 0)));
    }
}
