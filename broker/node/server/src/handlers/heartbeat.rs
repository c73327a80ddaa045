//! Heartbeat (key 12): keeps the session of a classic group's member alive.
//!
//! Versions 0-4: v3 static members, v4 flexible. Source: `GroupCoordinatorService.heartbeat`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::OnGroup;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: HeartbeatRequest,
    read: OnGroup,
) -> Deferred<HeartbeatResponse> {
    if let Err(error) = read.check(context, &request.group_id) {
        return Deferred::Now(HeartbeatResponse::default().with_error_code(error.code()));
    }
    let group = request.group_id.clone();
    let group_request = GroupRequest::Heartbeat { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::Heartbeat(response) => Some(response),
        _ => None,
    };
    let refused = |error| match error {
        // A coordinator that is still loading returns no error to its members.
        ResponseError::CoordinatorLoadInProgress => HeartbeatResponse::default(),
        error => HeartbeatResponse::default().with_error_code(error.code()),
    };
    call_group_coordinator(context, &group, group_request, extract, refused).await
}
