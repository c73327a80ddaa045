//! A disk on which the kept logs count as free space.
//!
//! A call that fails for lack of space is repeated after the oldest kept log on its device is removed, until none is
//! left. A sync is never repeated.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;

use super::{KeptLogs, lacks_space};
use crate::disk::{DirEntry, Disk, DiskFile, DiskLock, Inodes, Metadata, Open, Space, may_wait};

/// The disk of a [`KeptLogs`], which gives up these logs before a write fails.
#[derive(Debug)]
pub struct ReclaimingDisk(pub Arc<KeptLogs>);

#[derive(Debug)]
struct ReclaimingFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    kept: Arc<KeptLogs>,
}

fn retry<T>(kept: &KeptLogs, path: &Path, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    loop {
        let removals = kept.removals.load(Ordering::SeqCst);
        match call() {
            Err(error) if lacks_space(&error) && may_wait() && kept.reclaim(path, removals) => {}
            result => return result,
        }
    }
}

impl Disk for ReclaimingDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if matches!(how, Open::Read | Open::Direct) {
            return self.0.disk.open(path, how);
        }
        let file = retry(&self.0, path, || self.0.disk.open(path, how))?;
        Ok(Arc::new(ReclaimingFile { file, path: path.to_owned(), kept: Arc::clone(&self.0) }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        retry(&self.0, to, || self.0.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        retry(&self.0, path, || self.0.disk.create_dir_all(path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.create_private_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.disk.read_dir(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.0.disk.metadata(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.disk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let space = self.0.disk.space(path)?;
        Ok(Space { usable_bytes: space.usable_bytes.saturating_add(self.0.bytes_on(space.device)), ..space })
    }

    fn inodes(&self, path: &Path) -> Option<Inodes> {
        self.0.disk.inodes(path)
    }
}

impl FileSource for ReclaimingFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, position)
    }
}

impl DiskFile for ReclaimingFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        retry(&self.kept, &self.path, || self.file.write_all_at(bytes, position))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_back(&self, bytes: Range<u64>) -> io::Result<()> {
        self.file.write_back(bytes)
    }

    fn set_modified(&self, modified: Timestamp) -> io::Result<()> {
        self.file.set_modified(modified)
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at_most(buffer, position)
    }
}
