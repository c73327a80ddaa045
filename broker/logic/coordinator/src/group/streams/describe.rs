//! StreamsGroupDescribe (key 89), versions 0 and 1, one group. Also the endpoints that a heartbeat describes.

use std::sync::Arc;

use milena_metadata::image::MetadataImage;
use milena_protocol::messages::streams_group::{
    Assignment, DescribedGroup, DescribedMember, DescribedTopology, EndpointToPartitions, TopicPartition,
};

use super::reconcile::with_pending_revocation;
use super::topology::{self, ConfiguredSubtopology, ConfiguredTopology};
use super::{StreamsGroup, assignor};
use crate::group::GroupShard;
use crate::group::draft::Draftable as _;
use crate::group::record::streams::{HeldTasks, Metadata};
use crate::group::request::GroupReply;
use crate::group::text::in_hash_order;
use crate::shard::Outcome;

pub(in crate::group) fn describe(shard: &GroupShard, name: &Arc<str>) -> Outcome<GroupShard> {
    let named = DescribedGroup { group_id: Arc::clone(name), ..DescribedGroup::default() };
    let described = match StreamsGroup::find(shard, name) {
        Ok(group) => DescribedGroup {
            group_state: group.state_name().into(),
            group_epoch: group.epoch.epoch,
            assignment_epoch: group.target_epoch.assignment_epoch,
            topology: describe_topology(group),
            members: group.members.iter().map(|(id, metadata)| describe_member(group, id, metadata)).collect(),
            assignor_name: Some(assignor::NAME.into()),
            ..named
        },
        Err(error) => {
            DescribedGroup { error_code: error.code().code(), error_message: Some(error.message().into()), ..named }
        }
    };
    Outcome::reply(GroupReply::DescribeStreamsGroup(described))
}

/// The partitions of each member with an endpoint, for interactive queries. The requesting member comes last.
pub(super) fn endpoints(
    group: &StreamsGroup,
    requester: &Arc<str>,
    configured: &ConfiguredTopology,
    image: &MetadataImage,
) -> Vec<EndpointToPartitions> {
    let partitions = |tasks: &[HeldTasks]| {
        let mut topics: Vec<TopicPartition> = Vec::new();
        for tasks in tasks {
            let inputs =
                configured.subtopologies.get(&tasks.subtopology_id).into_iter().flat_map(ConfiguredSubtopology::inputs);
            for topic in inputs.filter_map(|name| image.topics.by_name(name)) {
                let existing = tasks.partitions.iter().copied().filter(|index| topic.partitions.contains_key(index));
                topics.push(TopicPartition { topic: Arc::clone(&topic.name), partitions: existing.collect() });
            }
        }
        topics.retain(|topic| !topic.partitions.is_empty());
        topics
    };

    let members = group.members.keys().filter(|id| *id != requester).chain([requester]);
    let endpoints = members.filter_map(|id| {
        let user_endpoint = group.members.get(id)?.user_endpoint.clone()?;
        let current = group.current_of(id);
        let (active_partitions, standby_partitions) =
            (partitions(&current.active_tasks), partitions(&current.standby_tasks));
        Some(EndpointToPartitions { user_endpoint, active_partitions, standby_partitions })
    });
    endpoints.collect()
}

/// Internal topics have their partition counts once the topology is ready.
fn describe_topology(group: &StreamsGroup) -> Option<DescribedTopology> {
    let topology = &group.topics.as_ref()?.topology;
    let mut subtopologies: Vec<_> =
        match group.soft_state.configured.as_ref().filter(|it| it.not_ready_status.is_none()) {
            Some(configured) => configured.subtopologies.values().map(|part| part.topics.clone()).collect(),
            None => topology.subtopologies.iter().map(topology::sorted).collect(),
        };
    subtopologies.sort_by(|one, other| one.subtopology_id.cmp(&other.subtopology_id));
    Some(DescribedTopology { epoch: topology.epoch, subtopologies: Some(subtopologies) })
}

fn describe_member(group: &StreamsGroup, id: &Arc<str>, metadata: &Metadata) -> DescribedMember {
    let (metadata, current) = (metadata.clone(), group.current_of(id));
    let reported = group.soft_state.task_offsets.get(id).cloned().unwrap_or_default();
    DescribedMember {
        member_id: Arc::clone(id),
        member_epoch: current.member_epoch,
        instance_id: metadata.instance_id,
        rack_id: metadata.rack_id,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id,
        user_endpoint: metadata.user_endpoint,
        client_tags: in_hash_order(metadata.client_tags, |tag| &tag.key),
        task_offsets: reported.offsets.to_vec(),
        task_end_offsets: reported.end_offsets.to_vec(),
        assignment: with_pending_revocation(&current),
        target_assignment: group.targets.get(id).map(|target| Assignment::clone(target)).unwrap_or_default(),
        is_classic: false,
    }
}
