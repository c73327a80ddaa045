//! Periodic work on the logs: retention, due deletions, checkpoints, syncs by `flush.ms`, and the expiry of producers.
//!
//! One task checks every second what is due, and the work runs on a blocking thread for each log dir. When an append
//! finds the disk full, retention runs at once, and deleted files are removed without their delay. The same holds
//! at every step for a tiered topic that is being restored, because it may be larger than the disk. `cleaner` compacts
//! logs on its own threads, `moves` moves partitions to other log dirs, and `kept` looks after deleted topics.

pub(crate) mod cleaner;
mod kept;
mod moves;
pub mod reports;
mod single_replicas;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_metadata::image::MetadataImage;
use milena_storage::Log;
use milena_storage::disk::Disk;
use milena_storage::env::TimeBounds;
use milena_storage::error::StorageError;
use milena_storage::log_dir::OffsetCheckpoint;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;
use crate::replica::partition::Partition;

const STEP: Duration = Duration::from_secs(1);
/// How far a producer's clock may be ahead without a warning.
const CLOCK_ERROR_MS_MAX: i64 = 60_000;
/// How often freed memory is given back to the system.
const RELEASE_MEMORY_MS: i64 = 30_000;

/// The schedule of a periodic task. Pure, so that its times can be tested.
#[derive(Debug, Clone, Copy)]
struct PeriodicTask {
    interval_ms: i64,
    due_at: i64,
}

impl PeriodicTask {
    fn after(now_ms: i64, delay_ms: i64, interval_ms: i64) -> Self {
        Self { interval_ms, due_at: now_ms.saturating_add(delay_ms) }
    }

    /// Returns whether the task is due. If so, also schedules its next run.
    fn take(&mut self, now_ms: i64) -> bool {
        let due = now_ms >= self.due_at;
        if due {
            self.due_at = now_ms.saturating_add(self.interval_ms);
        }
        due
    }
}

/// Runs until `stop` turns true. Owned by `Broker`.
pub async fn run(node: Arc<ReplicaNode>, disk: Arc<dyn Disk>, mut stop: watch::Receiver<bool>) {
    let settings = Arc::clone(&node.settings());
    let started = node.clock.monotonic().as_millis() as i64;
    let initial = settings.log_initial_task_delay_ms;
    let every = |interval_ms: i64| PeriodicTask::after(started, interval_ms, interval_ms);
    let mut retention = PeriodicTask::after(started, initial, settings.log_retention_check_interval_ms);
    let mut recovery_points = every(i64::from(settings.log_flush_offset_checkpoint_interval_ms));
    let mut log_starts = every(i64::from(settings.log_flush_start_offset_checkpoint_interval_ms));
    let mut high_watermarks = every(settings.replica_high_watermark_checkpoint_interval_ms);
    let mut producers = every(i64::from(settings.producer_id_expiration_check_interval_ms));
    let mut memory = every(RELEASE_MEMORY_MS);
    let mut frees_space = false;
    let mut single_replicas = single_replicas::SingleReplicas::default();
    let mut steps: Vec<Steps> = node.replicas.directories().iter().map(|_| Steps::default()).collect();
    let cleaner = tokio::spawn(cleaner::run(Arc::clone(&node), stop.clone()));
    let moves = tokio::spawn(moves::run(Arc::clone(&node), stop.clone()));
    let kept = tokio::spawn(kept::run(Arc::clone(&node), stop.clone()));
    loop {
        frees_space = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            () = tokio::time::sleep(STEP) => false,
            // Every append that finds the disk full sends this signal. One extra round per step is enough.
            () = node.replicas.directories().space_needed(), if !frees_space => true,
        };
        // A step of the wall clock is noticed, and begins to age, only when the clock is read.
        node.clock.bounds();
        let now_ms = node.clock.monotonic().as_millis() as i64;
        let due = Due {
            flushes: node.replicas.host().flushes_by_time.load(Ordering::Relaxed),
            cuts: node.replicas.host().has_pending_truncations.swap(false, Ordering::AcqRel),
            retention: retention.take(now_ms) || frees_space,
            restores: node.remote.is_some() && has_tiered_restores(&node.image()),
            recovery_points: recovery_points.take(now_ms),
            log_starts: log_starts.take(now_ms),
            high_watermarks: high_watermarks.take(now_ms),
            producers: producers.take(now_ms),
        };
        single_replicas.check(&node.image());
        if memory.take(now_ms) {
            // Only a panic makes it fail.
            let _ = env::spawn_blocking(FewTasks::OfNode, milena_system::release_freed_memory).await;
        }
        for (log_dir, steps) in steps.iter_mut().enumerate() {
            // An idle log dir costs nothing, however many partitions it has.
            let high_watermarks =
                due.high_watermarks && node.replicas.directories().get(log_dir).take_high_watermarks_dirty();
            let due = Due { high_watermarks, ..due };
            if due != Due::default() || steps.owed != Due::default() || node.replicas.has_deletions() {
                let (node, disk) = (Arc::clone(&node), Arc::clone(&disk));
                steps.take(due, move |due| due.execute(&node, &*disk, log_dir));
            }
        }
    }
    // The logs are closed when this ends.
    for running in steps.into_iter().filter_map(|steps| steps.running) {
        let _ = running.await;
    }
    let _ = cleaner.await;
    let _ = moves.await;
    let _ = kept.await;
}

