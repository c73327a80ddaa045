//! The server-side assignors of consumer groups (KIP-848).
//!
//! They are pure functions of a [`GroupSpec`]. Members and topics are processed in the order of their ids, so that
//! equal specs give equal assignments. Kafka uses the order of its hash tables; everything else is as in Kafka (see the
//! golden cases). Racks are ignored, as in Kafka 4.3.
//!
//! Source: `org.apache.kafka.coordinator.group.assignor`, `GroupSpecImpl`. Absent: custom assignors.

mod range;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::small_map::SmallMap;
use crate::weight::Weigh;

/// Topic id → partitions, ascending and without duplicates. A topic without partitions is omitted.
pub type MemberAssignment = SmallMap<Uuid, Vec<i32>>;

impl Weigh for MemberAssignment {
    fn weight(&self) -> usize {
        self.values().map(|partitions| 130 + size_of::<i32>() * partitions.len()).sum()
    }
}

/// Member id → assignment. Every member of the group has an entry.
pub type GroupAssignment = BTreeMap<Arc<str>, MemberAssignment>;

/// What an assignor knows of the group.
#[derive(Clone, Debug, Default)]
pub struct GroupSpec<'a> {
    /// The members by their ids.
    pub members: BTreeMap<Arc<str>, MemberSpec<'a>>,
    /// The number of partitions of every topic that a member subscribes to.
    pub topics: BTreeMap<Uuid, i32>,
}

/// What an assignor knows of one member.
#[derive(Clone, Debug, Default)]
pub struct MemberSpec<'a> {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The existing topics among those that it subscribes to. Members with one subscription may share it.
    pub subscribed_topic_ids: Arc<BTreeSet<Uuid>>,
    /// The member's current target assignment; `None` for a new member. A static member inherits that of the member
    /// that it replaces.
    pub assignment: Option<&'a MemberAssignment>,
}

/// Why an assignor failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AssignorError {
    /// [`GroupSpec::topics`] misses a topic.
    #[error("members are subscribed to topic {0}, which is not in the metadata")]
    UnknownTopic(Uuid),
}

/// The values of `group.consumer.assignors`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Partitions are spread evenly, and stay where they are as far as that allows.
    Uniform,
    /// Each member reads a range of every topic: the same range of topics of the same size.
    Range,
}

impl Assignor {
    /// The assignor of this name, or of Kafka's class.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Self::Uniform),
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Self::Range),
            _ => None,
        }
    }

    /// The name in requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The next target assignment. Every partition of a subscribed topic is given to one member that subscribes to it.
    ///
    /// # Errors
    /// [`AssignorError`]
    pub fn assign(self, group: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        match self {
            Self::Uniform => uniform::assign(group),
            Self::Range => range::assign(group),
        }
    }
}

impl GroupSpec<'_> {
    /// The number of partitions of a topic.
    fn partition_count(&self, topic_id: Uuid) -> Result<i32, AssignorError> {
        self.topics.get(&topic_id).copied().ok_or(AssignorError::UnknownTopic(topic_id))
    }
}

#[cfg(test)]
mod tests;
