//! Reverse DNS lookups. They block while the resolver queries a name server.

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr};
use std::ptr::null_mut;

/// The name of an address, if it has one.
#[expect(unsafe_code, reason = "neither the standard library nor rustix has this call")]
pub fn name_of(address: IpAddr) -> Option<String> {
    let address = rustix::net::SocketAddrAny::from(SocketAddr::new(address, 0));
    let mut name = [0_u8; libc::NI_MAXHOST as usize];
    // SAFETY: both buffers have the lengths that are passed, and the name of the port may be left out.
    let status = unsafe {
        let (from, length) = (address.as_ptr().cast(), address.addr_len());
        libc::getnameinfo(from, length, name.as_mut_ptr().cast(), libc::NI_MAXHOST, null_mut(), 0, libc::NI_NAMEREQD)
    };
    Some(CStr::from_bytes_until_nul(&name).ok().filter(|_| status == 0)?.to_str().ok()?.to_owned())
}
