//! Syncs and truncates a partition's log, and handles the result of a sync.
//!
//! A worker of the committer runs the sync. It holds the append lock before and after the IO, but not during it.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_integrity::Integrity;
use milena_metadata::PartitionRegistration;
use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_metadata::integrity::common;
use milena_protocol::{Offset, Timestamp};
use milena_storage::error::DiskError;
use milena_storage::{
    Expiry, ExpiryStep, Log, LogConfig, MirrorPhase, Reason, ScheduledDeletion, StorageError, Synced,
};

use super::Partition;
use crate::replica::host::Host;
use crate::replica::log_dirs::committer::{Commit, Need};

/// How long a sync waits before it retries when no file descriptor is available.
const DESCRIPTOR_WAIT: Duration = Duration::from_millis(100);

/// Maintenance visits the partitions every second only if one of them has a `flush.ms`.
pub(super) fn note_config(host: &Host, config: &LogConfig) {
    if config.flush_ms != i64::MAX {
        host.flushes_by_time.store(true, Ordering::Relaxed);
    }
}

/// Whether a sync could not open a file or a directory, for lack of descriptors or space.
fn is_unopened(error: &DiskError) -> bool {
    error.is_out_of_descriptors() || (error.operation == "open" && error.is_full())
}

impl Partition {
    pub(crate) fn request_commit(&self, need: Need) {
        let this: Weak<dyn Commit> = self.weak();
        self.directory().committer.request(&this, need);
    }

    /// Call it when the log has grown or rolled.
    pub(super) fn request_write_back(&self, log: &Log) {
        if log.needs_write_back() {
            self.request_commit(Need::WriteBack);
        }
    }

    /// Removes the segments that retention has expired. It holds the append lock for the renames, but not for the
    /// syncs. Blocks.
    pub(crate) fn remove_expired(&self, mut expiry: Expiry) -> Result<ScheduledDeletion, StorageError> {
        loop {
            let write = self.progress().begin_write();
            let synced = expiry.sync();
            drop(write);
            match self.with_log_blocking(|log| log.remove_expired(synced))? {
                ExpiryStep::Next(next) => expiry = next,
                ExpiryStep::Done(deletion) => return Ok(deletion),
            }
        }
    }

    /// Whether the replica has synced before each acknowledgement, also before the last crash.
    pub fn is_marked_synced(&self) -> bool {
        self.is_marked_synced.load(Ordering::Relaxed)
    }

    /// Requests a sync if the synced marker is needed. A sync writes the marker, and an idle partition would never
    /// sync.
    pub(super) fn request_synced_mark(&self, log: &Log) {
        if self.needs_synced_mark(log) {
            self.request_commit(Need::Sync);
        }
    }

