//! Changes to the local part of a tiered partition: local retention, and a restart at the end of a tiered segment.
//!
//! The log knows nothing of the tier. Its start is the local start; the start of the whole partition is in the metadata. So no
//! recovery, retention or checkpoint can delete a tier.

use milena_protocol::types::{Offset, Timestamp};

use super::Log;
use crate::disk::Open;
use crate::error::{DiskError, StorageError};
use crate::log_config::LogConfig;
use crate::removal::Reason;
use crate::segment::{Segment, TEMPORARY};

impl Log {
    /// Raises the log start as `local.retention.*` allow, but not above `tiered_end`. [`Log::run_retention`] then removes the files.
    /// An active segment that has expired is closed, so that it can be uploaded.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn apply_local_retention(
        &mut self,
        now: Timestamp,
        high_watermark: Offset,
        tiered_end: Offset,
    ) -> Result<(), StorageError> {
        self.check_online()?;
        match self.write_missing_snapshot() {
            Err(error) if error.is_full() => {}
            written => written.map_err(|error| self.go_offline(error))?,
        }
        let (count, start) = self.locally_expired(now, high_watermark, tiered_end)?;
        if let Some(start) = start {
            self.increment_log_start_offset(start, Reason::Tiered)?;
        }
        if count == self.segments.len() && (self.active().base_offset()..self.log_end_offset).contains(&tiered_end) {
            match self.roll_expired(now) {
                Err(error) if error.is_full() && !self.is_offline => {}
                rolled => rolled.map_err(|error| self.go_offline(error))?,
            }
        }
        Ok(())
    }

    /// Counts the segments that exceed `local.retention.*`. Also returns the log start without them, at most `tiered_end`.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn locally_expired(
        &self,
        now: Timestamp,
        high_watermark: Offset,
        tiered_end: Offset,
    ) -> Result<(usize, Option<Offset>), DiskError> {
        let (retention_ms, retention_bytes) = self.config.local_retention();
        let limits = LogConfig { retention_ms, retention_bytes, ..LogConfig::default() };
        // A timestamp in the future must not keep a segment on the disk for ever (KAFKA-20609).
        let timestamp = |segment: &Segment| match segment.retention_timestamp()? {
            timestamp if timestamp > now => segment.last_modified(),
            timestamp => Ok(timestamp),
        };
        let count = self.expired(&limits, now, high_watermark, timestamp)?;

        let ends = self.segments.iter().skip(1).map(|next| next.base_offset()).chain([self.log_end_offset]);
        Ok((count, ends.take(count).take_while(|end| *end <= tiered_end).last()))
    }

    /// Writes the producer snapshot that was skipped when a segment was rolled on a full disk. Local retention removes
    /// that segment, and after a crash the log would then take a producer's retry for a new batch.
    pub(super) fn write_missing_snapshot(&mut self) -> Result<(), DiskError> {
        let is_at_start = self.active().base_offset() == self.log_end_offset;
        if self.config.remote_storage_enable && is_at_start && !self.producers.is_empty() {
            self.write_snapshot()?;
        }
        Ok(())
    }

    /// As [`Log::truncate_fully_and_start_at`], with the producers of a `.snapshot` that was taken at `offset`.
    ///
    /// # Errors
    /// A disk operation fails. A full disk leaves the log as it is.
    pub fn restart_with_producers(
        &mut self,
        offset: Offset,
        snapshot: &[u8],
        now: Timestamp,
        reason: Reason,
    ) -> Result<(), StorageError> {
        self.check_online()?;
        let path = self.location.path(offset, TEMPORARY);
        let written = self.location.disk().open(&path, Open::Create).and_then(|file| {
            file.truncate(0)?;
            file.write_all_at(snapshot, 0)?;
            file.sync_data()
        });
        written.map_err(DiskError::new("write", &path)).map_err(|error| self.go_offline_unless_full(error))?;
        self.run_truncation(|log| log.restart_at(offset, Some(&path), now, reason))
    }
}
