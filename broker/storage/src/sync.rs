//! Making a log survive a power cut, outside its append lock.
//!
//! A [`SyncHandle`] is taken under the lock, and lists the files with unsynced bytes. It can run on any thread. The log
//! then gets a [`Synced`], and advances its recovery point. An error is final: the kernel may have dropped the pages
//! that it could not write and marked them clean, so a retry would succeed and prove nothing.
//!
//! * On Linux, a growing segment is written back in steps of 1 MiB (`sync_file_range`), so that a segment roll does not
//!   cause a burst of disk writes. This does not replace a sync, but an error counts as a failed sync. As a side
//!   effect, even records with a very short retention are written to disk.
//! * Segments are not filled with zeros in advance, although a sync that overwrites is cheaper than one that grows the
//!   file. Recovery could not tell such zeros from a synced batch that the disk has zeroed, so a witness would hide
//!   that loss. Only a durable record of each sync's end offset could tell them apart.
//! * A roll of a plain log needs no sync. The exception is the first roll after a startup that changed the log's files,
//!   if nothing has synced the directory since.
//! * A partition's appends wait for the sync of `partition.metadata` before its first records, and for the syncs of a
//!   compacted roll (also one that retention causes), a truncation, a compaction's renames, a move and a rebuild. Other
//!   partitions do not wait.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_protocol::types::Offset;

use crate::disk::{Disk, Open};
use crate::error::DiskError;
use crate::segment::{LogLocation, Segment};

/// Files that a log has written and not synced, apart from the appends to its active segment.
#[derive(Debug, Default)]
pub(crate) struct UnsyncedFiles {
    /// Segments whose indexes need a sync too: closed ones, and the active one after a recovery. That one is added again when it
    /// rolls, so each entry has a number, and a sync clears only the entries that it has covered.
    segments: Vec<(u64, Arc<Segment>)>,
    /// Snapshots, epochs, partition metadata.
    paths: BTreeSet<PathBuf>,
    /// Grows with each change of a name in the directory.
    names_version: u64,
    names_synced: u64,
}

impl UnsyncedFiles {
    pub(crate) fn add_segment(&mut self, segment: &Arc<Segment>) {
        self.add_name();
        self.segments.push((self.names_version, Arc::clone(segment)));
    }

    pub(crate) fn add_path(&mut self, path: PathBuf) {
        self.paths.insert(path);
        self.add_name();
    }

    /// A file was created, renamed or removed.
    pub(crate) fn add_name(&mut self) {
        self.names_version += 1;
    }

    /// Whether the directory has unsynced names.
    pub(crate) fn has_names(&self) -> bool {
        self.names_version != self.names_synced
    }

    /// The small files that wait for a sync.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.paths.iter().cloned().collect()
    }

    /// Syncs the contents of one file now, if it waits for a sync.
    pub(crate) fn sync_path(&self, disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
        if self.paths.contains(path) { sync_file(disk, path) } else { Ok(()) }
    }

    pub(crate) fn forget_path(&mut self, path: &PathBuf) {
        self.paths.remove(path);
    }

    pub(crate) fn forget_segment(&mut self, segment: &Arc<Segment>) {
        self.segments.retain(|(_, other)| !Arc::ptr_eq(other, segment));
    }

    pub(crate) fn has_segments(&self) -> bool {
        !self.segments.is_empty()
    }

    /// Limits a sync of the whole log to one step, so that the device does not get a whole segment at once. The step writes back a part
    /// of the oldest segment that needs a write-back, but earlier segments are synced first. Without such a segment, it syncs the log.
    pub(crate) fn next_piece(&self, mut whole: SyncHandle, active: &Arc<Segment>) -> SyncHandle {
        let all = || self.segments.iter().map(|(_, segment)| segment).chain([active]);
        let Some((written_count, behind)) = all().enumerate().find(|(_, segment)| segment.needs_write_back()) else {
            return whole;
        };

        whole.active = None;
        whole.covered.is_whole = false;
        whole.covered.segments.truncate(written_count);
        if written_count == 0 {
            whole.write_back = Some(Arc::clone(behind));
            whole.sync_names = false;
            whole.covered = Covered { truncations: whole.covered.truncations, ..Covered::default() };
        } else {
            whole.covered.up_to = all().skip(written_count).map(|segment| segment.base_offset()).min().unwrap_or(0);
        }
        whole
    }

    pub(crate) fn clear(&mut self) {
        let names_version = self.names_version;
        *self = UnsyncedFiles { names_version, names_synced: names_version, ..UnsyncedFiles::default() };
    }

    pub(crate) fn handle(
        &self,
        location: &Arc<LogLocation>,
        active: Option<&Arc<Segment>>,
        up_to: Offset,
        truncations: u64,
    ) -> SyncHandle {
        SyncHandle {
            location: Arc::clone(location),
            active: active.map(Arc::clone),
            write_back: None,
            covered: Covered {
                is_whole: true,
                up_to,
                truncations,
                segments: self.segments.clone(),
                paths: self.paths(),
                names_version: self.names_version,
            },
            sync_names: self.has_names(),
        }
    }

    pub(crate) fn on_synced(&mut self, synced: &Synced) {
        let Covered { segments, paths, names_version, .. } = &synced.0;
        self.segments.retain(|(number, _)| !segments.iter().any(|(synced, _)| synced == number));
        if self.names_version == *names_version {
            for path in paths {
                self.paths.remove(path);
            }
        }
        self.names_synced = self.names_synced.max(*names_version);
    }
}

