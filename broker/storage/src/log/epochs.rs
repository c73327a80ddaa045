//! Begins a leader epoch, and writes and syncs `leader-epoch-checkpoint`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::LeaderEpoch;

use super::Log;
use crate::checkpoint::{self, LEADER_EPOCH_CHECKPOINT};
use crate::disk::{Disk, Open};
use crate::error::{DiskError, StorageError};
use crate::removal::{self, Reason};

impl Log {
    /// This broker leads from now on: `leader_epoch` begins at the log end.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn start_leader_epoch(&mut self, leader_epoch: LeaderEpoch) -> Result<(), StorageError> {
        self.check_online()?;
        if Arc::make_mut(&mut self.leader_epochs).assign(leader_epoch, self.log_end_offset) {
            self.publish();
            self.write_leader_epochs_unless_full()?;
        }
        self.enforce(self.check_epoch_begun(leader_epoch))
    }

    pub(super) fn write_leader_epochs(&mut self) -> Result<(), DiskError> {
        if self.broken_invariant.is_some() || self.enforce(self.check_epochs_ascend()).is_err() {
            return Ok(());
        }
        let path = self.location.dir().join(LEADER_EPOCH_CHECKPOINT);
        let bytes = checkpoint::encode_epochs(&self.leader_epochs);
        self.leader_epochs_unwritten = true;
        self.location.disk().replace_unsynced(&path, &bytes).map_err(DiskError::new("write", &path))?;
        self.leader_epochs_unwritten = false;
        self.unsynced.add_path(path);
        Ok(())
    }

    /// On a full disk, a later append or the stop writes the epochs. Every batch carries its epoch, so none is lost.
    pub(super) fn write_leader_epochs_unless_full(&mut self) -> Result<(), DiskError> {
        match self.write_leader_epochs() {
            Err(error) if !error.is_full() => Err(self.go_offline(error)),
            _ => Ok(()),
        }
    }

    /// Adds the shortened epochs to the files that wait for a sync. A full disk is no error, because retention must still free space.
    pub(super) fn plan_sync_of_epochs(&mut self) -> Result<(), DiskError> {
        let path = self.location.dir().join(LEADER_EPOCH_CHECKPOINT);
        // Recovery rebuilds a missing checkpoint from the batches, which an empty log does not have. The file's blocks need no new space.
        if self.leader_epochs_unwritten && self.log_start_offset == self.log_end_offset {
            let bytes = checkpoint::encode_epochs(&self.leader_epochs);
            match overwrite(self.location.disk(), &path, &bytes).map_err(DiskError::new("write", &path)) {
                Ok(()) => self.leader_epochs_unwritten = false,
                Err(error) if error.is_full() => {}
                Err(error) => return Err(error),
            }
        }

        if self.leader_epochs_unwritten {
            return self.remove_outdated_epochs();
        }
        self.unsynced.add_path(path);
        Ok(())
    }

    /// Makes the shortened epochs durable, so that recovery does not treat deliberately removed segments as lost.
    pub(super) fn sync_first_epoch(&mut self) -> Result<(), DiskError> {
        if self.leader_epochs_unwritten {
            return self.remove_outdated_epochs();
        }
        self.unsynced.sync_path(self.location.disk(), &self.location.dir().join(LEADER_EPOCH_CHECKPOINT))
    }

    /// Removes a checkpoint that a full disk has left outdated. Without the file, a startup reads the epochs from the batches.
    fn remove_outdated_epochs(&mut self) -> Result<(), DiskError> {
        let path = self.location.dir().join(LEADER_EPOCH_CHECKPOINT);
        removal::remove_file(self.location.disk(), &path, Reason::NoRecords)
            .map_err(DiskError::new("remove", &path))?;
        self.unsynced.forget_path(&path);
        self.unsynced.add_name();
        Ok(())
    }
}

fn overwrite(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, Open::Create)?;
    file.write_all_at(bytes, 0)?;
    file.truncate(bytes.len() as u64)
}
