//! DescribeGroups (key 15): classic groups with their members.
//!
//! Versions 0-6: v3 authorized operations, v4 static members, v5 flexible, v6 GROUP_ID_NOT_FOUND and a message (KIP-1043).
//! Source: `KafkaApis.handleDescribeGroupsRequest`.

use std::sync::Arc;

use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::{call_group_coordinator, map_concurrently};
use super::support::permission::OnGroup;
use super::support::repeated_names::TwiceAtMost;
use crate::coordinators::Deferred;

/// First version that can ask for authorized operations.
const AUTHORIZED_OPERATIONS: i16 = 3;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeGroupsRequest,
    describe: OnGroup,
) -> Deferred<DescribeGroupsResponse> {
    let with_operations = context.version >= AUTHORIZED_OPERATIONS && request.include_authorized_operations;
    let describe_one = |group: GroupId| async move {
        let group_request = GroupRequest::DescribeGroup { client: context.client(), group: Arc::from(&**group) };
        let extract = |reply| match reply {
            GroupReply::DescribeGroup(described) => Some(described),
            _ => None,
        };
        let id = group.clone();
        let refused = |error: kafka_protocol::ResponseError| {
            DescribedGroup::default().with_group_id(id).with_error_code(error.code())
        };
        if let Err(error) = describe.check(context, &group) {
            return refused(error);
        }
        let mut described = call_group_coordinator(context, &group, group_request, extract, refused).await.wait().await;
        if with_operations && described.error_code == 0 {
            described.authorized_operations = OnGroup::authorized_operations(context, &group);
        }
        described
    };
    let groups = map_concurrently(TwiceAtMost::of(request.groups), describe_one).await;
    Deferred::Now(DescribeGroupsResponse::default().with_groups(groups))
}
