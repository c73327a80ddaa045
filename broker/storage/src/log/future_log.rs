//! Copies a log to another log dir while appends continue, until the copy replaces the log.
//!
//! ```text
//! <topic>-<n>.<id>-future    segment by segment, the active one last                 outside of the append lock
//! <topic>-<n>                the rest, then the names change (Log::move_to)           under it
//! ```
//!
//! Batches are copied unchanged, and their checksums are verified. Indexes are rebuilt. A segment that retention or
//! compaction removes from the log is removed from the copy too, and a truncated log is copied again from its start.
//! After a restart the copy begins again: only the name of its directory shows that a move was requested. Source:
//! `ReplicaAlterLogDirsThread`, which fetches from the log as a follower would. Absent: threads, throttling ([`Pace`]),
//! and the choice of what to move where.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use milena_protocol::types::{Offset, Timestamp, TopicPartition};
use uuid::Uuid;

use super::cut::ScheduledDeletion;
use crate::checkpoint::{self, PARTITION_METADATA};
use crate::compaction::Pace;
use crate::descriptors::BoundedDisk;
use crate::disk::{Open, PIECE_BYTES};
use crate::error::{DiskError, ReadError};
use crate::partition_dir::unique_dir_name;
use crate::removal::{self, Reason};
use crate::scan::BatchScan;
use crate::segment::{LOG, LogLocation, SNAPSHOT, Segment};
use crate::transaction_index;

/// A file that marks a copy until it has replaced the log. All records in such a directory also exist elsewhere.
pub(crate) const UNFINISHED_MOVE: &str = "unfinished-move";
/// Bytes that are read, written and reported at once.
const COPY_BYTES: usize = 1 << 20;

/// Why copying a log has stopped.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The [`Pace`] callback returned false.
    #[error("the move was stopped")]
    Stopped,
    /// The log cannot be read. It may have changed meanwhile: see [`crate::Log::has_changed_since`].
    #[error(transparent)]
    Source(ReadError),
    /// The copy cannot be written. The log is as before.
    #[error(transparent)]
    Target(DiskError),
    /// The log is known to be corrupt. Its copy would not show that.
    #[error("the log is corrupt; start the move between log dirs again after the log is repaired")]
    Corrupt,
    /// An earlier failure took the log offline, or its topic was deleted.
    #[error("the log is offline")]
    Offline,
}

/// A snapshot of the log to copy, taken under its append lock ([`crate::Log::movable`]).
#[derive(Clone, Debug)]
pub struct Movable {
    /// Oldest first; the last one is active.
    pub(crate) segments: Arc<[Arc<Segment>]>,
    pub(crate) active_bytes: u64,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) first_dirty_offset: Option<Offset>,
    pub(crate) index_interval_bytes: i32,
    pub(crate) truncations: u64,
}

impl Movable {
    fn holds(&self, segment: &Arc<Segment>) -> bool {
        let found = self.segments.binary_search_by_key(&segment.base_offset(), |other| other.base_offset());
        found.ok().and_then(|index| self.segments.get(index)).is_some_and(|other| Arc::ptr_eq(other, segment))
    }
}

/// The progress of a copy, which other threads can read.
#[derive(Debug)]
pub struct FutureReplica {
    location: Arc<LogLocation>,
    size_in_bytes: AtomicU64,
    log_end_offset: AtomicI64,
}

impl FutureReplica {
    /// Bytes of its .log files.
    pub fn size_in_bytes(&self) -> u64 {
        self.size_in_bytes.load(Ordering::Relaxed)
    }

    /// The end of the copied records, exclusive.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset.load(Ordering::Relaxed)
    }

    /// Abandons the move, so that no startup resumes it. Returns the files to remove when the copying has ended.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn discard(&self) -> Result<ScheduledDeletion, DiskError> {
        let dir = self.location.dir();
        let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let deleted = dir.with_file_name(format!("{}-delete", name.strip_suffix("-future").unwrap_or(name)));
        match self.location.rename_dir(&deleted) {
            Ok(()) => {}
            // The new name may need disk space, but a removal does not.
            Err(error) if error.is_full() => {
                return Ok(ScheduledDeletion::at_once(vec![dir.to_path_buf()], Reason::SpareCopy));
            }
            Err(error) => return Err(error),
        }
        if let Some(parent) = dir.parent() {
            self.location.disk().sync_dir(parent).map_err(DiskError::new("sync", parent))?;
        }
        Ok(ScheduledDeletion::at_once(vec![deleted], Reason::SpareCopy))
    }
}

/// A segment of the log and its copy.
#[derive(Debug)]
struct CopiedSegment {
    source: Arc<Segment>,
    copy: Arc<Segment>,
    has_snapshot: bool,
    /// Closed, whole and synced.
    is_whole: bool,
}

