//! The names that a segment's files have in the course of its life, and the way of a cleaned one into the log.
//!
//! ```text
//! .cleaned   being written; goes at the next start
//! .swap      whole and synced; the next start lets it replace what it was made of
//!            (no suffix) part of the log
//! .deleted   out of the log, there for those who still read it
//! ```
//!
//! The .log is renamed first, so that the others never stand alone under the later name. Source: `LogSegment.changeFileSuffixes`, `LocalLog.createNewCleanedSegment`.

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

/// Where a segment stands in its life.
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
    /// One of its files, as it is called now. During a rename, a thread that may not wait gets a name that suits only messages.
    pub(crate) fn path(&self, suffix: &str) -> PathBuf {
        let stage = if may_wait() { Some(self.stage.read()) } else { self.stage.try_read() };
        self.path_at(stage.as_deref().map_or(Stage::Live, |stage| *stage), suffix)
    }

    fn path_at(&self, stage: Stage, suffix: &str) -> PathBuf {
        let mut path = self.location.path(self.base_offset, suffix);
        path.as_mut_os_string().push(stage.suffix());
        path
    }

    /// Do something with one of its files by its name, which does not change meanwhile.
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
            // A topic deletion may have renamed the directory between the two.
            (_, Err(error)) if error.kind() == io::ErrorKind::NotFound => attempt(),
            result => result,
        }
    }

    /// A new segment beside the log, under names that the next start removes.
    pub(crate) fn create_cleaned(
        location: &Arc<LogLocation>,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<Segment, DiskError> {
        let segment = Segment::existing(location, base_offset, &SegmentFiles::default(), now);
        *segment.stage.write() = Stage::Cleaned;
        // An earlier one that was given up may have left files.
        segment.remove_cleaned()?;
        for suffix in [LOG, INDEX, TIME_INDEX] {
            let path = segment.path(suffix);
            location.disk().open(&path, Open::Create).map_err(DiskError::new("create", &path))?;
        }
        segment.state.lock().times = Some(NO_TIMES);
        Ok(segment)
    }

    /// Remove a segment that is not to become part of the log, under whichever name its files are: the .log first, for without it a start forgets the others.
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

    /// Renames the `.cleaned` segments of one exchange to `.swap`. The first one comes last: while it is `.cleaned`, a start
    /// forgets them all.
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

    /// Give all files the names of the next stage. After an error it may be called again: what was renamed is passed over.
    pub(crate) fn advance_to(&self, next: Stage) -> Result<(), DiskError> {
        let keeps_order = next == Stage::Live && self.has_transaction_index();
        let mut stage = self.stage.write();
        for suffix in SUFFIXES {
            // A start removes an index that has its name while its .log has not. It cannot tell that a .txnindex is missing.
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

    /// Give the files their `.deleted` names, the .log first: without it the others are nobody's, and one that keeps its name goes at the next start.
    /// Answers the new names.
    pub(crate) fn mark_deleted(&self, reason: Reason) -> Result<Vec<PathBuf>, DiskError> {
        let mut renamed = Vec::new();
        let mut stage = self.stage.write();
        for suffix in SUFFIXES {
            let from = self.path_at(Stage::Live, suffix);
            let to = self.path_at(Stage::Deleted, suffix);
            match self.location.disk().rename(&from, &to).map_err(DiskError::new("rename", &from)) {
                Ok(()) => renamed.push(to),
                Err(error) if error.source.kind() == io::ErrorKind::NotFound => {}
                // A longer name may need room in the directory. A removal does not, and makes some; who reads has the file open.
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