/// The default value contains no file to sync.
#[derive(Debug, Default)]
struct Covered {
    /// Whether the sync covers the whole log as it was when the handle was taken.
    is_whole: bool,
    up_to: Offset,
    truncations: u64,
    segments: Vec<(u64, Arc<Segment>)>,
    paths: Vec<PathBuf>,
    names_version: u64,
}

/// A sync that can run outside the append lock. See [`crate::Log::sync_handle`].
#[derive(Debug)]
pub struct SyncHandle {
    location: Arc<LogLocation>,
    active: Option<Arc<Segment>>,
    /// A segment that gets one write-back, and no sync.
    write_back: Option<Arc<Segment>>,
    covered: Covered,
    sync_names: bool,
}

/// Proof that a sync succeeded, for [`crate::Log::on_synced`].
#[derive(Debug)]
pub struct Synced(Covered);

impl SyncHandle {
    /// The end of the records that the sync will cover, exclusive.
    pub fn up_to(&self) -> Offset {
        self.covered.up_to
    }

    /// Whether there is nothing to sync.
    pub fn is_empty(&self) -> bool {
        self.active.is_none() && self.covered.segments.is_empty() && self.covered.paths.is_empty() && !self.sync_names
    }

    /// Calls fdatasync for the unsynced files below [`SyncHandle::up_to`]. That is one call if only the active segment
    /// was appended to.
    ///
    /// # Errors
    /// A disk operation fails. The log dir must go offline, and the sync must not be retried. The only exception is a
    /// file that cannot be opened: the error [`DiskError::is_out_of_descriptors`], or its operation is "open" and it
    /// [`DiskError::is_full`]. No sync has failed then.
    pub fn sync(self) -> Result<Synced, DiskError> {
        if let Some(segment) = &self.write_back {
            segment.write_back()?;
        }
        for (_, segment) in &self.covered.segments {
            unless_gone(segment.sync(true))?;
        }
        if let Some(active) = &self.active {
            unless_gone(active.sync(false))?;
        }
        let disk = self.location.disk();
        for path in &self.covered.paths {
            sync_file(disk, path)?;
        }
        if self.sync_names {
            let dir = self.location.dir();
            unless_gone(disk.sync_dir(&dir).map_err(DiskError::new("sync", &dir)))?;
            if let Some(parent) = dir.parent() {
                disk.sync_dir(parent).map_err(DiskError::new("sync", parent))?;
            }
        }
        Ok(Synced(self.covered))
    }
}

pub(crate) fn sync_file(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    let file = disk.open(path, Open::Write).map_err(DiskError::new("open", path));
    unless_gone(file.and_then(|file| file.sync_data().map_err(DiskError::new("sync", path))))
}

/// The topic may have been deleted, or retention have removed the file, after the handle was taken.
fn unless_gone(result: Result<(), DiskError>) -> Result<(), DiskError> {
    result.or_else(|error| if error.source.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl Synced {
    /// Everything below is on stable storage.
    pub fn up_to(&self) -> Offset {
        self.0.up_to
    }

    pub(crate) fn truncations(&self) -> u64 {
        self.0.truncations
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.0.is_whole
    }

    /// Whether the names that the directory had before the sync are durable.
    pub(crate) fn has_names(&self) -> bool {
        self.0.names_version > 0
    }

    /// Whether the bytes and the name of this small file are durable.
    pub(crate) fn has_file(&self, name: &str) -> bool {
        self.0.paths.iter().any(|path| path.ends_with(name))
    }
}