/// The copy of a log in another log dir.
#[derive(Debug)]
pub struct FutureLog {
    pub(crate) location: Arc<LogLocation>,
    pub(crate) unique: Uuid,
    segments: BTreeMap<Offset, CopiedSegment>,
    truncations: Option<u64>,
    replica: Arc<FutureReplica>,
}

impl FutureLog {
    /// An empty copy below `log_dir`. `unique` may be that of a copy that a stop interrupted: it is emptied.
    pub(crate) fn create(
        disk: BoundedDisk,
        log_dir: &Path,
        topic_partition: &TopicPartition,
        topic_id: Option<Uuid>,
        unique: Uuid,
    ) -> Result<FutureLog, DiskError> {
        let dir = log_dir.join(unique_dir_name(topic_partition, unique, "future"));
        let location = Arc::new(LogLocation::new(disk, &dir));
        let disk = location.disk();
        disk.create_dir_all(&dir).map_err(DiskError::new("create", &dir))?;
        for entry in disk.read_dir(&dir).map_err(DiskError::new("list", &dir))? {
            remove(&location, &dir.join(entry.name))?;
        }

        let note = dir.join(UNFINISHED_MOVE);
        disk.replace_unsynced(&note, b"").map_err(DiskError::new("write", &note))?;
        if let Some(topic_id) = topic_id {
            let path = dir.join(PARTITION_METADATA);
            let bytes = checkpoint::encode_partition_metadata(topic_id);
            disk.replace(&path, &bytes).map_err(DiskError::new("write", &path))?;
        }
        disk.sync_dir(log_dir).map_err(DiskError::new("sync", log_dir))?;

        let size_in_bytes = AtomicU64::new(0);
        let log_end_offset = AtomicI64::new(0);
        let replica = Arc::new(FutureReplica { location: Arc::clone(&location), size_in_bytes, log_end_offset });
        Ok(FutureLog { location, unique, segments: BTreeMap::new(), truncations: None, replica })
    }

    /// The shared progress of this copy.
    pub fn replica(&self) -> Arc<FutureReplica> {
        Arc::clone(&self.replica)
    }

