//! ConsumerGroupDescribe (key 69): KIP-848 groups with their members and assignments.
//!
//! Versions 0-1: v1 member type. Source: `KafkaApis.handleConsumerGroupDescribe`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::{call_group_coordinator, map_concurrently};
use super::support::errors::HIDDEN_TOPICS;
use super::support::permission::{OnGroup, OnTopic};
use super::support::repeated_names::TwiceAtMost;
use super::support::wire::text;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ConsumerGroupDescribeRequest,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> Deferred<ConsumerGroupDescribeResponse> {
    let with_operations = request.include_authorized_operations;
    let is_enabled = context.node.is_consumer_protocol_enabled();
    let describe_one = |group: GroupId| async move {
        let allowed =
            if is_enabled { describe_group.check(context, &group) } else { Err(ResponseError::UnsupportedVersion) };
        if let Some(error) = allowed.err().or(group.is_empty().then_some(ResponseError::InvalidGroupId)) {
            return DescribedGroup::default().with_group_id(group).with_error_code(error.code());
        }
        let group_request = GroupRequest::DescribeConsumerGroup { group: Arc::from(&**group) };
        let extract = |reply| match reply {
            GroupReply::DescribeConsumerGroup(described) => Some(described),
            _ => None,
        };
        let id = group.clone();
        let refused = |error: ResponseError| DescribedGroup::default().with_group_id(id).with_error_code(error.code());
        let mut described = call_group_coordinator(context, &group, group_request, extract, refused).await.wait().await;
        if let Err(error) = check_topics(context, &described, describe_topic) {
            described = DescribedGroup::default()
                .with_group_id(group.clone())
                .with_error_code(error.code())
                .with_error_message(Some(text(HIDDEN_TOPICS)));
        }
        if with_operations && described.error_code == 0 {
            described.authorized_operations = OnGroup::authorized_operations(context, &group);
        }
        described
    };
    let groups = map_concurrently(TwiceAtMost::of(request.group_ids), describe_one).await;
    Deferred::Now(ConsumerGroupDescribeResponse::default().with_groups(groups))
}

/// The client may describe a group only if it may describe all topics assigned to the group.
fn check_topics(context: &Context<'_>, group: &DescribedGroup, describe: OnTopic) -> Result<(), ResponseError> {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let mut topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    topics.try_for_each(|topic| describe.check(context, &topic.topic_name))
}
