//! JoinGroup (key 11): a member joins a classic group.
//!
//! Versions 0-9: v1 rebalance timeout, v4 MEMBER_ID_REQUIRED (KIP-394), v5 static members (KIP-345), v6 flexible, v7
//! protocol type, v8 reason (KIP-800), v9 skip_assignment (KIP-814). The response waits until the group's other members
//! have joined. Source: `GroupCoordinatorService.joinGroup`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::OnGroup;
use crate::coordinators::Deferred;

/// "No protocol" is null from this version on, and empty before.
const NULLABLE_PROTOCOL_NAME: i16 = 7;

pub(super) async fn handle(
    context: &Context<'_>,
    request: JoinGroupRequest,
    read: OnGroup,
) -> Deferred<JoinGroupResponse> {
    let group = request.group_id.clone();
    let group_request = GroupRequest::JoinGroup { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::JoinGroup(response) => Some(response),
        _ => None,
    };
    let no_protocol = (context.version < NULLABLE_PROTOCOL_NAME).then(StrBytes::default);
    let refused = |error: ResponseError| {
        JoinGroupResponse::default().with_error_code(error.code()).with_protocol_name(no_protocol)
    };
    if let Err(error) = read.check(context, &group) {
        return Deferred::Now(refused(error));
    }
    context.connection.state.connected.set_group(&group);
    call_group_coordinator(context, &group, group_request, extract, refused).await
}
