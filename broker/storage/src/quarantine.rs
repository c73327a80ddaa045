//! The quarantined files of a log dir: records that belong to no log, and that only the operator removes.
//!
//! ```text
//! <topic>-<partition>.<id>-stray/                        a whole log
//! <topic>-<partition>.<id>-stray/own-from-<offset>       an empty file: another cluster has the records below that offset
//! <topic>-<partition>.<id>-stray/kept-because.tmp        why the log was kept; removed when the log is opened again
//! <base offset>.<topic>-<partition>.<time>.aside.log     batches that a recovery or a truncation has cut from a log
//! <base offset>.<topic>-<partition>.<time>.damaged       bad bytes that a repair has taken from a segment
//! ```
//!
//! Kafka ignores the files, and `kafka-dump-log.sh` reads them. They are outside of the partition's directory, so they outlive
//! its move and its deletion.

mod sieve;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_protocol::types::{Offset, Timestamp, TopicPartition};

use crate::disk::{Disk, DiskFile, Open};
use crate::error::DiskError;
use crate::partition_dir::{PartitionDirKind, parse_dir_name};
use crate::removal::{self, Reason};
use crate::repair::append_range;
use crate::segment::{LOG, PREFIX, Segment};

pub use sieve::{Fate, Sieve};

const OWN_FROM: &str = "own-from-";
const KEPT_BECAUSE: &str = "kept-because.tmp";
const REASON_BYTES_MAX: u64 = 4096;
const SUFFIX: &str = ".aside.log";
const CORRUPT_BYTES_SUFFIX: &str = ".damaged";
/// With the other parts, a name stays within 255 bytes.
const TOPIC_BYTES_MAX: usize = 190;
/// A name that no file of a partition has.
const MISSING: &str = "missing.tmp";

/// A quarantined directory or file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quarantined {
    pub path: PathBuf,
    /// The files that hold its batches, the oldest first. Bad bytes have none.
    pub segments: Vec<PathBuf>,
    /// Its size on disk.
    pub bytes: u64,
    /// The partition that had it, if the name tells. The name of a very long topic is cut off.
    pub partition: Option<TopicPartition>,
    /// The source of a mirror has the records below this offset, except for their open transactions.
    pub own_from: Option<Offset>,
    /// Why a log was kept after a reassignment or a rebuild.
    pub kept_because: Option<String>,
}

/// Lists the quarantined files and directories of a log dir, ordered by name. It needs no lock.
///
/// # Errors
/// A disk operation fails.
pub fn list(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<Quarantined>, DiskError> {
    let mut found = Vec::new();
    for entry in disk.read_dir(log_dir).map_err(DiskError::new("list", log_dir))? {
        let path = log_dir.join(&entry.name);
        let of_batches = entry.name.strip_suffix(SUFFIX);
        if let Some(name) = of_batches.or(entry.name.strip_suffix(CORRUPT_BYTES_SUFFIX)).filter(|_| !entry.is_dir) {
            let between = name.split_once('.').and_then(|(_, rest)| rest.rsplit_once('.'));
            let partition = between.and_then(|(name, _)| parse_dir_name(name)).map(|(partition, _)| partition);
            let segments = of_batches.map(|_| path.clone()).into_iter().collect();
            found.push(Quarantined { segments, path, bytes: entry.len, partition, own_from: None, kept_because: None });
        } else if let Some((partition, PartitionDirKind::Stray)) = parse_dir_name(&entry.name).filter(|_| entry.is_dir)
        {
            let files = disk.read_dir(&path).map_err(DiskError::new("list", &path))?;
            let segments = files.iter().filter(|file| file.name.ends_with(LOG)).map(|file| path.join(&file.name));
            let reason = files.iter().find(|file| file.name == KEPT_BECAUSE && file.len <= REASON_BYTES_MAX);
            let reason = reason.and_then(|file| disk.read(&path.join(&file.name)).ok());
            found.push(Quarantined {
                kept_because: reason.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
                segments: segments.collect(),
                bytes: files.iter().map(|file| file.len).sum(),
                partition: Some(partition),
                own_from: files.iter().filter_map(|file| file.name.strip_prefix(OWN_FROM)?.parse().ok()).min(),
                path,
            });
        }
    }
    Ok(found)
}

/// Records [`Quarantined::own_from`] in a quarantined directory.
///
/// # Errors
/// A disk operation fails.
pub fn note_own_from(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), DiskError> {
    let path = dir.join(format!("{OWN_FROM}{offset}"));
    disk.open(&path, Open::Create).and_then(|_| disk.sync_dir(dir)).map_err(DiskError::new("create", &path))
}

/// Records [`Quarantined::kept_because`] in a quarantined directory.
///
/// # Errors
/// A disk operation fails.
pub fn note_reason(disk: &dyn Disk, dir: &Path, reason: &str) -> Result<(), DiskError> {
    let path = dir.join(KEPT_BECAUSE);
    let len = reason.floor_char_boundary(REASON_BYTES_MAX as usize);
    disk.replace(&path, &reason.as_bytes()[..len]).map_err(DiskError::new("write", &path))
}

/// Whether a directory has an [`Quarantined::kept_because`]. Such a log was replaced on purpose.
pub fn has_reason(disk: &dyn Disk, dir: &Path) -> bool {
    disk.exists(&dir.join(KEPT_BECAUSE)).unwrap_or(false)
}

/// The content of a quarantined file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Batches,
    BadBytes,
}

