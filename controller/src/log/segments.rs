//! The segments of the metadata log: append frames, sync, roll, drop what was purged, recover.
//!
//! Promise: after `sync` returns, `open` finds all earlier writes in order, after any crash. It finds nothing that was
//! not written. It fails if data that had been durable is corrupt. Absent: threads, batching (`queue` does both) and
//! the meaning of entries.

use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use milena_storage::disk::{Disk, DiskFile, Open};

use super::{
    frame::{self, Entry, Frame, LogId, Marks},
    reserve::{Reserve, ReserveStatus},
};

const SUFFIX: &str = ".frames";

/// Why the metadata log cannot be opened or written.
#[derive(Debug, thiserror::Error)]
pub enum MetadataLogError {
    /// A disk operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Bytes that had been durable cannot be read any more.
    #[error("the metadata log is corrupt at byte {position} of {}, in metadata that was already acknowledged. If \
        the cluster has other controllers, run \"milena storage recover --join -c FILE\" so that this node copies the \
        metadata from them. On a single node, restore this file from a backup. Keep the log dirs: they contain the \
        topics' records",
        path.display())]
    Corrupt {
        path: PathBuf,
        /// First byte of the first unreadable frame.
        position: u64,
    },
    /// A file in the middle of the sequence is gone.
    #[error("the metadata log is missing the file {}. Keep the log dirs: they contain the topics' records. On a \
        single node, see docs/operations.md#backup-and-restore. In a cluster, see docs/recovery.md#a-failed-disk",
        path.display())]
    Missing { path: PathBuf },
    /// Individually valid frames contradict each other.
    #[error("the metadata log is inconsistent in {}: {reason}", path.display())]
    Contradiction {
        /// The file of the second frame.
        path: PathBuf,
        reason: String,
    },
}

impl MetadataLogError {
    /// Whether the cause is only a lack of disk space or of file descriptors.
    pub(crate) fn is_full(&self) -> bool {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded, io::ErrorKind::FileTooLarge];
        // EMFILE and ENFILE have no kind of their own: without a descriptor there is no next segment, but nothing is broken.
        let Self::Io { source, .. } = self else { return false };
        full.contains(&source.kind()) || matches!(source.raw_os_error(), Some(23 | 24))
    }
}

/// Everything the log holds, as readers see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct View {
    pub(crate) marks: Marks,
    /// Consecutive by index.
    pub(crate) entries: VecDeque<Entry>,
}

impl View {
    /// The last entry, or the last purged one if there is none after it.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.back().map(|entry| entry.id).or(self.marks.purged)
    }

    /// Applies a frame. The error says why it cannot follow the earlier frames.
    pub(crate) fn apply(&mut self, frame: Frame) -> Result<(), String> {
        match frame {
            // A segment repeats the marks, it does not change them; the first one of all sets them.
            Frame::Segment(marks) => self.marks = marks,
            Frame::Vote(vote) => self.marks.vote = Some(vote),
            Frame::Entry(entry) => {
                let follows = match (self.entries.back(), self.marks.purged) {
                    (Some(last), _) => entry.id.index == last.id.index + 1,
                    // The entries in between may have been in a deleted segment. Their purge then comes later in the stream.
                    (None, Some(purged)) => entry.id.index > purged.index,
                    (None, None) => true,
                };
                if !follows {
                    return Err(format!(
                        "the log entries are out of order: entry {} follows entry {}",
                        entry.id.index,
                        self.last().map_or(0, |last| last.index)
                    ));
                }
                self.entries.push_back(entry);
            }
            Frame::Truncate(after) => {
                while self.entries.back().is_some_and(|entry| after.is_none_or(|after| entry.id.index > after.index)) {
                    self.entries.pop_back();
                }
            }
            Frame::Purge(up_to) => {
                while self.entries.front().is_some_and(|entry| entry.id.index <= up_to.index) {
                    self.entries.pop_front();
                }
                self.marks.purged = self.marks.purged.max(Some(up_to));
            }
            Frame::Committed(id) => self.marks.committed = id,
            Frame::Closed => {}
            Frame::SnapshotHead { .. } | Frame::SnapshotRecords(_) | Frame::SnapshotEnd(_) => {
                return Err("the log file contains data that belongs in a snapshot file".to_owned());
            }
        }
        Ok(())
    }

    /// The log has no holes: its first entry directly follows what was purged.
    pub(crate) fn check(&self) -> Result<(), String> {
        match (self.marks.purged, self.entries.front()) {
            (Some(purged), Some(first)) if first.id.index != purged.index + 1 => {
                Err(format!("the log entries between {} and {} are missing", purged.index, first.id.index))
            }
            _ => Ok(()),
        }
    }

    /// The committed hint, limited to the last entry. The hint may refer to entries that were lost in a crash.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.marks.committed.min(self.last())
    }
}

