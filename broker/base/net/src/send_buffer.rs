//! Gives the size of a socket's send buffer back to the system. An accepted socket has the size that was set for its listener, and
//! that limits it to one buffer for each round trip.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};

use libc::{SO_BUF_LOCK, SOL_SOCKET, c_int, socklen_t};

/// The flag of `SO_BUF_LOCK` for the send buffer (`linux/socket.h`).
const SOCK_SNDBUF_LOCK: c_int = 1;
const LENGTH: socklen_t = size_of::<c_int>() as socklen_t;

/// From now on the buffer grows with the link. Fails before Linux 5.15.
#[expect(unsafe_code, reason = "neither rustix nor socket2 has this option")]
pub(crate) fn unlock(socket: BorrowedFd<'_>) -> io::Result<()> {
    let locks = locks(socket)? & !SOCK_SNDBUF_LOCK;
    // SAFETY: the socket is open, and the value has the length that is named.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), SOL_SOCKET, SO_BUF_LOCK, (&raw const locks).cast(), LENGTH) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[expect(unsafe_code, reason = "neither rustix nor socket2 has this option")]
fn locks(socket: BorrowedFd<'_>) -> io::Result<c_int> {
    let (mut locks, mut length): (c_int, _) = (0, LENGTH);
    // SAFETY: the socket is open, and the value has room for the length that is named.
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
