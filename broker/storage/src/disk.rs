//! `trait Disk`: all file access goes through it, so that tests can inject lost writes, torn writes and errors.
//!
//! [`OsDisk`] is the real disk. Only it, its lock and `platform` use `std::fs` and rustix. `SimDisk` (feature
//! `sim-disk`) lives in memory.
//!
//! Written bytes are readable at once, and survive a crash of the process. Only `sync_data` (bytes, length) and
//! `sync_dir` (names) make them survive a power cut. A failed sync must never be retried: the kernel may have dropped
//! the pages and marked them clean.

mod os;
mod os_lock;
mod patient;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "disk/linux/mod.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "disk/portable.rs")]
mod platform;
#[cfg(feature = "sim-disk")]
mod sim;
mod waiting;

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;

pub use os::OsDisk;
pub use patient::PatientDisk;
pub(crate) use platform::PageCache;
pub use platform::{make_resident, read_resident};
#[cfg(feature = "sim-disk")]
pub use sim::{Crash, Fault, SimDisk};
pub(crate) use waiting::may_wait;
pub use waiting::without_waiting;

/// Maximum size of a background read or write. A kernel without preemption runs no other thread on that CPU until the
/// call returns. A megabyte can take two milliseconds, and producers would wait for that long.
pub(crate) const PIECE_BYTES: usize = 64 * 1024;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// Reading only; it must exist.
    Read,
    /// As `Read`, but bypasses the page cache. The address, the length and the position of each read are multiples of
    /// 4096. A file system that cannot do this returns `InvalidInput`.
    Direct,
    /// Reading and writing; it must exist.
    Write,
    /// Reading and writing; created if it is missing, its bytes stay.
    Create,
}

/// Metadata of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub is_dir: bool,
    /// Length in bytes.
    pub len: u64,
    /// Modification time, in milliseconds since the epoch.
    pub modified: Timestamp,
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// File name; entries whose name is not UTF-8 are not listed.
    pub name: String,
    pub is_dir: bool,
    /// Length in bytes (0 for a directory).
    pub len: u64,
}

/// The size and the free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Size of the file system.
    pub total_bytes: u64,
    /// Bytes that this process can still write.
    pub usable_bytes: u64,
    /// Identifies the file system on this machine.
    pub device: u64,
}

/// The number of files and directories that a disk can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inodes {
    pub total: u64,
    /// Inodes that this process can still use.
    pub usable: u64,
}

/// Files and directories.
pub trait Disk: Send + Sync + Debug {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn DiskFile>>;
    /// Give a file or directory another name; replaces a file of that name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Create a directory and those above it; it may exist.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Remove a directory with all that is in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The entries of a directory, ordered by name.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// The metadata of a file or directory; `NotFound` if it does not exist.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// Make the names in a directory survive a power cut.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Creates `path` if needed and locks it exclusively. Returns `WouldBlock` if this or another process holds the
    /// lock. Dropping the lock releases it; the file stays.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;
    /// The space of the disk that holds `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// The inodes of the disk that holds `path`; `None` if they are unknown or unlimited.
    fn inodes(&self, _path: &Path) -> Option<Inodes> {
        None
    }

    /// Whether a file or directory is there. Only "no such file" means that it is not; any other error names the path.
    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.metadata(path) {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(false),
            Err(error) => {
                Err(io::Error::new(error.kind(), format!("cannot check whether {} exists: {error}", path.display())))
            }
        }
    }

    /// All bytes of a small file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, Open::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Replaces a small file: writes a `.tmp` file and renames it. The result survives a crash of the process. It
    /// survives a power cut only after the file and its directory are synced.
    fn replace_unsynced(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = temporary(path);
        let file = self.open(&temporary, Open::Create)?;
        file.truncate(0)?;
        file.write_all_at(bytes, 0)?;
        self.rename(&temporary, path)
    }

    /// Creates a directory and its missing parents, so that their names survive a power cut. A log dir needs this,
    /// because later users of the directory do not sync its name.
    fn create_dir_durably(&self, path: &Path) -> io::Result<()> {
        let is_missing = |path: &&Path| self.metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let missing: Vec<&Path> =
            path.ancestors().filter(|it| !it.as_os_str().is_empty()).take_while(is_missing).collect();
        self.create_dir_all(path)?;
        missing.into_iter().try_for_each(|created| {
            self.sync_dir(created.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))
        })
    }

    /// As [`Disk::create_dir_durably`], for a log dir. If it is new, users outside its group get no rights to it. Its
    /// parents keep the default rights, because the broker may later run as another user.
    fn create_private_dir(&self, path: &Path) -> io::Result<()> {
        self.create_dir_durably(path)
    }

    /// Replace a small file whole: written beside it as `.tmp`, synced, renamed, directory synced. A crash leaves the old bytes or the new.
    fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = temporary(path);
        let file = self.open(&temporary, Open::Create)?;
        file.truncate(0)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;
        drop(file);
        self.rename(&temporary, path)?;
        self.sync_dir(path.parent().unwrap_or(Path::new(".")))
    }
}

/// An open file. Positions are explicit: handles are shared.
pub trait DiskFile: FileSource {
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether it has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Write all of `bytes` at `position`; after an error any prefix of them may be there.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;
    /// Truncates the file, or extends it with zeros.
    fn truncate(&self, len: u64) -> io::Result<()>;
    /// Make bytes and length survive a power cut. Never call again after an error.
    fn sync_data(&self) -> io::Result<()>;
    /// Send these bytes to the device, so that a later sync has less to do. It may do nothing, and it makes nothing durable. An error
    /// counts as a failed sync, because the kernel reports it only once.
    fn write_back(&self, _bytes: Range<u64>) -> io::Result<()> {
        Ok(())
    }
    /// Sets the modification time, in milliseconds since the epoch.
    fn set_modified(&self, modified: Timestamp) -> io::Result<()>;
    /// Read up to `buffer.len()` bytes; fewer only at the end of the file.
    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
}

/// A held lock of a directory.
pub trait DiskLock: Send + Sync + Debug {}

/// Sets a file's time if the file system allows it. Only the owner may, and on many SMB mounts all files belong to root.
pub(crate) fn try_set_modified(file: &dyn DiskFile, modified: Timestamp) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    static WARNING: Once = Once::new();

    match file.set_modified(modified) {
        Err(error) if matches!(error.kind(), PermissionDenied | Unsupported | InvalidInput) => {
            WARNING.call_once(|| {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "Cannot set the modification time of a rewritten segment: {error}. The volume may belong to \
                     another user. Records without timestamps may be kept longer than their retention time"
                );
            });
            Ok(())
        }
        other => other,
    }
}

fn temporary(path: &Path) -> PathBuf {
    let mut temporary = path.to_owned();
    temporary.as_mut_os_string().push(".tmp");
    temporary
}
