//! AlterShareGroupOffsets (key 91): sets the start offsets of an empty share group, or of a new one (KIP-932).
//!
//! Version 0. Denied and unknown topics come first in the response. Source: `KafkaApis.handleAlterShareGroupOffsetsRequest`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use milena_coordinator::group::request::{ShareStateRequest, ShareStateStep};
use milena_protocol::TopicIdPartition;

use super::context::Context;
use super::support::errors::state_message;
use super::support::permission::{OnGroup, OnTopic};
use crate::coordinators::StateError;

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterShareGroupOffsetsRequest,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    match alter(context, request, read_group, read_topic).await {
        Ok(topics) => response.with_responses(topics),
        Err(failure) => response.with_error_code(failure.error.code()).with_error_message(state_message(&failure)),
    }
}

async fn alter(
    context: &Context<'_>,
    request: AlterShareGroupOffsetsRequest,
    read_group: OnGroup,
    read_topic: OnTopic,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, StateError> {
    context.node.check_share_groups()?;
    read_group.check(context, &request.group_id)?;
    if request.group_id.is_empty() {
        return Err(ResponseError::InvalidGroupId.into());
    }

    let image = context.node.image();
    let (mut topics, mut start_offsets) = (Vec::new(), BTreeMap::new());
    for topic in request.topics {
        let known = image.topics.by_name(&topic.topic_name);
        let found =
            read_topic.check(context, &topic.topic_name).and(known.ok_or(ResponseError::UnknownTopicOrPartition));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.partition_index;
            let failure = match found {
                Ok(topic) if topic.partitions.contains_key(&index) => {
                    start_offsets.insert(TopicIdPartition::new(topic.id, index), partition.start_offset);
                    None
                }
                Ok(_) if index < 0 => Some(StateError {
                    error: ResponseError::InvalidRequest,
                    message: Some("The partition id cannot be a negative number.".into()),
                }),
                Ok(_) => Some(ResponseError::UnknownTopicOrPartition.into()),
                Err(error) => Some(error.into()),
            };
            partitions.push(partition_response(index, failure.as_ref()));
        }
        let named = AlterShareGroupOffsetsResponseTopic::default().with_topic_name(topic.topic_name);
        let topic_id = found.map(|topic| topic.id).unwrap_or_default();
        topics.push((found.is_ok(), named.with_topic_id(topic_id).with_partitions(partitions)));
    }
    topics.sort_by_key(|(is_found, _)| *is_found);

    let (groups, group) = (&context.node.coordinators.share_groups, Arc::from(&**request.group_id));
    if let ShareStateStep::Initialize(step) = groups.call(&group, ShareStateRequest::Alter(start_offsets)).await? {
        let failures = groups.alter(&step).await?;
        for (_, topic) in &mut topics {
            for partition in &mut topic.partitions {
                if let Some(failure) = failures.get(&TopicIdPartition::new(topic.topic_id, partition.partition_index)) {
                    *partition = partition_response(partition.partition_index, Some(failure));
                }
            }
        }
    }
    Ok(topics.into_iter().map(|(_, topic)| topic).collect())
}

fn partition_response(index: i32, failure: Option<&StateError>) -> AlterShareGroupOffsetsResponsePartition {
    AlterShareGroupOffsetsResponsePartition::default()
        .with_partition_index(index)
        .with_error_code(failure.map_or(0, |failure| failure.error.code()))
        .with_error_message(failure.and_then(state_message))
}
