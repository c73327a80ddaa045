//! Fetch v0-3: down-converts batches to message sets of magic 0 (v0-1) or 1 (v2-3).
//!
//! These consumers read up to the high watermark, and receive neither headers nor control batches. v0-2 have only a
//! limit for each partition. The response respects it, except that it always has at least one message. (Kafka 3.9 sends
//! nothing in that case, and the consumer waits forever.)
//!
//! A response holds at most [`RESPONSE_BYTES_MAX`], unless its first batch alone is larger. Partitions beyond that
//! limit are returned empty. Clients of v3 move the served partitions to the end of their next request. Older clients
//! do not, so the conversion begins with a different partition in each of their requests. zstd gets
//! UNSUPPORTED_COMPRESSION_TYPE (KIP-110).

use std::sync::Arc;

use milena_metadata::image::MetadataImage;
use milena_protocol::file_range::Chunk;
use milena_protocol::legacy::message_set::Magic;
use milena_protocol::legacy::message_set_down::DownConvertError;
use milena_replica::fetch::convert::{ConvertError, RESPONSE_BYTES_MAX, first_messages};
use milena_replica::fetch::read::{Failure, PartitionRead, Read};
use milena_replica::fetch::slots::{Slots, Wanted};
use milena_replica::replica::partition::{LocalRange, Partition};
use milena_storage::CompressionType;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::{Context, ResponseError, code_of};

/// First version with a limit for the whole response. Its clients rotate the order of their partitions.
const MAX_BYTES: i16 = 3;

/// The format that a version's consumers understand; `None` for batches.
pub(super) fn magic(version: i16) -> Option<Magic> {
    match version {
        ..=1 => Some(Magic::V0),
        2..=3 => Some(Magic::V1),
        _ => None,
    }
}

/// Returns the partitions with their message sets, and a permit that the caller must hold until the response is built.
pub(super) async fn read<'a>(
    context: &Context<'a>,
    read: &Read<'_>,
    slots: &mut Slots,
    max_bytes: i32,
    magic: Magic,
) -> (Vec<PartitionRead>, Option<SemaphorePermit<'a>>) {
    loop {
        let mut partitions = read.planned(slots).await;
        let found_bytes = partitions.iter().any(|entry| entry.planned_bytes() > 0);
        let account = context.connection.account.as_deref();
        let permit =
            if found_bytes { context.node.fetch_conversions.response_permit(account).await.ok() } else { None };
        convert(context, read, max_bytes, magic, &mut partitions).await;

        let has_timed_out = read.wait.deadline.is_none_or(|deadline| Instant::now() >= deadline);
        if !found_bytes || has_timed_out || partitions.iter().any(|entry| entry.records.is_some() || entry.has_news()) {
            return (partitions, permit);
        }

        drop(permit);
        // The remaining batches yield no messages for these consumers. After an immediate response they would fetch
        // again at once.
        read.more(slots).await;
    }
}

async fn convert(
    context: &Context<'_>,
    read: &Read<'_>,
    max_bytes: i32,
    magic: Magic,
    partitions: &mut [PartitionRead],
) {
    let first = if context.version < MAX_BYTES { context.correlation_id.unsigned_abs() as usize } else { 0 };
    let image = context.node.image();
    let count = partitions.len();
    let mut left = RESPONSE_BYTES_MAX.min(max_bytes.max(0) as usize);
    let mut is_first = true;

    for position in (0..count).map(|position| (first + position) % count) {
        let entry = &mut partitions[position];
        let (Ok(fetched), Some(partition)) = (&mut entry.outcome, &entry.partition) else { continue };
        if stores_zstd(context, &image, &partition.topic_partition.topic) {
            entry.outcome = Err(Failure::Conversion(DownConvertError::Zstd.into()));
            continue;
        }

        let Some(mut local) = fetched.found.take_local() else { continue };
        if !is_first {
            if left == 0 {
                continue;
            }
            local.range.len = local.range.len.min(left);
        }

        match convert_partition(context, read, partition, local, &entry.wanted, magic).await {
            Ok(chunk) => {
                left = left.saturating_sub(chunk.len());
                is_first &= chunk.is_empty();
                entry.records = Some(chunk).filter(|chunk| !chunk.is_empty());
            }
            Err(error) => entry.outcome = Err(Failure::Conversion(error)),
        }
    }
}

async fn convert_partition(
    context: &Context<'_>,
    read: &Read<'_>,
    partition: &Arc<Partition>,
    local: LocalRange,
    wanted: &Wanted,
    magic: Magic,
) -> Result<Chunk, ConvertError> {
    let spec = read.spec(wanted.position, context.node.now());
    let converted = context.node.fetch_conversions.convert(partition, local, spec, magic).await;
    let message_set = converted.inspect_err(|error| {
        tracing::debug!(
            target: "kafka.server.KafkaApis",
            "{} is not converted from offset {} on: {error}", partition.topic_partition, wanted.position.fetch_offset
        );
    })?;

    let is_limited = context.version < MAX_BYTES;
    let max_bytes = wanted.position.max_bytes;
    Ok(Chunk::Bytes(if is_limited { first_messages(message_set, max_bytes as usize) } else { message_set }))
}

pub(super) fn code_of_conversion(error: &ConvertError) -> ResponseError {
    match error {
        ConvertError::Partition(error) => code_of(error),
        ConvertError::Batch(DownConvertError::Zstd) => ResponseError::UnsupportedCompressionType,
        ConvertError::Batch(DownConvertError::TooLarge { .. }) => ResponseError::MessageTooLarge,
        ConvertError::Batch(
            DownConvertError::Batch(_)
            | DownConvertError::UnknownCodec { .. }
            | DownConvertError::Records(_)
            | DownConvertError::Message(_)
            | DownConvertError::Compression(_),
        )
        | ConvertError::Ended => ResponseError::UnknownServerError,
    }
}

/// As in Kafka, a topic with `compression.type=zstd` fails without a check of its batches.
fn stores_zstd(context: &Context<'_>, image: &MetadataImage, topic: &str) -> bool {
    context.node.log_config(image, topic).compression_type == CompressionType::Zstd
}
