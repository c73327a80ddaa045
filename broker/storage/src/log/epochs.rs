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
    /// Those of the disk.
    pub fn start_leader_epoch(&mut self, leader_epoch: LeaderEpoch) -> Result<(), StorageError> {
        self.check_online()?;
        if Arc::make_mut(&mut self.leader_epochs).assign(leader_epoch, self.log_end_offset) {
            self.publish();
            self.write_leader_epochs_when_there_is_room()?;
        }
        self.uphold(self.check_epoch_begun(leader_epoch))
    }

    pub(super) fn write_leader_epochs(&mut self) -> Result<(), DiskError> {
        if self.broken_invariant.is_some() || self.uphold(self.check_epochs_ascend()).is_err() {
            return Ok(());
        }
        let path = self.place.dir().join(LEADER_EPOCH_CHECKPOINT);
        let bytes = checkpoint::encode_epochs(&self.leader_epochs);
        self.leader_epochs_unwritten = true;
        self.place.disk().replace_unsynced(&path, &bytes).map_err(DiskError::new("write", &path))?;
        self.leader_epochs_unwritten = false;
        self.unsynced.add_path(path);
        Ok(())
    }

    /// On a full disk, a later append or the stop writes the epochs. Every batch carries its epoch, so none is lost.
    pub(super) fn write_leader_epochs_when_there_is_room(&mut self) -> Result<(), DiskError> {
        match self.write_leader_epochs() {
            Err(error) if !error.is_full() => Err(self.broken(error)),
            _ => Ok(()),
        }
    }

    /// Syncs the leader epoch checkpoint. Recovery rebuilds a torn checkpoint from the batches, which an empty log does not have.
    /// A full disk is no error, because retention must still free space.
    pub(super) fn keep_last_epoch(&mut self) -> Result<(), DiskError> {
        let path = self.place.dir().join(LEADER_EPOCH_CHECKPOINT);
        let bytes = checkpoint::encode_epochs(&self.leader_epochs);
        let disk = self.place.disk();
        let mut written = disk.replace(&path, &bytes).map_err(DiskError::new("write", &path));

        // The old file must not stay, or the next start would take the deleted segments for lost. Its blocks need no new space.
        if written.as_ref().is_err_and(DiskError::is_full) {
            written = overwrite(disk, &path, &bytes).map_err(DiskError::new("write", &path));
            self.unsynced.add_name();
        }
        if written.as_ref().is_err_and(DiskError::is_full) {
            self.leader_epochs_unwritten = true;
            written = self.sync_first_epoch();
        }
        written.map_err(|error| self.broken(error))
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

fn overwrite(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, Open::Create)?;
    file.write_all_at(bytes, 0)?;
    file.truncate(bytes.len() as u64)?;
    file.sync_data()
}
