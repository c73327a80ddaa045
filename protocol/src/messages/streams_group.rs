//! StreamsGroupHeartbeat (key 88) and StreamsGroupDescribe (key 89), versions 0 and 1 (KIP-1071, KIP-1357), and
//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0 (KIP-1331).
//!
//! The coordinator keeps these structs and stores them in its records. The strings of the crate's structs would keep whole frames
//! in memory.

use std::sync::Arc;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(88, 0..=1, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse);
flexible_api!(89, 0..=1, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse);
flexible_api!(93, 0..=0, StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse);

/// The values of a described group's `topology_description_status`.
pub mod description_status {
    /// The request has not asked for a description.
    pub const NOT_REQUESTED: i8 = 0;
    /// The broker has no description.
    pub const NOT_STORED: i8 = 1;
    /// The broker could not read the description.
    pub const ERROR: i8 = 2;
    /// The response has the description.
    pub const AVAILABLE: i8 = 3;
}

flexible_structs! {
    pub struct StreamsGroupHeartbeatRequest {
        group_id: Arc<str>,
        member_id: Arc<str>,
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<Arc<str>>,
        rack_id: Option<Arc<str>>,
        rebalance_timeout_ms: i32 = -1,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<Arc<str>>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }

    pub struct Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }

    pub struct Subtopology {
        subtopology_id: Arc<str>,
        source_topics: Vec<Arc<str>>,
        source_topic_regex: Vec<Arc<str>>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<Arc<str>>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }

    pub struct TopicInfo {
        name: Arc<str>,
        partitions: i32,
        replication_factor: i16,
        topic_configs: Vec<KeyValue>,
    }

    pub struct KeyValue {
        key: Arc<str>,
        value: Arc<str>,
    }

    pub struct CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }

    pub struct TaskIds {
        subtopology_id: Arc<str>,
        partitions: Vec<i32>,
    }

    pub struct Endpoint {
        host: Arc<str>,
        port: u16,
    }

    pub struct TaskOffset {
        subtopology_id: Arc<str>,
        partition: i32,
        offset: i64,
    }

    pub struct StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        member_id: Arc<str>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        [until 0] acceptable_recovery_lag_legacy: i32,
        task_offset_interval_ms: i32,
        [since 1] acceptable_recovery_lag: i64 = -1,
        status: Option<Vec<Status>>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        [since 1] topology_description_required: bool,
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
    }

    pub struct Status {
        status_code: i8,
        status_detail: Arc<str>,
    }

    pub struct EndpointToPartitions {
        user_endpoint: Endpoint,
        active_partitions: Vec<TopicPartition>,
        standby_partitions: Vec<TopicPartition>,
    }

    pub struct TopicPartition {
        topic: Arc<str>,
        partitions: Vec<i32>,
    }

    pub struct StreamsGroupDescribeRequest {
        group_ids: Vec<Arc<str>>,
        include_authorized_operations: bool,
        [since 1] include_topology_description: bool,
    }

    pub struct StreamsGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }

    pub struct DescribedGroup {
        error_code: i16,
        error_message: Option<Arc<str>>,
        group_id: Arc<str>,
        group_state: Arc<str>,
        group_epoch: i32,
        assignment_epoch: i32,
        topology: Option<DescribedTopology>,
        members: Vec<DescribedMember>,
        authorized_operations: i32 = i32::MIN,
        [since 1] topology_description: Option<TopologyDescription>,
        [since 1] topology_description_status: i8,
        [since 1] assignor_name: Option<Arc<str>>,
    }

    pub struct DescribedTopology {
        epoch: i32,
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    pub struct DescribedSubtopology {
        subtopology_id: Arc<str>,
        source_topics: Vec<Arc<str>>,
        repartition_sink_topics: Vec<Arc<str>>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_source_topics: Vec<TopicInfo>,
    }

    pub struct DescribedMember {
        member_id: Arc<str>,
        member_epoch: i32,
        instance_id: Option<Arc<str>>,
        rack_id: Option<Arc<str>>,
        client_id: Arc<str>,
        client_host: Arc<str>,
        topology_epoch: i32,
        process_id: Arc<str>,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: Assignment,
        target_assignment: Assignment,
        is_classic: bool,
    }

    pub struct Assignment {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }

    pub struct StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: Arc<str>,
        member_id: Arc<str>,
        topology_epoch: i32,
        topology_description: TopologyDescription,
    }

    pub struct StreamsGroupTopologyDescriptionUpdateResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
    }

    pub struct TopologyDescription {
        subtopologies: Vec<TopologyDescriptionSubtopology>,
        global_stores: Vec<TopologyDescriptionGlobalStore>,
    }

    pub struct TopologyDescriptionSubtopology {
        subtopology_id: Arc<str>,
        nodes: Vec<TopologyDescriptionNode>,
    }

    pub struct TopologyDescriptionNode {
        name: Arc<str>,
        node_type: i8,
        source_topics: Vec<Arc<str>>,
        sink_topic: Option<Arc<str>>,
        stores: Vec<Arc<str>>,
        successors: Vec<Arc<str>>,
    }

    pub struct TopologyDescriptionGlobalStore {
        source: TopologyDescriptionNode,
        processor: TopologyDescriptionNode,
    }
}
