//! Completes a move to another log dir: the copy ([`FutureLog`]) replaces the log.
//!
//! ```text
//! copy: the rest, synced | old: <t>-<n> -> <t>-<n>.<id>-delete | copy: <t>-<n>.<id>-future -> <t>-<n> |        each | a synced directory
//! ```
//!
//! Before the second `|`, a startup finds an unfinished copy. After it, a startup completes the exchange
//! ([`crate::log_dir::finish_moves`]). At every moment exactly one of the two directories is the log. If the new log
//! dir fails in between, the old directory gets its name back. Source: `LogManager.replaceCurrentWithFutureLog`.

use std::path::Path;
use std::sync::Arc;

use milena_protocol::types::Timestamp;

use super::Log;
use super::cut::ScheduledDeletion;
use super::future_log::{FutureLog, Movable, MoveError, UNFINISHED_MOVE, remove};
use crate::checkpoint::{self, LEADER_EPOCH_CHECKPOINT};
use crate::error::DiskError;
use crate::partition_dir::unique_dir_name;
use crate::removal::Reason;
use crate::segment::LogLocation;
use crate::sync::UnsyncedFiles;

/// The result of [`Log::move_to`].
#[derive(Debug)]
pub enum Moved {
    /// The log is in its new log dir. The caller deletes the old directory after its delay.
    Done(ScheduledDeletion),
    /// The copy is too far behind, or the log has changed. Catch up and try again.
    Behind,
}

impl Log {
    /// Takes a snapshot of the log for copying.
    pub fn movable(&self) -> Movable {
        Movable {
            segments: Arc::clone(&self.segments),
            active_bytes: self.active().size(),
            log_start_offset: self.log_start_offset,
            log_end_offset: self.log_end_offset,
            first_dirty_offset: self.first_dirty_offset,
            index_interval_bytes: self.config.index_interval_bytes,
            truncations: self.truncations,
        }
    }

    /// Whether the segments have changed after `earlier` was taken, for example by a truncation, compaction or
    /// retention. A read error of the copy may then be due to that change.
    pub fn has_changed_since(&self, earlier: &Movable) -> bool {
        self.truncations != earlier.truncations || !Arc::ptr_eq(&self.segments, &earlier.segments)
    }

    /// Copies the last bytes, at most `bytes_max`, and replaces this log by the copy. The checkpoints of the new log
    /// dir must list the log as it was in `listed`.
    ///
    /// # Errors
    /// [`MoveError`]; the log stays where it is, unless it is offline afterwards.
    pub fn move_to(
        &mut self,
        future: &mut FutureLog,
        listed: &Movable,
        bytes_max: u64,
        now: Timestamp,
    ) -> Result<Moved, MoveError> {
        self.check_online().map_err(|_| MoveError::Offline)?;
        let log = self.movable();
        let is_listed = (listed.log_start_offset, listed.first_dirty_offset, listed.truncations)
            == (log.log_start_offset, log.first_dirty_offset, log.truncations);
        if !is_listed || future.bytes_behind(&log) > bytes_max {
            return Ok(Moved::Behind);
        }

        future.catch_up(&log, now, &mut |_| true)?;
        self.copy_leader_epochs(&future.location).map_err(MoveError::Target)?;
        future.complete()?;

        let deleted = self.exchange_directories(future)?;
        let (segments, snapshots) = future.parts();
        self.segments = segments;
        self.snapshots = snapshots.collect();
        self.location = Arc::clone(&future.location);
        self.is_marked_synced = false;

        // The copy is fully synced. A sync or a cleaning that is under way concerns the old files.
        self.unsynced = UnsyncedFiles::default();
        // If the note cannot be removed, it matters only while another copy of this log exists.
        _ = self.location.disk().remove_file(&self.location.dir().join(UNFINISHED_MOVE));
        self.unsynced.add_name();
        self.recovery_point = self.log_end_offset;
        self.leader_epochs_unwritten = false;
        self.last_flush_time = now;
        self.truncations += 1;
        self.publish();
        Ok(Moved::Done(deleted))
    }

    fn copy_leader_epochs(&self, location: &LogLocation) -> Result<(), DiskError> {
        let path = location.dir().join(LEADER_EPOCH_CHECKPOINT);
        let bytes = checkpoint::encode_epochs(&self.leader_epochs);
        location.disk().replace(&path, &bytes).map_err(DiskError::new("write", &path))
    }

    fn exchange_directories(&mut self, future: &FutureLog) -> Result<ScheduledDeletion, MoveError> {
        let old = self.location.dir();
        let copy = future.location.dir();
        // A power cut may have brought back the note of an earlier move. It would mark this log as an unfinished copy.
        remove(&self.location, &old.join(UNFINISHED_MOVE))
            .and_then(|()| self.sync_dir())
            .map_err(|error| MoveError::Source(self.go_offline_unless_full(error).into()))?;

        let deleted = old.with_file_name(unique_dir_name(&self.topic_partition, future.unique, "delete"));
        let new = copy.with_file_name(self.topic_partition.to_string());
        if let Err(error) = rename(&self.location, &deleted) {
            // A full disk has changed nothing. After another error, the next startup finds the old name or the new one.
            self.is_offline = !error.is_full() || self.location.dir() != old;
            return Err(MoveError::Source(error.into()));
        }

        if let Err(error) = rename(&future.location, &new) {
            if *future.location.dir() == *new {
                // If a power cut undoes this rename, the note in the directory still marks it as a copy.
                _ = rename(&future.location, &copy);
            }
            return Err(match rename(&self.location, &old) {
                Ok(()) => MoveError::Target(error),
                Err(error) => MoveError::Source(self.go_offline(error).into()),
            });
        }

        Ok(ScheduledDeletion {
            delay_ms: self.config.file_delete_delay_ms,
            paths: vec![deleted],
            reason: Reason::Moved,
        })
    }
}

/// Renames a partition's directory durably.
pub(super) fn rename(location: &LogLocation, to: &Path) -> Result<(), DiskError> {
    location.rename_dir(to)?;
    let parent = to.parent().unwrap_or(Path::new("."));
    location.disk().sync_dir(parent).map_err(DiskError::new("sync", parent))
}
