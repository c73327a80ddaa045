//! Removes expired segments, without a sync under the append lock.
//!
//! ```text
//! lock:    raise the log start        rename the oldest         rename the next ...
//! no lock:                     sync                       sync
//! ```
//!
//! The first sync makes the producer snapshots and the shortened leader epochs durable. Each later one makes the last rename
//! durable, so a power cut leaves no hole. Between two steps, the log looks as it does after DeleteRecords: some segments lie
//! below its start. So any other change may run there, and the next retention removes what this one has left.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp};

use super::{Log, ScheduledDeletion};
use crate::error::{DiskError, StorageError};
use crate::log_config::LogConfig;
use crate::removal::Reason;
use crate::retention::{self, SegmentSummary};
use crate::segment::{LogLocation, Segment};
use crate::sync::sync_file;
use crate::view::LogReader;

/// A retention that has segments left to remove. Call [`Expiry::sync`] without the append lock, then [`Log::remove_expired`].
#[derive(Debug)]
pub struct Expiry {
    location: Arc<LogLocation>,
    /// The segments below this offset are removed.
    end: Offset,
    /// The log's oldest segment and its truncation count before the sync. If either changes, the sync proves nothing.
    oldest: Arc<Segment>,
    truncations: u64,
    /// Small files that must be durable before a segment is removed.
    unsynced: Vec<PathBuf>,
    deletion: ScheduledDeletion,
}

/// An [`Expiry`] with the result of its sync.
#[derive(Debug)]
pub struct SyncedExpiry(Expiry, Result<(), DiskError>);

/// The next step after the removal of a segment.
#[derive(Debug)]
pub enum ExpiryStep {
    /// Another segment waits for a sync.
    Next(Expiry),
    /// The caller deletes the renamed files after their delay.
    Done(ScheduledDeletion),
}

impl Expiry {
    /// Syncs the files that must be durable before the next segment is removed.
    pub fn sync(mut self) -> SyncedExpiry {
        let disk = self.location.disk();
        let dir = self.location.dir().to_path_buf();
        let files = self.unsynced.drain(..).try_for_each(|path| sync_file(disk, &path));
        let result = files.and_then(|()| disk.sync_dir(&dir).map_err(DiskError::new("sync", &dir)));
        SyncedExpiry(self, result)
    }
}

