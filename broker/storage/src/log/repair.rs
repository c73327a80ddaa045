//! Replaces corrupt segments by repaired ones, in the same way as compaction replaces segments.

use std::io;
use std::ops::Range;

use milena_protocol::types::{Offset, Timestamp};

use super::{Log, Replacement};
use crate::disk::Open;
use crate::error::{DiskError, StorageError};
use crate::removal::Reason;
use crate::scrub::SegmentRepair;
use crate::segment::LOG;

impl Log {
    /// Closes the active segment if it holds some of these offsets, so that it can be repaired.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn close_for_repair(&mut self, offsets: &Range<Offset>, now: Timestamp) -> Result<(), StorageError> {
        self.check_online()?;
        if offsets.end <= self.active().base_offset() {
            return Ok(());
        }
        // A roll would take a missing file for a failure of the disk. An empty one is only corrupt.
        if self.active().log_file().is_err_and(|error| error.source.kind() == io::ErrorKind::NotFound) {
            let path = self.active().path(LOG);
            self.location.disk().open(&path, Open::Create).map_err(DiskError::new("create", &path))?;
        }
        self.roll(now)
    }

    /// Replaces the old segments by those of a [finished](SegmentRepair::finish) repair. The result of a sync that is
    /// under way is ignored afterwards.
    ///
    /// A disk operation fails. If the disk is full, the segments stay as they were.
    pub fn repair(&mut self, repair: &mut SegmentRepair) -> Result<Replacement, StorageError> {
        let is_current = !self.is_offline && !self.reader.was_cut_since(repair.cuts);
        let offsets = repair.summary().offsets.clone();
        let is_head = repair.old().is_empty();
        let is_lost = self.lost_from.is_some_and(|from| from <= offsets.start) && self.log_start_offset == offsets.end;
        let first = if is_head { is_lost.then_some(0) } else { self.position_of(repair.old()) };
        let Some(first) = first.filter(|_| is_current) else {
            repair.abandon();
            return Ok(Replacement::Outdated);
        };
        let outdated = repair.aborts.outdated.clone();
        let snapshots: Vec<Offset> =
            self.snapshots.iter().copied().filter(|offset| outdated.contains(offset)).collect();
        let noted = repair.aborts.note_later(&self.segments);
        let prepared = noted.and_then(|()| snapshots.into_iter().try_for_each(|offset| self.remove_snapshot(offset)));
        prepared.inspect_err(|_| repair.abandon())?;

        // As after a truncation, a move copies the files again, and a read that fails in the old segments proves nothing.
        self.truncations += 1;
        self.reader.note_cut();
        // After a failure these may be the only files of their records, so the repair must not be able to abandon them.
        let new = std::mem::take(&mut repair.new);
        let replacement = self.swap_in(&new, first, repair.old(), Reason::Repaired);
        self.reader.note_cut();
        if replacement.is_ok() && is_head {
            self.log_start_offset = offsets.start;
            self.lost_from = self.lost_from.filter(|from| *from < offsets.start);
            self.publish();
        }
        if replacement.is_ok() && outdated.end == Offset::MAX {
            // If another segment is corrupt, the producer state stays as it is. The repair of that segment rebuilds it,
            // and so does a startup without a snapshot.
            _ = self.reload_producers().and_then(|()| Ok(self.write_snapshot()?));
        }
        replacement
    }
}
