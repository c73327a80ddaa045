//! The file names of a segment in each stage of its life, and the renames that put a cleaned segment into the log.
//!
//! ```text
//! .cleaned   being written; the next startup removes it
//! .swap      whole and synced; the next startup swaps it in for the old segments
//!            (no suffix) part of the log
//! .deleted   out of the log, kept for its current readers
//! ```
//!
//! The .log is renamed first, so that an index never has the new name before its .log. Source:
//! `LogSegment.changeFileSuffixes`, `LocalLog.createNewCleanedSegment`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp};

use super::{
    CLEANED, DELETED, INDEX, LOG, LogLocation, NO_TIMES, SWAP, Segment, SegmentFiles, SegmentSizes, TIME_INDEX,
    TRANSACTION_INDEX,
};
use crate::disk::{Open, may_wait};
use crate::error::DiskError;
use crate::removal::{self, Reason};
use crate::{offset_index, time_index};

const SUFFIXES: [&str; 4] = [LOG, INDEX, TIME_INDEX, TRANSACTION_INDEX];

/// The stage of a segment, which decides the suffix of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Live,
    Cleaned,
    Swap,
    Deleted,
}

impl Stage {
    pub(super) fn suffix(self) -> &'static str {
        match self {
            Stage::Live => "",
            Stage::Cleaned => CLEANED,
            Stage::Swap => SWAP,
            Stage::Deleted => DELETED,
        }
    }
}

impl Segment {
    /// The current path of one of its files. During a rename, a thread that may not wait gets a path that is only good
    /// for messages.
    pub(crate) fn path(&self, suffix: &str) -> PathBuf {
        let stage = if may_wait() { Some(self.stage.read()) } else { self.stage.try_read() };
        self.path_at(stage.as_deref().map_or(Stage::Live, |stage| *stage), suffix)
    }

    fn path_at(&self, stage: Stage, suffix: &str) -> PathBuf {
        let mut path = self.location.path(self.base_offset, suffix);
        path.as_mut_os_string().push(stage.suffix());
        path
    }

    /// Calls `how` with the path of one of its files, and keeps the file from being renamed meanwhile. Also returns the
    /// path.
    pub(crate) fn with_path<T>(&self, suffix: &str, how: impl Fn(&Path) -> io::Result<T>) -> (PathBuf, io::Result<T>) {
        let stage = if may_wait() { Some(self.stage.read()) } else { self.stage.try_read() };
        let Some(stage) = stage.filter(|_| may_wait() || self.location.is_local()) else {
            return (self.path(suffix), Err(io::ErrorKind::WouldBlock.into()));
        };
        let attempt = || {
            let path = self.path_at(*stage, suffix);
            let result = how(&path);
            (path, result)
        };
        match attempt() {
            // A topic deletion may have renamed the directory after the path was built.
            (_, Err(error)) if error.kind() == io::ErrorKind::NotFound => attempt(),
            result => result,
        }
    }

