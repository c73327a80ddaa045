//! Whether the page cache holds the bytes of a file: reads that never wait for the device.
//!
//! `preadv2` with `RWF_NOWAIT` reads and tells in one system call. tmpfs and overlayfs refuse the flag. What lies on tmpfs
//! is in memory; elsewhere `mincore` is asked about a mapping of the range. The same applies where an old kernel, an emulator
//! or a sandbox refuses the call. For 1000 bytes in memory that takes
//!
//! | file system | calls | time |
//! |---|---|---|
//! | ext4 | `preadv2` | 0.3 µs |
//! | tmpfs | `preadv2`, `fstatfs`, `pread` | 0.5 µs |
//! | overlayfs | `preadv2`, `fstatfs`, `mmap`, `mincore`, `munmap`, `pread` | 2 µs |
//! | any | a `pread` on another thread | 3.5 µs and more |
//!
//! Only `mincore` tells where bytes come from: `preadv2` starts to read ahead, and succeeds if a fast device answers at once.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::LazyLock;

use memmap2::MmapOptions;
use rustix::fs::{Mode, OFlags, open, sendfile};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};

/// The `f_type` of file systems (`linux/magic.h`).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
const OVERLAYFS_MAGIC: rustix::fs::FsWord = 0x794c_7630;
const EXT4_MAGIC: rustix::fs::FsWord = 0xEF53;
const XFS_MAGIC: rustix::fs::FsWord = 0x5846_5342;
const BTRFS_MAGIC: rustix::fs::FsWord = 0x9123_683E;
const F2FS_MAGIC: rustix::fs::FsWord = 0xF2F5_2010;

/// How a file system tells what the page cache holds of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PageCache {
    /// It has no device.
    HoldsAll,
    /// `mincore` tells it.
    Mapped,
    /// Nothing counts as cached. On NFS, for example, even a read from the page cache may wait.
    Unknown,
}

impl PageCache {
    pub(crate) fn of(descriptor: BorrowedFd<'_>) -> PageCache {
        match rustix::fs::fstatfs(descriptor).map(|file_system| file_system.f_type) {
            Ok(TMPFS_MAGIC) => PageCache::HoldsAll,
            Ok(OVERLAYFS_MAGIC | EXT4_MAGIC | XFS_MAGIC | BTRFS_MAGIC | F2FS_MAGIC) => PageCache::Mapped,
            _ => PageCache::Unknown,
        }
    }

    /// Where the first page of the range begins that is not in memory. Starts no read. In doubt, nothing is in memory.
    pub(crate) fn first_missing(self, descriptor: BorrowedFd<'_>, position: u64, len: usize) -> Option<u64> {
        match self {
            PageCache::HoldsAll => None,
            PageCache::Mapped => first_missing_of_mapping(descriptor, position, len),
            PageCache::Unknown => Some(position),
        }
    }
}

/// Reads what the page cache holds without waiting for the device. How many bytes that was; 0 if the first one is not
/// there.
pub fn read_resident(descriptor: BorrowedFd<'_>, buffer: &mut [u8], position: u64) -> usize {
    let len = buffer.len();
    let is_in_memory = || PageCache::of(descriptor).first_missing(descriptor, position, len).is_none();
    match read_without_waiting(descriptor, buffer, position) {
        Err(error) if is_refusal(error) && is_in_memory() => pread(descriptor, buffer, position).unwrap_or(0),
        answer => answer.unwrap_or(0),
    }
}

/// Brings these bytes into the page cache without copying them, and waits for the device. Returns false if it could not.
pub fn make_resident(descriptor: BorrowedFd<'_>, mut position: u64, len: usize) -> bool {
    static SINK: LazyLock<Option<OwnedFd>> =
        LazyLock::new(|| open("/dev/null", OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty()).ok());
    let (Some(sink), end) = (&*SINK, position + len as u64) else { return false };
    while position < end {
        let left = (end - position) as usize;
        if !sendfile(sink, descriptor, Some(&mut position), left).is_ok_and(|sent| sent > 0) {
            return false;
        }
    }
    true
}

