//! The real disk: std and rustix.

#![expect(clippy::disallowed_methods, reason = "this is where the file system is reached")]

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;

use super::{
    DirEntry, Disk, DiskFile, DiskLock, Inodes, Metadata, Open, Space, may_wait, os_lock, platform, read_resident,
};

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>> {
        if !may_wait() {
            return Ok(Arc::new(OsFile(platform::open_cached(path, how).ok_or(io::ErrorKind::WouldBlock)?, how)));
        }
        let file = match how {
            Open::Read => File::open(path),
            Open::Direct => platform::open_direct(path),
            Open::Write | Open::Create => {
                OpenOptions::new().read(true).write(true).create(how == Open::Create).open(path)
            }
        };
        Ok(Arc::new(OsFile(file.map_err(|error| explain_full(error, path))?, how)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path).map_err(|error| explain_full(error, path))
    }

    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        self.create_dir_durably(parent)?;
        DirBuilder::new().recursive(true).mode(0o770).create(path).map_err(|error| explain_full(error, path))?;
        self.sync_dir(parent)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            // Symbolic links are followed, as in Kafka. A broken one stays in the listing, so that opening it fails.
            let follow =
                |own: fs::Metadata| if own.is_symlink() { fs::metadata(entry.path()).unwrap_or(own) } else { own };
            let metadata = match entry.metadata().map(follow) {
                Ok(metadata) => metadata,
                // The entry was removed after the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_dir = metadata.is_dir();
            entries.push(DirEntry { name, is_dir, len: if is_dir { 0 } else { metadata.len() } });
        }
        entries.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let metadata = fs::metadata(path)?;
        Ok(Metadata {
            is_dir: metadata.is_dir(),
            len: metadata.len(),
            modified: metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000),
        })
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(os_lock::lock(path)?))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let space = rustix::fs::statvfs(path)?;
        Ok(Space {
            total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
            usable_bytes: space.f_bavail.saturating_mul(space.f_frsize),
            device: fs::metadata(path)?.dev(),
        })
    }

    fn inodes(&self, path: &Path) -> Option<Inodes> {
        let volume = rustix::fs::statvfs(path).ok()?;
        (volume.f_files > 0).then_some(Inodes { total: volume.f_files, usable: volume.f_favail })
    }
}

/// Adds a hint to the error if `path` could not be created because the volume has no inodes left. `df -h` does not show
/// that.
fn explain_full(error: io::Error, path: &Path) -> io::Error {
    // A file system without a limit reports no inodes at all.
    let lacks_inodes = || {
        let volume = path.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
        volume.is_some_and(|volume| volume.f_files > 0 && volume.f_favail == 0)
    };
    if error.kind() == io::ErrorKind::StorageFull && lacks_inodes() {
        return io::Error::new(error.kind(), format!("{error}: the volume has no free inodes (see df -i)"));
    }
    error
}

#[derive(Debug)]
struct OsFile(File, Open);

impl OsFile {
    /// Fills `buffer` from the page cache. The end of the file looks like a missing page.
    fn read_cached(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let read = read_resident(self.0.as_fd(), buffer, position);
        if read == buffer.len() { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }
}

impl FileSource for OsFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        if may_wait() { self.0.read_exact_at(buffer, position) } else { self.read_cached(buffer, position) }
    }
}

impl DiskFile for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, position)?;
        platform::allocate_after(&self.0, position..position + bytes.len() as u64);
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        platform::sync_data(&self.0)
    }

    fn write_back(&self, bytes: Range<u64>) -> io::Result<()> {
        platform::write_back(&self.0, bytes)
    }

    fn set_modified(&self, modified: Timestamp) -> io::Result<()> {
        let time = |tv_sec, tv_nsec| rustix::fs::Timespec { tv_sec, tv_nsec };
        let last_modification = time(modified.div_euclid(1000), modified.rem_euclid(1000) * 1_000_000);
        let last_access = time(0, rustix::fs::UTIME_OMIT);
        Ok(rustix::fs::futimens(&self.0, &rustix::fs::Timestamps { last_access, last_modification })?)
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if !may_wait() {
            return self.read_cached(buffer, position).map(|()| buffer.len());
        }
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match self.0.read_at(rest, position + filled as u64) {
                Ok(0) => break,
                // Another read would begin at a position that is not aligned.
                Ok(read) if self.1 == Open::Direct => return Ok(read),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}
