//! The values of a streams group's records. Where a value has the layout of a message, it is the message's struct.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::flexible_structs;
use milena_protocol::messages::flexible::{Field, Sink};
use milena_protocol::messages::streams_group::{Assignment, Endpoint, KeyValue, Subtopology, Topology};
use milena_protocol::wire::{Reader, WireError};

use super::modern::Schema;

/// `MemberState`: the member has its part of the target assignment of its epoch.
pub(in crate::group) const STABLE: i8 = 1;
/// The member must revoke tasks before it gets the next epoch.
pub(in crate::group) const UNREVOKED_TASKS: i8 = 2;
/// The member waits for tasks that others still have.
pub(in crate::group) const UNRELEASED_TASKS: i8 = 3;

/// Streams groups (KIP-1071).
#[derive(Clone, Debug, PartialEq)]
pub struct Streams;

impl Schema for Streams {
    const TYPES: [i16; 6] = [17, 23, 20, 19, 21, 22];
    type Epoch = Epoch;
    type Topics = IndexedTopology;
    type Metadata = Metadata;
    type Target = Assignment;
    type Current = Current;
}

flexible_structs! {
    /// `StreamsGroupMetadataValue`. The epochs of descriptions belong to Kafka's plug-in, and are only kept for it.
    pub struct Epoch {
        epoch: i32 = 1,
        metadata_hash: i64,
    } + tagged {
        0 => validated_topology_epoch: i32 = -1,
        1 => last_assignment_configs: Option<Vec<KeyValue>>,
        2 => stored_description_topology_epoch: i32 = -1,
        3 => failed_description_topology_epoch: i32 = -1,
    }

    /// `StreamsGroupMemberMetadataValue`
    pub struct Metadata {
        instance_id: Option<Arc<str>>,
        rack_id: Option<Arc<str>>,
        client_id: Arc<str>,
        client_host: Arc<str>,
        rebalance_timeout_ms: i32 = -1,
        topology_epoch: i32 = -1,
        process_id: Arc<str>,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
    }

    /// `StreamsGroupCurrentMemberAssignmentValue`
    pub struct Current {
        member_epoch: i32,
        previous_member_epoch: i32,
        state: i8 = STABLE,
        active_tasks: Vec<HeldTasks>,
        standby_tasks: Vec<HeldTasks>,
        warmup_tasks: Vec<HeldTasks>,
        active_tasks_pending_revocation: Vec<HeldTasks>,
        standby_tasks_pending_revocation: Vec<HeldTasks>,
        warmup_tasks_pending_revocation: Vec<HeldTasks>,
    }

    /// Tasks of one subtopology. Active tasks have the member epochs at which they were assigned.
    pub struct HeldTasks {
        subtopology_id: Arc<str>,
        partitions: Vec<i32>,
    } + tagged {
        0 => assignment_epochs: Option<Vec<i32>>,
    }
}

/// `StreamsGroupTopologyValue`, with an index that is not written.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexedTopology {
    pub(in crate::group) topology: Topology,
    /// The subtopology that reads each topic.
    pub(in crate::group) readers: BTreeMap<Arc<str>, Arc<str>>,
}

impl From<Topology> for IndexedTopology {
    fn from(topology: Topology) -> Self {
        let parts = topology.subtopologies.iter();
        let readers =
            parts.flat_map(|part| inputs(part).map(|topic| (Arc::clone(topic), Arc::clone(&part.subtopology_id))));
        Self { readers: readers.collect(), topology }
    }
}

impl Field for IndexedTopology {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        Topology::read(reader, version).map(Self::from)
    }

    fn write(&self, sink: &mut Sink<'_>) {
        self.topology.write(sink);
    }
}

/// The topics that a subtopology reads.
pub(in crate::group) fn inputs(part: &Subtopology) -> impl Iterator<Item = &Arc<str>> {
    part.source_topics.iter().chain(part.repartition_source_topics.iter().map(|topic| &topic.name))
}