    /// A joined broker writes no marker: Kafka's controller has no use for it, and a Kafka broker would not remove it.
    fn needs_synced_mark(&self, log: &Log) -> bool {
        if !log.lacks_synced_mark() {
            return false;
        }
        let image = self.host.newest_image();
        let registration = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition);
        !image.is_joined()
            && registration.is_some_and(|it| it.replicas.len() > 1 && it.has_leader() && it.isr.contains(&self.host.id))
    }

    /// Whether the log is older than an election that may have passed it over. Its checkpointed high watermark does not show how much
    /// of it was acknowledged.
    pub(super) fn has_missed_election(&self, log: &Log) -> bool {
        let has_records = log.log_start_offset() < log.log_end_offset();
        has_records && self.registration().is_some_and(|it| log.position().last_epoch < it.partial_election_epoch)
    }

    /// Truncates the log to `offset`, or to the start of the batch that holds it.
    ///
    /// `write_checkpoints` is called whenever a checkpointed offset decreases. For [`Partition::recovery_point`] the
    /// call comes before the truncation, and an error stops the truncation: the next startup refuses a log that is
    /// shorter than its checkpoint says.
    pub fn truncate_to(
        &self,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.with_log_blocking(|log| self.truncate(log, offset, now, write_checkpoints))
    }

    pub(super) fn truncate(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let end = log.log_end_offset();
        // The leader of a mirror moves an empty log to the source's start without its followers.
        let is_empty_mirror = log.config().mirror == MirrorPhase::Copying && log.log_start_offset() == end;
        // Normal replication truncates only uncommitted records. Committed records are truncated after an unclean election or a disk
        // failure, and are quarantined.
        let is_uncommitted = offset >= self.high_watermark()
            && !self.host.integrity.of(self.id(), Integrity::has_outdated_high_watermark)
            && !self.has_missed_election(log);
        if offset >= end || is_empty_mirror || is_uncommitted {
            return self.cut(log, offset, write_checkpoints, |log| {
                log.truncate_to(offset, now, Reason::Replication).map(drop)
            });
        }

        self.truncate_and_quarantine(log, offset, now, write_checkpoints)
    }

    fn truncate_and_quarantine(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let end = log.log_end_offset();
        self.cut(log, offset, write_checkpoints, |log| {
            log.truncate_and_quarantine(offset, now, Reason::Replication).map(drop)
        })?;
        self.note_quarantined(offset..end);
        Ok(())
    }

    fn note_quarantined(&self, offsets: Range<Offset>) {
        self.directory().note_quarantined();
        tracing::warn!(
            target: "kafka.log.LogManager",
            "The leader of {} does not have the offsets {} to {}, which may have been acknowledged to producers. This \
             follower has removed them from its log. These records are quarantined in {}: run \"milena storage \
             aside\" to list them",
            self.topic_partition, offsets.start, offsets.end - 1, self.directory().path.display()
        );
    }

    pub(super) fn registration(&self) -> Option<Arc<PartitionRegistration>> {
        self.host.newest_image().topics.partition_by_id(self.topic_id, self.topic_partition.partition).cloned()
    }

    /// Whether the leader's log start may come from a retention that is paused here. The leader may not know of the pause.
    fn distrusts_leader_start(&self, log: &Log) -> bool {
        // The share coordinator deletes its superseded records all the time.
        log.config().is_retention_paused && &*self.topic_partition.topic != SHARE_GROUPS_TOPIC
    }

    /// Raises the log start to the leader's. Records that the leader has lost, and not deleted, are quarantined. While retention is
    /// paused, all records below that offset are.
    pub(super) fn follow_log_start(&self, log: &mut Log, offset: Offset) -> Result<(), StorageError> {
        let below = log.log_start_offset()..offset;
        let lost = self.registration().map_or(0..0, |it| common(&it.integrity.lost, &below));
        if !lost.is_empty() {
            log.raise_start_and_quarantine(lost.end, self.host.now(), Reason::Replication)?;
            self.note_quarantined(lost);
        }

        let start = log.log_start_offset();
        if self.distrusts_leader_start(log) && start < offset {
            log.raise_start_and_quarantine(offset, self.host.now(), Reason::Replication)?;
            self.directory().note_quarantined();
            tracing::warn!(
                target: "kafka.log.LogManager",
                "The leader of {} has deleted the offsets {start} to {}. Retention is paused, so this follower has \
                 quarantined them in {}: run \"milena storage aside\" to list them",
                self.topic_partition, offset - 1, self.directory().path.display()
            );
        }
        log.increment_log_start_offset(offset, Reason::Replication)
    }

    /// Removes all records; the log starts and ends at `offset` from now on. They are quarantined if the leader may have lost some,
    /// or while retention is paused.
    pub(super) fn start_at(
        &self,
        log: &mut Log,
        offset: Offset,
        now: Timestamp,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let own = log.log_start_offset()..log.log_end_offset();
        let may_be_last_copy = |it: Arc<PartitionRegistration>| {
            it.integrity.incomplete.contains(&it.leader) || !common(&it.integrity.lost, &own).is_empty()
        };
        let is_kept = self.distrusts_leader_start(log) || self.registration().is_some_and(may_be_last_copy);
        if !own.is_empty() && is_kept {
            self.truncate_and_quarantine(log, own.start, now, &write_checkpoints)?;
        }

        let from = offset.min(log.log_start_offset());
        self.cut(log, from, write_checkpoints, |log| log.truncate_fully_and_start_at(offset, now, Reason::Replication))
    }

    /// Runs `cut`, which removes the records from the offset `from` on.
    pub(super) fn cut(
        &self,
        log: &mut Log,
        from: Offset,
        write_checkpoints: impl Fn() -> Result<(), StorageError>,
        cut: impl FnOnce(&mut Log) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        if log.prepare_truncation(from)? {
            self.on_log_changed(log);
            write_checkpoints()?;
        }

        let before = log.position();
        cut(log)?;
        self.request_synced_mark(log);

        // After a crash, the old checkpoints would hide the records that come next, or treat them as compacted.
        let after = log.position();
        if after.log_start_offset < before.log_start_offset || after.cleaned < before.cleaned {
            write_checkpoints()?;
        }
        Ok(())
    }

    /// Requests a sync if the log has unsynced records and its last sync was at least `flush.ms` ago. No
    /// acknowledgement waits for this sync.
    pub fn sync_if_older_than_flush_ms(&self, now: Timestamp) {
        if self.config.load().flush_ms == i64::MAX {
            return;
        }
        let due = self.with_log_blocking(|log| {
            log.unflushed_records() > 0 && now.saturating_sub(log.last_flush_time()) >= log.config().flush_ms
        });
        if due {
            self.request_commit(Need::Sync);
        }
    }

    fn on_synced(&self, log: &mut Log, synced: &Synced, now: Timestamp) {
        log.on_synced(synced, now);
        self.request_write_back(log);
        if self.needs_synced_mark(log)
            && let Err(error) = log.mark_synced()
        {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "Cannot create a marker file for {}: {error}. After a crash, the broker needs this file to \
                 prove that the log has all acknowledged records (flush.messages=1). Check the disk",
                self.topic_partition
            );
        }
    }

    fn on_sync_failed(&self, log: &mut Log, error: &DiskError) {
        tracing::error!(
            target: "kafka.log.LogManager",
            "Failed to sync {} to disk, and the sync will not be retried: {error}. Check the disk, and see \
             docs/recovery.md",
            self.topic_partition
        );
        if !self.fail_former_log_dir(error) {
            log.on_sync_failed();
        }
    }
}

impl Commit for Partition {
    fn commit(&self, need: Need, now: Timestamp) -> bool {
        if self.is_offline() {
            self.fail_with_log_dir();
            return false;
        }

        let (synced, has_synced) = loop {
            let handle = {
                let log = self.lock_blocking();
                if need == Need::WriteBack { log.write_back_handle() } else { Some(log.sync_handle()) }
            };
            let Some(handle) = handle else { return false };

            let has_synced = !handle.is_empty();
            match handle.sync() {
                // The sync has not failed: it lacks a file descriptor, so it tries again.
                Err(error) if is_unopened(&error) && !self.is_retired() => {
                    let name = &self.topic_partition;
                    tracing::warn!(
                        target: "kafka.log.LogManager",
                        "Cannot open a file to sync {name} to disk: {error}. The broker will retry. If the process has \
                         too many open files, raise ulimit -n"
                    );
                    std::thread::sleep(DESCRIPTOR_WAIT);
                }
                synced => break (synced, has_synced),
            }
        };

        self.with_log_blocking(|log| match synced {
            Ok(synced) => self.on_synced(log, &synced, now),
            Err(error) => self.on_sync_failed(log, &error),
        });
        has_synced
    }
}
