//! The basic types that all crates share.
//!
//! Offsets, timestamps and epochs stay plain integers, as on the wire; the name of the alias says the unit.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use uuid::Uuid;

/// Position of a record in a partition. The first record has offset 0; -1 means "none".
pub type Offset = i64;
/// Milliseconds since the epoch (1970-01-01 UTC); -1 means "none".
pub type Timestamp = i64;
/// The number of a partition's leader changes; -1 means "unknown".
pub type LeaderEpoch = i32;
/// Identity of an idempotent or transactional producer; -1 means "none".
pub type ProducerId = i64;
/// Generation of a producer id, used for fencing; -1 means "none".
pub type ProducerEpoch = i16;

/// "No timestamp", as Kafka writes it.
pub const NO_TIMESTAMP: Timestamp = -1;
/// "No producer id", as Kafka writes it.
pub const NO_PRODUCER_ID: ProducerId = -1;
/// "No producer epoch", as Kafka writes it.
pub const NO_PRODUCER_EPOCH: ProducerEpoch = -1;
/// "No sequence", as Kafka writes it.
pub const NO_SEQUENCE: i32 = -1;
/// "No leader epoch", as Kafka writes it.
pub const NO_LEADER_EPOCH: LeaderEpoch = -1;

/// A partition of a topic, by name. Ordered by topic, then by partition; shown as `topic-partition`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    /// Index of the partition, from 0.
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.topic, self.partition)
    }
}

/// A partition of a topic, by the topic's id. Unlike a name, an id is never reused. Ordered by id, then by partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TopicIdPartition {
    pub topic_id: Uuid,
    /// Index of the partition, from 0.
    pub partition: i32,
}

impl TopicIdPartition {
    pub const fn new(topic_id: Uuid, partition: i32) -> Self {
        Self { topic_id, partition }
    }
}

impl Ord for TopicIdPartition {
    /// Gives the order of the id's bytes. Comparing it as a number is faster.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (self.topic_id.as_u128(), self.partition).cmp(&(other.topic_id.as_u128(), other.partition))
    }
}

impl PartialOrd for TopicIdPartition {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_a_topic_partition_as_kafka_names_its_directory() {
        assert_eq!(TopicPartition::new("a-b", 12).to_string(), "a-b-12");
    }

    proptest::proptest! {
        #[test]
        fn orders_partitions_by_the_bytes_of_the_id_and_then_by_index(one: ([u8; 16], i32), other: ([u8; 16], i32)) {
            let id = |(bytes, partition)| TopicIdPartition::new(Uuid::from_bytes(bytes), partition);
            assert_eq!(id(one).cmp(&id(other)), one.cmp(&other));
            assert_eq!(id(one).cmp(&id((one.0, other.1))), one.1.cmp(&other.1));
        }
    }
}
