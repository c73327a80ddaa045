//! Moves the log start of a mirrored partition. The start of a tiered log is in the metadata, so this needs the node.
//!
//! Records that the source has lost are quarantined, not deleted. The mirror first records the loss in this cluster's metadata, so
//! every replica knows it before the log start moves.

use std::ops::Range;
use std::time::Duration;

use milena_metadata::integrity::{IntegrityReport, common, cover};
use milena_protocol::{LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use milena_storage::{MIRRORED_OFFSET_MAX, Reason};
use uuid::Uuid;

use crate::node::ReplicaNode;
use crate::replica::partition::{AccessError, Partition, PartitionError};
use crate::tiering::{commit_start, raise_start};

/// How long the controller may take to record a loss.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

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
        return Err(AccessError::OffsetOutOfRange.into());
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

    let TopicIdPartition { topic_id, partition: index } = partition.id();
    let lost = common(&lost_offsets(node, topic_id, index), &(partition.log_start_offset()..start));
    if !lost.is_empty() {
        partition.quarantine_mirrored(leader_epoch, lost.end, node.now(), Reason::SourceStart).await?;
    }
    partition.delete_records(start, Reason::SourceStart).await.map(drop)
}

/// A range that covers the offsets of a partition that are declared lost. It includes those that this broker has
/// stored and not reported yet.
pub fn lost_offsets(node: &ReplicaNode, topic_id: Uuid, index: i32) -> Range<Offset> {
    let host = node.replicas.host();
    let given_up = host.integrity.of(TopicIdPartition::new(topic_id, index), |it| it.given_up.clone());
    match host.newest_image().topics.partition_by_id(topic_id, index) {
        Some(registration) => cover(&registration.integrity.lost, &given_up),
        None => given_up,
    }
}

/// Asks the controller to record offsets that the source has lost. The caller repeats this until the metadata has them.
/// The record raises the leader epoch, which fences followers that do not know the loss yet.
pub async fn record_source_loss(node: &ReplicaNode, partition: &Partition, lost: Range<Offset>) {
    let Some(registration) = node.replicas.registration(partition) else { return };
    let TopicIdPartition { topic_id, partition: partition_id } = partition.id();
    let is_complete = !registration.integrity.incomplete.contains(&node.id);

    let report = IntegrityReport { topic_id, partition_id, is_complete, lost };
    _ = node.submit((0, IntegrityReport::request(node.id, node.broker_epoch, &[report])), RECORD_TIMEOUT).await;
}

fn is_tiered(node: &ReplicaNode, partition: &Partition) -> bool {
    node.replicas.host().newest_image().is_tiered(&partition.topic_partition.topic)
}
