//! Syncs a segment, and writes a growing one back in steps.
//!
//! Linux reports an error of the device to only one call on a descriptor. So these calls run one at a time for a segment, and after
//! one has failed, all later ones fail too.

use std::io;
use std::ops::Range;

use super::{INDEX, LOG, Segment, TIME_INDEX, TRANSACTION_INDEX};
use crate::disk::Open;
use crate::error::DiskError;

/// The size of one write-back step. Syncs of other logs wait behind it in the device's queue.
const STEP_BYTES: u64 = 1024 * 1024;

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
            self.state.lock().written_back = step.end;
            let Ok(file) = self.log_file() else { return Ok(()) };
            file.write_back(step).map_err(|error| DiskError::new("sync", &self.path(LOG))(error))
        })
    }

    /// Steps end at multiples of their size, so that no append changes a page that is being written.
    fn next_step(&self) -> Option<Range<u64>> {
        let state = self.state.lock();
        let end = (state.written_back / STEP_BYTES + 1) * STEP_BYTES;
        (end <= state.size).then_some(state.written_back..end)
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
        self.log_file()?.sync_data().map_err(|error| DiskError::new("sync", &self.path(LOG))(error))?;
        let (version, is_changed) = {
            let mut state = self.state.lock();
            state.written_back = size.min(state.size);
            self.log.set_unsynced(state.size > size);
            let version = state.transaction_index_version;
            (version, state.has_transaction_index && (sealed || version != state.transaction_index_synced))
        };

        let indexes: &[&str] = if sealed { &[INDEX, TIME_INDEX] } else { &[] };
        for suffix in indexes.iter().copied().chain(is_changed.then_some(TRANSACTION_INDEX)) {
            let path = self.path(suffix);
            let how = if suffix == TRANSACTION_INDEX { Open::Create } else { Open::Write };
            match self.location.disk().open(&path, how) {
                Ok(file) => file.sync_data().map_err(DiskError::new("sync", &path))?,
                // A startup on a full disk left the entries in memory. The next startup would trust an empty file.
                Err(error) if error.kind() == io::ErrorKind::NotFound && how == Open::Write => {}
                Err(error) => return Err(DiskError::new("open", &path)(error)),
            }
        }
        self.state.lock().transaction_index_synced = version;
        Ok(())
    }
}
