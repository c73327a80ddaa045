//! Binds a port, and accepts connections on a separate thread.

use std::net::SocketAddr;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use milena_net::hosts::Purpose;
use milena_net::listener::{ListenerError, SocketOptions, listen};
use milena_tls::Tls;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet, spawn_local, yield_now};

use crate::connection::{Connection, Handler, Limits};
use crate::message::{Request, Response};

const OPTIONS: SocketOptions = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 128 };
/// Pause after a failed `accept`, for example when no descriptor is left.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The stack of the server's threads. Without optimisation, the deepest schema alone needs the default of 2 MiB.
const STACK_BYTES: usize = 8 << 20;

/// The address to listen on: `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Whether the scheme is `https`.
    pub secure: bool,
    /// A name or an IP address without brackets. Empty for every interface.
    pub host: String,
    /// The port. 0 selects a free port.
    pub port: u16,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (scheme, rest) = text.trim().split_once("://")?;
            let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
            let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
            let secure = scheme.eq_ignore_ascii_case("https");
            let address = Self { secure, host: host.to_owned(), port: port.parse().ok()? };
            (secure || scheme.eq_ignore_ascii_case("http")).then_some(address)
        };
        parse().ok_or_else(|| "expected http://HOST:PORT or https://HOST:PORT".to_owned())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.secure { "https" } else { "http" };
        let (open, close) = if self.host.contains(':') { ("[", "]") } else { ("", "") };
        write!(formatter, "{scheme}://{open}{}{close}:{}", self.host, self.port)
    }
}

/// A port that is bound but not served yet.
#[derive(Debug)]
pub struct Bound {
    listener: std::net::TcpListener,
    address: SocketAddr,
    tls: Option<Arc<Tls>>,
}

impl Bound {
    /// Listens on one address of `host`, and prefers IPv4. `""` means every interface. This needs no runtime.
    ///
    /// # Errors
    /// Fails if the host has no address, the port is in use, or the keystore or truststore of `tls` cannot be used.
    pub fn new(host: &str, port: u16, tls: Option<Arc<Tls>>) -> io::Result<Self> {
        Self::bind(Purpose::OwnPort, host, port, tls)
    }

    /// As [`Bound::new`], but `0.0.0.0` also serves IPv6, as in Java.
    ///
    /// # Errors
    /// Fails if the host has no address, or the port is in use.
    pub fn for_jmx_exporter(host: &str, port: u16) -> io::Result<Self> {
        Self::bind(Purpose::JmxExporter, host, port, None)
    }

    fn bind(purpose: Purpose, host: &str, port: u16, tls: Option<Arc<Tls>>) -> io::Result<Self> {
        if let Some(tls) = &tls {
            tls.configs().map_err(io::Error::other)?;
        }

        let cause = |(ListenerError::Resolve { source, .. } | ListenerError::Bind { source, .. })| source;
        let (listener, address) = listen(purpose, &[host], port, OPTIONS).map_err(cause)?.swap_remove(0);
        Ok(Self { listener, address, tls })
    }

    /// Returns the bound address. If port 0 was requested, it has the port that the kernel chose.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves requests on a new thread with this name, which calls `make_handler` once.
    ///
    /// All requests share the thread. A handler may use `Rc`, `spawn_local` and `spawn_blocking`. Its future is dropped
    /// when the peer leaves.
    ///
    /// # Errors
    /// Fails if the thread or its runtime cannot be started.
    pub fn serve<H, F>(
        self,
        name: &str,
        limits: Limits,
        make_handler: impl FnOnce() -> H + Send + 'static,
    ) -> io::Result<Server>
    where
        H: Fn(Request) -> F + 'static,
        F: Future<Output = Response> + 'static,
    {
        let Self { listener, address, tls } = self;
        let (stop, stopped) = oneshot::channel::<()>();
        let (report, started) = std::sync::mpsc::sync_channel(1);
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().thread_name(name).thread_stack_size(STACK_BYTES);

        // The new thread owns the runtime, because dropping a runtime inside the caller's runtime would panic.
        let thread = thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(move || {
            let runtime = match builder.build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(report.send(Err(error))),
            };
            LocalSet::new().block_on(&runtime, async {
                let listener = match TcpListener::from_std(listener) {
                    Ok(listener) => listener,
                    Err(error) => return drop(report.send(Err(error))),
                };
                _ = report.send(Ok(()));
                let handler = make_handler();
                let handler: Rc<Handler> = Rc::new(move |request| Box::pin(handler(request)));
                tokio::select! {
                    () = accept(listener, tls, limits, handler) => {}
                    _ = stopped => {}
                }
            });
            runtime.shutdown_background();
        })?;

        started.recv().map_err(io::Error::other)??;
        Ok(Server { address, running: Some((stop, thread)) })
    }
}

/// A running server. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    running: Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>,
}

impl Server {
    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

async fn accept(listener: TcpListener, tls: Option<Arc<Tls>>, limits: Limits, handler: Rc<Handler>) {
    // The open connections, oldest first.
    let mut open: Vec<(Rc<Connection>, JoinHandle<io::Result<()>>)> = Vec::new();
    let bodies = Rc::default();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };

        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= limits.connections {
            let Some(idle) = open.iter().position(|(connection, _)| connection.waits_for_request()) else { continue };
            open.remove(idle).1.abort();
        }

        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let connection = Rc::new(Connection::new(peer, limits, Rc::clone(&handler), Rc::clone(&bodies)));
        open.push((Rc::clone(&connection), spawn_local(connection.run(stream, tls.clone()))));
        // Let the new connection read its request before later connections can displace it.
        yield_now().await;
    }
}