/// Runs the steps of one log dir, one at a time. A disk that hangs delays only its own steps.
#[derive(Debug, Default)]
struct Steps {
    running: Option<JoinHandle<()>>,
    /// The work that became due while a step was running.
    owed: Due,
}

impl Steps {
    fn take(&mut self, due: Due, execute: impl FnOnce(Due) + Send + 'static) {
        let owed = std::mem::take(&mut self.owed);
        let due = Due {
            flushes: due.flushes,
            cuts: due.cuts || owed.cuts,
            retention: due.retention || owed.retention,
            restores: due.restores,
            recovery_points: due.recovery_points || owed.recovery_points,
            log_starts: due.log_starts || owed.log_starts,
            high_watermarks: due.high_watermarks || owed.high_watermarks,
            producers: due.producers || owed.producers,
        };
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            self.owed = due;
            return;
        }

        self.running = Some(tokio::spawn(async move {
            if env::spawn_blocking(FewTasks::OfNode, move || execute(due)).await.is_err() {
                tracing::error!(
                    target: "kafka.server.KafkaScheduler",
                    "A log maintenance task (such as retention or a checkpoint) did not finish. Restart the node if \
                     this repeats"
                );
            }
        }));
    }
}

/// What a step has to do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Due {
    flushes: bool,
    cuts: bool,
    retention: bool,
    /// Retention for the tiered topics that are being restored.
    restores: bool,
    recovery_points: bool,
    log_starts: bool,
    high_watermarks: bool,
    producers: bool,
}

impl Due {
    fn execute(self, node: &ReplicaNode, disk: &dyn Disk, log_dir: usize) {
        let (now, partitions) = (node.now(), &if self == Self::default() { Vec::new() } else { node.replicas.all() });
        for partition in partitions.iter().filter(|partition| partition.log_dir() == log_dir && !partition.is_offline())
        {
            partition.sync_if_older_than_flush_ms(now);
            if self.cuts
                && let Err(error) = partition.truncate_to_lead(now, || node.replicas.write_bounds(partition))
            {
                let name = &partition.topic_partition;
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "This broker cannot lead {name} yet. It must first truncate the uncommitted records that were \
                     copied from the source cluster before mirroring stopped. That failed, and the broker will retry: \
                     {error}"
                );
            }
            if self.retention {
                read_ages(partition, node.clock.bounds());
                retain(node, partition);
            } else if self.restores && is_tiered_restore(&node.image(), partition.topic_id) {
                retain(node, partition);
            }
            if self.producers {
                partition.with_log_blocking(|log| log.expire_producers(node.clock.bounds().earliest));
            }
        }
        let directories = node.replicas.directories();
        for deletion in node.replicas.due_deletions(log_dir, node.clock.monotonic()) {
            if let Err(error) = deletion.execute(disk) {
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "Cannot remove deleted log files from the disk: {error}. Check the owner of the files, and restart \
                     the broker"
                );
                if error.is_device_failure() {
                    directories.fail(log_dir, &error);
                }
            }
        }
        if self.recovery_points {
            let recovery_point = Partition::recovery_point_to_checkpoint;
            directories.write_checkpoint(log_dir, OffsetCheckpoint::RecoveryPoint, partitions, recovery_point);
        }
        if self.high_watermarks && !directories.write_high_watermarks(log_dir, partitions) {
            directories.get(log_dir).mark_high_watermarks_dirty();
        }
        if self.log_starts {
            directories.write_checkpoint(
                log_dir,
                OffsetCheckpoint::LogStartOffset,
                partitions,
                Partition::start_to_checkpoint,
            );
        }
    }
}

