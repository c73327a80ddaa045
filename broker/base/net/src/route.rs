//! Finds the local address that other machines see.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// The address from which this machine would send to `target`. It comes from the routing table; no packet is sent.
///
/// # Errors
/// There is no route.
pub fn source_address(target: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((target, 1))?;
    Ok(socket.local_addr()?.ip())
}