struct Segment {
    number: u64,
    /// The highest entry index in the segment. Truncated entries count too, which only delays the segment's deletion.
    index_max: Option<u64>,
}

/// The writing end of the log.
pub(crate) struct Segments {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    /// Oldest first; the last one is written to.
    chain: VecDeque<Segment>,
    file: Arc<dyn DiskFile>,
    position: u64,
    synced: u64,
    marks: Marks,
    reserve: Reserve,
    /// The first error. After it the file's content is unknown, and a failed sync is never retried (fsyncgate).
    broken: Option<String>,
}

impl Segments {
    /// Opens the log in `dir`, or creates it. The returned content is durable.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, segment_bytes: u64) -> Result<(Self, View), MetadataLogError> {
        disk.create_dir_all(dir).map_err(failed("create", dir))?;
        let mut view = View::default();
        let (chain, tail) = recover(disk.as_ref(), dir, &mut view)?;
        if let Some(unused) = &tail.unused {
            remove(disk.as_ref(), dir, unused)?;
        }

        let (chain, file, position) = if let Some(active) = chain.back() {
            let path = segment_path(dir, active.number);
            let file = disk.open(&path, Open::Write).map_err(failed("open", &path))?;
            repair_tail(disk.as_ref(), dir, &path, file.as_ref(), &tail)?;
            (chain, file, tail.end)
        } else {
            // The directory's entry in its parent must be durable too.
            let parent = dir.parent().unwrap_or(dir);
            disk.sync_dir(parent).map_err(failed("sync", parent))?;
            let (file, position) = create_segment(disk.as_ref(), dir, 0, view.marks)?;
            (VecDeque::from([Segment { number: 0, index_max: None }]), file, position)
        };

