//! Listening sockets: bind, accept, and the socket options Kafka sets.
//!
//! Source: `kafka.network.SocketServer` (Acceptor, Processor). [`hosts`](crate::hosts) decides which addresses are bound.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use bytes::BytesMut;
use milena_tls::Tls;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::hosts::{Purpose, meaning};
use crate::memory::{EndReceiver, Memory, MemoryAccount};
use crate::socket::{Listening, Socket as Connected, simulated};
use crate::tls::{self, Session};
use crate::{Activity, FrameReader, Sender};

/// The size of the length and the API key with which a request begins.
const LENGTH_AND_KEY_BYTES: usize = 6;

/// Options every accepted connection gets. A size of -1 leaves the operating system's default, as in Kafka.
#[derive(Debug, Clone, Copy)]
pub struct SocketOptions {
    /// `socket.send.buffer.bytes`
    pub send_buffer_bytes: i32,
    /// `socket.receive.buffer.bytes`
    pub receive_buffer_bytes: i32,
    /// `socket.listen.backlog.size`
    pub backlog: i32,
}

/// Why a listener could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    /// The host name cannot be resolved.
    #[error("the host '{host}' of a listener cannot be resolved: {source}")]
    Resolve {
        /// The configured host.
        host: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The kernel's error.
        source: io::Error,
    },
}

/// One bound socket.
#[derive(Debug)]
pub struct Listener {
    socket: Listening,
    address: SocketAddr,
}

/// A connection that was accepted, but not yet admitted. Dropping it closes the connection.
#[derive(Debug)]
pub struct Incoming {
    pub(crate) stream: Connected,
    pub(crate) tls: Option<Session>,
    /// The beginning of the first request, if [`Incoming::first_api_key`] has read it.
    pub(crate) received: BytesMut,
    pub peer: SocketAddr,
}

/// An admitted connection, split into its two directions.
#[derive(Debug)]
pub struct Accepted {
    /// Reads requests.
    pub frames: FrameReader,
    /// Writes responses.
    pub sender: Sender,
    /// Detects when the connection is idle.
    pub activity: Activity,
    /// The connection's account in the memory budget that all connections share.
    pub account: Arc<MemoryAccount>,
    /// Signals that the connection must close to free resources for other connections.
    pub ended: EndReceiver,
    /// The local address that the peer has reached. It is advertised if `advertised.listeners` is not set.
    pub local: SocketAddr,
}

