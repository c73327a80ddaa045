//! Truncations that [quarantine](crate::quarantine) the records that they remove.
//!
//! Segments after the cut are renamed. The segment that holds the cut must become two files, so one part of it is copied:
//!
//! ```text
//! the tail     is copied to quarantine, and the segment is shortened
//! the prefix   only without disk space for the tail: the whole segment is renamed, and the copy replaces it
//! ```
//!
//! The log never lacks a record below the cut, not even after a crash: an election may count on these records.

use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp};

use super::Log;
use crate::error::{DiskError, StorageError};
use crate::quarantine::{self, Quarantine};
use crate::removal::Reason;
use crate::segment::{LOG, PREFIX, SNAPSHOT, Segment};

/// The part of a segment that has been copied.
#[derive(Clone, Copy, Debug)]
enum Copied {
    Tail,
    Prefix { bytes: u64 },
}

impl Log {
    /// As [`Log::truncate_to`], but [quarantines](crate::quarantine) the removed records, because no other replica may
    /// have them.
    ///
    /// # Errors
    /// A disk operation fails. An `offset` inside a segment needs a copy of the batches before or after it. If the disk
    /// has no space for either, the log is unchanged.
    pub fn truncate_and_quarantine(
        &mut self,
        offset: Offset,
        now: Timestamp,
        reason: Reason,
    ) -> Result<bool, StorageError> {
        if offset >= self.log_end_offset {
            return self.truncate_to(offset, now, reason);
        }
        self.check_online()?;
        let dir = self.location.dir();
        let partition = self.topic_partition.clone();
        let quarantine = Quarantine { dir: &dir, partition: &partition, now };
        let kept = self.segments.partition_point(|segment| segment.base_offset() <= offset);

        let mut copied = None;
        if let Some(holding) = self.segments[..kept].last().map(Arc::clone) {
            self.check_space_for_truncation()?;
            if let Some(found) = holding.find(offset, holding.size())? {
                copied = Some(self.copy_part(&quarantine, &holding, found.position)?);
            }
        } else {
            self.check_space_for_empty_file()?;
        }

        self.run_truncation(|log| {
            for segment in log.segments[kept..].iter().rev().filter(|segment| segment.size() > 0) {
                quarantine.move_segment(segment)?;
                log.sync_dir()?;
            }
            match copied {
                _ if kept == 0 => log.restart_at(offset, None, now, reason),
                None | Some(Copied::Tail) => log.cut(offset, now, reason),
                Some(Copied::Prefix { bytes }) => {
                    log.cut_with(offset, reason, |whole| replace_by_prefix(&quarantine, &whole, offset, bytes))
                }
            }
        })?;
        Ok(true)
    }

    /// Raises the log start to `offset`, and quarantines the records below it.
    ///
    /// The segments are moved before the log start is raised. After a crash, the log then seems to have lost them, and
    /// retention deletes nothing.
    ///
    /// # Errors
    /// A disk operation fails. Without disk space for a part of the segment that holds `offset`, the log stays as it is.
    pub fn raise_start_and_quarantine(
        &mut self,
        offset: Offset,
        now: Timestamp,
        reason: Reason,
    ) -> Result<(), StorageError> {
        self.check_online()?;
        let dir = self.location.dir();
        let partition = self.topic_partition.clone();
        let quarantine = Quarantine { dir: &dir, partition: &partition, now };
        let below = self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1);
        let holding = Arc::clone(&self.segments[below]);

        // A batch may have records on both sides.
        let found = holding.find(offset, holding.size())?;
        let end = match found {
            Some(batch) if batch.base_offset < offset => batch.position + batch.size,
            Some(batch) => batch.position,
            None => holding.size(),
        };
        // The batches below the log start are deleted or quarantined already.
        let first = holding.find(self.log_start_offset, holding.size())?;
        let start = first.map_or(holding.size(), |it| it.position);
        if start < end {
            quarantine
                .copy(&holding, std::slice::from_ref(&(start..end)))
                .map_err(|error| self.go_offline_unless_full(error))?;
        }

        self.save_history_up_to(holding.base_offset());
        self.run_truncation(|log| {
            log.unsynced.sync_path(log.location.disk(), &log.location.path(holding.base_offset(), SNAPSHOT))?;
            log.sync_names()?;
            for segment in &log.segments[..below] {
                if segment.size() > 0 {
                    quarantine.move_segment(segment)?;
                }
                log.unsynced.forget_segment(segment);
                log.remove_segment(segment, reason)?;
            }
            log.segments = log.segments[below..].into();
            log.increment_log_start_offset(offset, reason)?;
            Ok(log.sync_first_epoch()?)
        })
    }

    /// Copies the bytes from `position` on or, without disk space for them, the bytes before it.
    fn copy_part(
        &mut self,
        quarantine: &Quarantine<'_>,
        segment: &Segment,
        position: u64,
    ) -> Result<Copied, DiskError> {
        match quarantine.copy(segment, std::slice::from_ref(&(position..segment.size()))) {
            Ok(()) => return Ok(Copied::Tail),
            Err(error) if error.is_full() && quarantine.can_rename(segment) => {}
            Err(error) => return Err(self.go_offline_unless_full(error)),
        }

        // The rename frees nothing, so the truncation needs its disk space beside the copy.
        let copied = quarantine::copy_prefix(segment, position).and_then(|()| self.check_space_for_truncation());
        if let Err(error) = copied {
            // If the copy stayed, a startup could restore it after retention has removed the segment.
            quarantine::remove_prefix(segment)
                .and_then(|()| self.sync_dir())
                .map_err(|error| self.go_offline(error))?;
            return Err(self.go_offline_unless_full(error));
        }
        self.sync_dir().map_err(|error| self.go_offline(error))?;
        Ok(Copied::Prefix { bytes: position })
    }
}

/// Quarantines the whole segment, and returns its copied prefix as a new segment. After a crash between the two
/// renames, the next startup does the second one.
fn replace_by_prefix(
    quarantine: &Quarantine<'_>,
    whole: &Segment,
    offset: Offset,
    bytes: u64,
) -> Result<Arc<Segment>, StorageError> {
    let prefix = whole.prefix(offset, bytes, quarantine.now)?;
    whole.sync(false)?;
    quarantine.move_segment(whole)?;
    whole.close_file();

    let disk = whole.disk();
    let copy = whole.path(PREFIX);
    disk.rename(&copy, &whole.path(LOG)).map_err(DiskError::new("rename", &copy))?;
    disk.sync_dir(quarantine.dir).map_err(DiskError::new("sync", quarantine.dir))?;
    Ok(Arc::new(prefix))
}
