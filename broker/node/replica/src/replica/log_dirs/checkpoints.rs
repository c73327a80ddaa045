//! Writes the checkpoint files of the log dirs.
//!
//! Before the broker truncates synced records, it lowers the recovery point in its checkpoint file. Otherwise a crash
//! during the truncation would look like corruption. One checkpoint covers all truncations of a Fetch response. If
//! committed records were truncated, or are missing at startup, the broker lowers the checkpointed high watermark
//! before it fetches again. If the log start offset or the first uncompacted offset decreases, the broker checkpoints
//! the new value before the next append.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_protocol::{Offset, TopicPartition};
use milena_storage::log_dir::OffsetCheckpoint;

use super::Directories;
use crate::replica::partition::Partition;

impl Directories {
    /// Writes the recovery points, high watermarks, log start offsets and first dirty offsets of one log dir. Returns
    /// whether all are on disk.
    pub fn write_checkpoints(&self, log_dir: usize, partitions: &[Arc<Partition>]) -> bool {
        let bounds = self.write_bounds(log_dir, partitions);
        let high_watermarks = self.write_high_watermarks(log_dir, partitions);
        bounds && high_watermarks
    }

    /// Returns whether the checkpoint is on disk. Call it before a shortened log gets new records. After a crash, the
    /// old high watermark would show them as committed.
    pub fn write_high_watermarks(&self, log_dir: usize, partitions: &[Arc<Partition>]) -> bool {
        let high_watermark = |partition: &Partition| Some(partition.high_watermark());
        self.write_checkpoint(log_dir, OffsetCheckpoint::HighWatermark, partitions, high_watermark)
    }

    /// Lowers the checkpointed high watermarks of the logs that were found to be shorter when they were opened.
    pub fn lower_high_watermarks(&self, partitions: &[Arc<Partition>]) {
        for log_dir in (0..self.len()).filter(|it| self.all[*it].has_shortened_log.swap(false, Ordering::Relaxed)) {
            self.write_high_watermarks(log_dir, partitions);
        }
    }

    /// Adds the compacted logs that an operator has copied here to the cleaner's checkpoint. Under another
    /// `cleanup.policy`, their offset gaps would look like corruption.
    pub fn list_copied_logs(&self, partitions: &[Arc<Partition>]) {
        for log_dir in (0..self.len()).filter(|it| self.all[*it].has_unlisted_holes.swap(false, Ordering::Relaxed)) {
            self.write_bounds(log_dir, partitions);
        }
    }

    /// The same as [`Directories::write_checkpoints`] without the high watermarks, which change all the time.
    pub fn write_bounds(&self, log_dir: usize, partitions: &[Arc<Partition>]) -> bool {
        let recovery_points = self.write_checkpoint(
            log_dir,
            OffsetCheckpoint::RecoveryPoint,
            partitions,
            Partition::recovery_point_to_checkpoint,
        );

        let log_starts = self.write_checkpoint(
            log_dir,
            OffsetCheckpoint::LogStartOffset,
            partitions,
            Partition::start_to_checkpoint,
        );
        let cleaned = self.write_checkpoint(log_dir, OffsetCheckpoint::Cleaner, partitions, |partition| {
            partition.reader().first_dirty_offset()
        });
        recovery_points && log_starts && cleaned
    }

    /// Whether the checkpoints have this partition's log start and first dirty offset, and no higher recovery point than its own.
    /// Call it under the partition's append lock. It waits for a checkpoint that is being written.
    pub fn has_bounds_of(&self, partition: &Partition) -> bool {
        let directory = &self.all[partition.log_dir()];
        let checkpointed = directory.checkpointed.lock();
        // The outer `None` means that the content of the file is unknown.
        let listed = |file| checkpointed.get(&file).map(|entries| entries.get(&partition.topic_partition).copied());
        !directory.health.is_offline()
            && listed(OffsetCheckpoint::RecoveryPoint).is_some_and(|it| it.unwrap_or(0) <= partition.recovery_point())
            && listed(OffsetCheckpoint::LogStartOffset) == Some(partition.start_to_checkpoint())
            && listed(OffsetCheckpoint::Cleaner) == Some(partition.reader().first_dirty_offset())
    }

    /// Writes one checkpoint file of one log dir. Returns whether it is on disk.
    pub fn write_checkpoint(
        &self,
        log_dir: usize,
        checkpoint: OffsetCheckpoint,
        partitions: &[Arc<Partition>],
        offset: impl Fn(&Partition) -> Option<Offset>,
    ) -> bool {
        if self.all[log_dir].health.is_offline() {
            return false;
        }
        // Held until the file is written: two writers would use the same temporary file, and the later entries must win.
        let mut checkpointed = self.all[log_dir].checkpointed.lock();
        let arriving = self.arriving.lock().clone();
        // Some partitions in the caller's list may have been removed since.
        let is_listed = |partition: &&Arc<Partition>| {
            let is_in_log_dir =
                partition.log_dir() == log_dir || arriving.get(&partition.topic_partition) == Some(&log_dir);
            is_in_log_dir && !partition.is_removed.load(Ordering::Acquire)
        };
        let mut entries: BTreeMap<TopicPartition, Offset> = partitions
            .iter()
            .filter(is_listed)
            .filter_map(|partition| Some((partition.topic_partition.clone(), offset(partition)?)))
            .collect();
        for unopened in &*self.all[log_dir].unopened.lock() {
            let kept = self.with(log_dir, |dir| dir.checkpointed(checkpoint, unopened)).flatten();
            entries.extend(kept.map(|offset| (unopened.clone(), offset)));
        }
        if checkpointed.get(&checkpoint) == Some(&entries) {
            return true;
        }

        checkpointed.remove(&checkpoint);
        let written = self.with(log_dir, |dir| dir.write_checkpoint(checkpoint, &entries));
        if let Some(Ok(())) = written {
            checkpointed.insert(checkpoint, entries);
        }
        if let Some(Err(error)) = &written {
            if error.is_full() {
                // The old checkpoint stays in place, and the next round tries again.
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "Cannot write a checkpoint because the disk is full. The broker will retry: {error}"
                );
            } else {
                self.fail(log_dir, error);
            }
        }
        matches!(written, Some(Ok(())))
    }
}
