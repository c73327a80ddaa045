//! Audits a request around its handler, and reads the offsets that it is about to change.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use milena_coordinator::Client;
use milena_coordinator::group::request::{GroupReply, GroupRequest, ShareStateRequest, ShareStateStep};
use milena_coordinator::share_state::SharePartitionKey;
use milena_metadata::acl::AclOperation::{Delete, Read};
use milena_protocol::TopicIdPartition;

use super::coordinator_calls::map_concurrently;
use super::permission::OnGroup;
use crate::audit::{Actor, Audit, Audited, AutoCreation, OldOffsets, Outcome, Pending, partition_name};
use crate::coordinators::Deferred;
use crate::handlers::context::Context;

/// How long a change waits for the old offsets. After that, its line lacks them.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// A version of OffsetFetch that names topics.
const FETCH_VERSION: i16 = 9;

/// Begins to audit an action of the request's client.
pub(crate) fn begin(context: &Context<'_>, action: &'static str) -> Audit {
    let connection = context.connection;
    let actor = Actor::new(connection.principal.as_str(), Some(connection.peer.ip()), context.client_id);
    let audit = context.node.audit_log.begin(actor, action);
    if connection.groups.is_empty() { audit } else { audit.decided_by(connection.state.deciding_groups.lock().clone()) }
}

/// Runs a handler, and writes the lines of its request.
pub(crate) async fn around<R: Audited + Clone + Sync, F: Future<Output = R::Response>>(
    context: &Context<'_>,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> R::Response
where
    R::Response: 'static,
{
    if !request.is_audited() {
        let response = handle(request).await;
        context.connection.state.unsent_response.lock().take();
        return response;
    }
    let pending = prepare(context, &request).await;
    let response = handle(request).await;
    let unsent = context.connection.state.unsent_response.lock().take();
    match unsent.as_ref().and_then(|unsent| unsent.downcast_ref()) {
        Some(unsent) => pending.end(&[unsent, &response]),
        None => pending.end(&[&response]),
    }
    response
}

/// As [`around`], for a handler whose response may wait.
pub(crate) async fn around_later<R: Audited + Clone + Sync, F: Future<Output = Deferred<R::Response>>>(
    context: &Context<'_>,
    request: R,
    handle: impl FnOnce(R) -> F,
) -> Deferred<R::Response>
where
    R::Response: Send + 'static,
{
    if !request.is_audited() {
        return handle(request).await;
    }
    let pending = Box::pin(prepare(context, &request)).await;
    handle(request).await.map(|response| {
        pending.end(&[&response]);
        response
    })
}

/// Writes the line for a topic that a request would create automatically, if its client had the permission.
pub(crate) fn deny_creation(context: &Context<'_>, topic: &str) {
    let denial = Outcome::of_code(ResponseError::TopicAuthorizationFailed.code());
    begin(context, AutoCreation::ACTION).write(("topic", topic), denial, []);
}

async fn prepare<R: Audited + Clone + Sync>(context: &Context<'_>, request: &R) -> Pending<R> {
    let mut audit = begin(context, context.api_name());
    audit.is_first_of_connection =
        R::IS_REPEATED && !context.connection.state.has_sent_repeated.swap(true, Ordering::Relaxed);
    request.prepare(&mut audit);

    let wanted = request.old_offsets(&audit);
    let read = async {
        match wanted {
            OldOffsets::None => {}
            OldOffsets::Committed(groups) => {
                for group in groups {
                    read_committed(context, group, &mut audit).await;
                }
            }
            OldOffsets::OfShareGroup(group) => read_start_offsets(context, group, &mut audit).await,
        }
    };
    _ = tokio::time::timeout(READ_TIMEOUT, read).await;
    audit.of(request.clone())
}

/// A client without any of these permissions changes no offset, and must not cause a read.
fn may_change(context: &Context<'_>, group: &str) -> bool {
    [Read, Delete].into_iter().any(|operation| OnGroup::listed(operation).allows(context, group))
}

async fn read_committed(context: &Context<'_>, group: OffsetFetchRequestGroup, audit: &mut Audit) {
    let name = group.group_id.clone();
    if !may_change(context, &name) {
        return;
    }
    let client = Client { version: FETCH_VERSION, requester: None, ..context.client() };
    let request = GroupRequest::OffsetFetch { client, require_stable: false, group };
    let Ok(GroupReply::OffsetFetch(response)) =
        context.node.coordinators.groups.call(&name, request).await.wait().await
    else {
        return;
    };
    for topic in response.topics {
        for partition in topic.partitions.iter().filter(|it| it.committed_offset >= 0) {
            let offsets = audit.offsets.entry(name.to_string()).or_default();
            offsets.insert(partition_name(&topic.name, partition.partition_index), partition.committed_offset);
        }
    }
}

async fn read_start_offsets(context: &Context<'_>, name: &str, audit: &mut Audit) {
    if !may_change(context, name) || context.node.check_share_groups().is_err() {
        return;
    }
    let (coordinators, group) = (&context.node.coordinators, &Arc::from(name));
    let Ok(ShareStateStep::Partitions(partitions)) =
        coordinators.share_groups.call(group, ShareStateRequest::List).await
    else {
        return;
    };
    let topics = &audit.before.topics;
    let read = |TopicIdPartition { topic_id, partition }| async move {
        let key = SharePartitionKey { group: Arc::clone(group), topic_id, partition };
        let start_offset = coordinators.share_states.summary(&key).await.ok()?.start_offset;
        (start_offset >= 0).then_some((partition_name(&topics.by_id(topic_id)?.name, partition), start_offset))
    };
    let offsets = map_concurrently(partitions, read).await.into_iter().flatten().collect();
    audit.offsets.insert(name.to_owned(), offsets);
}
