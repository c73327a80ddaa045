//! Syncs a segment, and writes a growing one back in steps.
//!
//! Linux reports an error of the device to only one call on a descriptor. So these calls run one at a time for a segment, and after
//! one has failed, all later ones fail too.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::read_back::check_batches;
use super::{INDEX, LOG, Segment, State, TIME_INDEX, TRANSACTION_INDEX};
use crate::disk::{DiskFile, Open};
use crate::error::DiskError;
use crate::log_file::LogFile;

/// The size of one write-back step. Syncs of other logs wait behind it in the device's queue.
const STEP_BYTES: u64 = 1024 * 1024;

impl State {
    /// Steps end at multiples of their size, so that no append changes a page that is being written.
    pub(super) fn step_end(&self) -> u64 {
        (self.written_back / STEP_BYTES + 1) * STEP_BYTES
    }
}

impl Segment {
    /// Makes the .log and `.txnindex` durable. With `sealed` it also syncs the other indexes, which a recovery could build again.
    pub(crate) fn sync(&self, sealed: bool) -> Result<(), DiskError> {
        self.unless_failed(|| self.sync_files(sealed))
    }

    /// Whether [`Segment::write_back`] has work.
    pub(crate) fn needs_write_back(&self) -> bool {
        self.next_step().is_some()
    }

    /// Sends the next step of the .log to the device. Without a free descriptor it skips that step.
    pub(crate) fn write_back(&self) -> Result<(), DiskError> {
        self.unless_failed(|| {
            let Some(step) = self.next_step() else { return Ok(()) };
            let boundary = {
                let mut state = self.state.lock();
                state.written_back = step.end;
                state.step_boundary
            };
            let Ok(file) = self.open_log() else { return Ok(()) };
            let written = file.write_back(step).and_then(|()| self.confirm(&file, boundary));
            written.map_err(|error| DiskError::new("sync", &self.path(LOG))(error))
        })
    }

    fn next_step(&self) -> Option<Range<u64>> {
        let state = self.state.lock();
        (state.step_end() <= state.size).then_some(state.written_back..state.step_end())
    }

    /// Call it when `file` has written the batches below `end` without an error. Reads those back whose error may be lost.
    fn confirm(&self, file: &Arc<LogFile>, end: u64) -> io::Result<()> {
        let (end, in_doubt) = {
            let mut state = self.state.lock();
            let size = state.size;
            state.unconfirmed_batches.note_file(file, size);
            (end.min(size), state.unconfirmed_batches.in_doubt(end))
        };
        check_batches(&**file, in_doubt)?;
        self.state.lock().unconfirmed_batches.confirm(end);
        Ok(())
    }

    fn unless_failed(&self, work: impl FnOnce() -> Result<(), DiskError>) -> Result<(), DiskError> {
        let has_failed = self.has_failed_sync.lock();
        if has_failed.get() {
            return Err(DiskError::new("sync", &self.path(LOG))(io::Error::other("an earlier sync has failed")));
        }
        work().inspect_err(|error| has_failed.set(has_failed.get() || error.operation == "sync"))
    }

    fn sync_files(&self, sealed: bool) -> Result<(), DiskError> {
        let size = self.size();
        let file = self.open_log()?;
        let synced = file.sync_data().and_then(|()| self.confirm(&file, size));
        synced.map_err(|error| DiskError::new("sync", &self.path(LOG))(error))?;
        let (version, is_changed) = {
            let mut state = self.state.lock();
            state.written_back = size.min(state.size);
            let version = state.transaction_index_version;
            (version, state.has_transaction_index && (sealed || version != state.transaction_index_synced))
        };

        let indexes: &[&str] = if sealed { &[INDEX, TIME_INDEX] } else { &[] };
        for suffix in indexes.iter().copied().chain(is_changed.then_some(TRANSACTION_INDEX)) {
            let path = self.path(suffix);
            let how = if suffix == TRANSACTION_INDEX { Open::Create } else { Open::Write };
            match self.location.disk().open(&path, how) {
                Ok(file) if suffix == TRANSACTION_INDEX => {
                    self.sync_aborts(&*file).map_err(DiskError::new("sync", &path))?;
                }
                Ok(file) => file.sync_data().map_err(DiskError::new("sync", &path))?,
                // A startup on a full disk left the entries in memory. The next startup would trust an empty file.
                Err(error) if error.kind() == io::ErrorKind::NotFound && how == Open::Write => {}
                Err(error) => return Err(DiskError::new("open", &path)(error)),
            }
        }
        self.state.lock().transaction_index_synced = version;
        Ok(())
    }

    /// Call it before the `.txnindex` is cut or replaced, so that no sync takes that for a loss.
    pub(crate) fn forget_unconfirmed_aborts(&self) {
        if self.state.lock().unconfirmed_aborts.is_some() {
            let _no_sync = self.has_failed_sync.lock();
            self.state.lock().unconfirmed_aborts = None;
        }
    }

    fn sync_aborts(&self, file: &dyn DiskFile) -> io::Result<()> {
        let unconfirmed = self.state.lock().unconfirmed_aborts;
        file.sync_data()?;
        // Retention may have removed the file, and the sync has then created an empty one.
        if let Some(unconfirmed) = unconfirmed
            && let Err(error) = unconfirmed.check(file)
            && !self.is_deleted()
        {
            return Err(error);
        }
        self.state.lock().unconfirmed_aborts.take_if(|now| Some(*now) == unconfirmed);
        Ok(())
    }
}