        let marks = view.marks;
        let mut reserve = Reserve::new(dir);
        reserve.refill(&*disk);
        let dir = dir.to_owned();
        let log =
            Self { disk, dir, segment_bytes, chain, file, position, synced: position, marks, reserve, broken: None };
        Ok((log, view))
    }

    /// The status of the reserve. It stays current while the log is open.
    pub(crate) fn reserve_status(&self) -> Arc<ReserveStatus> {
        self.reserve.status()
    }

    /// Refills the reserve if it was used and the disk has space again.
    pub(crate) fn refill_reserve(&mut self) {
        self.reserve.refill(&*self.disk);
    }

    /// Appends frames. They are durable after the next `sync`.
    pub(crate) fn write(&mut self, frames: &[Frame]) -> Result<(), MetadataLogError> {
        self.guarded(|log| log.try_write(frames))
    }

    /// Makes everything written so far durable.
    pub(crate) fn sync(&mut self) -> Result<(), MetadataLogError> {
        self.guarded(Self::try_sync)
    }

    /// Deletes the segments that hold only purged entries. The purge itself must be durable.
    pub(crate) fn drop_purged_segments(&mut self) -> Result<(), MetadataLogError> {
        self.guarded(|log| {
            while log.chain.len() > 1
                && let Some(oldest) = log.chain.front()
                && oldest.index_max <= log.marks.purged.map(|id| id.index)
            {
                // One at a time, each durable, so that a crash leaves no gap in the sequence.
                remove(log.disk.as_ref(), &log.dir, &segment_path(&log.dir, oldest.number))?;
                log.chain.pop_front();
            }
            Ok(())
        })
    }

    fn guarded(
        &mut self,
        action: impl FnOnce(&mut Self) -> Result<(), MetadataLogError>,
    ) -> Result<(), MetadataLogError> {
        if let Some(first) = &self.broken {
            let source =
                io::Error::other(format!("an earlier error left the metadata log in an unknown state: {first}"));
            return Err(MetadataLogError::Io { action: "write", path: self.active_path(), source });
        }

        let result = action(self);
        self.broken = result.as_ref().err().map(ToString::to_string);
        result
    }

    fn try_write(&mut self, frames: &[Frame]) -> Result<(), MetadataLogError> {
        // A segment may exceed its size while there is no disk space for the next one.
        if self.position >= self.segment_bytes
            && let Err(error) = self.roll()
            && !(error.is_full() && self.reserve_status().is_in_use())
        {
            return Err(error);
        }

        let active = self.chain.back_mut().expect("there is always an active segment");
        let mut buffer = BytesMut::new();
        for frame in frames {
            frame.encode(active.number, self.position, self.synced, &mut buffer);
            match frame {
                Frame::Vote(vote) => self.marks.vote = Some(*vote),
                Frame::Entry(entry) => active.index_max = active.index_max.max(Some(entry.id.index)),
                Frame::Committed(id) => self.marks.committed = *id,
                Frame::Purge(id) => self.marks.purged = self.marks.purged.max(Some(*id)),
                _ => {}
            }
        }

        let path = self.active_path();
        let mut wanted = buffer.len().max(1) as u64;
        // A retry overwrites what a failed write has left.
        while let Err(error) = self.file.write_all_at(&buffer, self.position).map_err(failed("write", &path)) {
            if !error.is_full() || !self.reserve.release(&*self.disk, wanted) {
                return Err(error);
            }
            // A partition may take the freed space first, and the file system may need some for itself.
            wanted = wanted.saturating_mul(2);
        }
        self.position += buffer.len() as u64;
        Ok(())
    }

    fn try_sync(&mut self) -> Result<(), MetadataLogError> {
        if self.synced < self.position {
            self.file.sync_data().map_err(failed("sync", &self.active_path()))?;
            self.synced = self.position;
        }
        Ok(())
    }

    fn roll(&mut self) -> Result<(), MetadataLogError> {
        // Recovery accepts a torn tail only in the last segment.
        self.try_sync()?;

        let number = self.active_number() + 1;
        let (file, position) = match create_segment(self.disk.as_ref(), &self.dir, number, self.marks) {
            Err(error) if error.is_full() => {
                // Remove the partial file: recovery accepts a segment without a header only as the last one.
                let path = segment_path(&self.dir, number);
                match self.disk.remove_file(&path) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        return Err(failed("remove", &path)(error));
                    }
                    _ => {}
                }
                if !self.reserve_status().is_in_use() {
                    self.reserve.release(&*self.disk, 1);
                }
                return Err(error);
            }
            created => created?,
        };

        self.chain.push_back(Segment { number, index_max: None });
        self.file = file;
        self.position = position;
        self.synced = position;
        Ok(())
    }

    fn active_number(&self) -> u64 {
        self.chain.back().expect("there is always an active segment").number
    }

    fn active_path(&self) -> PathBuf {
        segment_path(&self.dir, self.active_number())
    }
}

/// The end of the valid frames in the last segment, and the segment's state.
#[derive(Default)]
struct Tail {
    end: u64,
    /// The file has bytes after `end`, which must be truncated.
    torn: bool,
    /// The last frame says that all before it are durable.
    closed: bool,
    only_header: bool,
    /// A segment after it that was never used.
    unused: Option<PathBuf>,
}

/// Truncates a torn tail of the active segment, and makes the rest durable.
fn repair_tail(
    disk: &dyn Disk,
    dir: &Path,
    path: &Path,
    file: &dyn DiskFile,
    tail: &Tail,
) -> Result<(), MetadataLogError> {
    if tail.torn {
        tracing::info!("Truncating an incomplete write from {} at byte {}", path.display(), tail.end);
        file.truncate(tail.end).map_err(failed("truncate", path))?;
    }

    // A killed process may have left these frames in the page cache only. They must be durable before the node acts on them.
    if tail.torn || !tail.closed {
        file.sync_data().map_err(failed("sync", path))?;
    }
    if tail.only_header {
        disk.sync_dir(dir).map_err(failed("sync", dir))?;
    }
    Ok(())
}

/// Reads the log in `dir`, and changes nothing.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<View, MetadataLogError> {
    let mut view = View::default();
    recover(disk, dir, &mut view).map(|_| view)
}

