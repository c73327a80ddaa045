//! Selects the files that a log must sync, and advances its recovery point after a sync.

use milena_protocol::types::Timestamp;

use super::Log;
use crate::checkpoint::PARTITION_METADATA;
use crate::error::StorageError;
use crate::sync::{SyncHandle, Synced};

impl Log {
    /// Returns the files to sync. Call it under the append lock, run [`SyncHandle::sync`] without the lock, and then
    /// call [`Log::on_synced`] or [`Log::on_sync_failed`] under the lock.
    pub fn sync_handle(&self) -> SyncHandle {
        let active = (self.log_end_offset > self.recovery_point).then(|| self.active());
        self.unsynced.handle(&self.location, active, self.log_end_offset, self.truncations)
    }

    /// Whether a closed or recovered segment is not synced, or the active one has grown by a step of the write-back.
    pub fn needs_write_back(&self) -> bool {
        !self.is_offline && (self.unsynced.has_segments() || self.active().needs_write_back())
    }

    /// The next piece of that work: one write-back, or a sync that has little left to write. Use it like [`Log::sync_handle`].
    pub fn write_back_handle(&self) -> Option<SyncHandle> {
        self.needs_write_back().then(|| self.unsynced.next_piece(self.sync_handle(), self.active()))
    }

    /// Advances the recovery point to the end of the synced records.
    pub fn on_synced(&mut self, synced: &Synced, now: Timestamp) {
        self.is_topic_id_unsynced &= !synced.has_file(PARTITION_METADATA);
        if synced.truncations() == self.truncations {
            self.recovery_point = self.recovery_point.max(synced.up_to());
            self.unsynced.on_synced(synced);
            self.is_oldest_name_unsynced &= !synced.has_names();
            if synced.is_whole() {
                self.last_flush_time = now;
            }
        }
    }

    /// Takes the log offline after a failed sync, because the unsynced records may be lost.
    pub fn on_sync_failed(&mut self) {
        self.is_offline = true;
    }

    /// Writes the pending index entries, and syncs on this thread.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn flush(&mut self, now: Timestamp) -> Result<(), StorageError> {
        self.check_online()?;
        self.active().write_indexes().map_err(|error| self.go_offline_unless_full(error))?;
        let synced = self.sync_handle().sync().map_err(|error| self.on_sync_error(error))?;
        self.on_synced(&synced, now);
        Ok(())
    }
}