fn has_tiered_restores(image: &MetadataImage) -> bool {
    image.mirrors.unstopped_topics().any(|(topic_id, _)| is_tiered_restore(image, topic_id))
}

fn is_tiered_restore(image: &MetadataImage, topic_id: Uuid) -> bool {
    image.mirrors.is_restoring(topic_id) && image.topics.by_id(topic_id).is_some_and(|it| image.is_tiered(&it.name))
}

/// Reads the segment timestamps that retention needs, without the append lock.
fn read_ages(partition: &Partition, now: TimeBounds) {
    let config = partition.config();
    if !config.cleanup_policy.delete || config.retention_ms < 0 {
        return;
    }
    // After an error here, retention gets the same error and reports it.
    let kept = partition.reader().first_unexpired_timestamp(now.earliest.saturating_sub(config.retention_ms));
    if kept.is_ok_and(|kept| kept > Some(now.latest.saturating_add(CLOCK_ERROR_MS_MAX))) {
        tracing::warn!(
            target: "kafka.log.UnifiedLog",
            "[UnifiedLog partition={}] The oldest remaining segment has a timestamp in the future, so retention.ms \
             deletes neither this segment nor later ones. Check the clocks of the producers, and set \
             message.timestamp.after.max.ms. To free the disk space, use milena delete-records",
            partition.topic_partition
        );
    }
}

pub(crate) fn retain(node: &ReplicaNode, partition: &Partition) {
    if node.remote.is_none() && partition.config().remote_storage_enable {
        tracing::warn!(
            target: "kafka.log.UnifiedLog",
            "[UnifiedLog partition={}] The topic uses tiered storage, but this broker has no remote storage \
             configured. While this broker is the leader, it deletes no records of the partition. Configure remote \
             storage and restart the broker",
            partition.topic_partition
        );
    }
    let high_watermark = partition.high_watermark();
    let now = node.clock.bounds().earliest;
    let begin = |log: &mut Log| {
        partition.apply_local_retention(log, now)?;
        if partition.awaits_objects() { Ok(None) } else { log.begin_retention(now, high_watermark) }
    };
    let log_dir = partition.log_dir();
    let removed = partition.with_log_blocking(begin).and_then(|expiry| {
        let Some(expiry) = expiry else { return Ok(None) };
        partition.notify_log_start();
        partition.remove_expired(expiry).map(Some)
    });
    match removed {
        Ok(Some(mut deletion)) => {
            tracing::info!(
                target: "kafka.log.UnifiedLog",
                "[UnifiedLog partition={}] Deleting segments below offset {} due to log retention",
                partition.topic_partition, partition.reader().log_start_offset()
            );
            // The delay protects the reads of consumers, and such a topic serves none.
            if is_tiered_restore(&node.image(), partition.topic_id) {
                deletion.delay_ms = 0;
            }
            node.replicas.schedule_deletion(log_dir, deletion);
        }
        // The topic was deleted meanwhile, or an earlier line has reported why the log is offline.
        Ok(None) | Err(StorageError::Offline | StorageError::Broken(_)) => {}
        Err(error) => {
            tracing::error!(
                target: "kafka.log.LogManager",
                "Cannot apply retention to {}: {error}. Check the disk and the owner of the files",
                partition.topic_partition
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duty_comes_after_its_delay_and_then_at_its_interval() {
        let mut duty = PeriodicTask::after(100, 30, 5);
        let times: Vec<i64> = (100..145).filter(|now| duty.take(*now)).collect();
        assert_eq!(times, [130, 135, 140]);
    }

    #[test]
    fn an_interval_of_for_ever_never_comes() {
        let mut duty = PeriodicTask::after(100, i64::MAX, i64::MAX);
        assert!(!duty.take(i64::MAX - 1));
    }
}
