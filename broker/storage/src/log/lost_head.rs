//! A log whose oldest segments have vanished while it was closed.
//!
//! Retention shortens `leader-epoch-checkpoint` before it removes a segment. So an epoch that begins below the first segment shows
//! a loss. Clients see the log start at its first segment, as in Kafka. But the log keeps these epochs until it has the batches
//! again, or gives them up.

use std::sync::Arc;

use milena_protocol::types::Offset;

use super::Log;
use crate::error::StorageError;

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
}