    /// Copies the batches that the copy lacks, and removes the segments that the log no longer has. The copied batches
    /// are on stable storage afterwards.
    ///
    /// # Errors
    /// [`MoveError`]; after `Stopped` or a change of the log it may be called again.
    pub fn catch_up(&mut self, log: &Movable, now: Timestamp, pace: &mut Pace<'_>) -> Result<(), MoveError> {
        self.remove_outdated(log).map_err(MoveError::Target)?;
        for (index, source) in log.segments.iter().enumerate() {
            let base_offset = source.base_offset();
            let next_base = log.segments.get(index + 1).map(|next| next.base_offset());
            if !self.segments.contains_key(&base_offset) {
                let copied = self.begin_segment(source, now)?;
                self.segments.insert(base_offset, copied);
            }
            let Some(copied) = self.segments.get_mut(&base_offset).filter(|copied| !copied.is_whole) else { continue };
            let limit = if next_base.is_some() { source.size() } else { log.active_bytes };
            let is_longer = limit > copied.copy.size();
            copied.copy_batches(limit, log.index_interval_bytes, &self.replica, pace)?;
            if next_base.is_some() {
                copied.finish()?;
            } else if is_longer {
                copied.copy.sync(false).map_err(MoveError::Target)?;
            }
            self.replica.log_end_offset.store(next_base.unwrap_or(log.log_end_offset), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Bytes that the next [`FutureLog::catch_up`] has to copy.
    pub fn bytes_behind(&self, log: &Movable) -> u64 {
        let is_cut = self.truncations != Some(log.truncations);
        let behind = |(index, source): (usize, &Arc<Segment>)| {
            let is_active = index + 1 == log.segments.len();
            let size = if is_active { log.active_bytes } else { source.size() };
            match self.segments.get(&source.base_offset()) {
                Some(copied) if !is_cut && Arc::ptr_eq(&copied.source, source) => {
                    size.saturating_sub(copied.copy.size())
                }
                _ => size,
            }
        };
        log.segments.iter().enumerate().map(behind).sum()
    }

    fn begin_segment(&self, source: &Arc<Segment>, now: Timestamp) -> Result<CopiedSegment, MoveError> {
        let base_offset = source.base_offset();
        let copy = Arc::new(Segment::create(&self.location, base_offset, now).map_err(MoveError::Target)?);
        let path = source.path(SNAPSHOT);
        let snapshot = match self.location.disk().read(&path) {
            Ok(bytes) => Some(bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(MoveError::Source(DiskError::new("read", &path)(error).into())),
        };
        if let Some(bytes) = &snapshot {
            let path = self.location.path(base_offset, SNAPSHOT);
            let write = || {
                let file = self.location.disk().open(&path, Open::Create)?;
                file.write_all_at(bytes, 0)?;
                file.sync_data()
            };
            write().map_err(DiskError::new("write", &path)).map_err(MoveError::Target)?;
        }
        Ok(CopiedSegment { source: Arc::clone(source), copy, has_snapshot: snapshot.is_some(), is_whole: false })
    }

    fn remove_outdated(&mut self, log: &Movable) -> Result<(), DiskError> {
        let is_cut = self.truncations.replace(log.truncations).is_some_and(|known| known != log.truncations);
        let outdated = self.segments.extract_if(.., |_, copied| is_cut || !log.holds(&copied.source));
        for (base_offset, copied) in outdated.collect::<Vec<_>>() {
            self.replica.size_in_bytes.fetch_sub(copied.copy.size(), Ordering::Relaxed);
            ScheduledDeletion::at_once(copied.copy.mark_deleted(Reason::SpareCopy)?, Reason::SpareCopy)
                .execute(self.location.disk())?;
            remove(&self.location, &self.location.path(base_offset, SNAPSHOT))?;
        }
        Ok(())
    }

    /// Copies the `.txnindex` of the active segment, and syncs that segment and the directory. The copy can then
    /// replace the log.
    pub(crate) fn complete(&self) -> Result<(), MoveError> {
        if let Some(active) = self.segments.values().next_back() {
            active.copy_transaction_index()?;
            active.copy.sync(false).map_err(MoveError::Target)?;
        }
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).map_err(DiskError::new("sync", &dir)).map_err(MoveError::Target)
    }

    /// Its segments and the offsets of its snapshots.
    pub(crate) fn parts(&self) -> (Arc<[Arc<Segment>]>, impl Iterator<Item = Offset>) {
        let segments = self.segments.values().map(|copied| Arc::clone(&copied.copy)).collect();
        (segments, self.segments.iter().filter(|(_, copied)| copied.has_snapshot).map(|(&base_offset, _)| base_offset))
    }
}

impl CopiedSegment {
    /// Copy whole batches up to `limit` of the source's .log.
    fn copy_batches(
        &self,
        limit: u64,
        index_interval_bytes: i32,
        replica: &FutureReplica,
        pace: &mut Pace<'_>,
    ) -> Result<(), MoveError> {
        if self.copy.size() >= limit {
            return Ok(());
        }

        let file = self.source.log_file().map_err(|error| MoveError::Source(error.into()))?;
        let mut scan = BatchScan::new(&*file, limit).starting_at(self.copy.size(), COPY_BYTES);
        let mut batches = Vec::new();
        let mut end_offset = self.copy.base_offset();
        loop {
            let scanned = scan.next().map_err(|error| MoveError::Source(error.at(&self.source.path(LOG))))?;
            let is_end = scanned.is_none();
            if let Some(scanned) = scanned {
                end_offset = scanned.header.next_offset();
                batches.extend_from_slice(scanned.bytes);
            }
            if batches.len() < COPY_BYTES && !is_end {
                continue;
            }

            let copied = batches.len();
            self.copy
                .append_in_pieces(&batches, PIECE_BYTES, index_interval_bytes)
                .and_then(|()| self.copy.write_indexes_if_many())
                .map_err(MoveError::Target)?;
            batches.clear();
            replica.size_in_bytes.fetch_add(copied as u64, Ordering::Relaxed);
            replica.log_end_offset.store(end_offset, Ordering::Relaxed);

            if copied > 0 && !pace(copied) {
                return Err(MoveError::Stopped);
            }
            if is_end {
                return Ok(());
            }
        }
    }

    /// Seals and syncs the copy of a closed segment.
    fn finish(&mut self) -> Result<(), MoveError> {
        let modified = self.source.last_modified().map_err(|error| MoveError::Source(error.into()))?;
        self.copy_transaction_index()?;
        self.copy
            .seal()
            .and_then(|()| self.copy.set_last_modified(modified))
            .and_then(|()| self.copy.sync(true))
            .map_err(MoveError::Target)?;
        self.is_whole = true;
        Ok(())
    }

    fn copy_transaction_index(&self) -> Result<(), MoveError> {
        let bytes = self.source.transaction_index_bytes().map_err(|error| MoveError::Source(error.into()))?;
        let aborted: Vec<_> = transaction_index::entries(&bytes).collect();
        let copy = || {
            self.copy.cut_transaction_index(0)?;
            self.copy.append_aborted_transactions(&aborted)
        };
        copy().map_err(MoveError::Target).map(|_| ())
    }
}

pub(super) fn remove(location: &LogLocation, path: &Path) -> Result<(), DiskError> {
    removal::remove_file(location.disk(), path, Reason::SpareCopy).map_err(DiskError::new("remove", path))
}
