//! The calls for sockets that only Linux has. `portable.rs` has the same functions for other systems.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

use libc::{SO_BUF_LOCK, SOL_SOCKET, c_int, socklen_t};
use rustix::net::{SendFlags, sockopt};

/// With `SO_REUSEADDR`, a listener may bind a port to which a socket is bound that does not listen.
pub(crate) const SHARES_BOUND_PORTS: bool = true;
/// The flag of `SO_BUF_LOCK` for the send buffer (`linux/socket.h`).
const SOCK_SNDBUF_LOCK: c_int = 1;
const LENGTH: socklen_t = size_of::<c_int>() as socklen_t;

/// With `has_more`, the kernel waits for further bytes to fill its packet.
pub(crate) fn send_flags(has_more: bool) -> SendFlags {
    if has_more { SendFlags::MORE | SendFlags::NOSIGNAL } else { SendFlags::NOSIGNAL }
}

/// Sends bytes of a file without copying them. Returns how many the socket has taken.
pub(crate) fn send_file(
    socket: BorrowedFd<'_>,
    file: BorrowedFd<'_>,
    mut position: u64,
    len: usize,
) -> rustix::io::Result<usize> {
    rustix::fs::sendfile(socket, file, Some(&mut position), len)
}

/// Ends the connection if sent bytes stay unacknowledged for `limit`.
pub(crate) fn limit_silence(socket: BorrowedFd<'_>, limit: Duration) {
    // A peer that has gone already is noticed by the first read.
    _ = sockopt::set_tcp_user_timeout(socket, limit.as_millis() as u32);
}

/// Lets the send buffer grow with the link. An accepted socket has the size that was set for its listener, which limits it to one
/// buffer for each round trip. Linux before 5.15 keeps that size.
pub(crate) fn unlock_send_buffer(socket: BorrowedFd<'_>) {
    _ = unlock(socket);
}

#[expect(unsafe_code, reason = "neither rustix nor socket2 has this option")]
fn unlock(socket: BorrowedFd<'_>) -> io::Result<()> {
    let locks = locks(socket)? & !SOCK_SNDBUF_LOCK;
    // SAFETY: the socket is open, and the value has the length that is named.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), SOL_SOCKET, SO_BUF_LOCK, (&raw const locks).cast(), LENGTH) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "neither rustix nor socket2 has this option")]
fn locks(socket: BorrowedFd<'_>) -> io::Result<c_int> {
    let (mut locks, mut length): (c_int, _) = (0, LENGTH);
    // SAFETY: the socket is open, and the value is large enough for the length that is passed.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), SOL_SOCKET, SO_BUF_LOCK, (&raw mut locks).cast(), &raw mut length)
    };
    if result == 0 { Ok(locks) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;

    use super::*;

    #[test]
    fn only_the_send_buffer_is_unlocked() {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.set_send_buffer_size(102_400).unwrap();
        socket.set_recv_buffer_size(102_400).unwrap();
        match unlock(socket.as_fd()) {
            Ok(()) => assert_eq!(locks(socket.as_fd()).unwrap(), 2),
            Err(error) => assert_eq!(error.raw_os_error(), Some(libc::ENOPROTOOPT)),
        }
    }
}
