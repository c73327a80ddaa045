//! An empty file that proves, after a crash, that the log has every record that its replica has acknowledged.
//!
//! The present `flush.messages=1` does not prove that: it may have been set just before the crash, or after it. The mark is written when
//! the earlier records are synced too. It is removed durably before another value takes effect, and before a truncation.

use std::io;

use super::Log;
use crate::disk::Open;
use crate::error::{DiskError, StorageError};
use crate::partition_dir::SYNCED_MARK;

impl Log {
    /// Whether the log has the mark.
    pub fn is_marked_synced(&self) -> bool {
        self.is_marked_synced
    }

    /// Whether recovery has cut the log at corrupt bytes. It has then removed the mark.
    pub fn was_corrupt(&self) -> bool {
        self.was_corrupt
    }

    /// Whether the configuration allows the mark, and the log lacks it.
    pub fn lacks_synced_mark(&self) -> bool {
        self.config.flush_messages <= 1 && !self.is_marked_synced && !self.is_offline
    }

    /// Writes the mark if the log [lacks it](Self::lacks_synced_mark), and all earlier records are synced. Call it only for an in-sync
    /// replica: any other may have lost acknowledged records before.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn mark_synced(&mut self) -> Result<(), StorageError> {
        if !self.lacks_synced_mark() || self.recovery_point < self.syncs_each_from.min(self.log_end_offset) {
            return Ok(());
        }
        // Even a failed attempt may leave the file.
        self.is_marked_synced = true;
        let path = self.location.dir().join(SYNCED_MARK);
        let created = self.location.disk().open(&path, Open::Create).map(drop).map_err(DiskError::new("create", &path));
        created.and_then(|()| self.sync_dir()).map_err(|error| self.go_offline_unless_full(error).into())
    }

    /// The log goes offline if the mark may have stayed.
    pub(super) fn remove_synced_mark(&mut self) -> Result<(), DiskError> {
        if !std::mem::take(&mut self.is_marked_synced) {
            return Ok(());
        }
        let path = self.location.dir().join(SYNCED_MARK);
        let removed = match self.location.disk().remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(DiskError::new("remove", &path)(error)),
            _ => self.sync_dir(),
        };
        removed.map_err(|error| self.go_offline(error))
    }
}
