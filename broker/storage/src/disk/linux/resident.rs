//! Whether the page cache holds the bytes of a file: reads that never wait for the device.
//!
//! `preadv2` with `RWF_NOWAIT` reads and checks in one system call. tmpfs and overlayfs reject the flag. Files on tmpfs
//! are always in memory; elsewhere `mincore` checks a mapping of the range. The same applies where an old kernel, an
//! emulator or a sandbox rejects the call. Reading 1000 cached bytes takes:
//!
//! | file system | calls | time |
//! |---|---|---|
//! | ext4 | `preadv2` | 0.3 µs |
//! | tmpfs | `preadv2`, `fstatfs`, `pread` | 0.5 µs |
//! | overlayfs | `preadv2`, `fstatfs`, `mmap`, `mincore`, `munmap`, `pread` | 2 µs |
//! | any | a `pread` on another thread | 3.5 µs and more |
//!
//! `preadv2` does not tell where bytes come from: it starts to read ahead, and succeeds if a fast device responds at once.
//! `cachestat` (Linux 6.5) and `mincore` start no read. `cachestat` comes first, because a mapping locks the memory map of the process.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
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

/// The `libc` crate lacks this number for most architectures.
const SYS_CACHESTAT: libc::c_long = 451;

/// How to find out which pages of a file are cached. It depends on the file system.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PageCache {
    /// The file system has no device.
    HoldsAll,
    /// `cachestat` tells whether a whole range is cached. `mincore` finds the missing page, and is the fallback if
    /// `cachestat` is unavailable.
    Counted,
    /// Only `mincore` tells it. On overlayfs, `cachestat` does not see the pages of the underlying file.
    Mapped,
    /// Nothing counts as cached. On NFS, for example, even a read from the page cache may wait.
    Unknown,
}

impl PageCache {
    pub(crate) fn of(descriptor: BorrowedFd<'_>) -> PageCache {
        match rustix::fs::fstatfs(descriptor).map(|file_system| file_system.f_type) {
            Ok(TMPFS_MAGIC) => PageCache::HoldsAll,
            Ok(EXT4_MAGIC | XFS_MAGIC | BTRFS_MAGIC | F2FS_MAGIC) if !has_seccomp_filter() => PageCache::Counted,
            Ok(OVERLAYFS_MAGIC | EXT4_MAGIC | XFS_MAGIC | BTRFS_MAGIC | F2FS_MAGIC) => PageCache::Mapped,
            _ => PageCache::Unknown,
        }
    }

    /// The position of the first page of the range that is not cached. Starts no read. If the check fails, no page
    /// counts as cached.
    ///
    /// A page that the kernel is still reading may count as in memory. If a read of this process caused that, `LogFile` has
    /// noted the page as unverified before. So a caller must know that the bytes are verified, or use [`read_resident`].
    pub(crate) fn first_missing(self, descriptor: BorrowedFd<'_>, position: u64, len: usize) -> Option<u64> {
        match self {
            PageCache::HoldsAll => None,
            PageCache::Counted if has_all_pages(descriptor, position, len) => None,
            PageCache::Counted | PageCache::Mapped => first_missing_of_mapping(descriptor, position, len),
            PageCache::Unknown => Some(position),
        }
    }
}