/// Reads all segments into `view`, oldest first.
fn recover(disk: &dyn Disk, dir: &Path, view: &mut View) -> Result<(VecDeque<Segment>, Tail), MetadataLogError> {
    let numbers = segment_numbers(disk, dir)?;
    let mut chain = VecDeque::new();
    let mut tail = Tail::default();
    for (index, number) in numbers.iter().copied().enumerate() {
        let path = segment_path(dir, number);
        let is_last = index + 1 == numbers.len();
        if index > 0 && numbers.get(index - 1) != Some(&(number - 1)) {
            return Err(MetadataLogError::Missing { path: segment_path(dir, number - 1) });
        }

        let bytes = Bytes::from(disk.read(&path).map_err(failed("read", &path))?);
        let mut segment = Segment { number, index_max: None };
        let found = read_segment(&path, &bytes, &mut segment, view)?;
        let corrupt = || MetadataLogError::Corrupt { path: path.clone(), position: found.end };
        // A segment is synced whole before the next one is created, so only the last one may have a torn tail.
        if found.torn && (!is_last || frame::was_durable(number, &bytes, found.end as usize)) {
            return Err(corrupt());
        }

        if found.end > 0 {
            chain.push_back(segment);
            tail = found;
        } else if is_last && (!chain.is_empty() || number == 0) {
            // Its header never became durable, so nothing was written to it.
            tail.unused = Some(path);
        } else {
            return Err(corrupt());
        }
    }

    view.check().map_err(|reason| MetadataLogError::Contradiction { path: dir.to_owned(), reason })?;
    Ok((chain, tail))
}

/// Applies the frames of a segment to `view`, as far as they are valid.
fn read_segment(path: &Path, bytes: &Bytes, segment: &mut Segment, view: &mut View) -> Result<Tail, MetadataLogError> {
    let contradiction = |reason: String| MetadataLogError::Contradiction { path: path.to_owned(), reason };
    let mut position = 0;
    let mut tail = Tail::default();

    while let Some(found) = frame::decode(segment.number, bytes, position) {
        tail.only_header = matches!(found.frame, Frame::Segment(_));
        if tail.only_header != (position == 0) {
            return Err(contradiction("a segment must have exactly one header, at its start".to_owned()));
        }
        if let Frame::Entry(entry) = &found.frame {
            segment.index_max = segment.index_max.max(Some(entry.id.index));
        }
        tail.closed = matches!(found.frame, Frame::Closed) && found.synced == position as u64;
        view.apply(found.frame).map_err(contradiction)?;
        position = found.end;
    }

    tail.end = position as u64;
    tail.torn = position < bytes.len();
    Ok(tail)
}

fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:020}{SUFFIX}"))
}

fn segment_numbers(disk: &dyn Disk, dir: &Path) -> Result<Vec<u64>, MetadataLogError> {
    let entries = disk.read_dir(dir).map_err(failed("list", dir))?;
    let mut numbers: Vec<u64> =
        entries.iter().filter_map(|entry| entry.name.strip_suffix(SUFFIX)?.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn create_segment(
    disk: &dyn Disk,
    dir: &Path,
    number: u64,
    marks: Marks,
) -> Result<(Arc<dyn DiskFile>, u64), MetadataLogError> {
    let path = segment_path(dir, number);
    let mut header = BytesMut::new();
    Frame::Segment(marks).encode(number, 0, 0, &mut header);
    let file = disk.open(&path, Open::Create).map_err(failed("create", &path))?;
    file.write_all_at(&header, 0).map_err(failed("write", &path))?;
    file.sync_data().map_err(failed("sync", &path))?;
    disk.sync_dir(dir).map_err(failed("sync", dir))?;
    Ok((file, header.len() as u64))
}

fn remove(disk: &dyn Disk, dir: &Path, path: &Path) -> Result<(), MetadataLogError> {
    disk.remove_file(path).map_err(failed("remove", path))?;
    disk.sync_dir(dir).map_err(failed("sync", dir))
}

/// Adds the operation and the path to a disk error.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> MetadataLogError {
    move |source| MetadataLogError::Io { action, path: path.to_owned(), source }
}

/// Whether a file exists. A failed check is an error, and does not count as a missing file.
pub(crate) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, MetadataLogError> {
    disk.exists(path).map_err(failed("read", path.parent().unwrap_or(path)))
}
