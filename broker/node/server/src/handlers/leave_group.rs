//! LeaveGroup (key 13): members leave a group.
//!
//! Versions 0-5: v3 many members at once, v4 flexible, v5 reason (KIP-800). Source: `GroupCoordinatorService.leaveGroup`.

use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::OnGroup;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: LeaveGroupRequest,
    read: OnGroup,
) -> Deferred<LeaveGroupResponse> {
    if let Err(error) = read.check(context, &request.group_id) {
        return Deferred::Now(LeaveGroupResponse::default().with_error_code(error.code()));
    }
    let group = request.group_id.clone();
    // Java's consumer sends this reason when it has exceeded `max.poll.interval.ms`.
    if request.members.iter().any(|member| member.reason.as_ref().is_some_and(|it| it.contains("poll timeout"))) {
        context.node.counters.groups.on_expulsion(context.node.now(), &context.connection.state.connected, &group);
    }
    let group_request = GroupRequest::LeaveGroup { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::LeaveGroup(response) => Some(response),
        _ => None,
    };
    call_group_coordinator(context, &group, group_request, extract, |error| {
        LeaveGroupResponse::default().with_error_code(error.code())
    })
    .await
}
