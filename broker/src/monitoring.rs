//! The ports for operators: metrics, health checks and the console. The schema registry's port is opened and closed with them.
//!
//! The ports belong to the process, not to the [`Broker`](milena_server::Broker), so health checks are also served
//! while the broker starts and stops.

mod collect;
mod console;
pub(crate) mod health;
mod ports;
mod readiness;
pub(crate) mod report;
mod sampler;
mod serving;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use milena_config::ServerConfig;
use milena_console::Console;
use milena_controller::SharedStatus;
use milena_http::Server;
use milena_server::node::Node;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

pub(crate) use crate::port_keys::Defaults;
use crate::registry::{RegistryPort, validate_without_port};
use console::ConsolePort;
pub(crate) use ports::{POD_PORT, Ports};
use sampler::Sampled;

/// The open ports. Dropping this closes them.
pub(crate) struct Monitoring {
    watched: Arc<Watched>,
    servers: Vec<Server>,
    /// The console's configuration, kept until the broker is ready to serve.
    console_port: Option<ConsolePort>,
    console: Option<Console>,
    /// The same for the schema registry.
    registry_port: Option<RegistryPort>,
    registry: Option<Server>,
    /// Checks schema ids on a broker without the registry.
    validation: JoinSet<()>,
}

/// The state of the node that the ports report. `node` is set once the node has started.
struct Watched {
    /// The broker's runtime.
    runtime: Handle,
    /// What the node waits for while it starts.
    status: SharedStatus,
    node: OnceLock<Arc<Node>>,
    /// Whether the node has created the SCRAM users of its start, or has given that up.
    has_users: AtomicBool,
    is_stopping: AtomicBool,
    /// Whether the node has been in sync once since its start.
    has_caught_up: AtomicBool,
    sampled: Sampled,
}

impl Monitoring {
    /// Opens the ports of the metrics.
    ///
    /// # Errors
    /// Fails if the port in `metrics.listener` cannot be opened.
    pub(crate) fn open(ports: Ports, config: &ServerConfig) -> Result<Self, String> {
        let watched = Arc::new(Watched::new());
        ports.of_jmx_exporter().for_each(|binding| binding.log());
        let opened = ports.metrics.into_iter().filter_map(|port| serving::open(port, config, &watched).transpose());
        Ok(Self {
            servers: opened.collect::<Result<_, _>>()?,
            watched,
            console_port: ports.console,
            console: None,
            registry_port: ports.registry,
            registry: None,
            validation: JoinSet::new(),
        })
    }

    /// Starts the sampler, the schema registry and the console. Call it when the node is ready to serve.
    ///
    /// # Errors
    /// Fails if the port of the registry or of the console cannot be opened.
    pub(crate) fn watch(&mut self, node: &Arc<Node>) -> Result<(), String> {
        self.watched.node.get_or_init(|| Arc::clone(node));
        tokio::spawn(sampler::run(Arc::clone(node), Arc::clone(&self.watched), !self.servers.is_empty()));
        if !self.servers.is_empty() {
            tokio::spawn(readiness::watch(Arc::clone(node), Arc::clone(&self.watched)));
        }

        self.registry = self.registry_port.take().map(|port| port.open(node)).transpose()?;
        if self.registry.is_none() {
            self.validation.spawn(validate_without_port(Arc::clone(node)));
        }
        let registry_port = self.registry.as_ref().map(|registry| registry.address().port());
        self.console = self.console_port.take().map(|port| port.open(node, registry_port)).transpose()?;
        Ok(())
    }

    /// Returns the status that the health checks report until the node has started.
    pub(crate) fn status(&self) -> SharedStatus {
        self.watched.status.clone()
    }

    /// Returns the URL of the console, if it is open.
    pub(crate) fn console_url(&self) -> Option<&str> {
        self.console.as_ref().map(Console::url)
    }

    /// Lets the node become ready. Call it when the SCRAM users of the start exist.
    pub(crate) fn users_exist(&self) {
        self.watched.has_users.store(true, Ordering::Release);
    }

    /// Closes the console and the schema registry, and marks the node as stopping.
    pub(crate) fn stopping(&mut self) {
        self.console = None;
        self.registry = None;
        self.watched.is_stopping.store(true, Ordering::Relaxed);
    }
}

impl Watched {
    /// Call it on the broker's runtime.
    fn new() -> Self {
        Self {
            runtime: Handle::current(),
            status: SharedStatus::default(),
            node: OnceLock::new(),
            has_users: false.into(),
            is_stopping: false.into(),
            has_caught_up: false.into(),
            sampled: Sampled::default(),
        }
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
