//! A log whose segments have vanished while it was closed.
//!
//! Retention shortens `leader-epoch-checkpoint` before it removes a segment. So an epoch that begins below the first segment shows
//! a loss. The log keeps these epochs until it has the batches again, or gives them up.
//!
//! A hole in a compacted log is a loss if an index lies there without its segment. The index stays as the evidence.

use std::sync::Arc;

use milena_protocol::types::Offset;

use super::Log;
use crate::disk::Open;
use crate::error::{DiskError, StorageError};
use crate::removal::{self, Reason};
use crate::segment::{INDEX, TIME_INDEX, TRANSACTION_INDEX};

impl Log {
    /// Forgets the epochs below `offset`, and gives up the lost batches there. An offset above the log start counts as that start.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn give_up_below(&mut self, offset: Offset) -> Result<(), StorageError> {
        let start = self.log_start_offset;
        let offset = offset.min(self.log_start_offset);
        self.lost_from = self.lost_from.map(|from| from.max(offset)).filter(|from| *from < start);
        let epochs_changed = Arc::make_mut(&mut self.leader_epochs).truncate_from_start(offset);
        self.publish();
        self.check_online()?;
        if epochs_changed {
            self.write_leader_epochs_unless_full()?;
        }
        Ok(())
    }

    /// A segment of a compacted log began at this offset, and is gone with its indexes. An empty index becomes the evidence.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn note_vanished(&mut self, base_offset: Offset) -> Result<(), StorageError> {
        if !crate::recovery::is_hole_at(&self.segments, base_offset)? {
            return Ok(());
        }
        self.reader.publish(|view| {
            view.vanished = Some(view.vanished.iter().flat_map(|it| it.iter().copied()).chain([base_offset]).collect());
        });
        let path = self.location.path(base_offset, INDEX);
        self.location.disk().open(&path, Open::Create).map_err(DiskError::new("create", &path))?;
        Ok(self.sync_dir()?)
    }

    /// Lets the holes of vanished segments count as the work of compaction.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn give_up_vanished(&mut self) -> Result<(), StorageError> {
        self.forget_vanished(|_| true)
    }

    /// Forgets the vanished segments whose holes a truncation has removed.
    pub(super) fn forget_truncated_holes(&self) -> Result<(), StorageError> {
        let bases = self.segments[0].base_offset() + 1..self.active().base_offset();
        self.forget_vanished(|base_offset| !bases.contains(&base_offset))
    }

    fn forget_vanished(&self, is_forgotten: impl Fn(Offset) -> bool) -> Result<(), StorageError> {
        let Some(vanished) = self.reader.view().vanished else { return Ok(()) };
        let (forgotten, kept): (Vec<Offset>, Vec<Offset>) = vanished.iter().partition(|base| is_forgotten(**base));
        // A fully truncated log may have a segment with that name.
        for base_offset in forgotten.into_iter().filter(|base| *base != self.active().base_offset()) {
            for path in [INDEX, TIME_INDEX, TRANSACTION_INDEX].map(|suffix| self.location.path(base_offset, suffix)) {
                removal::remove_file(self.location.disk(), &path, Reason::NoRecords)
                    .map_err(DiskError::new("remove", &path))?;
            }
        }
        self.reader.publish(|view| view.vanished = (!kept.is_empty()).then(|| kept.into()));
        Ok(self.sync_dir()?)
    }
}