impl Log {
    /// Runs all steps of retention, with their syncs.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn run_retention(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
    ) -> Result<Option<ScheduledDeletion>, StorageError> {
        let Some(mut expiry) = self.begin_retention(now, high_watermark)? else { return Ok(None) };
        loop {
            match self.remove_expired(expiry.sync())? {
                ExpiryStep::Next(next) => expiry = next,
                ExpiryStep::Done(deletion) => return Ok(Some(deletion)),
            }
        }
    }

    /// Raises the log start above the expired segments. Returns `None` if there are none.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn begin_retention(&mut self, now: Timestamp, high_watermark: Offset) -> Result<Option<Expiry>, StorageError> {
        self.check_online()?;

        let reason = if self.config.remote_storage_enable { Reason::Decided } else { Reason::Retention };
        let mut count = if self.config.remote_storage_enable {
            // The leader moves the start of a tiered log. Only the segments below it are removed.
            let everything = LogConfig { retention_bytes: 0, retention_ms: -1, ..LogConfig::default() };
            self.expired(&everything, now, high_watermark.min(self.log_start_offset), Segment::retention_timestamp)?
        } else {
            self.expired(&self.config, now, high_watermark, Segment::retention_timestamp)?
        };
        if count == self.segments.len() {
            match self.roll_expired(now) {
                // Removing the closed segments frees disk space for the next attempt.
                Err(error) if error.is_full() && count > 1 && !self.is_offline => count -= 1,
                rolled => rolled.map_err(|error| self.go_offline_unless_full(error))?,
            }
        }
        let Some([.., last_expired, first_kept]) = self.segments.get(..=count) else { return Ok(None) };
        let last_base = last_expired.base_offset();
        let end = first_kept.base_offset();

        self.save_history_up_to(last_base);
        self.enforce(self.check_retention(end, high_watermark))?;
        self.increment_log_start_offset(end, reason)?;
        self.check_online()?;
        self.plan_sync_of_epochs().map_err(|error| self.go_offline(error))?;

        Ok(Some(Expiry {
            location: Arc::clone(&self.location),
            end,
            oldest: Arc::clone(&self.segments[0]),
            truncations: self.truncations,
            // Without the removed segments, recovery could not write the snapshots and epochs again.
            unsynced: self.unsynced.paths(),
            deletion: ScheduledDeletion { delay_ms: self.config.file_delete_delay_ms, paths: Vec::new(), reason },
        }))
    }

    /// Renames the oldest segment and takes it out of the log, unless the log has changed during the sync.
    ///
    /// # Errors
    /// The sync or another disk operation fails. The segment stays, below the log start.
    pub fn remove_expired(&mut self, synced: SyncedExpiry) -> Result<ExpiryStep, StorageError> {
        let SyncedExpiry(mut expiry, result) = synced;
        self.check_online()?;
        match result {
            Ok(()) => {}
            // A move or a rebuild has replaced the directory.
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => {
                return Ok(ExpiryStep::Done(expiry.deletion));
            }
            // The caller must learn of the files that are renamed already.
            Err(error) if error.is_out_of_descriptors() && !expiry.deletion.paths.is_empty() => {
                return Ok(ExpiryStep::Done(expiry.deletion));
            }
            Err(error) if error.is_out_of_descriptors() || !Arc::ptr_eq(&expiry.location, &self.location) => {
                return Err(error.into());
            }
            Err(error) => return Err(self.go_offline(error).into()),
        }
        if expiry.truncations != self.truncations || !Arc::ptr_eq(&expiry.oldest, &self.segments[0]) {
            return Ok(ExpiryStep::Done(expiry.deletion));
        }

        match expiry.oldest.mark_deleted(expiry.deletion.reason) {
            Ok(renamed) => expiry.deletion.paths.extend(renamed),
            Err(error) if error.is_full() && !expiry.deletion.paths.is_empty() => {
                return Ok(ExpiryStep::Done(expiry.deletion));
            }
            Err(error) => return Err(self.go_offline_unless_full(error).into()),
        }
        self.unsynced.forget_segment(&expiry.oldest);
        self.unsynced.add_name();
        self.segments = self.segments[1..].into();
        self.publish();

        expiry.oldest = Arc::clone(&self.segments[0]);
        if self.segments.get(1).is_some_and(|next| next.base_offset() <= expiry.end) {
            return Ok(ExpiryStep::Next(expiry));
        }
        while let Some(&offset) = self.snapshots.first().filter(|offset| **offset < expiry.oldest.base_offset()) {
            self.remove_snapshot(offset).map_err(|error| self.go_offline_unless_full(error))?;
        }
        Ok(ExpiryStep::Done(expiry.deletion))
    }

    /// How many segments `limits` would delete below `bound`.
    pub(super) fn expired(
        &self,
        limits: &LogConfig,
        now: Timestamp,
        bound: Offset,
        timestamp: impl Fn(&Segment) -> Result<Timestamp, DiskError>,
    ) -> Result<usize, DiskError> {
        expired(&self.segments, self.log_start_offset..self.log_end_offset, limits, now, bound, timestamp)
    }

    /// Rolls an active segment that is about to be removed. On a full disk this needs only empty files: the last index
    /// entries and the producer snapshot are skipped. A tiered log writes that snapshot later.
    pub(super) fn roll_expired(&mut self, now: Timestamp) -> Result<(), DiskError> {
        match self.roll_active(now) {
            Err(error) if error.is_full() && !self.is_offline => self.begin_segment(self.log_end_offset, now),
            rolled => rolled,
        }
    }
}

impl LogReader {
    /// Bytes of the segments that retention would remove now with these `limits`.
    ///
    /// # Errors
    /// A segment's timestamp cannot be read, for example because the segment has just been removed.
    pub fn expired_bytes(&self, limits: &LogConfig, now: Timestamp, high_watermark: Offset) -> Result<u64, DiskError> {
        let view = self.view();
        let offsets = view.log_start_offset..view.log_end_offset;
        let count = expired(&view.segments, offsets, limits, now, high_watermark, Segment::retention_timestamp)?;
        Ok(view.segments.iter().take(count).map(|segment| segment.size()).sum())
    }
}

/// As [`Log::expired`], for the `segments` of a log with these `offsets`.
fn expired(
    segments: &[Arc<Segment>],
    offsets: Range<Offset>,
    limits: &LogConfig,
    now: Timestamp,
    bound: Offset,
    timestamp: impl Fn(&Segment) -> Result<Timestamp, DiskError>,
) -> Result<usize, DiskError> {
    let summary = |(index, segment): (usize, &Arc<Segment>)| SegmentSummary {
        end_offset: segments.get(index + 1).map_or(offsets.end, |next| next.base_offset()),
        size: segment.size(),
    };
    let summaries: Vec<_> = segments.iter().enumerate().map(summary).collect();
    let age = |index: usize| match segments.get(index) {
        // An empty segment precedes a wide gap. Its file is younger than the records after it.
        Some(segment) if segment.size() == 0 && index + 1 < segments.len() => {
            segments.get(index + 1).map_or(Ok(now), |next| timestamp(next))
        }
        segment => segment.map_or(Ok(now), |segment| timestamp(segment)),
    };
    retention::deletable(&summaries, limits, now, offsets.start, bound, age)
}
