//! The functions of `linux.rs` for other systems. Most of them do nothing, or return a default.

#![expect(unsafe_code, reason = "neither the standard library nor rustix has these calls")]

use std::ffi::c_int;
use std::io;
use std::os::unix::net::SocketAddr;

use rustix::process::Pid;

use crate::{Process, Usage};

/// The signals that a JVM uses internally, and survives: SIGUSR2 suspends a thread.
pub const SIGNALS_OF_JVM: &[c_int] = &[libc::SIGUSR2];

/// On macOS this clock also runs while the machine sleeps.
pub(crate) const UPTIME_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// The machine's memory.
pub(crate) fn memory_bytes() -> u64 {
    // SAFETY: the call only reads a constant of the system.
    let [pages, page_bytes] = [libc::_SC_PHYS_PAGES, libc::_SC_PAGESIZE].map(|name| unsafe { libc::sysconf(name) });
    (pages as u64).saturating_mul(page_bytes as u64)
}

/// How many descriptors this process may open. macOS accepts any `RLIMIT_NOFILE`, but also enforces `kern.maxfilesperproc`.
/// This call returns the lower of the two.
pub fn open_files_max() -> u64 {
    // SAFETY: the call takes no argument, and changes nothing.
    u64::try_from(unsafe { libc::getdtablesize() }).unwrap_or(u64::MAX)
}

/// Does nothing: only glibc has arenas.
pub fn limit_arenas(_cores: usize) {}

/// Does nothing: the allocator decides when it returns memory.
pub fn release_freed_memory() {}

/// Does nothing: `nice` would lower the priority of the whole process.
pub fn lower_priority_of_thread() {}

/// Does nothing. The child must watch a pipe; a stopped one gets SIGHUP and SIGCONT when its process group is orphaned.
pub fn end_with_parent() {}

/// macOS does not say whether the terminal sent a signal. We assume that it did while this process is in the foreground.
pub(crate) fn is_from_terminal(_: &libc::siginfo_t) -> bool {
    // SAFETY: both calls take no pointer, and may run in a signal handler.
    (0..=2).any(|descriptor| unsafe { libc::tcgetpgrp(descriptor) == libc::getpgrp() })
}

/// Always false, because the number of threads is unknown.
pub fn is_single_threaded() -> bool {
    false
}

/// Always empty.
pub fn boot_id() -> Vec<u8> {
    Vec::new()
}

/// Always 0: all processes share `localhost`.
pub fn network_namespace() -> u64 {
    0
}

/// The address of the Unix socket with this path.
pub fn socket_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

/// Has no values.
pub fn usage() -> Usage {
    Usage::default()
}

/// Always fails.
pub fn processes() -> io::Result<Vec<Pid>> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "listing processes works only on Linux"))
}

/// Always `None`.
pub fn describe(_id: Pid) -> Option<Process> {
    None
}
