//! The machine's disk, on which a test can make the writes or syncs below one directory block.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};

use milena_protocol::{FileSource, Timestamp};
use milena_storage::disk::{DirEntry, Disk, DiskFile, DiskLock, Metadata, Open, OsDisk, Space};

/// Which calls block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Calls {
    Syncs,
    All,
}

#[derive(Debug, Default)]
struct State {
    hanging: Option<(PathBuf, Calls)>,
    /// The files of the calls that have blocked.
    blocked: Vec<PathBuf>,
    /// The new name of each renamed file.
    renamed: Vec<PathBuf>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct HangingDisk(Arc<(Mutex<State>, Condvar)>);

impl HangingDisk {
    pub(super) fn hang(&self, directory: &Path, calls: Calls) {
        self.0.0.lock().unwrap().hanging = Some((directory.to_owned(), calls));
    }

    pub(super) fn resume(&self) {
        self.0.0.lock().unwrap().hanging = None;
        self.0.1.notify_all();
    }

    /// Whether a call for a file in this directory has blocked.
    pub(super) fn has_blocked(&self, directory: &Path) -> bool {
        self.0.0.lock().unwrap().blocked.iter().any(|file| file.starts_with(directory))
    }

    /// How often a rename has replaced this file.
    pub(super) fn replacements_of(&self, path: &Path) -> usize {
        self.0.0.lock().unwrap().renamed.iter().filter(|renamed| *renamed == path).count()
    }

    /// Waits while this kind of call hangs.
    fn pass(&self, path: &Path, call: Calls) {
        let mut state = self.0.0.lock().unwrap();
        let blocks =
            |(directory, calls): &(PathBuf, Calls)| path.starts_with(directory) && [call, Calls::All].contains(calls);
        while state.hanging.as_ref().is_some_and(blocks) {
            state.blocked.push(path.to_owned());
            state = self.0.1.wait(state).unwrap();
        }
    }
}

impl Disk for HangingDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(File { inner: OsDisk.open(path, how)?, path: path.to_owned(), disk: self.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.pass(from, Calls::All);
        self.0.0.lock().unwrap().renamed.push(to.to_owned());
        OsDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.pass(path, Calls::All);
        OsDisk.remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.pass(path, Calls::All);
        OsDisk.create_dir_all(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.pass(path, Calls::All);
        OsDisk.remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        OsDisk.metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.pass(path, Calls::Syncs);
        OsDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        OsDisk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        OsDisk.space(path)
    }
}

#[derive(Debug)]
struct File {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    disk: HangingDisk,
}

impl FileSource for File {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.inner.read_exact_at(buffer, position)
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.disk.pass(&self.path, Calls::All);
        self.inner.write_all_at(bytes, position)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.disk.pass(&self.path, Calls::All);
        self.inner.truncate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.pass(&self.path, Calls::Syncs);
        self.inner.sync_data()
    }

    fn set_modified(&self, modified: Timestamp) -> io::Result<()> {
        self.inner.set_modified(modified)
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at_most(buffer, position)
    }
}
