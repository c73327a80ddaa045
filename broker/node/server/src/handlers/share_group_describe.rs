//! ShareGroupDescribe (key 77): share groups with their members and assignments (KIP-932).
//!
//! Version 1. Source: `KafkaApis.handleShareGroupDescribe`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::{call_group_coordinator, map_concurrently};
use super::support::errors::{HIDDEN_TOPICS, default_message};
use super::support::permission::{OnGroup, OnTopic};
use super::support::repeated_names::TwiceAtMost;
use super::support::wire::text;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ShareGroupDescribeRequest,
    describe_group: OnGroup,
    describe_topic: OnTopic,
) -> ShareGroupDescribeResponse {
    let with_operations = request.include_authorized_operations;
    let describe_one = |group: GroupId| async move {
        let refused = |error: ResponseError, message: Option<&str>| {
            let named = DescribedGroup::default().with_group_id(group.clone());
            named.with_error_code(error.code()).with_error_message(message.map(text))
        };
        let allowed = context.node.check_share_groups().and_then(|()| describe_group.check(context, &group));
        if let Some(error) = allowed.err().or(group.is_empty().then_some(ResponseError::InvalidGroupId)) {
            return refused(error, None);
        }

        let group_request = GroupRequest::DescribeShareGroup { group: Arc::from(&**group) };
        let extract = |reply| match reply {
            GroupReply::DescribeShareGroup(described) => Some(Ok(described)),
            _ => None,
        };
        let mut described =
            match call_group_coordinator(context, &group, group_request, extract, Err).await.wait().await {
                Ok(described) => described,
                Err(error) => return refused(error, default_message(error).as_deref()),
            };

        let mut topics = described.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        if let Err(error) = topics.try_for_each(|topic| describe_topic.check(context, &topic.topic_name)) {
            return refused(error, Some(HIDDEN_TOPICS));
        }
        if with_operations && described.error_code == 0 {
            described.authorized_operations = OnGroup::authorized_operations(context, &group);
        }
        described
    };
    ShareGroupDescribeResponse::default()
        .with_groups(map_concurrently(TwiceAtMost::of(request.group_ids), describe_one).await)
}
