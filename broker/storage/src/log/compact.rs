//! What compaction changes in a log: closed segments give way to a smaller one. Reading and writing them is `compaction`'s, outside the append lock.
//!
//! ```text
//! new: .cleaned -> .swap | old: -> .deleted | new: .swap -> its name |        each | a synced directory
//! ```
//!
//! Until the first | a start forgets the new segment, from then on it completes the exchange: there is no moment at which a record is lost or is there twice.
//! Source: `LocalLog.replaceSegments`, `UnifiedLog.lastRecordsOfActiveProducers`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::{Offset, ProducerId};

use super::Log;
use super::cut::ScheduledDeletion;
use super::invariants::check_swap;
use crate::compaction::{Cleanable, CleanedSegment, LastRecord};
use crate::error::{DiskError, StorageError};
use crate::removal::Reason;
use crate::segment::{Segment, Stage};

/// What became of a cleaned segment.
#[derive(Debug)]
pub enum Replacement {
    /// It is part of the log; the files of the old ones go at their time.
    Done(ScheduledDeletion),
    /// The log was cut, lost segments to retention or is no longer compacted: nothing has changed, and the round is to end.
    Outdated,
}

impl Log {
    /// What a cleaner needs to know, as it is now.
    pub fn cleanable(&self) -> Cleanable {
        // From the first compaction on, a start takes every hole for its work. So no power cut may leave another one.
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
        }
    }

    /// Whether the log was cut since: what a cleaner then finds damaged may be what was cut.
    pub fn was_cut_since(&self, earlier: &Cleanable) -> bool {
        self.truncations != earlier.truncations
    }

    /// The last thing that each living producer wrote: its sequence must not be lost.
    pub fn last_records(&self) -> BTreeMap<ProducerId, LastRecord> {
        let last = |(&producer_id, entry): (&ProducerId, &crate::producer_state::ProducerStateEntry)| {
            let last_data_offset = entry.batches().last().map(|batch| batch.last_offset);
            (producer_id, LastRecord { last_data_offset, producer_epoch: entry.producer_epoch })
        };
        self.producers.producers().iter().map(last).collect()
    }

    /// Everything that `source` had below `offset` has been cleaned. That says nothing about a log that was cut since.
    pub fn cleaned_up_to(&mut self, source: &Cleanable, offset: Offset) {
        if self.was_cut_since(source) {
            return;
        }
        self.first_dirty_offset = Some(offset.min(self.log_end_offset));
        self.publish();
    }

    /// Let a cleaned segment take the place of those it was made of.
    ///
    /// # Errors
    /// Those of the disk. On a full one nothing has changed.
    pub fn replace_segments(&mut self, cleaned: &CleanedSegment) -> Result<Replacement, StorageError> {
        let is_current = !self.is_offline
            && cleaned.truncations == self.truncations
            && self.config.cleanup_policy.compact
            && !self.config.is_retention_paused
            && !cleaned.replaced.is_empty();
        let Some(first) = self.position_of(&cleaned.replaced).filter(|_| is_current) else {
            // What stays is removed by the next cleaning or at the next start.
            _ = cleaned.segment.remove_cleaned();
            return Ok(Replacement::Outdated);
        };
        self.enforce(check_swap(cleaned))?;

        self.save_history_up_to(cleaned.replaced.last().map_or(0, |segment| segment.base_offset()));
        self.reader.publish(|view| view.keys_end = view.keys_end.max(cleaned.keys_end));
        self.swap_in(std::slice::from_ref(&cleaned.segment), first, &cleaned.replaced, Reason::Compaction)
    }

    /// Lets synced `.cleaned` segments take the place of the `old` ones, which begin with segment number `first`.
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

        // Snapshots stand where segments begin.
        let newest = self.snapshots.last().copied();
        for base_offset in old.iter().skip(1).map(|old| old.base_offset()) {
            if Some(base_offset) != newest && self.snapshots.contains(&base_offset) {
                match self.remove_snapshot(base_offset) {
                    Err(error) if !error.is_full() => return Err(self.go_offline(error).into()),
                    // The next start removes what stays.
                    _ => {}
                }
            }
        }
        Ok(Replacement::Done(ScheduledDeletion { delay_ms: self.config.file_delete_delay_ms, paths, reason }))
    }

    /// Where these segments stand in the log, if they do, one after the other.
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
        // A start removes every segment between two `.swap` files, so they get their names in order.
        for new in new {
            if let Err(error) = new.advance_to(Stage::Live) {
                if !error.is_full() {
                    return Err(error);
                }
                // Make room by removing the old files. Only readers need them, and readers find the new segment.
                ScheduledDeletion::at_once(std::mem::take(&mut paths), reason).execute(self.location.disk())?;
                new.advance_to(Stage::Live)?;
            }
            self.sync_dir()?;
        }
        Ok(paths)
    }
}
