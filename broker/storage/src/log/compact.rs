//! Replaces closed segments by a cleaned one. The module `compaction` reads and writes them, outside the append lock.
//!
//! ```text
//! new: .cleaned -> .swap | old: -> .deleted | new: .swap -> its name |        each | a synced directory
//! ```
//!
//! Before the first `|`, a startup discards the new segment. After it, a startup completes the swap. At no moment is a
//! record lost or duplicated. Source: `LocalLog.replaceSegments`, `UnifiedLog.lastRecordsOfActiveProducers`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::{Offset, ProducerId, Timestamp};

use super::Log;
use super::cut::ScheduledDeletion;
use super::invariants::check_swap;
use crate::compaction::{Cleanable, CleanedSegment, LastRecord};
use crate::error::{DiskError, StorageError};
use crate::removal::Reason;
use crate::segment::{Segment, Stage};

/// The result of replacing segments.
#[derive(Debug)]
pub enum Replacement {
    /// The new segment is part of the log. The caller deletes the old files after their delay.
    Done(ScheduledDeletion),
    /// The log was truncated, lost segments to retention or is no longer compacted. Nothing has changed, and the round
    /// must end.
    Outdated,
}

impl Log {
    /// Takes a snapshot of the log for the cleaner.
    pub fn cleanable(&self) -> Cleanable {
        // After the first compaction, recovery attributes every hole to compaction. So a power cut must not be able to
        // add one.
        let may_tear = self.recovery_point < self.closed_unsynced.min(self.log_end_offset);
        Cleanable {
            location: Arc::clone(&self.location),
            segments: Arc::clone(&self.segments),
            config: Arc::clone(&self.config),
            first_dirty_offset: self.first_dirty_offset,
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            recovery_point: if may_tear && self.first_dirty_offset.is_none() { 0 } else { self.recovery_point },
            truncations: self.truncations,
            cleaned_everywhere: Offset::MAX,
            sets_horizons: true,
        }
    }

    /// Closes the active segment of a compacted log if it has a batch older than `max.compaction.lag.ms`, because only
    /// closed segments are compacted. Returns whether it did.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn roll_for_compaction(&mut self, now: Timestamp) -> Result<bool, StorageError> {
        let lag_ms = self.config.max_compaction_lag_ms;
        let has_limit = self.config.cleanup_policy.compact && !self.config.is_retention_paused && lag_ms < i64::MAX;
        let is_due = has_limit && self.active().has_batch_older_than(lag_ms, now)?;
        if is_due {
            self.roll(now)?;
        }
        Ok(is_due)
    }

    /// Whether the log was truncated after `earlier` was taken. Corruption that the cleaner has found may then be due
    /// to the truncation.
    pub fn was_cut_since(&self, earlier: &Cleanable) -> bool {
        self.truncations != earlier.truncations
    }

    /// The last write of each active producer. The cleaner must preserve its sequence.
    pub fn last_records(&self) -> BTreeMap<ProducerId, LastRecord> {
        let last = |(&producer_id, entry): (&ProducerId, &crate::producer_state::ProducerStateEntry)| {
            let last_data_offset = entry.batches().last().map(|batch| batch.last_offset);
            (producer_id, LastRecord { last_data_offset, producer_epoch: entry.producer_epoch })
        };
        self.producers.producers().iter().map(last).collect()
    }

    /// Notes that the log is clean below `offset`. Does nothing if the log was truncated after `source` was taken.
    pub fn cleaned_up_to(&mut self, source: &Cleanable, offset: Offset) {
        if self.was_cut_since(source) {
            return;
        }
        self.first_dirty_offset = Some(offset.min(self.log_end_offset));
        self.publish();
    }

    /// Replaces segments by their cleaned version.
    ///
    /// A disk operation fails. If the disk is full, nothing has changed.
    pub fn replace_segments(&mut self, cleaned: &CleanedSegment) -> Result<Replacement, StorageError> {
        let is_current = !self.is_offline
            && cleaned.truncations == self.truncations
            && self.config.cleanup_policy.compact
            && !self.config.is_retention_paused
            && !cleaned.replaced.is_empty();
        let Some(first) = self.position_of(&cleaned.replaced).filter(|_| is_current) else {
            // The next cleaning or the next startup removes any leftover files.
            _ = cleaned.segment.remove_cleaned();
            return Ok(Replacement::Outdated);
        };
        self.enforce(check_swap(cleaned))?;

        self.save_history_up_to(cleaned.replaced.last().map_or(0, |segment| segment.base_offset()));
        self.reader.publish(|view| view.keys_end = view.keys_end.max(cleaned.keys_end));
        self.swap_in(std::slice::from_ref(&cleaned.segment), first, &cleaned.replaced, Reason::Compaction)
    }

    /// Replaces the `old` segments, which begin at index `first`, by synced `.cleaned` segments.
    pub(super) fn swap_in(
        &mut self,
        new: &[Arc<Segment>],
        first: usize,
        old: &[Arc<Segment>],
        reason: Reason,
    ) -> Result<Replacement, StorageError> {
        if let Err(error) = Segment::all_to_swap(new) {
            if error.is_full() && Segment::remove_all_cleaned(new).is_ok() {
                return Err(error.into());
            }
            return Err(self.go_offline(error).into());
        }
        let paths = self.exchange(new, old, reason).map_err(|error| self.go_offline(error))?;
        let before = self.segments.iter().take(first);
        let after = self.segments.iter().skip(first + old.len());
        self.segments = before.chain(new).chain(after).map(Arc::clone).collect();
        for old in old {
            self.unsynced.forget_segment(old);
        }
        self.publish();

        // Remove the snapshots at offsets where no segment begins any more, but keep the newest snapshot.
        let newest = self.snapshots.last().copied();
        for base_offset in old.iter().skip(1).map(|old| old.base_offset()) {
            if Some(base_offset) != newest && self.snapshots.contains(&base_offset) {
                match self.remove_snapshot(base_offset) {
                    Err(error) if !error.is_full() => return Err(self.go_offline(error).into()),
                    // The next startup removes any leftover file.
                    _ => {}
                }
            }
        }
        Ok(Replacement::Done(ScheduledDeletion { delay_ms: self.config.file_delete_delay_ms, paths, reason }))
    }

    /// The index of the first of these segments, if they are consecutive segments of the log.
    pub(super) fn position_of(&self, wanted: &[Arc<Segment>]) -> Option<usize> {
        let is_same = |(one, other): (&Arc<Segment>, &Arc<Segment>)| Arc::ptr_eq(one, other);
        // The active segment is never among them.
        let closed = self.segments.get(..self.segments.len() - 1)?;
        closed.windows(wanted.len()).position(|found| found.iter().zip(wanted).all(is_same))
    }

    /// Renames the old and the new files. Returns the files to remove later.
    fn exchange(&self, new: &[Arc<Segment>], old: &[Arc<Segment>], reason: Reason) -> Result<Vec<PathBuf>, DiskError> {
        self.sync_dir()?;
        let mut paths = Vec::new();
        for old in old {
            paths.extend(old.mark_deleted(reason)?);
        }
        self.sync_dir()?;
        // A startup removes every segment between two `.swap` files, so they get their names in order.
        for new in new {
            if let Err(error) = new.advance_to(Stage::Live) {
                if !error.is_full() {
                    return Err(error);
                }
                // Free disk space by removing the old files. Only readers need them, and readers find the new segment.
                ScheduledDeletion::at_once(std::mem::take(&mut paths), reason).execute(self.location.disk())?;
                new.advance_to(Stage::Live)?;
            }
            self.sync_dir()?;
        }
        Ok(paths)
    }
}
