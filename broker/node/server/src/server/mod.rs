//! Accepting and serving connections: the only module that imports handlers.

mod answers;
mod authentication;
mod connection;
mod counting;
mod doors;
mod handshake;
mod log;
mod memory_limit;
mod quotas;
mod seldom;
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
use doors::Doors;
pub(crate) use memory_limit::warn_of_large_requests;

/// One configured listener, bound: a name and where its connections come from.
#[derive(Debug)]
pub struct BoundListener {
    /// The listener's name, such as `PLAINTEXT`.
    pub name: Arc<str>,
    entrances: Vec<Entrance>,
}

/// Where connections come from.
#[derive(Debug)]
enum Entrance {
    Socket(Listener),
    /// The controller listens and passes Kafka's clients on.
    Controller(Mutex<mpsc::Receiver<HandedOver>>),
}

impl Entrance {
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
        Ok(Self { name: name.into(), entrances: sockets.into_iter().map(Entrance::Socket).collect() })
    }

    /// A listener that the controller has bound.
    pub fn of_controller(name: &str, clients: mpsc::Receiver<HandedOver>) -> Self {
        Self { name: name.into(), entrances: vec![Entrance::Controller(Mutex::new(clients))] }
    }

    /// The addresses that are listened on; none of a controller's listener.
    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.entrances.iter().filter_map(|entrance| match entrance {
            Entrance::Socket(socket) => Some(socket.address()),
            Entrance::Controller(_) => None,
        })
    }

    /// The addresses of those sockets that serve only one IP family.
    pub(crate) fn addresses_of_one_family(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.entrances.iter().filter_map(|entrance| match entrance {
            Entrance::Socket(socket) if !socket.has_both_families() => Some(socket.address()),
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
    let room = memory_limit::room(&node.config);
    accept_all(node, room, listeners, connections_max, stop)
}

async fn accept_all(
    node: Arc<Node>,
    room: milena_net::MemoryLimits,
    listeners: Vec<BoundListener>,
    connections_max: usize,
    stop: watch::Receiver<bool>,
) {
    let memory = Memory::new(room);
    node.counters.memory.get_or_init(|| Arc::clone(&memory));
    let names: Vec<Arc<str>> = listeners.iter().map(|listener| Arc::clone(&listener.name)).collect();
    let doors = Doors::new(&node, &memory, &names, connections_max);
    let changes = node.live.changes();
    doors.take_settings(&names).await;
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        for entrance in listener.entrances {
            acceptors.spawn(Arc::clone(&doors).accept(Arc::clone(&listener.name), entrance, stop.clone()));
        }
    }
    tokio::select! {
        () = async { while acceptors.join_next().await.is_some() {} } => {}
        () = memory.watch() => {}
        () = doors.follow_settings(&names, changes) => {}
    }
}
