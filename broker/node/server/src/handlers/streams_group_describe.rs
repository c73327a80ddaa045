//! StreamsGroupDescribe (key 89): streams groups with their topologies, members and tasks (KIP-1071).
//!
//! Versions 0 and 1. Version 1 names the assignor (KIP-1357), and may ask for a description of the topology, which is never
//! stored (KIP-1331). Source: `KafkaApis.handleStreamsGroupDescribe`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_protocol::messages::streams_group::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, description_status,
};

use super::context::Context;
use super::support::coordinator_calls::{call_group_coordinator, map_concurrently};
use super::support::permission::{OnGroup, OnTopic};
use super::support::repeated_names::TwiceAtMost;

const HIDDEN_TOPICS: &str = "The described group uses topics that the client is not authorized to describe.";

pub(super) async fn handle(
    context: &Context<'_>,
    request: StreamsGroupDescribeRequest,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> StreamsGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let with_description = request.include_topology_description;
    let describe_one = |group: Arc<str>| async move {
        let refused = |error: ResponseError| DescribedGroup {
            group_id: Arc::clone(&group),
            error_code: error.code(),
            ..DescribedGroup::default()
        };
        let allowed = context.node.check_streams_groups().and_then(|()| describe_group.check(context, &group));
        if let Some(error) = allowed.err().or(group.is_empty().then_some(ResponseError::InvalidGroupId)) {
            return refused(error);
        }

        let group_request = GroupRequest::DescribeStreamsGroup { group: Arc::clone(&group) };
        let extract = |reply| match reply {
            GroupReply::DescribeStreamsGroup(described) => Some(Ok(described)),
            _ => None,
        };
        let mut described = call_group_coordinator(context, &group, group_request, extract, Err)
            .await
            .wait()
            .await
            .unwrap_or_else(refused);

        if let Err(error) = check_topics(context, &described, describe_topic) {
            return DescribedGroup { error_message: Some(HIDDEN_TOPICS.into()), ..refused(error) };
        }
        if with_operations && described.error_code == 0 {
            described.authorized_operations = OnGroup::authorized_operations(context, &group);
        }
        if with_description && described.error_code == 0 {
            described.topology_description_status = description_status::NOT_STORED;
        }
        described
    };
    StreamsGroupDescribeResponse {
        throttle_time_ms: 0,
        groups: map_concurrently(TwiceAtMost::of(request.group_ids), describe_one).await,
    }
}

/// The client may describe a group only if it may describe all topics of the group's topology.
fn check_topics(context: &Context<'_>, group: &DescribedGroup, describe: OnTopic) -> Result<(), ResponseError> {
    let parts = group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    let mut topics = parts.flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        part.source_topics.iter().chain(&part.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    });
    topics.try_for_each(|topic| describe.check(context, topic))
}
