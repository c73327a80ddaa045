//! DeleteRecords, truncation and topic deletion. Retention is in `expiry`.
//!
//! At every step, the remaining files form a log without a hole. A truncation removes the newest segment
//! first, and each removal is on stable storage before the next one begins. Files that readers may still use are
//! renamed first and removed later by the caller.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp};
use uuid::Uuid;

use super::Log;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::disk::{Disk, Open};
use crate::error::{DiskError, OffsetOutOfRange, ReadError, StorageError};
use crate::partition_dir::unique_dir_name;
use crate::producer_state::ProducerState;
use crate::removal::{self, Reason};
use crate::replay;
use crate::segment::{SNAPSHOT, Segment, TEMPORARY};
use crate::snapshot;

/// Files that were renamed to `.deleted` (or a directory to `-delete`) and are to be removed later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledDeletion {
    /// The delay before the removal: `file.delete.delay.ms`. Measure it on a monotonic clock.
    pub delay_ms: i64,
    /// Files and directories.
    pub paths: Vec<PathBuf>,
    pub reason: Reason,
}

impl ScheduledDeletion {
    /// A deletion without a delay.
    pub fn at_once(paths: Vec<PathBuf>, reason: Reason) -> ScheduledDeletion {
        ScheduledDeletion { delay_ms: 0, paths, reason }
    }

    /// Removes the files now. A missing file is not an error.
    ///
    /// # Errors
    /// The first error of the disk. The other paths are still tried.
    pub fn execute(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let mut first_error = None;
        for path in &self.paths {
            if let Err(error) = removal::remove(disk, path, self.reason) {
                first_error.get_or_insert(DiskError::new("remove", path)(error));
            }
        }
        first_error.map_or(Ok(()), Err)
    }
}

impl Log {
    /// DeleteRecords: the log starts at `up_to` from now on, also inside a batch; -1 means the high watermark. Returns the log start offset.
    ///
    /// # Errors
    /// `OffsetOutOfRange` above the high watermark.
    pub fn delete_records(
        &mut self,
        up_to: Offset,
        high_watermark: Offset,
        reason: Reason,
    ) -> Result<Offset, StorageError> {
        self.check_online()?;
        let offset = if up_to == -1 { high_watermark } else { up_to };
        if offset < 0 || offset > high_watermark.min(self.log_end_offset) {
            let log_start_offset = self.log_start_offset;
            let log_end_offset = high_watermark;
            return Err(OffsetOutOfRange { offset, log_start_offset, log_end_offset }.into());
        }
        self.increment_log_start_offset(offset, reason)?;
        Ok(self.log_start_offset)
    }

