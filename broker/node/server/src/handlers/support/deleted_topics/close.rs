//! The last step of an undelete on a leader. It ends the open transactions, and reports the log's end, as a restore does.
//!
//! That end becomes the partition's stop offset, which drops the old producers and raises the leader epoch. The step may
//! be repeated, also concurrently or by a later leader: the commit markers always precede the abort markers.

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::decide::Call;
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metadata::mirror::{ChangeMirror, Finding, MirrorChange, Parting, PartitionReport, RESTORE};
use milena_protocol::{LeaderEpoch, Offset};
use milena_replica::env::blocking;
use milena_replica::replica::partition::{AppendFailure, Partition, PartitionError};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::CONTROLLER_TIMEOUT;
use crate::node::Node;

/// How long one request waits for the followers.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum reports in one request to the controller.
const REPORTS_MAX: usize = 2_000;

/// A led partition that takes no more markers.
struct Ended {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// The end of the kept log.
    kept_end: Offset,
    end: Offset,
}

/// Opens the partitions that this broker leads. The error completes a sentence that begins with the broker.
pub(super) async fn close_led(node: &Node, topic_id: Uuid) -> Result<(), String> {
    let image = node.image();
    let Some(topic) = image.topics.by_id(topic_id).filter(|_| image.undeleting(topic_id).is_some()) else {
        return Ok(());
    };
    let led = topic.partitions.iter().filter(|(_, partition)| partition.leader == node.id).map(|(index, _)| *index);
    let closed: Vec<i32> = led.filter(|index| image.mirrors.refuses_writes(topic_id, *index).is_some()).collect();

    let mut all = Vec::new();
    for index in closed {
        let ended = Box::pin(end(node, &image, topic, index)).await;
        all.push(ended.map_err(|reason| format!("cannot open {}-{index} yet: {reason}", topic.name))?);
    }

    let (mut reports, deadline) = (Vec::new(), Instant::now() + COMMIT_TIMEOUT);
    for Ended { partition, leader_epoch, kept_end, end } in all {
        let name = &partition.topic_partition;
        if let Some(wait) = partition.until_committed(leader_epoch, end)
            && !matches!(timeout_at(deadline, wait.done()).await, Ok(Ok(())))
        {
            return Err(format!("waits until the followers of {name} have stored its records"));
        }
        let (log_start, at_ms) = (partition.log_start_offset(), node.now());
        let parting = Parting { copied_end: kept_end, log_start, at_ms, is_forced: true, ..Parting::default() };
        let finding = Finding::Ended(end, Some(parting));
        reports.push(PartitionReport { topic_id, partition_id: name.partition, leader_epoch, finding });
    }

    for some in reports.chunks(REPORTS_MAX) {
        let (broker_id, broker_epoch) = (node.id, node.broker_epoch);
        let change = MirrorChange::Report { broker_id, broker_epoch, reports: some.to_vec() };
        let call = Call::from(ChangeMirror { mirror: RESTORE.into(), change });
        let outcome = Box::pin(node.submit(call, CONTROLLER_TIMEOUT)).await;
        let outcome = outcome.map_err(|error| format!("cannot reach the controller ({error})"))?;
        if let Some((_, message)) = outcome.error {
            return Err(format!("cannot report to the controller: {message}"));
        }
    }
    Ok(())
}

async fn end(node: &Node, image: &MetadataImage, topic: &TopicImage, index: i32) -> Result<Ended, String> {
    const AGAIN: &str = "If that lasts, delete the new topic, and undelete the old one again by its --topic-id";
    let partition = node.replicas.get(topic.id, index);
    let partition = partition.map_err(|error| format!("{}. {AGAIN}", PartitionError::from(error)))?;
    let leader_epoch = partition.check_leader(-1).map_err(|error| error.to_string())?;

    let source = image.undelete_source(topic.id, index);
    let (kept_end, log_end) = (source.map_or(0, |it| it.log_end_offset), partition.reader().log_end_offset());
    if log_end < kept_end {
        return Err(format!("its log ends at offset {log_end} instead of {kept_end}. {AGAIN}"));
    }

    // The followers' kept logs go when the topic opens, so enough of them must have the records by then.
    let (in_sync, replicas) = topic.partitions.get(&index).map_or((0, 0), |it| (it.isr.len(), it.replicas.len()));
    let needed = node.min_in_sync(image, &topic.name).min(replicas);
    if in_sync < needed {
        return Err(format!("{in_sync} of its replicas have the records, and min.insync.replicas needs {needed}"));
    }

    // Only a closed partition gets the log start and the cleaner's offset of its source at a restart.
    let scanner = partition.progress().scanners.permit().await;
    blocking(scanner, || node.replicas.lower_bounds(&partition)).map_err(|error| error.to_string())?;

    let failed = |failure: AppendFailure| failure.to_string();
    let commits = source.map(|source| source.commits.as_slice()).unwrap_or_default();
    partition.commit_mirrored_transactions(leader_epoch, commits, node.now()).await.map_err(failed)?;
    let aborted = partition.abort_mirrored_transactions(leader_epoch, node.now()).await.map_err(failed)?;
    for (producer_id, _, first_offset) in aborted {
        tracing::info!(
            target: "kafka.log.LogManager",
            "The undelete of {} aborted the transaction that producer {producer_id} began at offset {first_offset}",
            partition.topic_partition
        );
    }

    let end = partition.end_mirror(leader_epoch).await.map_err(|error| error.to_string())?;
    Ok(Ended { partition, leader_epoch, kept_end, end: end.ok_or("a transaction is still open")? })
}
