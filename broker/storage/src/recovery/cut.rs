//! Cuts a log behind its last sound batch. Sound batches that follow the damage are [set aside](crate::aside), not removed.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Loader;
use crate::aside;
use crate::disk::Open;
use crate::error::DiskError;
use crate::removal::{self, Reason};
use crate::repair::{append_range, sound_ranges};
use crate::segment::{INDEX, LOG, Segment, TIME_INDEX, TRANSACTION_INDEX};

impl Loader<'_> {
    /// Cuts a segment at `torn.start`. Without room for a copy, the batches behind the damage go as a part of the torn tail.
    pub(super) fn cut_tail(&mut self, segment: &Segment, torn: Range<u64>) -> Result<(), DiskError> {
        let (file, path) = (segment.log_file()?, segment.path(LOG));
        self.report.truncated_bytes += torn.end - torn.start;
        let sound = sound_ranges(&*file, torn.clone(), segment.base_offset()).map_err(DiskError::new("read", &path))?;
        let bytes: u64 = sound.iter().map(|range| range.end - range.start).sum();
        if bytes > 0 {
            match self.copy_aside(segment, &sound) {
                Ok(()) => self.report.bytes_set_aside += bytes,
                Err(error) if error.is_full() => self.report.bytes_without_room += bytes,
                Err(error) => return Err(error),
            }
        }

        // What was cut must not come back behind what will be written here.
        removal::shorten(&*file, torn.start, Reason::TornTail)
            .and_then(|()| file.sync_data())
            .map_err(DiskError::new("truncate", &path))
    }

    /// Takes a whole segment out of the log. A rename needs no room.
    pub(super) fn cut_segment(&mut self, segment: &Segment) -> Result<(), DiskError> {
        self.report.removed_segments += 1;
        self.report.truncated_bytes += segment.size();
        if segment.size() > 0 {
            // While the .log is there, the segment is found again.
            for suffix in [INDEX, TIME_INDEX, TRANSACTION_INDEX] {
                self.remove(&format!("{:020}{suffix}", segment.base_offset()))?;
            }
            let path = segment.path(LOG);
            match self.place.disk().rename(&path, &self.aside_path(segment)) {
                // The partition's directory is a link to another disk.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    self.copy_aside(segment, std::slice::from_ref(&(0..segment.size())))?;
                }
                renamed => renamed.map_err(DiskError::new("rename", &path)).and_then(|()| self.sync_log_dir())?,
            }
            self.report.bytes_set_aside += segment.size();
        }
        self.remove_segment(segment, Reason::TornTail)
    }

    fn copy_aside(&self, segment: &Segment, ranges: &[Range<u64>]) -> Result<(), DiskError> {
        let (disk, from, path) = (self.place.disk(), segment.log_file()?, self.aside_path(segment));
        let copy = || {
            let to = disk.open(&path, Open::Create)?;
            let len = to.len()?;
            let copied = ranges.iter().try_for_each(|range| append_range(&*from, range.clone(), &*to));
            // Half a copy would only take the last room.
            copied.and_then(|()| to.sync_data()).inspect_err(|_| {
                _ = if len == 0 {
                    removal::remove_file(disk, &path, Reason::SpareCopy)
                } else {
                    removal::shorten(&*to, len, Reason::SpareCopy)
                };
            })
        };
        copy().map_err(DiskError::new("write", &path))?;
        self.sync_log_dir()
    }

    fn log_dir(&self) -> &Path {
        self.open.dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    fn aside_path(&self, segment: &Segment) -> PathBuf {
        self.log_dir().join(aside::file_name(&self.open.topic_partition, segment.base_offset(), self.open.now))
    }

    fn sync_log_dir(&self) -> Result<(), DiskError> {
        self.place.disk().sync_dir(self.log_dir()).map_err(DiskError::new("sync", self.log_dir()))
    }
}
