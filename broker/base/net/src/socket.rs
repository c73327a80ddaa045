//! Sockets: either those of the machine, or those of a simulated network that replaces them.
//!
//! A simulation installs its network once, with [`replace`]. Nothing else in the broker knows the difference.

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// How long another node's machine may leave packets unacknowledged before the connection ends.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Interval between TCP keep-alive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The future that the calls of a simulated network return.
pub type Later<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A simulated network.
pub trait Network: Debug + Send + Sync {
    /// Listens on an address of the simulated host that calls.
    fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn Accept>>;
    /// Connects that host to another one.
    fn connect(&self, host: &str, port: u16) -> Later<'static, Box<dyn Connection>>;
    /// The addresses of a host. A network without names knows only hosts that are written as addresses.
    fn look_up(&self, host: &str) -> Later<'static, Vec<IpAddr>> {
        Box::pin(std::future::ready(host.parse().map(|address| vec![address]).map_err(io::Error::other)))
    }
}

/// A listening socket of a simulated network.
pub trait Accept: Debug + Send + Sync {
    /// The bound address.
    fn local_address(&self) -> io::Result<SocketAddr>;
    /// Waits for the next connection, and returns it with the peer's address. Cancel-safe.
    fn accept(&self) -> Later<'_, (Box<dyn Connection>, SocketAddr)>;
}

/// A connection of a simulated network.
pub trait Connection: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    /// The address of this end.
    fn local_address(&self) -> io::Result<SocketAddr>;
    /// Reads the bytes that have arrived without consuming them.
    fn poll_peek(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<usize>>;
}

static SIMULATED: OnceLock<Box<dyn Network>> = OnceLock::new();

/// Makes this process use a simulated network from now on. Only the first call has an effect.
pub fn replace(network: Box<dyn Network>) {
    SIMULATED.get_or_init(|| network);
}

/// The simulated network, if this process uses one.
pub(crate) fn simulated() -> Option<&'static dyn Network> {
    SIMULATED.get().map(|network| &**network)
}

/// A listening socket.
#[derive(Debug)]
pub(crate) enum Listening {
    Machine(TcpListener),
    Simulated(Box<dyn Accept>),
}

impl Listening {
    pub(crate) fn local_address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Machine(socket) => socket.local_addr(),
            Self::Simulated(socket) => socket.local_address(),
        }
    }

    /// Cancel-safe.
    pub(crate) async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Machine(socket) => socket.accept().await.map(|(socket, peer)| (Socket::Machine(socket), peer)),
            Self::Simulated(socket) => socket.accept().await.map(|(socket, peer)| (Socket::Simulated(socket), peer)),
        }
    }
}

/// A connected socket.
#[derive(Debug)]
pub(crate) enum Socket {
    Machine(TcpStream),
    Simulated(Box<dyn Connection>),
}

impl Socket {
    pub(crate) async fn connect(address: IpAddr, port: u16, receive_buffer_bytes: Option<u32>) -> io::Result<Self> {
        if let Some(network) = simulated() {
            return network.connect(&address.to_string(), port).await.map(Self::Simulated);
        }

        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // This must be set before the TCP handshake, because the maximum window cannot grow afterwards.
        if let Some(bytes) = receive_buffer_bytes {
            socket.set_recv_buffer_size(bytes)?;
        }
        socket.connect((address, port).into()).await.map(Self::Machine)
    }

    /// Sets `TCP_NODELAY`, and enables keep-alive, which eventually detects that the peer's machine is gone.
    pub(crate) fn set_options(&self) {
        if let Self::Machine(socket) = self {
            // A peer that has gone already is noticed by the first read.
            let _ = socket.set_nodelay(true);
            let _ = socket2::SockRef::from(socket).set_keepalive(true);
        }
    }

    /// Makes the connection end soon after the peer's machine has lost its power or its network. A peer process that
    /// merely stalls keeps the connection.
    pub(crate) fn end_with_lost_machine(&self) {
        if let Self::Machine(socket) = self {
            // Errors are ignored: the first read notices a peer that is already gone.
            let _ = sockopt::set_tcp_keepidle(socket, SILENCE_MAX / 2);
            let _ = sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL);
            crate::platform::limit_silence(socket.as_fd(), SILENCE_MAX);
        }
    }

    pub(crate) fn local_address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Machine(socket) => socket.local_addr(),
            Self::Simulated(socket) => socket.local_address(),
        }
    }

    /// Whether the peer has neither closed the connection nor sent anything that was not read.
    pub(crate) fn is_quiet(&mut self) -> bool {
        match self {
            Self::Machine(socket) => {
                socket.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            Self::Simulated(socket) => {
                socket.poll_peek(&mut Context::from_waker(Waker::noop()), &mut ReadBuf::new(&mut [0])).is_pending()
            }
        }
    }

    pub(crate) fn into_split(self) -> (Reading, Writing) {
        match self {
            Self::Machine(socket) => {
                let (reading, writing) = socket.into_split();
                (Reading::Machine(reading), Writing::Machine(writing))
            }
            Self::Simulated(socket) => {
                let (reading, writing) = tokio::io::split(socket);
                (Reading::Simulated(reading), Writing::Simulated(writing))
            }
        }
    }
}

/// The receiving direction of a socket.
#[derive(Debug)]
pub(crate) enum Reading {
    Machine(OwnedReadHalf),
    Simulated(tokio::io::ReadHalf<Box<dyn Connection>>),
}

impl Reading {
    /// A simulated socket is always said to be readable: the read itself waits.
    pub(crate) fn poll_read_ready(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Machine(socket) => socket.as_ref().poll_read_ready(task),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }
}

/// The sending direction of a socket.
#[derive(Debug)]
pub(crate) enum Writing {
    Machine(OwnedWriteHalf),
    Simulated(tokio::io::WriteHalf<Box<dyn Connection>>),
}

impl Writing {
    pub(crate) fn stream(&mut self) -> &mut (dyn AsyncWrite + Send + Unpin) {
        match self {
            Self::Machine(socket) => socket,
            Self::Simulated(socket) => socket,
        }
    }
}

impl AsyncRead for Reading {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Machine(socket) => Pin::new(socket).poll_read(task, buffer),
            Self::Simulated(socket) => Pin::new(socket).poll_read(task, buffer),
        }
    }
}

/// Both directions.
trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

impl Socket {
    fn stream(self: Pin<&mut Self>) -> Pin<&mut dyn Stream> {
        match self.get_mut() {
            Self::Machine(socket) => Pin::new(socket),
            Self::Simulated(socket) => Pin::new(socket),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_read(task, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream().poll_write(task, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream().poll_write_vectored(task, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(task)
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(task)
    }
}
