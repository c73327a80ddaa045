//! Accepting and serving connections: the only module that imports handlers.

mod authentication;
mod connection;
mod connection_limiter;
mod counting;
mod handshake;
mod log;
mod memory_limit;
mod poll_on_wake;
mod quotas;
mod responses;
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

/// One configured listener, bound: a name and where its connections come from.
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
    /// The controller listens and passes Kafka's clients on.
    Controller(Mutex<mpsc::Receiver<HandedOver>>),
}

impl ConnectionSource {
    fn endpoint_type(&self) -> EndpointType {
        match self {
            Self::Socket(_) => EndpointType::Broker,
            Self::Controller(_) => EndpointType::Controller,
        }
    }

    /// Waits for the next connection. One that the controller passes on has its TLS already. Cancel-safe.
    async fn accept(&self) -> io::Result<Incoming> {
        match self {
            Self::Socket(socket) => socket.accept().await,
            Self::Controller(clients) => match clients.lock().await.recv().await {
                Some(client) => client.accept(),
                // It has stopped.
                None => std::future::pending().await,
            },
        }
    }
}

impl BoundListener {
    /// Binds every address the hosts mean. A port of 0 lets the kernel choose one for all of them.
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

    /// The addresses that are listened on; none of a controller's listener.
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

/// Accepts on every listener until `stop` turns true, then lets connections finish the requests they have taken.
/// `connections_max` is what there are descriptors for.
///
/// Owned by `Broker`; every task it starts ends with it.
pub fn serve(
    node: Arc<Node>,
    listeners: Vec<BoundListener>,
    connections_max: usize,
    stop: watch::Receiver<bool>,
) -> impl Future<Output = ()> {
    // Before the task runs, so that the limit is logged before the last line of the start.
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
        () = limiter.follow_settings(&names, changes) => {}
    }
}
