//! SyncGroup (key 14): a member requests its assignment. The group's leader sends the assignments of all members.
//!
//! Versions 0-5: v3 static members, v4 flexible, v5 requires protocol type and name. The response waits for the
//! leader's request. Source: `GroupCoordinatorService.syncGroup`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::permission::OnGroup;
use crate::coordinators::Deferred;

/// First version that must name the protocol and its type.
const PROTOCOL: i16 = 5;

pub(super) async fn handle(
    context: &Context<'_>,
    request: SyncGroupRequest,
    read: OnGroup,
) -> Deferred<SyncGroupResponse> {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    let checked = if context.version >= PROTOCOL && !names_protocol {
        Err(ResponseError::InconsistentGroupProtocol)
    } else {
        read.check(context, &request.group_id)
    };
    if let Err(error) = checked {
        return Deferred::Now(refused(error));
    }
    let group = request.group_id.clone();
    let group_request = GroupRequest::SyncGroup { client: context.client(), request };
    let extract = |reply| match reply {
        GroupReply::SyncGroup(response) => Some(response),
        _ => None,
    };
    call_group_coordinator(context, &group, group_request, extract, refused).await
}

fn refused(error: ResponseError) -> SyncGroupResponse {
    // The rebalance was lost with the former coordinator. Java's consumer throws at the first of these errors.
    let error = match error {
        ResponseError::CoordinatorLoadInProgress => ResponseError::RebalanceInProgress,
        error => error,
    };
    SyncGroupResponse::default().with_error_code(error.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loading_coordinator_tells_the_member_to_rejoin() {
        let code = |error| refused(error).error_code;
        assert_eq!(code(ResponseError::CoordinatorLoadInProgress), ResponseError::RebalanceInProgress.code());
        assert_eq!(code(ResponseError::NotCoordinator), ResponseError::NotCoordinator.code());
    }
}
