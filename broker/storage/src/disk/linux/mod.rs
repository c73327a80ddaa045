//! The calls for files that only Linux has. `portable.rs` has the same functions for other systems.

mod resident;

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

pub(crate) use resident::PageCache;
pub use resident::{make_resident, read_resident};
use rustix::fs::{CWD, FallocateFlags, FsWord, Mode, OFlags, ResolveFlags};

use super::Open;

const EXT4: FsWord = 0xEF53;
const MIB: u64 = 1024 * 1024;

/// Opens a file for reads that bypass the page cache.
pub(super) fn open_direct(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Opens an existing file whose whole path the kernel has in memory. After any error, a usual `open` finds the reason.
pub(super) fn open_cached(path: &Path, how: Open) -> Option<File> {
    let access = if how == Open::Read { OFlags::RDONLY } else { OFlags::RDWR };
    rustix::fs::openat2(CWD, path, access | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED).ok().map(File::from)
}

/// Allocates blocks for the appends after this write.
pub(super) fn allocate_after(file: &File, written: Range<u64>) {
    if let Some(ahead) = to_allocate(written)
        && rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == EXT4)
    {
        // A failure is harmless: the next write allocates its own blocks, or reports a full disk.
        let _ = rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, ahead.start, ahead.end - ahead.start);
    }
}

/// `File::sync_data` would retry after EINTR, but only the result of the first call is reliable.
#[expect(unsafe_code, reason = "rustix bypasses the C library, in which the benchmark slows the syncs of both brokers")]
pub(super) fn sync_data(file: &File) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the call uses no memory of this process.
    result_of(unsafe { libc::fdatasync(file.as_raw_fd()) })
}

/// Waits for the device, so that few bytes are in its queue ahead of other syncs. It writes no metadata and flushes no cache.
#[expect(unsafe_code, reason = "rustix lacks this call")]
pub(super) fn write_back(file: &File, bytes: Range<u64>) -> io::Result<()> {
    let (position, len) = (bytes.start as i64, (bytes.end - bytes.start) as i64);
    // SAFETY: the descriptor is open, and the call uses no memory of this process.
    let call = |flags| result_of(unsafe { libc::sync_file_range(file.as_raw_fd(), position, len, flags) });
    // Without flags the call does nothing and consumes no error, so it fails only where a sandbox refuses it.
    if call(0).is_err() { Ok(()) } else { call(libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER) }
}

fn result_of(code: libc::c_int) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Whether `flock` is implemented as an `fcntl` lock. Network file systems do that, so a second lock would conflict
/// with the first.
pub(super) fn flock_is_fcntl(file: &File) -> bool {
    const NFS: u32 = 0x6969;
    const SMB: u32 = 0x517b;
    const CIFS: u32 = 0xff53_4d42;
    const SMB2: u32 = 0xfe53_4d42;
    // The type is a number of 32 bits that some machines keep in a signed word.
    rustix::fs::fstatfs(file).is_ok_and(|found| [NFS, SMB, CIFS, SMB2].contains(&(found.f_type as u32)))
}

/// The blocks to allocate after a write. ext4 otherwise reserves them one by one, which is a quarter of the cost of an append.
///
/// A file grows in steps of at most an eighth of its size and 16 MiB, so that little disk space stays unused.
fn to_allocate(written: Range<u64>) -> Option<Range<u64>> {
    let step = (1 << (written.end / 8).checked_ilog2()?).min(16 * MIB);
    let begins_a_step = step >= MIB && written.start / step < written.end / step;
    begins_a_step.then(|| written.end..(written.end / step + 1) * step)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk as _, OsDisk};

    #[test]
    fn only_large_files_get_blocks_ahead_and_only_once() {
        let around = |position| to_allocate(position - 1..position + 1);
        assert_eq!([to_allocate(0..0), around(4 * MIB), around(65 * MIB)], [None, None, None]);
        assert_eq!(around(8 * MIB), Some(8 * MIB + 1..9 * MIB));
        assert_eq!(around(1024 * MIB), Some(1024 * MIB + 1..1040 * MIB));
    }

    #[test]
    fn without_waiting_a_file_is_not_created_and_no_end_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let open = || crate::disk::without_waiting(|| OsDisk.open(&path, Open::Create));
        assert_eq!(open().unwrap_err().kind(), io::ErrorKind::WouldBlock);

        let file = OsDisk.open(&path, Open::Create).unwrap();
        file.write_all_at(b"four", 0).unwrap();
        let read = |len| crate::disk::without_waiting(|| file.read_at_most(&mut vec![0; len], 0));
        assert_eq!(read(4).unwrap(), 4);
        assert_eq!(read(5).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(file.read_at_most(&mut [0; 5], 0).unwrap(), 4);
    }
}
