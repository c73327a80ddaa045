//! Chooses the `.snapshot` file to load the producer state from, and removes the obsolete ones.
//!
//! An unreadable snapshot is removed and the previous one is used, because a snapshot only saves work. Source:
//! `ProducerStateManager`.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_protocol::types::Offset;

use super::Loader;
use super::fits::producers_match_log;
use crate::error::{DiskError, StorageError};
use crate::producer_state::ProducerState;
use crate::segment::{SNAPSHOT, Segment};
use crate::snapshot;

impl Loader<'_> {
    pub(super) fn write_snapshot(&mut self, producers: &ProducerState, offset: Offset) -> Result<(), DiskError> {
        self.names_changed = true;
        self.write_whole(&self.location.path(offset, SNAPSHOT), &snapshot::encode(producers))
    }

    /// Remove the snapshots above `offset`.
    pub(super) fn drop_snapshots(&mut self, snapshots: &mut BTreeSet<Offset>, offset: Offset) -> Result<(), DiskError> {
        for above in snapshots.extract_if(offset.., |&at| at > offset).collect::<Vec<_>>() {
            self.remove(&snapshot_name(above))?;
        }
        Ok(())
    }

    /// Removes the snapshots below the first segment, which a power cut can bring back. The batches after them are gone, so they
    /// have outdated sequence numbers, and transactions that would never end.
    pub(super) fn drop_snapshots_below(
        &mut self,
        snapshots: &mut BTreeSet<Offset>,
        first_base: Offset,
    ) -> Result<(), DiskError> {
        snapshots.extract_if(..first_base, |_| true).try_for_each(|below| self.remove(&snapshot_name(below)))
    }

    /// The state and offset of the newest usable snapshot at or below `offset`. Snapshots that are unreadable or do not
    /// match the log are removed.
    pub(super) fn newest_snapshot(
        &mut self,
        snapshots: &mut BTreeSet<Offset>,
        offset: Offset,
        segments: &[Arc<Segment>],
    ) -> Result<(ProducerState, Offset), StorageError> {
        let expired_before = self.open.now.saturating_sub(self.open.producer_id_expiration_ms);
        let stop_offset = self.open.config.mirror.stop_offset();
        let taken_at = |mut producers: ProducerState, offset: Offset| {
            producers.set_stop_offset(stop_offset, offset);
            (producers, offset)
        };

        while let Some(&newest) = snapshots.range(..=offset).next_back() {
            let path = self.location.path(newest, SNAPSHOT);
            let bytes = self.location.disk().read(&path).map_err(DiskError::new("read", &path))?;
            if let Ok(entries) = snapshot::decode(&bytes)
                && producers_match_log(&entries, segments, newest, expired_before, stop_offset)?
            {
                return Ok(taken_at(ProducerState::from_snapshot(entries), newest));
            }
            snapshots.remove(&newest);
            self.remove(&snapshot_name(newest))?;
        }
        Ok(taken_at(ProducerState::default(), 0))
    }

    /// Keep the snapshots at the segments' beginnings and the newest one.
    pub(super) fn remove_stray_snapshots(
        &mut self,
        snapshots: &mut BTreeSet<Offset>,
        segments: &[Arc<Segment>],
    ) -> Result<(), DiskError> {
        let newest = snapshots.last().copied();
        let is_stray = |offset: Offset| {
            Some(offset) != newest && segments.binary_search_by_key(&offset, |segment| segment.base_offset()).is_err()
        };
        for offset in snapshots.extract_if(.., |&offset| is_stray(offset)).collect::<Vec<_>>() {
            self.remove(&snapshot_name(offset))?;
        }
        Ok(())
    }
}

pub(super) fn snapshot_name(offset: Offset) -> String {
    format!("{offset:020}{SNAPSHOT}")
}
