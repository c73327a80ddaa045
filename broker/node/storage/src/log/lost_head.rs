//! A log whose oldest segments have vanished while it was closed.
//!
//! Retention shortens `leader-epoch-checkpoint` before it removes a segment. So an epoch that begins below the first segment shows
//! a loss. Clients see the log start at its first segment, as in Kafka. But the log keeps these epochs until it has the batches
//! again, or gives them up.

use std::sync::Arc;

use milena_protocol::types::Offset;

use super::Log;
use crate::checkpoint::LEADER_EPOCH_CHECKPOINT;
use crate::error::{DiskError, StorageError};
use crate::removal::{self, Reason};

impl Log {
    /// Forgets the epochs below `offset`, and gives up the lost batches there. An offset above the log start counts as that start.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn give_up_below(&mut self, offset: Offset) -> Result<(), StorageError> {
        let (start, offset) = (self.log_start_offset, offset.min(self.log_start_offset));
        self.lost_from = self.lost_from.map(|from| from.max(offset)).filter(|from| *from < start);
        let epochs_changed = Arc::make_mut(&mut self.leader_epochs).truncate_from_start(offset);
        self.publish();
        self.check_online()?;
        if epochs_changed {
            self.write_leader_epochs_when_there_is_room()?;
        }
        Ok(())
    }

    /// Makes the shortened epochs durable, so that no start takes segments that were removed on purpose for lost.
    pub(super) fn sync_first_epoch(&mut self) -> Result<(), DiskError> {
        let (disk, path) = (self.place.disk(), self.place.dir().join(LEADER_EPOCH_CHECKPOINT));
        if !self.leader_epochs_unwritten {
            return self.unsynced.sync_path(disk, &path);
        }
        // The disk is full. Without the file, a start reads the epochs from the batches.
        removal::remove_file(disk, &path, Reason::NoRecords).map_err(DiskError::new("remove", &path))?;
        self.unsynced.forget_path(&path);
        self.unsynced.add_name();
        Ok(())
    }
}