    /// A new segment beside the log, under names that the next startup removes.
    pub(crate) fn create_cleaned(
        location: &Arc<LogLocation>,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<Segment, DiskError> {
        let segment = Segment::existing(location, base_offset, &SegmentFiles::default(), now);
        *segment.stage.write() = Stage::Cleaned;
        // An abandoned cleaning or repair may have left files.
        segment.remove_cleaned()?;
        for suffix in [LOG, INDEX, TIME_INDEX] {
            let path = segment.path(suffix);
            location.disk().open(&path, Open::Create).map_err(DiskError::new("create", &path))?;
        }
        segment.state.lock().times = Some(NO_TIMES);
        Ok(segment)
    }

    /// Removes the `.swap` and `.cleaned` files of a segment that will not become part of the log. The .log is removed
    /// first, because a startup discards the other files without it.
    pub(crate) fn remove_cleaned(&self) -> Result<(), DiskError> {
        for (suffix, stage) in SUFFIXES.iter().flat_map(|suffix| [SWAP, CLEANED].map(|stage| (suffix, stage))) {
            let path = self.location.path(self.base_offset, &format!("{suffix}{stage}"));
            removal::remove_file(self.location.disk(), &path, Reason::SpareCopy)
                .map_err(DiskError::new("remove", &path))?;
        }
        self.log.clear();
        Ok(())
    }

    /// Whether it has not left its log.
    pub(crate) fn is_live(&self) -> bool {
        *self.stage.read() == Stage::Live
    }

    pub(super) fn is_deleted(&self) -> bool {
        *self.stage.read() == Stage::Deleted
    }

    /// Renames the `.cleaned` segments of one exchange to `.swap`. The first segment is renamed last: while it is
    /// `.cleaned`, a startup discards them all.
    pub(crate) fn all_to_swap(new: &[Arc<Segment>]) -> Result<(), DiskError> {
        // Otherwise a power cut could leave an index as `.swap`, and its .log under no name. The old .log would get that index.
        new.first().map_or(Ok(()), |first| first.sync_dir())?;
        Self::first_one_last(new, |segment| segment.advance_to(Stage::Swap))
    }

    /// [`Segment::remove_cleaned`] for the segments of one exchange.
    pub(crate) fn remove_all_cleaned(new: &[Arc<Segment>]) -> Result<(), DiskError> {
        Self::first_one_last(new, Segment::remove_cleaned)
    }

    fn first_one_last(
        new: &[Arc<Segment>],
        change: impl Fn(&Segment) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let Some((first, others)) = new.split_first() else { return Ok(()) };
        if !others.is_empty() {
            first.sync_dir()?;
            others.iter().try_for_each(|segment| change(segment))?;
            first.sync_dir()?;
        }
        change(first)
    }

    /// Makes the names in its directory survive a power cut.
    pub(crate) fn sync_dir(&self) -> Result<(), DiskError> {
        let dir = self.location.dir();
        self.location.disk().sync_dir(&dir).map_err(DiskError::new("sync", &dir))
    }

    /// Bytes of its files, for compaction's grouping.
    pub(crate) fn sizes(&self) -> SegmentSizes {
        let state = self.state.lock();
        SegmentSizes {
            base_offset: self.base_offset,
            log_bytes: state.size,
            offset_index_bytes: (state.offset_entries() * offset_index::ENTRY_BYTES) as u64,
            time_index_bytes: (state.time_entries() * time_index::ENTRY_BYTES) as u64,
        }
    }

    /// Renames all files for the next stage. It may be called again after an error, and then skips the files that are
    /// already renamed.
    pub(crate) fn advance_to(&self, next: Stage) -> Result<(), DiskError> {
        let keeps_order = next == Stage::Live && self.has_transaction_index();
        let mut stage = self.stage.write();
        for suffix in SUFFIXES {
            // A startup removes an index that has its final name before its .log does, and cannot detect a missing
            // .txnindex.
            if keeps_order && suffix == TRANSACTION_INDEX {
                self.sync_dir()?;
            }
            let from = self.path_at(*stage, suffix);
            let to = self.path_at(next, suffix);
            match self.location.disk().rename(&from, &to) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(DiskError::new("rename", &from)(error));
                }
                _ => {}
            }
        }
        *stage = next;
        Ok(())
    }

    /// Renames the files to `.deleted`, and returns the new names. The .log is renamed first, so the next startup
    /// removes any other file that keeps its name.
    pub(crate) fn mark_deleted(&self, reason: Reason) -> Result<Vec<PathBuf>, DiskError> {
        let mut renamed = Vec::new();
        let mut stage = self.stage.write();
        for suffix in SUFFIXES {
            let from = self.path_at(Stage::Live, suffix);
            let to = self.path_at(Stage::Deleted, suffix);
            match self.location.disk().rename(&from, &to).map_err(DiskError::new("rename", &from)) {
                Ok(()) => renamed.push(to),
                Err(error) if error.source.kind() == io::ErrorKind::NotFound => {}
                // A longer name may need space in the directory. A removal frees space instead, and current readers
                // have the file open.
                Err(error) if error.is_full() && removal::remove_file(self.location.disk(), &from, reason).is_ok() => {}
                Err(error) if suffix != LOG && error.is_full() => {}
                Err(error) => return Err(error),
            }
            *stage = Stage::Deleted;
        }
        Ok(renamed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::descriptors::{BoundedDisk, Descriptors};
    use crate::disk::{Disk as _, SimDisk, without_waiting};

    fn segment() -> Segment {
        let (disk, dir) = (SimDisk::new(1), Path::new("/data/topic-0"));
        disk.create_dir_all(dir).unwrap();
        let location =
            LogLocation::new(BoundedDisk { disk: Arc::new(disk), descriptors: Descriptors::new(10, 1 << 20) }, dir);
        Segment::create(&Arc::new(location), 0, 0).unwrap()
    }

    fn try_to_open(segment: &Segment) -> Result<(), io::ErrorKind> {
        without_waiting(|| segment.open_log()).map(drop).map_err(|error| error.source.kind())
    }

    #[test]
    fn a_thread_that_may_not_wait_opens_files_only_on_a_local_file_system() {
        let segment = segment();
        assert_eq!(try_to_open(&segment), Err(io::ErrorKind::WouldBlock));
        segment.location.is_local.store(true, Ordering::Relaxed);
        assert_eq!(try_to_open(&segment), Ok(()));
    }

    #[test]
    fn a_thread_that_may_not_wait_does_not_wait_for_a_rename() {
        let segment = segment();
        segment.location.is_local.store(true, Ordering::Relaxed);
        let _renames = (segment.stage.write(), segment.location.renaming.lock());
        assert_eq!(try_to_open(&segment), Err(io::ErrorKind::WouldBlock));
    }
}
