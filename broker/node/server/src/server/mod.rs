//! Accepts and serves connections. This is the only module that imports `handlers`.

mod authentication;
mod connection;
mod connection_limiter;
mod counting;
mod handshake;
pub mod interceptor;
mod log;
mod memory_limit;
mod poll_on_wake;
mod quotas;
mod responses;
mod revocation;
mod weight;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use milena_net::Memory;
use milena_net::hosts::Purpose;
use milena_net::listener::{HandedOver, Incoming, Listener, ListenerError, SocketOptions};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinSet;

use crate::handlers::context::EndpointType;
use crate::node::Node;
use connection_limiter::ConnectionLimiter;
pub(crate) use memory_limit::warn_of_large_requests;

/// A configured listener whose port is bound: its name, and the sources of its connections.
#[derive(Debug)]
pub struct BoundListener {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: Arc<str>,
    sources: Vec<ConnectionSource>,
}

/// Where connections come from.
#[derive(Debug)]
enum ConnectionSource {
    Socket(Listener),
    /// The controller owns the socket, and hands over the connections of Kafka clients.
    Controller(Mutex<mpsc::Receiver<HandedOver>>),
}

impl ConnectionSource {
    fn endpoint_type(&self) -> EndpointType {
        match self {
            Self::Socket(_) => EndpointType::Broker,
            Self::Controller(_) => EndpointType::Controller,
        }
    }

    /// Waits for the next connection. A connection from the controller has already completed its TLS handshake.
    /// Cancel-safe.
    async fn accept(&self) -> io::Result<Incoming> {
        match self {
            Self::Socket(socket) => socket.accept().await,
            Self::Controller(clients) => match clients.lock().await.recv().await {
                Some(client) => client.accept(),
                // The controller has stopped.
                None => std::future::pending().await,
            },
        }
    }
}

impl BoundListener {
    /// Binds every address to which the hosts resolve. With port 0, the kernel chooses one port for all of them.
    pub fn bind(
        name: &str,
        purpose: Purpose,
        hosts: &[&str],
        port: u16,
        options: SocketOptions,
    ) -> Result<Self, ListenerError> {
        let sockets = Listener::bind_for(purpose, hosts, port, options)?;
        Ok(Self { name: name.into(), sources: sockets.into_iter().map(ConnectionSource::Socket).collect() })
    }

    /// A listener that the controller has bound.
    pub fn of_controller(name: &str, clients: mpsc::Receiver<HandedOver>) -> Self {
        Self { name: name.into(), sources: vec![ConnectionSource::Controller(Mutex::new(clients))] }
    }

    /// The bound addresses. A controller's listener returns none.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.sources.iter().filter_map(|source| match source {
            ConnectionSource::Socket(socket) => Some(socket.address()),
            ConnectionSource::Controller(_) => None,
        })
    }

    /// The addresses of those sockets that serve only one IP family.
    pub(crate) fn addresses_of_one_family(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.sources.iter().filter_map(|source| match source {
            ConnectionSource::Socket(socket) if !socket.has_both_families() => Some(socket.address()),
            _ => None,
        })
    }

    /// The port, as chosen by the kernel if 0 was configured.
    pub fn port(&self) -> u16 {
        self.addresses().next().map_or(0, |address| address.port())
    }
}

/// Accepts connections on every listener until `stop` turns true, and then waits until they have finished their
/// in-flight requests. `connections_max` is the number of file descriptors for connections.
///
/// Owned by `Broker`; every task it starts ends with it.
pub fn serve(
    node: Arc<Node>,
    listeners: Vec<BoundListener>,
    connections_max: usize,
    stop: watch::Receiver<bool>,
) -> impl Future<Output = ()> {
    // Computed before the task runs, so that the limit is logged before the last line of startup.
    let memory_limits = memory_limit::from_config(&node.config);
    accept_all(node, memory_limits, listeners, connections_max, stop)
}

async fn accept_all(
    node: Arc<Node>,
    memory_limits: milena_net::MemoryLimits,
    listeners: Vec<BoundListener>,
    connections_max: usize,
    stop: watch::Receiver<bool>,
) {
    let memory = Memory::new(memory_limits);
    node.counters.memory.get_or_init(|| Arc::clone(&memory));
    let names: Vec<Arc<str>> = listeners.iter().map(|listener| Arc::clone(&listener.name)).collect();
    let limiter = ConnectionLimiter::new(&node, &memory, &names, connections_max);
    let changes = node.live.changes();
    limiter.apply_settings(&names).await;
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        for source in listener.sources {
            acceptors.spawn(Arc::clone(&limiter).accept(Arc::clone(&listener.name), source, stop.clone()));
        }
    }
    tokio::select! {
        () = async { while acceptors.join_next().await.is_some() {} } => {}
        () = memory.watch() => {}
        () = revocation::follow_credentials(&node, &limiter.credentials) => {}
        () = limiter.follow_settings(&names, changes) => {}
    }
}