    /// Raises the log start to `offset`, for DeleteRecords or to follow the leader. A lower offset does not lower it.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn increment_log_start_offset(&mut self, offset: Offset, _: Reason) -> Result<(), StorageError> {
        if offset <= self.lost_from.unwrap_or(self.log_start_offset) {
            return Ok(());
        }
        if offset > self.log_start_offset {
            self.log_start_offset = offset;
            self.producers.on_high_watermark(offset);
        }
        self.give_up_below(offset)
    }

    /// Prepares a truncation to `offset`: lowers the recovery point if it is above that offset. Returns whether it was
    /// lowered. The caller must write its checkpoint before the truncation. Otherwise a crash during the truncation
    /// would look like a loss of durable records.
    ///
    /// # Errors
    /// A disk operation fails, or the batch at `offset` is corrupt and records below it would stay.
    pub fn prepare_truncation(&mut self, offset: Offset) -> Result<bool, StorageError> {
        if offset >= self.recovery_point {
            return Ok(false);
        }
        let holding = self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1);
        let batch_start = match self.segments.get(holding) {
            Some(segment) => match segment.base_offset_of_batch(offset) {
                // No record stays, so a corrupt batch is no obstacle.
                Err(ReadError::Corrupt(_)) if offset <= self.log_start_offset => Some(segment.base_offset()),
                found => found?,
            },
            None => None,
        };
        self.recovery_point = batch_start.unwrap_or(offset).min(offset);
        // A sync that is under way would move it forward again.
        self.truncations += 1;
        Ok(true)
    }

    /// Truncates the log to `offset`, or to the start of the batch that contains it. Returns false if `offset` is at or
    /// above the log end. Call [`Log::prepare_truncation`] and write the recovery point's checkpoint first.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn truncate_to(&mut self, offset: Offset, now: Timestamp, reason: Reason) -> Result<bool, StorageError> {
        self.check_online()?;
        if offset >= self.log_end_offset {
            // This broker may have led an epoch without records. The leader's log does not have that epoch.
            if Arc::make_mut(&mut self.leader_epochs).truncate_from_end(self.log_end_offset) {
                self.publish();
                self.write_leader_epochs_unless_full()?;
            }
            return Ok(false);
        }

        if offset < self.segments.first().map_or(0, |segment| segment.base_offset()) {
            self.truncate_fully_and_start_at(offset, now, reason)?;
            return Ok(true);
        }

        self.check_space_for_truncation()?;
        self.run_truncation(|log| log.cut(offset, now, reason))?;
        Ok(true)
    }

    /// Runs a truncation. Readers can tell that it ran, and an error takes the log offline.
    pub(super) fn run_truncation(
        &mut self,
        cut: impl FnOnce(&mut Self) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.remove_synced_mark()?;
        self.reader.note_cut();
        let result = cut(self);
        self.reader.note_cut();
        self.is_offline |= result.is_err();
        result
    }

    /// Writes the files for which a truncation needs disk space. A full disk then fails the truncation while the log is
    /// still intact, whereas an error during the truncation takes the log offline.
    pub(super) fn check_space_for_truncation(&mut self) -> Result<(), DiskError> {
        let written = self.active().write_indexes().and_then(|()| self.write_leader_epochs());
        written.map_err(|error| self.go_offline_unless_full(error))
    }

    pub(super) fn cut(&mut self, offset: Offset, now: Timestamp, reason: Reason) -> Result<(), StorageError> {
        self.cut_with(offset, reason, |last| {
            last.truncate_to(offset, now, reason)?;
            Ok(last)
        })
    }

    /// `shorten` gets the segment that holds `offset`, and returns the one that ends there.
    pub(super) fn cut_with(
        &mut self,
        offset: Offset,
        reason: Reason,
        shorten: impl FnOnce(Arc<Segment>) -> Result<Arc<Segment>, StorageError>,
    ) -> Result<(), StorageError> {
        let kept = self.segments.partition_point(|segment| segment.base_offset() <= offset).max(1);
        let removed: Vec<Arc<Segment>> = self.segments.iter().skip(kept).map(Arc::clone).collect();
        let mut segments: Vec<Arc<Segment>> = self.segments.iter().take(kept).map(Arc::clone).collect();
        let last = segments.pop().expect("at least one is kept");

        // Newest first, so that a crash leaves no hole.
        for segment in removed.iter().rev() {
            self.unsynced.forget_segment(segment);
            self.remove_segment(segment, reason)?;
        }

        self.unsynced.forget_segment(&last);
        let last = shorten(last)?;
        last.sync(true)?;
        segments.push(Arc::clone(&last));
        self.segments = segments.into();
        self.log_end_offset = last.end_offset_by_walking(offset)?;
        self.after_cut()
    }

    /// Remove a segment so that no power cut brings it back.
    pub(super) fn remove_segment(&self, segment: &Segment, reason: Reason) -> Result<(), DiskError> {
        let paths = segment.mark_deleted(reason)?;
        ScheduledDeletion::at_once(paths, reason).execute(self.location.disk())?;
        segment.close_file();
        self.sync_dir()
    }

    pub(super) fn sync_dir(&self) -> Result<(), DiskError> {
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).map_err(DiskError::new("sync", &dir))
    }

    fn after_cut(&mut self) -> Result<(), StorageError> {
        let end = self.log_end_offset;
        self.truncations += 1;
        self.recovery_point = self.recovery_point.min(end);
        self.first_dirty_offset = self.first_dirty_offset.map(|dirty| dirty.min(end));
        self.reader.publish(|view| view.keys_end = view.keys_end.min(end));
        self.log_start_offset = self.log_start_offset.min(end);
        self.lost_from = self.lost_from.filter(|from| *from < self.log_start_offset);
        self.high_watermark = self.high_watermark.min(end);
        self.forget_truncated_holes()?;

        while let Some(&offset) = self.snapshots.last().filter(|offset| **offset > end) {
            self.remove_snapshot(offset)?;
        }
        if Arc::make_mut(&mut self.leader_epochs).truncate_from_end(end) {
            self.write_leader_epochs()?;
        }
        self.enforce(self.check_truncated())?;
        self.reload_producers()
    }

    /// Rebuilds the producer state from the newest snapshot and the batches after it. After an error the state is
    /// unchanged.
    pub(super) fn reload_producers(&mut self) -> Result<(), StorageError> {
        let mut producers = ProducerState::default();
        let mut taken_at = 0;
        for &offset in self.snapshots.iter().rev() {
            let path = self.location.path(offset, SNAPSHOT);
            let bytes = match self.location.disk().read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read.map_err(DiskError::new("read", &path))?,
            };
            if let Ok(entries) = snapshot::decode(&bytes) {
                producers = ProducerState::from_snapshot(entries);
                taken_at = offset;
                break;
            }
        }

        let from = self.segments.first().map_or(0, |segment| segment.base_offset()).max(taken_at);
        let end = self.log_end_offset;
        producers.set_stop_offset(self.config.mirror.stop_offset(), taken_at);
        replay::replay(&self.segments, from, end, |header, marker| replay::apply(&mut producers, header, marker))?;
        // The replay treats every marker as unreplicated.
        producers.on_high_watermark(self.high_watermark.max(self.log_start_offset));

        self.is_history_complete = producers.is_empty();
        self.producers = producers;
        self.stable_offset = 0;
        self.publish();
        Ok(())
    }

    /// Empty the log and let it start and end at `offset`. Call [`Log::prepare_truncation`] with the smaller one of `offset` and the log start, and write the
    /// recovery point's checkpoint first.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: Offset,
        now: Timestamp,
        reason: Reason,
    ) -> Result<(), StorageError> {
        self.check_online()?;
        self.check_space_for_empty_file()?;
        self.run_truncation(|log| log.restart_at(offset, None, now, reason))
    }

    /// Checks that an empty file can be created. A full truncation needs only empty files, which most file systems
    /// create even when they are full.
    pub(super) fn check_space_for_empty_file(&mut self) -> Result<(), DiskError> {
        let disk = self.location.disk();
        let path = self.location.path(self.log_end_offset, TEMPORARY);
        let created = disk.open(&path, Open::Create).and_then(|_| removal::remove_file(disk, &path, Reason::NoRecords));
        created.map_err(DiskError::new("create", &path)).map_err(|error| self.go_offline_unless_full(error))
    }

    /// `producers` is a synced file that becomes the snapshot at `offset`.
    pub(super) fn restart_at(
        &mut self,
        offset: Offset,
        producers: Option<&Path>,
        now: Timestamp,
        reason: Reason,
    ) -> Result<(), StorageError> {
        for segment in self.segments.iter().rev() {
            self.remove_segment(segment, reason)?;
        }
        self.unsynced.clear();
        while let Some(&snapshot) = self.snapshots.last() {
            self.remove_snapshot(snapshot)?;
        }
        // Remove the old epochs first, because the disk may have no space for the new file.
        ScheduledDeletion::at_once(vec![self.location.dir().join(LEADER_EPOCH_CHECKPOINT)], Reason::NoRecords)
            .execute(self.location.disk())?;

        if let Some(producers) = producers {
            // The snapshot comes first: no crash leaves the new segment without it.
            let path = self.location.path(offset, SNAPSHOT);
            self.location.disk().rename(producers, &path).map_err(DiskError::new("rename", producers))?;
            self.sync_dir()?;
            self.snapshots.insert(offset);
        }

        self.segments = Arc::from([Arc::new(Segment::create(&self.location, offset, now)?)]);
        self.log_start_offset = offset;
        self.lost_from = None;
        self.log_end_offset = offset;
        self.recovery_point = self.recovery_point.min(offset);

        Arc::make_mut(&mut self.leader_epochs).clear();
        self.write_leader_epochs_unless_full()?;
        self.sync_first_epoch()?;
        self.sync_dir()?;
        self.after_cut()
    }

    /// Renames the directory to `<topic>-<partition>.<32 hex digits>-delete`, for a topic deletion. The caller removes
    /// it after the delay. The log is offline afterwards, and its files are closed. Readers that still hold it can go
    /// on reading.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn delete(&mut self, unique: Uuid, reason: Reason) -> Result<ScheduledDeletion, StorageError> {
        let from = self.location.dir();
        match self.rename_for_deletion(unique, reason) {
            // A longer name may need disk space, but a removal does not. Readers keep their open files.
            Err(error) if error.operation == "rename" && error.is_full() => {
                self.remove_directory(&from, reason).map_err(DiskError::new("remove", &from))?;
                Ok(ScheduledDeletion::at_once(Vec::new(), reason))
            }
            renamed => Ok(renamed?),
        }
    }

    /// As [`Log::delete`], but a full disk removes nothing.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn rename_for_deletion(&mut self, unique: Uuid, reason: Reason) -> Result<ScheduledDeletion, DiskError> {
        let to = self.rename_as_deleted(unique)?;
        if let Some(parent) = to.parent() {
            self.location.disk().sync_dir(parent).map_err(DiskError::new("sync", parent))?;
        }
        Ok(ScheduledDeletion { delay_ms: self.config.file_delete_delay_ms, paths: vec![to], reason })
    }

    /// Closes the files, and renames the directory without a sync. Returns its new path.
    pub(crate) fn rename_as_deleted(&mut self, unique: Uuid) -> Result<PathBuf, DiskError> {
        let to = self.location.dir().with_file_name(unique_dir_name(&self.topic_partition, unique, "delete"));
        let renamed = self.location.rename_dir(&to);
        self.is_offline = true;
        self.segments.iter().for_each(|segment| segment.close_file());
        renamed.map(|()| to)
    }

    /// Removes `partition.metadata` last, so that the leftovers of a crash are not taken for the log of a new topic
    /// with that name.
    fn remove_directory(&self, dir: &Path, reason: Reason) -> io::Result<()> {
        let disk = self.location.disk();
        for entry in disk.read_dir(dir)?.iter().filter(|entry| entry.name != PARTITION_METADATA) {
            removal::remove_file(disk, &dir.join(&entry.name), reason)?;
        }
        removal::remove(disk, dir, reason)
    }
}
