//! Builds a new log beside an old one in the same log dir, and then replaces the old one.
//!
//! ```text
//! copy: synced | old: <t>-<n> -> <t>-<n>.<id>-stray | copy: <t>-<n>.<id>-future -> <t>-<n> |        each | a synced directory
//! ```
//!
//! Until the second | a startup removes the copy. From then on it completes the exchange ([`crate::log_dir::finish_moves`]). The old
//! directory never has a name that a startup deletes. The checkpoints name a log by its partition, so they must fit both logs before
//! the exchange.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp};
use uuid::Uuid;

use super::future_log::{UNFINISHED_MOVE, remove};
use super::move_to::rename;
use super::{Log, Replicated};
use crate::compaction::Pace;
use crate::descriptors::BoundedDisk;
use crate::error::{AppendError, DiskError, StorageError};
use crate::open_log::OpenLog;
use crate::partition_dir::unique_dir_name;
use crate::quarantine;
use crate::removal::{self, Reason};
use crate::repair::CorruptLog;
use crate::scan::headers;
use crate::scrub::ScrubError;
use crate::segment::LogLocation;
use crate::view::LogReader;

/// The copy. Dropping it removes its directory, unless the exchange has begun.
#[derive(Debug)]
pub struct Rebuild {
    log: Log,
    unique: Uuid,
    cleanup: RemoveOnDrop,
}

/// Removes the directory of an unused copy when it is dropped.
#[derive(Debug)]
struct RemoveOnDrop(Option<Arc<LogLocation>>);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        // The next startup removes any leftover files.
        _ = self.0.take().map(|location| removal::remove(location.disk(), &location.dir(), Reason::SpareCopy));
    }
}

impl Rebuild {
    /// Begins an empty copy for the log that `open` describes. It starts at `start`, with the producers of a `.snapshot`.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn begin(open: OpenLog, unique: Uuid, start: Offset, producers: &[u8]) -> Result<Self, StorageError> {
        let (open, cleanup) = create_dir(open, unique)?;
        let now = open.now;
        let (mut log, _) = Log::open(open)?;
        if start > 0 {
            log.restart_with_producers(start, producers, now, Reason::SpareCopy)?;
        }
        Ok(Self { log, unique, cleanup })
    }

    /// Makes a copy of the valid batches of a corrupt log, as [`crate::repair`] does. Also returns the offsets that it lacks.
    /// `open` has the old log's recovery point, or 0.
    ///
    /// # Errors
    /// [`ScrubError`].
    pub fn salvage(
        open: OpenLog,
        unique: Uuid,
        old: &LogReader,
        known_end_offset: Offset,
        pace: &mut Pace<'_>,
    ) -> Result<(Self, Vec<std::ops::Range<Offset>>), ScrubError> {
        let unfit = |error: StorageError| ScrubError::Unfit(error.to_string());
        // If a `.txnindex` cannot be read, the copy does not get it.
        let is_readable = old.view().segments.iter().all(|segment| segment.transaction_index_bytes().is_ok());
        let recovery_point = if is_readable { open.recovery_point } else { 0 };
        let (open, cleanup) = create_dir(OpenLog { log_start_offset: old.deleted_end(), ..open }, unique)?;
        old.copy_files(&open.dir, pace)?;

        let log =
            CorruptLog { disk: Arc::clone(&open.disk), dir: open.dir.clone(), known_end_offset, is_compacted: true };
        let repair = log.inspect_synced(recovery_point).map_err(unfit)?;
        repair.apply()?;
        let (log, _) = Log::open(open).map_err(unfit)?;
        Ok((Self { log, unique, cleanup }, repair.losses().map(|loss| loss.offsets.clone()).collect()))
    }

    pub fn dir(&self) -> PathBuf {
        self.log.dir()
    }

    /// A reader for the batches copied so far.
    pub fn reader(&self) -> Arc<LogReader> {
        self.log.reader()
    }

    /// Appends whole batches of the source.
    ///
    /// # Errors
    /// [`AppendError`].
    pub fn append(&mut self, mut batches: &[u8], now: Timestamp) -> Result<(), AppendError> {
        // One append goes into one segment, and a piece may be larger than `segment.bytes`.
        for header in headers(batches) {
            let batch;
            (batch, batches) = batches.split_at(header.size_in_bytes());
            self.log.append_replicated(&Replicated::new(batch)?, now)?;
        }
        Ok(())
    }

    /// Takes over the source's log start and its [`LogReader::keys_end`], and syncs the copy.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn sync(&mut self, log_start_offset: Offset, keys_end: Offset, now: Timestamp) -> Result<(), StorageError> {
        let log = &mut self.log;
        log.increment_log_start_offset(log_start_offset.min(log.log_end_offset), Reason::SpareCopy)?;
        log.reader.publish(|view| view.keys_end = view.keys_end.max(keys_end.min(view.log_end_offset)));
        log.flush(now)?;
        Ok(log.sync_dir()?)
    }

    /// Replaces a log that is not open. Returns the new path of the old log, and records `reason` in that directory.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn replace_closed(mut self, reason: &str) -> Result<PathBuf, DiskError> {
        let dir = self.log.location.dir().with_file_name(self.log.topic_partition.to_string());
        self.exchange(&LogLocation::new(self.log.location.bounded.clone(), &dir), reason)
    }

    fn exchange(&mut self, old: &LogLocation, reason: &str) -> Result<PathBuf, DiskError> {
        let home = old.dir();
        let copy = &self.log.location;
        let stray = home.with_file_name(unique_dir_name(&self.log.topic_partition, self.unique, "stray"));
        quarantine::note_reason(old.disk(), &home, reason)?;

        // From here on, a startup may make the copy the log.
        let cleanup = self.cleanup.0.take();
        if let Err(error) = rename(old, &stray) {
            self.cleanup.0 = cleanup.filter(|_| error.is_full() && old.dir() == home);
            return Err(error);
        }
        rename(copy, &home)?;
        // The note matters only while another directory has this log.
        _ = remove(copy, &home.join(UNFINISHED_MOVE));
        Ok(stray)
    }
}

