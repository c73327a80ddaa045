//! DeleteRecords (key 21): advances the log start offset. The segment files are deleted later.
//!
//! Versions 0-2 (v2 flexible). -1 means the high watermark. The response waits until no replica on a live broker has
//! the records. A partition that is named twice counts once, with its last offset. A mirrored partition rejects the
//! request until it is stopped. Source: `ReplicaManager.deleteRecords`, `DelayedDeleteRecords`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use milena_metadata::image::MetadataImage;
use tokio::time::{Instant, timeout_at};

use super::context::Context;
use super::support::errors::code_of;
use super::support::partitions::partition_by_name;
use super::support::permission::OnTopic;
use milena_metadata::decide::is_internal;
use milena_replica::replica::partition::{AccessError, Partition, PartitionError};
use milena_storage::Reason;

/// Even a request without a timeout waits this long for the controller.
const COMMIT_WAIT_MIN: Duration = Duration::from_secs(1);

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: DeleteRecordsRequest,
    permission: OnTopic,
) -> DeleteRecordsResponse {
    keep_last_of_each(&mut request);
    let image = context.node.image();
    let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let mut deleted = Vec::new();
    for topic in &request.topics {
        let allowed = permission.check(context, &topic.name);
        for requested in &topic.partitions {
            deleted.push(match allowed {
                Ok(()) => {
                    delete(context, &image, &topic.name, (requested.partition_index, requested.offset), deadline).await
                }
                Err(error) => Err(error),
            });
        }
    }
    let mut deleted = deleted.into_iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut results = Vec::with_capacity(topic.partitions.len());
        for (requested, deleted) in topic.partitions.iter().zip(&mut deleted) {
            let result = DeleteRecordsPartitionResult::default().with_partition_index(requested.partition_index);
            let outcome = match deleted {
                Ok((partition, start)) => until_deleted_everywhere(&partition, start, deadline).await,
                Err(error) => Err(error),
            };
            results.push(match outcome {
                Ok(low_watermark) => result.with_low_watermark(low_watermark),
                Err(error) => result.with_low_watermark(-1).with_error_code(error.code()),
            });
        }
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(results));
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

/// Keeps only the last entry of each partition.
fn keep_last_of_each(request: &mut DeleteRecordsRequest) {
    let mut named: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics.iter_mut().rev() {
        let named = named.entry(topic.name.clone()).or_default();
        topic.partitions.reverse();
        topic.partitions.retain(|requested| named.insert(requested.partition_index));
        topic.partitions.reverse();
    }
}

async fn until_deleted_everywhere(partition: &Partition, start: i64, deadline: Instant) -> Result<i64, ResponseError> {
    let outcome = timeout_at(deadline, partition.low_watermark_from(start)).await;
    let low_watermark = outcome.map_err(|_| ResponseError::RequestTimedOut)?.map_err(|error| code_of(&error))?;
    Ok(partition.tier().map_or(low_watermark, |tier| tier.start))
}

/// Deletes the records on this broker. Returns the partition and its new log start offset.
async fn delete(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    (index, offset): (i32, i64),
    deadline: Instant,
) -> Result<(Arc<Partition>, i64), ResponseError> {
    let partition = partition_by_name(context, image, topic, index)?;
    if is_internal(topic) {
        return Err(ResponseError::InvalidTopicException);
    }
    let policy = context.node.log_config(image, topic).cleanup_policy;
    if (policy.compact && !policy.delete) || partition.check_writable().is_err() || context.node.protects_topic(topic) {
        return Err(ResponseError::PolicyViolation);
    }
    let start = if image.is_tiered(topic) {
        let deletion =
            timeout_at(deadline.max(Instant::now() + COMMIT_WAIT_MIN), delete_tiered(context, &partition, offset));
        deletion.await.map_err(|_| ResponseError::RequestTimedOut)?
    } else {
        partition.delete_records(offset, Reason::DeleteRecords).await
    };
    Ok((partition, start.map_err(|error| code_of(&error))?))
}

/// The metadata stores the log start offset of a tiered partition, so the controller commits it first.
async fn delete_tiered(context: &Context<'_>, partition: &Partition, offset: i64) -> Result<i64, PartitionError> {
    let (leader_epoch, high_watermark) = (partition.check_leader(-1)?, partition.high_watermark());
    let offset = if offset == -1 { high_watermark } else { offset };
    if !(0..=high_watermark).contains(&offset) {
        return Err(AccessError::OffsetOutOfRange.into());
    }
    let start = offset.max(partition.log_start_offset());
    milena_replica::tiering::raise_start(
        context.node,
        partition,
        leader_epoch,
        (start, partition.epoch_at(start)),
        Reason::DeleteRecords,
    )
    .await?;
    Ok(start)
}