impl Accepted {
    /// Runs the TLS handshake, unless that was done before a hand-over. Returns the peer's verified certificate if it showed one.
    ///
    /// # Errors
    /// A [`TlsFailure`](crate::TlsFailure), or the peer has disconnected, is too slow, or was evicted for other
    /// connections.
    pub async fn handshake(&mut self, tls: &Arc<Tls>) -> io::Result<Option<Vec<u8>>> {
        let session = match self.frames.tls.clone() {
            Some(session) => session,
            None => Session::server(tls).await?,
        };
        (self.frames.tls, self.sender.tls) = (Some(session.clone()), Some(session.clone()));

        let mut socket = tokio::io::join(&mut self.frames.socket, self.sender.socket.stream());
        tokio::select! {
            certificate = session.accept(&mut socket) => certificate,
            _ = &mut self.ended => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// A connection on its way to another runtime.
#[derive(Debug)]
pub struct HandedOver {
    stream: DetachedStream,
    tls: Option<Session>,
    received: BytesMut,
    peer: SocketAddr,
}

#[derive(Debug)]
enum DetachedStream {
    Machine(std::net::TcpStream),
    /// It has never left its runtime.
    Simulated(Connected),
}

impl HandedOver {
    /// Registers the connection with the reactor of this runtime.
    ///
    /// # Errors
    /// The registration with the reactor fails.
    pub fn accept(self) -> io::Result<Incoming> {
        let stream = match self.stream {
            DetachedStream::Machine(stream) => Connected::Machine(TcpStream::from_std(stream)?),
            DetachedStream::Simulated(stream) => stream,
        };
        Ok(Incoming { stream, tls: self.tls, received: self.received, peer: self.peer })
    }
}

impl Incoming {
    /// As [`Accepted::handshake`].
    pub async fn handshake(&mut self, tls: &Arc<Tls>) -> io::Result<Option<Vec<u8>>> {
        let session = Session::server(tls).await?;
        self.stream.set_options();
        self.tls.insert(session).accept(&mut self.stream).await
    }

    /// Returns the API key of the first request, without consuming the request. Cancel-safe.
    ///
    /// # Errors
    /// The peer has disconnected without sending a request.
    pub async fn first_api_key(&mut self) -> io::Result<i16> {
        while self.received.len() < LENGTH_AND_KEY_BYTES {
            if tls::read(self.tls.as_ref(), &mut self.stream, &mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(i16::from_be_bytes([self.received[4], self.received[5]]))
    }

    /// Takes the connection out of this runtime.
    ///
    /// # Errors
    /// The deregistration from the reactor fails.
    pub fn hand_over(self) -> io::Result<HandedOver> {
        let stream = match self.stream {
            Connected::Machine(stream) => DetachedStream::Machine(stream.into_std()?),
            stream @ Connected::Simulated(_) => DetachedStream::Simulated(stream),
        };
        Ok(HandedOver { stream, tls: self.tls, received: self.received, peer: self.peer })
    }

    /// Sets the socket's options and splits it.
    pub fn open(self, memory: &Arc<Memory>) -> Accepted {
        self.stream.set_options();
        let local = self.stream.local_address().unwrap_or_else(|_| SocketAddr::from(([0, 0, 0, 0], 0)));
        let (reader, writer) = self.stream.into_split();
        let activity = Activity::default();
        let (account, ended) = memory.enter(activity.clone());
        Accepted {
            frames: FrameReader::new(reader, self.tls.clone(), self.received, activity.clone(), Arc::clone(&account)),
            sender: Sender::new(writer, self.tls, activity.clone(), Arc::clone(&account)),
            activity,
            account,
            ended,
            local: unmap(local),
        }
    }
}

impl Listener {
    /// As [`Listener::bind_for`], for a listener that has its port to itself.
    pub fn bind(hosts: &[&str], port: u16, options: SocketOptions) -> Result<Vec<Self>, ListenerError> {
        Self::bind_for(Purpose::Listener, hosts, port, options)
    }

    /// Binds every address that `hosts` resolve to.
    ///
    /// Must be called within a tokio runtime, whose reactor the sockets join.
    pub fn bind_for(
        purpose: Purpose,
        hosts: &[&str],
        port: u16,
        options: SocketOptions,
    ) -> Result<Vec<Self>, ListenerError> {
        if let Some(network) = simulated() {
            // A simulated host has one address.
            let address = resolve(purpose, hosts, port)?[0];
            let socket = network.bind(address).map(Listening::Simulated).map_err(failed(address))?;
            return Ok(vec![Self { address: socket.local_address().map_err(failed(address))?, socket }]);
        }
        let register = |(socket, address)| {
            Ok(Self { socket: Listening::Machine(TcpListener::from_std(socket).map_err(failed(address))?), address })
        };
        listen(purpose, hosts, port, options)?.into_iter().map(register).collect()
    }

    /// The bound address. If port 0 was requested, it has the port that the kernel chose. A wildcard may also serve the
    /// other IP family.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether the socket serves IPv4 and IPv6.
    pub fn has_both_families(&self) -> bool {
        matches!(&self.socket, Listening::Machine(socket) if socket2::SockRef::from(socket).only_v6().is_ok_and(|it| !it))
    }

    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// The error of `accept`, for example when no descriptor is left; see [`is_out_of_descriptors`].
    pub async fn accept(&self) -> io::Result<Incoming> {
        let (stream, peer) = self.socket.accept().await?;
        Ok(Incoming { stream, tls: None, received: BytesMut::new(), peer: unmap(peer) })
    }
}

/// Whether `accept` failed since this process, or the machine, has no descriptor left.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    let codes = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE].map(rustix::io::Errno::raw_os_error);
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Opens at least one non-blocking socket for `hosts`, and returns each with its address. This needs no runtime.
///
/// The wildcards of both IP families share one socket, on which IPv4 peers have IPv4-mapped addresses.
pub fn listen(
    purpose: Purpose,
    hosts: &[&str],
    mut port: u16,
    options: SocketOptions,
) -> Result<Vec<(std::net::TcpListener, SocketAddr)>, ListenerError> {
    let addresses = resolve(purpose, hosts, port)?;
    if let [first, second] = addresses[..]
        && first.ip().is_unspecified()
        && second.ip().is_unspecified()
    {
        let error = match open(first, Families::Both, options) {
            Ok(socket) => return Ok(vec![socket]),
            Err(error) => error,
        };
        if hosts == [""] && error.kind() == io::ErrorKind::AddrInUse {
            return Err(failed(first)(error));
        }
        // Another program may have the port in the family that the configuration does not name.
        let socket = open(first, Families::Own, options).map_err(failed(first))?;
        tracing::warn!(
            target: "kafka.network.SocketServer",
            "Listening only on {first}, because {second} cannot be bound: {error}"
        );
        return Ok(vec![socket]);
    }

    let mut sockets = Vec::new();
    for mut address in addresses {
        // Port 0 lets the kernel choose once; the other addresses take the same.
        address.set_port(port);
        let (socket, bound) = open(address, Families::Own, options).map_err(failed(address))?;
        port = bound.port();
        sockets.push((socket, bound));
    }
    Ok(sockets)
}

/// Returns at least one address.
fn resolve(purpose: Purpose, hosts: &[&str], port: u16) -> Result<Vec<SocketAddr>, ListenerError> {
    let unresolved = |source| ListenerError::Resolve { host: hosts.join(","), source };
    let addresses = meaning(hosts, port, purpose).map_err(unresolved)?.addresses;
    if addresses.is_empty() { Err(unresolved(io::ErrorKind::AddrNotAvailable.into())) } else { Ok(addresses) }
}

fn failed(address: SocketAddr) -> impl FnOnce(io::Error) -> ListenerError {
    move |source| ListenerError::Bind { address, source }
}

/// An IPv4 peer on a dual-stack socket is shown as the IPv4 address it has.
fn unmap(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The IP families that a socket serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Families {
    /// The family of its address.
    Own,
    /// IPv4 and IPv6, on every interface.
    Both,
}

fn open(
    mut address: SocketAddr,
    families: Families,
    options: SocketOptions,
) -> io::Result<(std::net::TcpListener, SocketAddr)> {
    let bound = if families == Families::Both { (Ipv6Addr::UNSPECIFIED, address.port()).into() } else { address };
    let socket = Socket::new(Domain::for_address(bound), Type::STREAM, Some(Protocol::TCP))?;
    if bound.is_ipv6() {
        socket.set_only_v6(families == Families::Own)?;
    }
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit the buffer sizes, and a receive buffer must be set before the window is agreed on.
    if options.receive_buffer_bytes > 0 {
        socket.set_recv_buffer_size(options.receive_buffer_bytes as usize)?;
    }
    if options.send_buffer_bytes > 0 {
        socket.set_send_buffer_size(options.send_buffer_bytes as usize)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&bound.into())?;
    socket.listen(options.backlog)?;

    let socket = std::net::TcpListener::from(socket);
    address.set_port(socket.local_addr()?.port());
    Ok((socket, address))
}
