//! Moves the log start of a mirrored partition. The start of a tiered log is in the metadata, so this needs the node.

use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::{MIRRORED_OFFSET_MAX, Reason};

use crate::node::ReplicaNode;
use crate::replica::partition::{Partition, PartitionError, Refusal};
use crate::tiering::{commit_start, raise_start};

/// Lets a log without records start and end at `base_offset`: the source's log start, or the first offset of the batch that holds
/// it. A compressed message of format 0 or 1 names only its last offset. Cancel-safe; a tiered log waits for the controller.
///
/// # Errors
/// `OffsetOutOfRange` if the log has records, or the offset is impossible; `NotLeader`, `NotCopying`, and those of the disk.
pub async fn start_mirror_at(
    node: &ReplicaNode,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    base_offset: Offset,
    now: Timestamp,
) -> Result<(), PartitionError> {
    partition.check_mirror_is_empty(leader_epoch)?;
    if !(0..=MIRRORED_OFFSET_MAX).contains(&base_offset) {
        return Err(Refusal::OffsetOutOfRange.into());
    }

    // The tier comes first. A log that starts after its tier looks as if it had lost segments.
    if base_offset > 0 && is_tiered(node, partition) {
        Box::pin(commit_start(node, partition, leader_epoch, (base_offset, leader_epoch))).await?;
    }
    partition.move_empty_mirror(leader_epoch, base_offset, now, || node.replicas.write_bounds(partition)).await
}

/// Raises the log start to that of the source, but not above the high watermark. Takes no lock if there is nothing to do.
/// Cancel-safe; a tiered log waits for the controller.
///
/// # Errors
/// `NotLeader`, `NotCopying`, and those of the disk.
pub async fn follow_source_start(
    node: &ReplicaNode,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    start: Offset,
) -> Result<(), PartitionError> {
    let start = start.min(partition.high_watermark());
    if start <= partition.log_start_offset() {
        return Ok(());
    }
    partition.check_copying(leader_epoch)?;

    if is_tiered(node, partition) {
        let start = (start, partition.epoch_at(start));
        return Box::pin(raise_start(node, partition, leader_epoch, start, Reason::SourceStart)).await;
    }
    partition.delete_records(start, Reason::SourceStart).await.map(drop)
}

fn is_tiered(node: &ReplicaNode, partition: &Partition) -> bool {
    node.replicas.host().newest_image().is_tiered(&partition.topic_partition.topic)
}
