//! ListGroups (key 16): the groups that this broker coordinates.
//!
//! Versions 0-5: v3 flexible, v4 states (KIP-518), v5 types (KIP-848). Source: `GroupCoordinatorService.listGroups`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::permission::{OnCluster, OnGroup};
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: ListGroupsRequest,
    describe_all: OnCluster,
    describe: OnGroup,
) -> Deferred<ListGroupsResponse> {
    let lower = |filters: &[StrBytes]| filters.iter().map(|filter| filter.to_lowercase()).collect::<Vec<_>>();
    let (states, types) = (lower(&request.states_filter), lower(&request.types_filter));
    let group_request =
        || GroupRequest::ListGroups { client: context.client(), states: states.clone(), types: types.clone() };
    let mut groups = Vec::new();
    for reply in context.node.coordinators.groups.call_all(group_request).await {
        match reply {
            Ok(GroupReply::ListGroups(listed)) => groups.extend(listed),
            // The partition has moved to another broker, which lists its groups.
            Ok(_) | Err(ResponseError::NotCoordinator) => {}
            Err(error) => return Deferred::Now(ListGroupsResponse::default().with_error_code(error.code())),
        }
    }
    if !describe_all.allows(context) {
        groups.retain(|group| describe.allows(context, &group.group_id));
    }
    Deferred::Now(ListGroupsResponse::default().with_groups(groups))
}
