//! The functions of `linux.rs` for other systems.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::SendFlags;

/// BSD refuses a second socket with the same address.
pub(crate) const SHARES_BOUND_PORTS: bool = false;

/// No flag is needed against SIGPIPE, because Rust programs ignore it.
pub(crate) fn send_flags(_has_more: bool) -> SendFlags {
    SendFlags::empty()
}

/// Always refuses, so that the caller copies the bytes.
pub(crate) fn send_file(
    _: BorrowedFd<'_>,
    _: BorrowedFd<'_>,
    _position: u64,
    _len: usize,
) -> rustix::io::Result<usize> {
    Err(Errno::NOSYS)
}

/// Does nothing: only keep-alive notices a lost machine.
pub(crate) fn limit_silence(_: BorrowedFd<'_>, _: Duration) {}

/// Does nothing: the buffer keeps its size.
pub(crate) fn unlock_send_buffer(_: BorrowedFd<'_>) {}
