//! The machine's disk, on which a test can make the syncs, the writes or all calls below one directory block.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};

use milena_protocol::{FileSource, Timestamp};
use milena_storage::disk::{DirEntry, Disk, DiskFile, DiskLock, Metadata, Open, OsDisk, Space};

/// Which calls block. Each variant includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Calls {
    Syncs,
    /// Syncs and all other changes.
    All,
    /// Also reads, and the calls that open, inspect, list or close. See [`HangingDisk::become_remote`].
    Every,
}

#[derive(Debug, Default)]
struct State {
    is_remote: bool,
    /// The threads that are blocked now, and the most that ever were.
    threads: usize,
    threads_max: usize,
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

    /// Files that are opened from now on have no descriptor. As on a network volume, their bytes never count as cached.
    pub(super) fn become_remote(&self) {
        self.0.0.lock().unwrap().is_remote = true;
    }

    /// The most threads that were blocked at once.
    pub(super) fn blocked_threads_max(&self) -> usize {
        self.0.0.lock().unwrap().threads_max
    }

    /// The calls that are blocked now stay so until [`HangingDisk::resume`].
    pub(super) fn let_new_calls_pass(&self) {
        self.0.0.lock().unwrap().hanging = None;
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
        let blocks = |(directory, calls): &(PathBuf, Calls)| path.starts_with(directory) && call <= *calls;
        while state.hanging.as_ref().is_some_and(blocks) {
            state.blocked.push(path.to_owned());
            state.threads += 1;
            state.threads_max = state.threads_max.max(state.threads);
            state = self.0.1.wait(state).unwrap();
            state.threads -= 1;
        }
    }
}

impl milena_tls::Files for HangingDisk {
    fn metadata(&self, path: &Path) -> io::Result<std::fs::Metadata> {
        self.pass(path, Calls::Every);
        std::fs::metadata(path)
    }
}

impl Disk for HangingDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        self.pass(path, Calls::Every);
        let is_remote = self.0.0.lock().unwrap().is_remote;
        Ok(Arc::new(File { inner: OsDisk.open(path, how)?, path: path.to_owned(), disk: self.clone(), is_remote }))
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
        self.pass(path, Calls::Every);
        OsDisk.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.pass(path, Calls::Every);
        OsDisk.metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.pass(path, Calls::Syncs);
        OsDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.pass(path, Calls::Every);
        OsDisk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.pass(path, Calls::Every);
        OsDisk.space(path)
    }
}

#[derive(Debug)]
struct File {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    disk: HangingDisk,
    is_remote: bool,
}

impl Drop for File {
    fn drop(&mut self) {
        self.disk.pass(&self.path, Calls::Every);
    }
}

impl FileSource for File {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        if self.is_remote { None } else { self.inner.descriptor() }
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.disk.pass(&self.path, Calls::Every);
        self.inner.read_exact_at(buffer, position)
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        self.disk.pass(&self.path, Calls::Every);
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
        self.disk.pass(&self.path, Calls::Every);
        self.inner.set_modified(modified)
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.pass(&self.path, Calls::Every);
        self.inner.read_at_most(buffer, position)
    }
}
