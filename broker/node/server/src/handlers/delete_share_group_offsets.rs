//! DeleteShareGroupOffsets (key 92): deletes the state of an empty share group for some topics (KIP-932).
//!
//! Version 0. The response has the denied topics first, then the deleted ones, then the others.
//! Source: `KafkaApis.handleDeleteShareGroupOffsetsRequest`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName};
use milena_coordinator::group::request::{ShareStateRequest, ShareStateStep};
use uuid::Uuid;

use super::context::Context;
use super::support::errors::{default_message, state_message};
use super::support::permission::{OnGroup, OnTopic};
use super::support::wire::text;
use crate::coordinators::StateError;

const NO_OFFSETS: &str = "There is no offset information to delete.";

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteShareGroupOffsetsRequest,
    delete_group: OnGroup,
    read_topic: OnTopic,
) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    match delete(context, request, delete_group, read_topic).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => response.with_error_code(failure.error.code()).with_error_message(state_message(&failure)),
    }
}

async fn delete(
    context: &Context<'_>,
    request: DeleteShareGroupOffsetsRequest,
    delete_group: OnGroup,
    read_topic: OnTopic,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, StateError> {
    context.node.check_share_groups()?;
    delete_group.check(context, &request.group_id)?;
    if request.group_id.is_empty() {
        return Err(ResponseError::InvalidGroupId.into());
    }

    let image = context.node.image();
    let (mut denied, mut allowed) = (Vec::new(), Vec::new());
    for name in request.topics.into_iter().map(|topic| topic.topic_name) {
        match read_topic.check(context, &name) {
            Ok(()) => allowed.push((image.topics.by_name(&name).map(|topic| topic.id), name)),
            Err(error) => denied.push(topic_response(name, Some(error))),
        }
    }

    let (groups, group) = (&context.node.coordinators.share_groups, Arc::from(&**request.group_id));
    let state_request = ShareStateRequest::Delete(allowed.iter().filter_map(|(id, _)| *id).collect());
    let ShareStateStep::Partitions(partitions) = groups.call(&group, state_request).await? else { return Ok(denied) };
    let errors = groups.delete(&group, &partitions).await?;

    let with_state: BTreeSet<Uuid> = partitions.iter().map(|id| id.topic_id).collect();
    let unknown = Some(ResponseError::UnknownTopicOrPartition);
    let responses = allowed.into_iter().map(|(id, name)| match id {
        Some(id) if with_state.contains(&id) => topic_response(name, errors.get(&id).copied()).with_topic_id(id),
        Some(_) => topic_response(name, unknown).with_error_message(Some(text(NO_OFFSETS))),
        None => topic_response(name, unknown),
    });
    let (deleted, failed): (Vec<_>, Vec<_>) = responses.partition(|response| response.error_code == 0);
    Ok([denied, deleted, failed].concat())
}

fn topic_response(name: TopicName, error: Option<ResponseError>) -> DeleteShareGroupOffsetsResponseTopic {
    DeleteShareGroupOffsetsResponseTopic::default()
        .with_topic_name(name)
        .with_error_code(error.map_or(0, |error| error.code()))
        .with_error_message(error.and_then(default_message).as_deref().map(text))
}
