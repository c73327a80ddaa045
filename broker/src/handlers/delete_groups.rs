//! DeleteGroups (key 42): groups without members, with their offsets (KIP-229).
//!
//! Versions 0-2: v2 flexible. Source: `KafkaApis.handleDeleteGroupsRequest`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use milena_coordinator::group::request::{GroupReply, GroupRequest};

use super::ask_coordinator::ask_group;
use super::context::Context;
use super::permission::OnGroup;
use crate::coordinators::Answer;

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteGroupsRequest,
    delete: OnGroup,
) -> Answer<DeleteGroupsResponse> {
    let mut asked_for = Vec::with_capacity(request.groups_names.len());
    let mut seen = BTreeSet::new();
    for group in request.groups_names {
        if !seen.insert(group.clone()) {
            continue;
        }
        let asked = GroupRequest::DeleteGroup { group: Arc::from(&**group) };
        let answer = |reply| match reply {
            GroupReply::DeleteGroup(deleted) => Some(deleted),
            _ => None,
        };
        let deleted = match delete.check(context, &group) {
            Ok(()) => ask_group(context, &group, asked, answer, Err).await,
            denied => Answer::Now(denied),
        };
        asked_for.push((group, deleted));
    }

    // All deletions are replicated meanwhile.
    let mut results = Vec::with_capacity(asked_for.len());
    for (group, deleted) in asked_for {
        let error_code = deleted.settled().await.map_or_else(|error| error.code(), |()| 0);
        results.push(DeletableGroupResult::default().with_group_id(group).with_error_code(error_code));
    }
    Answer::Now(DeleteGroupsResponse::default().with_results(results))
}
