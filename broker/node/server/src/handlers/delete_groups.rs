//! DeleteGroups (key 42): deletes groups without members, and their offsets (KIP-229).
//!
//! Versions 0-3: v2 flexible, v3 error messages. Kafka has a message, and GROUP_DELETION_FAILED, only for a failure of its plug-in
//! for topology descriptions, which Milena lacks. Source: `KafkaApis.handleDeleteGroupsRequest`.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, delete_groups_response::DeletableGroupResult,
};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::context::Context;
use super::support::permission::OnGroup;
use crate::coordinators::Deferred;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteGroupsRequest,
    delete: OnGroup,
) -> Deferred<DeleteGroupsResponse> {
    let mut pending = Vec::with_capacity(request.groups_names.len());
    let mut seen = BTreeSet::new();
    for group in request.groups_names {
        if !seen.insert(group.clone()) {
            continue;
        }
        let reply = match delete.check(context, &group) {
            Ok(()) => call_coordinator(context, &group).await,
            Err(denial) => Deferred::Now(Err(denial)),
        };
        pending.push((group, reply));
    }

    // All deletions have begun, so they are replicated concurrently.
    let mut results = Vec::with_capacity(pending.len());
    for (group, reply) in pending {
        let error_code = finish(context, &group, reply).await.map_or_else(|error| error.code(), |()| 0);
        results.push(
            DeletableGroupResult::default().with_group_id(group).with_error_code(error_code).with_error_message(None),
        );
    }
    Deferred::Now(DeleteGroupsResponse::default().with_results(results))
}

async fn call_coordinator(context: &Context<'_>, group: &str) -> Deferred<Result<GroupReply, ResponseError>> {
    context.node.coordinators.groups.call(group, GroupRequest::DeleteGroup { group: group.into() }).await
}

/// Waits for the deletion. A share group is deleted only after its state at the share coordinator.
async fn finish(
    context: &Context<'_>,
    group: &str,
    reply: Deferred<Result<GroupReply, ResponseError>>,
) -> Result<(), ResponseError> {
    let mut reply = reply.wait().await?;
    if let GroupReply::DeleteShareStateFirst(partitions) = &reply {
        let errors = context.node.coordinators.share_groups.delete(&group.into(), partitions).await;
        if let Some(error) = errors.map_err(|failure| failure.error)?.into_values().next() {
            return Err(error);
        }
        reply = call_coordinator(context, group).await.wait().await?;
    }

    match reply {
        GroupReply::DeleteGroup(deleted) => deleted,
        // The group has got new state meanwhile.
        GroupReply::DeleteShareStateFirst(_) => Err(ResponseError::NonEmptyGroup),
        reply => unreachable!("unexpected reply: {reply:?}"),
    }
}
