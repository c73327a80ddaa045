//! ListOffsets v0: the base offsets of the segments that were last modified before a time, and the log end offset.
//!
//! Consumers of Kafka 0.8 and 0.9 request one offset to find the bounds of a log: timestamp -1 for the end, and -2 for
//! the start. The times are those of the files, not of records. A consumer (replica id -1) sees nothing above the high
//! watermark. A partition that is named twice is returned twice. Source: `KafkaApis.handleListOffsetRequestV0`,
//! `UnifiedLog.legacyFetchOffsetsBefore`, `Partition.legacyFetchOffsetsForTimestamp` of Kafka 3.9.

use std::convert::Infallible;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataImage;
use milena_protocol::legacy::list_offsets::{self, RequestPartition, ResponsePartition, ResponseTopic};
use milena_replica::replica::partition::{Partition, PartitionError};

use super::{
    Access, CONSUMER, Context, EARLIEST, LATEST, MaybeStale, OnCluster, OnTopic, Reply, check_role, check_visible,
    code_of, encode_with, partition_by_name,
};

/// Maximum offsets in one response. A request entry of 16 bytes may ask for one offset per segment, and a MiB holds 65
/// thousand entries. Entries beyond this limit are rejected.
const OFFSETS_MAX: usize = 1 << 20;
/// Skips the check of the leader epoch.
const ANY_EPOCH: i32 = -1;

pub(super) async fn handle(
    context: &Context<'_>,
    body: BytesMut,
    describe: OnTopic,
    cluster_action: OnCluster,
) -> Reply {
    let request = match list_offsets::decode_request(&mut body.freeze()) {
        Ok(request) => request,
        Err(error) => return Reply::Close(error.to_string()),
    };
    let access = Access::of(context, request.replica_id, describe, cluster_action);

    let entries = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |requested| (&*topic.name, requested.index, requested.timestamp))
    });
    let maybe_stale = MaybeStale::among(context, request.replica_id, entries.collect()).await;

    let image = context.node.image();
    let mut left = OFFSETS_MAX;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let allowed =
                if left == 0 { Err(ResponseError::UnknownServerError) } else { access.check(context, &topic.name) };
            let found = match allowed {
                Ok(()) => find(context, &image, &topic.name, *requested, request.replica_id, &maybe_stale).await,
                Err(error) => Err(error),
            };
            left = left.saturating_sub(found.as_ref().map_or(0, Vec::len));
            let error_code = found.as_ref().err().map_or(0, ResponseError::code);
            partitions.push(ResponsePartition {
                index: requested.index,
                error_code,
                old_style_offsets: found.unwrap_or_default(),
            });
        }
        topics.push(ResponseTopic { name: topic.name.clone(), partitions });
    }

    let outcome = topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect();
    encode_with(context.head(), 64, outcome, |frame| {
        list_offsets::encode_response(frame, &topics);
        Ok::<(), Infallible>(())
    })
}

async fn find(
    context: &Context<'_>,
    image: &MetadataImage,
    topic: &str,
    requested: RequestPartition,
    replica_id: i32,
    maybe_stale: &MaybeStale,
) -> Result<Vec<i64>, ResponseError> {
    if requested.timestamp < EARLIEST {
        return Err(ResponseError::UnsupportedVersion);
    }
    let partition = partition_by_name(context, image, topic, requested.index)?;
    check_role(&partition, ANY_EPOCH, replica_id)?;
    check_visible(&partition, context.version, replica_id)?;
    maybe_stale.check(&partition, requested.timestamp)?;

    // Kafka fails with this error if the count is negative.
    let count_max = usize::try_from(requested.max_num_offsets).map_err(|_| ResponseError::UnknownServerError)?;
    let offsets = look_up(&partition, requested.timestamp, count_max, context.node.now())
        .await
        .map_err(|error| code_of(&error))?;
    Ok(if replica_id == CONSUMER { visible(offsets, partition.high_watermark()) } else { offsets })
}

async fn look_up(
    partition: &Partition,
    timestamp: i64,
    count_max: usize,
    now: i64,
) -> Result<Vec<i64>, PartitionError> {
    let offsets = match timestamp {
        EARLIEST => vec![partition.log_start_offset(); count_max.min(1)],
        LATEST => partition.read(|reader| reader.segment_offsets_before(None, count_max, now))?,
        // The modification times of the files are read from the disk.
        timestamp => partition.search(|reader| reader.segment_offsets_before(Some(timestamp), count_max, now)).await?,
    };
    Ok(offsets)
}

/// Replaces all offsets above the high watermark by the high watermark, because consumers must not see them.
fn visible(mut offsets: Vec<i64>, high_watermark: i64) -> Vec<i64> {
    let hidden = offsets.iter().take_while(|offset| **offset > high_watermark).count();
    if hidden > 0 {
        offsets.splice(..hidden, [high_watermark]);
    }
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_see_the_high_watermark_instead_of_what_lies_above_it() {
        assert_eq!(visible(vec![20, 18, 16, 0], 17), [17, 16, 0]);
        assert_eq!(visible(vec![20, 18], 5), [5]);
        assert_eq!(visible(vec![20, 18, 0], 20), [20, 18, 0]);
        assert!(visible(Vec::new(), 20).is_empty());
    }
}