/// Writes the quarantine files of one truncation or repair.
pub(crate) struct Quarantine<'a> {
    /// The directory of the partition.
    pub(crate) dir: &'a Path,
    pub(crate) partition: &'a TopicPartition,
    pub(crate) now: Timestamp,
}

impl Quarantine<'_> {
    /// Moves the `.log` of a segment into quarantine, durably. A rename needs no disk space.
    pub(crate) fn move_segment(&self, segment: &Segment) -> Result<(), DiskError> {
        let path = segment.path(LOG);
        // A rename replaces a file, and an earlier cut may have come at the same time.
        let mut time = self.now;
        while segment.disk().metadata(&self.path(segment, time, SUFFIX)).is_ok() {
            time += 1;
        }
        match segment.disk().rename(&path, &self.path(segment, time, SUFFIX)) {
            // The partition's directory is a link to another disk.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                self.copy(segment, std::slice::from_ref(&(0..segment.size())))
            }
            renamed => renamed.map_err(DiskError::new("rename", &path)).and_then(|()| self.sync(segment)),
        }
    }

    /// Whether [`Quarantine::move_segment`] needs no copy. Linux refuses a rename between two mounts before it looks for the file.
    pub(crate) fn can_rename(&self, segment: &Segment) -> bool {
        let from = self.dir.join(MISSING);
        let to = self.log_dir().join(MISSING);
        !segment.disk().rename(&from, &to).is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
    }

    /// Copies these bytes of a segment, durably.
    pub(crate) fn copy(&self, segment: &Segment, ranges: &[Range<u64>]) -> Result<(), DiskError> {
        self.copy_from(segment, &*segment.log_file()?, ranges, Content::Batches)
    }

    /// As [`Quarantine::copy`], but reads from another handle of the segment's file.
    pub(crate) fn copy_from(
        &self,
        segment: &Segment,
        from: &dyn DiskFile,
        ranges: &[Range<u64>],
        content: Content,
    ) -> Result<(), DiskError> {
        let suffix = if content == Content::Batches { SUFFIX } else { CORRUPT_BYTES_SUFFIX };
        let disk = segment.disk();
        let path = self.path(segment, self.now, suffix);
        let copy = || {
            check_space(disk, self.log_dir(), ranges.iter().map(|range| range.end - range.start).sum())?;
            let to = disk.open(&path, Open::Create)?;
            let len = to.len()?;
            let copied = ranges.iter().try_for_each(|range| append_range(from, range.clone(), &*to));
            copied.and_then(|()| to.sync_data()).inspect_err(|_| {
                _ = if len == 0 {
                    removal::remove_file(disk, &path, Reason::SpareCopy)
                } else {
                    removal::shorten(&*to, len, Reason::SpareCopy)
                };
            })
        };
        copy().map_err(DiskError::new("write", &path))?;
        self.sync(segment)
    }

    fn log_dir(&self) -> &Path {
        self.dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    fn path(&self, segment: &Segment, time: Timestamp, suffix: &str) -> PathBuf {
        let TopicPartition { topic, partition } = self.partition;
        let topic = &topic[..topic.floor_char_boundary(TOPIC_BYTES_MAX)];
        self.log_dir().join(format!("{:020}.{topic}-{partition}.{time}{suffix}", segment.base_offset()))
    }

    fn sync(&self, segment: &Segment) -> Result<(), DiskError> {
        segment.disk().sync_dir(self.log_dir()).map_err(DiskError::new("sync", self.log_dir()))
    }
}

/// Copies the first `bytes` of a segment to its [`PREFIX`] file, and syncs them.
pub(crate) fn copy_prefix(segment: &Segment, bytes: u64) -> Result<(), DiskError> {
    let disk = segment.disk();
    let from = segment.log_file()?;
    let path = segment.path(PREFIX);
    let copy = || {
        check_space(disk, path.parent().unwrap_or(&path), bytes)?;
        let to = disk.open(&path, Open::Create)?;
        removal::shorten(&*to, 0, Reason::SpareCopy)?;
        append_range(&*from, 0..bytes, &*to)?;
        to.sync_data()
    };
    copy().map_err(DiskError::new("write", &path))
}

/// Removes what [`copy_prefix`] has written.
pub(crate) fn remove_prefix(segment: &Segment) -> Result<(), DiskError> {
    let path = segment.path(PREFIX);
    removal::remove_file(segment.disk(), &path, Reason::SpareCopy).map_err(DiskError::new("remove", &path))
}

/// Fails early if a copy cannot fit, because the attempt would take the last disk space from producers.
fn check_space(disk: &dyn Disk, dir: &Path, bytes: u64) -> io::Result<()> {
    if disk.space(dir).is_ok_and(|space| space.usable_bytes < bytes) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}
