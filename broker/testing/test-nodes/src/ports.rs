//! Reserves ports for nodes, so that tests can run in parallel.

use std::{
    hash::{BuildHasher as _, RandomState},
    io,
    net::{Ipv4Addr, SocketAddrV4},
    ops::Range,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    sync::Mutex,
};

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt::set_socket_reuseaddr};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The range to choose from. It is below the ports that Linux gives to outgoing connections.
const PORTS: Range<u16> = 30_000..32_700;

/// Returns a free port that no other test on the same host gets while this process runs.
///
/// A port is unused until its node starts, and between a kill and a restart. Each port is therefore claimed as the name
/// of an abstract socket. The kernel frees the name when this process ends.
pub fn free_port() -> u16 {
    try_free_port().expect("a port is free")
}

/// As [`free_port`], but returns an error if there is none.
pub fn try_free_port() -> io::Result<u16> {
    static CLAIMS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

    // Each claim is a descriptor, and a large test program needs more than the usual 1,024.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;

    let random = RandomState::new();
    let mut ports = (0..1000).map(|attempt| PORTS.start + (random.hash_one(attempt) % PORTS.len() as u64) as u16);
    let claimed = ports.find_map(|port| {
        let name = SocketAddr::from_abstract_name(format!("milena-test-port-{port}")).ok()?;
        let claim = UnixDatagram::bind_addr(&name).ok()?;
        try_to_bind(port).ok().map(|()| (port, claim))
    });

    let (port, claim) = claimed.ok_or_else(|| io::Error::other("no port is free"))?;
    CLAIMS.lock().expect("no thread panics with this lock").push(claim);
    Ok(port)
}

/// The socket does not listen. A child that another thread starts holds it for a moment, which must not block the node.
fn try_to_bind(port: u16) -> rustix::io::Result<()> {
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}
