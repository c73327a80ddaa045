//! An open .log file that notices when its bytes may come back from the device.
//!
//! Bytes are *warm* if this process wrote or verified them and the page cache still holds them. A read of other bytes
//! may make the kernel read ahead by an unknown distance. Such a read therefore first marks the rest of the file as
//! unverified. This holds for every reader: a seek, the cleaner, an upload. Reads by other processes are not noticed.
//!
//! The broker can query the page cache on ext4, XFS, Btrfs, F2FS, overlayfs and tmpfs. It uses the system call
//! `cachestat` (Linux 6.5), or `mincore` where that fails or a seccomp filter is active. On other file systems, it
//! verifies everything. Batches written in the last five seconds are always assumed to be in the page cache.
//!
//! Reads do not detect the following faults. The background check (scrub) finds the first three:
//!
//! * bytes that went bad on disk after the broker verified them, if another process (such as a backup) reloads them
//!   into the page cache;
//! * a changed leader epoch in a batch;
//! * a `.txnindex` that is missing after a clean shutdown, while the segment's `.index` exists;
//! * records that a power cut removed from a segment's end, if compaction had just been enabled and the log had no
//!   checkpointed recovery point yet (the gap then looks like the cleaner's work);
//! * a checkpoint file that was replaced by an older version with a lower log start offset.

mod verified;

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;
use parking_lot::Mutex;

use crate::disk::{DiskFile, PageCache, may_wait};

pub(crate) use verified::VerifiedRanges;

#[derive(Debug)]
pub(crate) struct LogFile {
    file: Arc<dyn DiskFile>,
    /// Belongs to the segment, and outlives the descriptor.
    verified: Arc<Mutex<VerifiedRanges>>,
    /// Determined when the file is opened, because that call may block on a network volume.
    page_cache: Option<PageCache>,
    /// See [`LogLocation::is_local`](crate::segment::LogLocation::is_local).
    is_local: Arc<AtomicBool>,
}

impl LogFile {
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        verified: &Arc<Mutex<VerifiedRanges>>,
        is_local: &Arc<AtomicBool>,
    ) -> LogFile {
        let page_cache = file.descriptor().map(PageCache::of);
        LogFile { file, verified: Arc::clone(verified), page_cache, is_local: Arc::clone(is_local) }
    }

    /// Call it before these bytes are read. Returns whether they are warm.
    pub(crate) fn note_read(&self, position: u64, len: usize) -> bool {
        let first_missing_page = self.first_missing_page(position, len);
        self.verified.lock().note_read(position, position + len as u64, first_missing_page)
    }

    /// Notes a read, or refuses it if this thread may not wait. Even to start a read, the kernel may need the device.
    fn begin_read(&self, position: u64, len: usize) -> io::Result<()> {
        let first_missing_page = self.first_missing_page(position, len);
        if first_missing_page.is_some() && !may_wait() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.verified.lock().note_read(position, position + len as u64, first_missing_page);
        Ok(())
    }

    fn first_missing_page(&self, position: u64, len: usize) -> Option<u64> {
        let Some((page_cache, file)) = self.page_cache.zip(self.file.descriptor()) else { return Some(position) };
        let first_missing = page_cache.first_missing(file, position, len);
        if first_missing.is_none() && !self.is_local.load(Ordering::Relaxed) {
            self.is_local.store(true, Ordering::Relaxed);
        }
        first_missing
    }

    /// The same file, whose reads are not noted.
    pub(crate) fn plain(&self) -> Arc<dyn DiskFile> {
        Arc::clone(&self.file)
    }
}

impl FileSource for LogFile {
    /// A thread that may not wait gets the descriptor only on a local file system.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        if may_wait() || self.is_local.load(Ordering::Relaxed) { self.file.descriptor() } else { None }
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.begin_read(position, buffer.len())?;
        self.file.read_exact_at(buffer, position)
    }
}

impl DiskFile for LogFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, position)
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        // The kernel reads the page in which the file now ends.
        self.note_read(len, 1);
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
        self.begin_read(position, buffer.len())?;
        self.file.read_at_most(buffer, position)
    }
}
