//! Writes the index files of a segment, after the .log.
//!
//! Entries stay in memory until there are many, the segment is sealed or the log is closed. Recovery rebuilds the
//! entries that a crash loses. Only `.txnindex` is written at once, before its marker. Source: `AbstractIndex`,
//! `LogSegment.append`, `onBecomeInactiveSegment`.

use super::read_back::UnconfirmedAborts;
use super::{INDEX, Segment, TIME_INDEX, TRANSACTION_INDEX};
use crate::disk::Open;
use crate::error::DiskError;
use crate::offset_index;
use crate::time_index;
use crate::transaction_index::{self, AbortedTransaction};

/// Index entries that may wait in memory before they are written: 8 KiB of `.index`.
const PENDING_ENTRIES_MAX: usize = 1024;

impl Segment {
    /// Writes the pending index entries if there are many.
    pub(crate) fn write_indexes_if_many(&self) -> Result<(), DiskError> {
        if self.state.lock().pending_offsets.len() < PENDING_ENTRIES_MAX { Ok(()) } else { self.write_indexes() }
    }

    /// Appends the pending index entries to the files.
    pub(crate) fn write_indexes(&self) -> Result<(), DiskError> {
        let (offsets, times, offset_at, time_at) = {
            let state = self.state.lock();
            let offsets: Vec<u8> = state.pending_offsets.iter().flat_map(|entry| entry.encode()).collect();
            let times: Vec<u8> = state.pending_times.iter().flat_map(|entry| entry.encode()).collect();
            let offset_at = state.offset_entries_written * offset_index::ENTRY_BYTES;
            (offsets, times, offset_at, state.time_entries_written * time_index::ENTRY_BYTES)
        };
        self.write_index(INDEX, &offsets, offset_at)?;
        self.write_index(TIME_INDEX, &times, time_at)?;
        let mut state = self.state.lock();
        state.offset_entries_written += state.pending_offsets.len();
        state.time_entries_written += state.pending_times.len();
        state.pending_offsets = Vec::new();
        state.pending_times = Vec::new();
        drop(state);
        self.offset_index.clear();
        self.time_index.clear();
        Ok(())
    }

    fn write_index(&self, suffix: &str, bytes: &[u8], position: usize) -> Result<(), DiskError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let path = self.path(suffix);
        let write = || self.location.disk().open(&path, Open::Create)?.write_all_at(bytes, position as u64);
        write().map_err(DiskError::new("write", &path))
    }

    /// Ends the appends: writes the last time index entry and all pending entries, and drops the caches for reads at
    /// the log end.
    pub(crate) fn seal(&self) -> Result<(), DiskError> {
        self.note_largest_timestamp()?;
        self.write_indexes()?;
        self.state.lock().recent.forget();
        self.copies.clear();
        Ok(())
    }

    /// Writes the pending index entries for a clean shutdown. Returns whether there were any.
    pub(crate) fn close_indexes(&self) -> Result<bool, DiskError> {
        if self.state.lock().times.is_none() {
            return Ok(false);
        }
        self.note_largest_timestamp()?;
        let waits = {
            let state = self.state.lock();
            !state.pending_offsets.is_empty() || !state.pending_times.is_empty()
        };
        self.write_indexes()?;
        Ok(waits)
    }

    /// Add aborted transactions to `.txnindex`. Returns its length before, if it has grown.
    pub(crate) fn append_aborted_transactions(&self, aborted: &[AbortedTransaction]) -> Result<Option<u64>, DiskError> {
        if aborted.is_empty() {
            return Ok(None);
        }
        let path = self.path(TRANSACTION_INDEX);
        let entries: Vec<u8> = aborted.iter().flat_map(AbortedTransaction::encode).collect();
        let append = || {
            let file = self.location.disk().open(&path, Open::Create)?;
            let entry_bytes = transaction_index::ENTRY_BYTES as u64;
            // Overwrite a torn entry that a crash has left.
            let len = file.len()? / entry_bytes * entry_bytes;
            file.write_all_at(&entries, len).inspect_err(|_| _ = file.truncate(len))?;
            Ok(len)
        };
        let before = append().map_err(DiskError::new("append to", &path))?;
        let mut state = self.state.lock();
        state.unconfirmed_aborts = Some(UnconfirmedAborts::extended(state.unconfirmed_aborts, before, &entries));
        drop(state);
        self.set_transaction_index(true);
        Ok(Some(before))
    }

    /// Undo [`Segment::append_aborted_transactions`].
    pub(crate) fn cut_transaction_index(&self, len: u64) -> Result<(), DiskError> {
        if self.has_transaction_index() {
            self.cut(TRANSACTION_INDEX, len)?;
            self.transaction_index.clear();
        }
        Ok(())
    }

    pub(super) fn cut(&self, suffix: &str, len: u64) -> Result<(), DiskError> {
        if suffix == TRANSACTION_INDEX {
            self.forget_unconfirmed_aborts();
        }
        let path = self.path(suffix);
        let cut = || self.location.disk().open(&path, Open::Create)?.truncate(len);
        cut().map_err(DiskError::new("truncate", &path))
    }
}