impl Log {
    /// Lowers the recovery point and the cleaner's offset, so that they fit the copy too. Write the checkpoints next, with a log start
    /// that fits both, and then call [`Log::replace_by`] under the same lock.
    pub fn prepare_rebuild(&mut self, copy: &Rebuild) {
        self.recovery_point = self.recovery_point.min(copy.log.log_end_offset);
        self.first_dirty_offset = Some(0);
        self.truncations += 1;
        self.publish();
    }

    /// Replaces this log by a [synced](Rebuild::sync) copy. Returns the new path of the old directory, and records
    /// `reason` there. Readers keep their [`LogReader`], and see a truncation.
    ///
    /// # Errors
    /// A disk operation fails. After the first rename, an error takes the log offline, and a startup completes the exchange.
    pub fn replace_by(&mut self, mut copy: Rebuild, reason: &str) -> Result<PathBuf, StorageError> {
        self.check_online()?;
        self.reader.note_cut();
        let exchanged = copy.exchange(&self.location, reason);
        if exchanged.is_ok() {
            let mut new = copy.log;
            let reader = Arc::clone(&self.reader);
            let view = new.reader.view();
            reader.publish(|old| *old = view);
            new.set_config(Arc::clone(&self.config));
            new.reader = reader;
            new.truncations = self.truncations + 1;
            new.unsynced.add_name();
            std::mem::replace(self, new).segments.iter().for_each(|segment| segment.close_file());
            self.publish();
        } else {
            self.is_offline |= copy.cleanup.0.is_none();
        }
        self.reader.note_cut();
        Ok(exchanged?)
    }
}

/// Creates the directory of the copy, and returns how to open it. Its marker file has the partition's full name,
/// because the directory name may be shortened.
fn create_dir(open: OpenLog, unique: Uuid) -> Result<(OpenLog, RemoveOnDrop), DiskError> {
    let disk = &open.disk;
    let name = &open.topic_partition;
    let dir = open.dir.with_file_name(unique_dir_name(name, unique, "future"));
    let bounded = BoundedDisk { disk: Arc::clone(disk), descriptors: Arc::clone(&open.descriptors) };
    let cleanup = RemoveOnDrop(Some(Arc::new(LogLocation::new(bounded, &dir))));

    disk.create_dir_all(&dir)
        .and_then(|()| disk.replace(&dir.join(UNFINISHED_MOVE), name.to_string().as_bytes()))
        .and_then(|()| disk.sync_dir(dir.parent().unwrap_or(Path::new("."))))
        .map_err(DiskError::new("create", &dir))?;
    Ok((OpenLog { dir, recovery_point: 0, first_dirty_offset: Some(0), ..open }, cleanup))
}
