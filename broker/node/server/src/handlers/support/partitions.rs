//! Finds the partitions that a request names.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_replica::replica::partition::Partition;
use uuid::Uuid;

use super::errors::code_of_refusal;
use super::permission::OnTopic;
use crate::handlers::context::Context;

/// This broker's replica of a partition, by topic name.
///
/// # Errors
/// `UnknownTopicOrPartition` if the metadata has no such partition, `NotLeaderOrFollower` if this broker has no replica of
/// it, `KafkaStorageError` if its log dir is offline.
pub(crate) fn partition_by_name(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    partition: i32,
) -> Result<Arc<Partition>, ResponseError> {
    let topic = image.topics.by_name(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    if !topic.partitions.contains_key(&partition) {
        return Err(ResponseError::UnknownTopicOrPartition);
    }
    hosted(context, topic.id, partition)
}

/// This broker's replica of a partition that the metadata has. Errors as in [`partition_by_name`].
pub(crate) fn hosted(context: &Context<'_>, topic_id: Uuid, partition: i32) -> Result<Arc<Partition>, ResponseError> {
    context.node.replicas.get(topic_id, partition).map_err(code_of_refusal)
}

/// The topic that a request names by its `id`, or by its `name` if its version has no ids.
///
/// # Errors
/// `UnknownTopicId`, or the denial of `permission`, or else `UnknownTopicOrPartition`.
pub(crate) fn allowed_topic<'a>(
    context: &Context<'_>,
    permission: OnTopic,
    image: &'a MetadataImage,
    id: Option<Uuid>,
    name: &str,
) -> Result<&'a Arc<TopicImage>, ResponseError> {
    if let Some(id) = id {
        let topic = image.topics.by_id(id).ok_or(ResponseError::UnknownTopicId)?;
        return permission.check(context, &topic.name).map(|()| topic);
    }
    permission.check(context, name)?;
    image.topics.by_name(name).ok_or(ResponseError::UnknownTopicOrPartition)
}

/// Removes the partitions of a topic that the client may not use or that do not exist. Returns their numbers and their error.
pub(crate) fn take_refused<P>(
    context: &Context<'_>,
    permission: OnTopic,
    image: &MetadataImage,
    topic: &str,
    partitions: &mut Vec<P>,
    index: impl Fn(&P) -> i32,
) -> (Vec<i32>, ResponseError) {
    let (topic, error) = match permission.check(context, topic) {
        Ok(()) => (image.topics.by_name(topic), ResponseError::UnknownTopicOrPartition),
        Err(denial) => (None, denial),
    };
    let refused = partitions
        .extract_if(.., |partition| topic.is_none_or(|topic| !topic.partitions.contains_key(&index(partition))));
    (refused.map(|partition| index(&partition)).collect(), error)
}