/// Whether the call or its flag is not available. A seccomp filter answers EPERM.
fn is_refusal(error: Errno) -> bool {
    matches!(error, Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM)
}

fn read_without_waiting(descriptor: BorrowedFd<'_>, buffer: &mut [u8], position: u64) -> Result<usize, Errno> {
    preadv2(descriptor, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT)
}

#[expect(unsafe_code, reason = "a mapping is the only thing that mincore can be asked about")]
fn first_missing_of_mapping(descriptor: BorrowedFd<'_>, position: u64, len: usize) -> Option<u64> {
    // SAFETY: it reads a constant of this process.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096);
    let (offset, length) = from_page_start(position, len, page);
    let Ok(mapping) = MmapOptions::new().offset(offset).len(length).map_raw_read_only(&descriptor) else {
        return Some(offset);
    };
    let mut pages = vec![0_u8; length.div_ceil(page)];
    // SAFETY: the range is the mapping, which is never read, and there is one byte for each of its pages.
    let answer = unsafe { libc::mincore(mapping.as_mut_ptr().cast(), length, pages.as_mut_ptr()) };
    let missing = if answer == 0 { pages.iter().position(|state| state & 1 == 0) } else { Some(0) };
    missing.map(|index| offset + (index * page) as u64)
}

/// The position and length of a range that is extended back to the start of its first page.
fn from_page_start(position: u64, len: usize, page_bytes: usize) -> (u64, usize) {
    let before = position % page_bytes as u64;
    (position - before, before as usize + len)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use rustix::fs::{Advice, MemfdFlags, fadvise, fdatasync, memfd_create};

    use super::*;

    const LEN: usize = 50_000;

    fn on_tmpfs() -> std::fs::File {
        filled(memfd_create("test", MemfdFlags::CLOEXEC).unwrap().into())
    }

    fn on_disk() -> std::fs::File {
        filled(tempfile::tempfile().unwrap())
    }

    fn filled(mut file: std::fs::File) -> std::fs::File {
        io::Write::write_all(&mut file, &vec![7; LEN]).unwrap();
        file
    }

    /// tmpfs refuses the flag: every small fetch from there went to another thread.
    #[test]
    fn what_was_written_is_read_at_once_on_every_file_system() {
        for file in [on_tmpfs(), on_disk()] {
            let mut buffer = [0; 100];
            assert_eq!(read_resident(file.as_fd(), &mut buffer, 4_090), 100, "{file:?}");
            assert_eq!(buffer, [7; 100]);
            assert_eq!(PageCache::of(file.as_fd()).first_missing(file.as_fd(), 0, LEN), None);
        }
    }

    /// What is on the device only must be missed by both ways of asking, or a connection would wait for it.
    #[test]
    fn a_mapping_agrees_with_the_flag() {
        let file = on_disk();
        assert_eq!(first_missing_of_mapping(file.as_fd(), 5_000, LEN - 5_000), None);
        fdatasync(&file).unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        let is_mapped = first_missing_of_mapping(file.as_fd(), 5_000, 1).is_none();
        match read_without_waiting(file.as_fd(), &mut [0], 5_000) {
            Err(Errno::AGAIN) => assert!(!is_mapped),
            Err(error) => assert!(is_refusal(error), "{error}"),
            // Also where nothing was mapped: the call begins to read ahead, and a fast device may have answered by then.
            read => assert_eq!(read, Ok(1)),
        }
    }

    #[test]
    fn a_mapping_begins_at_a_page_of_any_size() {
        let mappings = [4, 16, 64].map(|kibibytes| from_page_start(90_000, 10, kibibytes * 1024));
        assert_eq!(mappings, [(86_016, 3_994), (81_920, 8_090), (65_536, 24_474)]);
    }

    #[test]
    fn what_is_past_the_end_is_not_there() {
        let file = on_tmpfs();
        assert_eq!(read_resident(file.as_fd(), &mut [0; 10], 1 << 20), 0);
        assert_eq!(first_missing_of_mapping(file.as_fd(), (1 << 20) + 1, 10), Some(1 << 20));
    }
}
