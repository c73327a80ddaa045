//! The requests of streams groups, with the fields that matter as arguments.

use std::sync::Arc;

use milena_protocol::messages::streams_group::{
    KeyValue, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
    Subtopology, TaskIds, TopicInfo, Topology,
};

/// A subtopology without state that reads these topics.
pub(crate) fn subtopology(id: &str, sources: &[&str]) -> Subtopology {
    Subtopology { subtopology_id: id.into(), source_topics: strings(sources), ..Default::default() }
}

/// A subtopology with one store.
pub(crate) fn stateful(id: &str, sources: &[&str], changelog: TopicInfo) -> Subtopology {
    Subtopology { state_changelog_topics: vec![changelog], ..subtopology(id, sources) }
}

/// A changelog or repartition topic. The broker chooses its partitions and replicas.
pub(crate) fn internal_topic(name: &str, configs: &[(&str, &str)]) -> TopicInfo {
    TopicInfo { name: name.into(), topic_configs: key_values(configs), ..Default::default() }
}

/// StreamsGroupHeartbeat without news.
pub(crate) fn streams_heartbeat(group: &str, member: &str, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

/// The first StreamsGroupHeartbeat of a member that has a process of its own.
pub(crate) fn streams_join(group: &str, member: &str, subtopologies: &[Subtopology]) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology { epoch: 0, subtopologies: subtopologies.to_vec() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(format!("process-of-{member}").into()),
        client_tags: Some(Vec::new()),
        ..streams_heartbeat(group, member, 0)
    }
}

/// StreamsGroupDescribe.
pub(crate) fn streams_describe(groups: &[&str]) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest { group_ids: strings(groups), ..Default::default() }
}

/// StreamsGroupTopologyDescriptionUpdate with an empty description.
pub(crate) fn description_update(group: &str, member: &str) -> StreamsGroupTopologyDescriptionUpdateRequest {
    StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: group.into(),
        member_id: member.into(),
        ..Default::default()
    }
}

/// Tasks of one subtopology.
pub(crate) fn task_ids(subtopology: &str, partitions: &[i32]) -> Vec<TaskIds> {
    vec![TaskIds { subtopology_id: subtopology.into(), partitions: partitions.to_vec() }]
}

/// Topic configs or client tags.
pub(crate) fn key_values(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    pairs.iter().map(|&(key, value)| KeyValue { key: key.into(), value: value.into() }).collect()
}

/// Protocol strings.
pub(crate) fn strings(texts: &[&str]) -> Vec<Arc<str>> {
    texts.iter().map(|&text| text.into()).collect()
}
