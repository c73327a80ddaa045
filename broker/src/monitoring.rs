//! The ports for operators: metrics, health checks and the console.
//!
//! They belong to the process, not to the [`Broker`](crate::Broker): health checks are answered during its start and its stop.
//! A failure here never ends a node that runs.

mod collect;
pub(crate) mod health;
mod ports;
mod sampler;
mod serving;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use milena_http::Server;
use tokio::runtime::Handle;

use crate::config::ServerConfig;
use crate::node::Node;
pub(crate) use ports::{Defaults, Ports};
use sampler::Sampled;

/// The open ports. Dropping this closes them.
pub(crate) struct Monitoring {
    watched: Arc<Watched>,
    servers: Vec<Server>,
}

/// The node, as far as it has come.
struct Watched {
    /// That of the broker.
    runtime: Handle,
    node: OnceLock<Arc<Node>>,
    is_stopping: AtomicBool,
    sampled: Sampled,
}

impl Monitoring {
    /// Opens the ports of the metrics.
    ///
    /// # Errors
    /// A port that our own keys name cannot be opened.
    pub(crate) fn open(ports: &mut Ports, config: &ServerConfig) -> Result<Self, String> {
        let watched = Arc::new(Watched {
            runtime: Handle::current(),
            node: OnceLock::new(),
            is_stopping: false.into(),
            sampled: Sampled::default(),
        });
        let opened = ports.metrics.drain(..).filter_map(|port| serving::open(port, config, &watched).transpose());
        Ok(Self { servers: opened.collect::<Result<_, _>>()?, watched })
    }

    /// The node serves from now on.
    pub(crate) fn watch(&self, node: &Arc<Node>) {
        self.watched.node.get_or_init(|| Arc::clone(node));
        tokio::spawn(sampler::run(Arc::clone(node), Arc::clone(&self.watched), !self.servers.is_empty()));
    }

    /// The node's stop begins.
    pub(crate) fn stopping(&self) {
        self.watched.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl Watched {
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