/// Reads cached bytes without waiting for the device. Returns their number, which is 0 if the first byte is not cached.
pub fn read_resident(descriptor: BorrowedFd<'_>, buffer: &mut [u8], position: u64) -> usize {
    let len = buffer.len();
    let is_in_memory = || match PageCache::of(descriptor) {
        // `pread` would wait for a page that is still being read, and only `mincore` reports that one as missing.
        PageCache::Counted => first_missing_of_mapping(descriptor, position, len).is_none(),
        other => other.first_missing(descriptor, position, len).is_none(),
    };
    match read_without_waiting(descriptor, buffer, position) {
        Err(error) if is_unsupported(error) && is_in_memory() => pread(descriptor, buffer, position).unwrap_or(0),
        result => result.unwrap_or(0),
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

/// Whether the call or its flag is not available. A seccomp filter returns EPERM.
fn is_unsupported(error: Errno) -> bool {
    matches!(error, Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM)
}

fn read_without_waiting(descriptor: BorrowedFd<'_>, buffer: &mut [u8], position: u64) -> Result<usize, Errno> {
    preadv2(descriptor, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT)
}

/// A filter that is older than `cachestat` may kill the process for that call, as systemd's `SystemCallFilter` does by default.
#[expect(unsafe_code, reason = "rustix has this call only with a further feature")]
fn has_seccomp_filter() -> bool {
    // SAFETY: it reads a setting of this thread.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) > 0 }
}

/// Whether `cachestat` finds all pages of the range. False if the kernel lacks the call, or refuses it for this process or file.
#[expect(unsafe_code, reason = "rustix lacks this call")]
fn has_all_pages(descriptor: BorrowedFd<'_>, position: u64, len: usize) -> bool {
    let page = page_bytes();
    let (offset, length) = from_page_start(position, len, page);
    // `struct cachestat_range`, and `struct cachestat`, whose first field counts the cached pages.
    let (range, mut counts) = ([offset, length as u64], [0_u64; 5]);
    // SAFETY: the descriptor is open, and the two arrays have the layouts of the structures that the call reads and writes.
    let result =
        unsafe { libc::syscall(SYS_CACHESTAT, descriptor.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0) };
    result == 0 && counts[0] == length.div_ceil(page) as u64
}

#[expect(unsafe_code, reason = "the standard library does not tell the page size")]
fn page_bytes() -> usize {
    // SAFETY: it reads a constant of this process.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

#[expect(unsafe_code, reason = "a mapping is the only thing that mincore can be asked about")]
fn first_missing_of_mapping(descriptor: BorrowedFd<'_>, position: u64, len: usize) -> Option<u64> {
    let page = page_bytes();
    let (offset, length) = from_page_start(position, len, page);
    let Ok(mapping) = MmapOptions::new().offset(offset).len(length).map_raw_read_only(&descriptor) else {
        return Some(offset);
    };
    let mut pages = vec![0_u8; length.div_ceil(page)];
    // SAFETY: the range is the mapping, which is never read, and there is one byte for each of its pages.
    let result = unsafe { libc::mincore(mapping.as_mut_ptr().cast(), length, pages.as_mut_ptr()) };
    let missing = if result == 0 { pages.iter().position(|state| state & 1 == 0) } else { Some(0) };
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
            Err(error) => assert!(is_unsupported(error), "{error}"),
            // Also where nothing was mapped: the call begins to read ahead, and a fast device may have answered by then.
            read => assert_eq!(read, Ok(1)),
        }
    }

    /// Runs `query` on a thread on which a system call fails. `None` if the system has no seccomp filters, as under an emulator.
    #[expect(unsafe_code, reason = "rustix cannot install a filter")]
    fn refusing<T: Send>(call: libc::c_long, error: Errno, query: impl FnOnce() -> T + Send) -> Option<T> {
        let step = |code: u32, k: u32, jf: u8| libc::sock_filter { code: code as u16, jt: 0, jf, k };
        let mut steps = [
            step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, call as u32, 1),
            step(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | error.raw_os_error() as u32, 0),
            step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        ];
        let filtered = move || {
            let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
            // SAFETY: the kernel copies the program, and both calls affect only this thread.
            let is_installed = unsafe {
                libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_usize, 0_usize, 0_usize, 0_usize) == 0
                    && libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER as usize, &raw const program) == 0
            };
            is_installed.then(query)
        };
        std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
    }

    /// Each read behind the log end mapped and unmapped its range, under a lock that all threads share.
    #[test]
    fn a_cached_range_needs_no_mapping_where_the_kernel_has_cachestat() {
        let file = on_disk();
        let (descriptor, page_cache) = (file.as_fd(), PageCache::Counted);
        if !has_all_pages(descriptor, 0, 1) {
            return eprintln!("skipped: cachestat does not work on this kernel or file system");
        }
        for (position, len) in [(0, LEN), (4_095, 2), (4_096, 4_096), (LEN as u64 - 1, 1)] {
            let missing =
                refusing(libc::SYS_mincore, Errno::PERM, || page_cache.first_missing(descriptor, position, len));
            assert_eq!(missing.flatten(), None, "{len} bytes at {position}");
        }
    }

    #[test]
    fn cachestat_is_not_called_under_a_seccomp_filter() {
        let file = on_disk();
        let chosen = refusing(SYS_CACHESTAT, Errno::PERM, || PageCache::of(file.as_fd()));
        assert!(!matches!(chosen, Some(PageCache::Counted)));
    }

    #[test]
    fn the_first_missing_page_is_the_same_with_and_without_cachestat() {
        // Nothing reads the hole in the middle, so it has no pages.
        let (file, page) = (tempfile::tempfile().unwrap(), page_bytes());
        let (hole, rest) = (2 * page as u64, 1 << 30);
        for position in [0, rest] {
            std::os::unix::fs::FileExt::write_all_at(&file, &vec![7; 2 * page], position).unwrap();
        }
        let ranges = [(1, 2 * page - 1), (1, 2 * page), (hole + 1, 1), (rest - 1, 2), (rest, 2 * page)];
        let expected = [None, Some(hole), Some(hole), Some(rest - page as u64), None];

        let query = || ranges.map(|(position, len)| PageCache::Counted.first_missing(file.as_fd(), position, len));
        assert_eq!(query(), expected);
        for error in [Errno::NOSYS, Errno::PERM, Errno::OPNOTSUPP] {
            let found = refusing(SYS_CACHESTAT, error, query);
            assert!(found.is_none_or(|found| found == expected), "{error}: {found:?}");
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
