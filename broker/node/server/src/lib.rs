//! A node: its startup and shutdown, its listeners, and the handlers of Kafka's requests.
//!
//! [`Broker::start`] builds the components in order, and [`Broker::shutdown`] stops them. [`server`] reads requests
//! from connections, and [`handlers`] respond to them. The partitions are in `milena_replica`, and the metadata is in
//! `milena_controller`.
//!
//! | module | job |
//! |---|---|
//! | `startup` | starts the components in order; `meeting` finds nodes through ZooKeeper; `adoption` migrates Kafka's directories |
//! | `server` | accepts, limits and serves connections; `interceptor` is the one place where `milena dev` gets their requests |
//! | `handlers` | one file per API; the table `apis!` defines dispatch, permissions, auditing and the ApiVersions response |
//! | `node`, `metrics` | `Node`: the components that handlers use; request and connection counters |
//! | `coordinators` | loads and runs the group, transaction and share coordinators |
//! | `share` | delivers records to share groups |
//! | `mirroring`, `mirror_links` | copies other clusters; exposes running mirrors to handlers |
//! | `registry`, `registry_topic` | reads, writes, creates and protects the schema registry's topic |
//! | `schema_checks` | asks the registry whether produced records may name a schema, and caches the result |
//! | `metadata_updates`, `topic_settings` | applies metadata changes; combines topic and broker configs |
//! | `lifecycle` | heartbeats, fencing, controlled shutdown |
//! | `successors` | confirms leadership before a read |
//! | `quotas`, `client_metrics` | client quotas, and client metrics subscriptions |
//! | `sasl`, `kept_security` | JAAS files and identity provider keys; saves dynamic security configs for the next startup |
//! | `current_acls`, `authorizer_log` | keeps a controller from using stale ACLs; logs authorization decisions |
//! | `audit` | the audit log: describes each type of change, formats the lines, and limits repeated ones |
//! | `kafka_guard` | keeps Apache Kafka from starting on these directories |
//! | `bootstrap_records`, `replaced_metadata` | initial records from `milena storage format`; pauses retention after a controller restore |
//! | `dense_requests`, `descriptors` | limits the memory of decoded requests, and open files |
//! | `auto_creation`, `streams_topics` | automatic creation of topics, including internal topics |
//! | `logging` | log format and levels |
//!
//! # Shared locks and tasks
//!
//! These can become bottlenecks on a large machine:
//!
//! | lock or task | used by |
//! |---|---|
//! | a partition's append lock | each batch being written |
//! | a connection's task | its requests, in order |
//! | a fetcher's task | each batch of its partitions, unless their disk is slow |
//! | the list of consumer fetch sessions | each Fetch with a session, which locks the list twice, briefly; librdkafka uses no fetch sessions |
//! | follower sessions | each follower Fetch |
//! | the memory budget for requests | requests and responses above 16 KiB |
//! | quota rates | clients with a quota |
//! | decompression buffers | compressed batches; there is one buffer per thread, limited to one per 128 MiB of memory, but never fewer than eight |
//! | a coordinator's partition | its groups or transactions; each request that changes them makes its own append, one after another |
//! | the process's memory map | reads that query the page cache with `mincore`: those of uncached data, and all reads behind the log end on overlayfs, before Linux 6.5, or under a seccomp filter (as in most containers). Elsewhere `cachestat` takes its place. |
//! | tokio's poller and timers | every socket wake-up and deadline |
//! | a log dir's sync queue, with 16 workers | topics with `flush.messages`; also every log, once for each MiB written to it |

pub mod audit;
mod authorizer_log;
mod auto_creation;
pub mod bootstrap_records;
mod client_metrics;
pub mod coordinators;
mod current_acls;
mod dense_requests;
pub mod descriptors;
pub mod handlers;
mod kafka_guard;
mod kept_scans;
mod kept_security;
mod lifecycle;
pub mod logging;
mod metadata_updates;
pub mod metrics;
mod mirror_links;
pub mod mirroring;
pub mod node;
mod quotas;
pub mod registry;
mod registry_topic;
mod replaced_metadata;
pub mod sasl;
pub mod schema_checks;
pub mod server;
pub mod share;
pub mod startup;
mod streams_topics;
pub mod successors;
mod topic_settings;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use milena_config::{ProcessRoles, ServerConfig};
use milena_controller::{Controller, SharedStatus};
use milena_replica::env::{self, FewTasks};
use milena_storage::disk::{Disk, OsDisk};
use milena_storage::env::Env;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

pub use startup::adoption::{Checks, release};
pub use startup::{StartError, StoppedNode};

use node::Node;

/// A running node: a broker, a controller, or both.
#[derive(Debug)]
pub struct Broker {
    node: Arc<Node>,
    stop: watch::Sender<bool>,
    stop_metadata_task: watch::Sender<bool>,
    server: JoinHandle<()>,
    metadata_task: JoinHandle<()>,
    background_tasks: JoinSet<()>,
    addresses: Vec<std::net::SocketAddr>,
    /// Keeps a separate metadata log dir locked.
    _metadata_dir: Arc<kafka_guard::MetadataLogDir>,
}

impl Broker {
    /// Binds the ports, locks the log dirs and formats new ones, joins the metadata quorum, opens the logs, and begins
    /// to serve.
    ///
    /// Must run within a multi-threaded tokio runtime. A failed startup changes no data beyond what the next startup
    /// would change anyway.
    pub async fn start(config: ServerConfig) -> Result<Self, StartError> {
        Self::start_on(config, Arc::new(OsDisk)).await
    }

    /// Like [`Broker::start`], on another disk, such as one into which a test injects failures.
    pub async fn start_on(config: ServerConfig, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        Self::start_in(config, disk, env::system()).await
    }

    /// Like [`Broker::start_on`], with other clocks and threads: those of a simulated node, whose runtime has one
    /// thread.
    pub fn start_in(
        config: ServerConfig,
        disk: Arc<dyn Disk>,
        env: Env,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Without the box, every crate that awaits this would compile the node's tasks again.
        Box::pin(startup::start(config, disk, env, SharedStatus::default()))
    }

    /// Like [`Broker::start`], and keeps what the node waits for in `status`.
    pub fn start_with_status(
        config: ServerConfig,
        status: SharedStatus,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(startup::start(config, Arc::new(OsDisk), env::system(), status))
    }

    /// The addresses on which the broker listens.
    pub fn addresses(&self) -> &[std::net::SocketAddr] {
        &self.addresses
    }

    /// The node's components, for a caller that dispatches requests without a socket.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Waits for a fatal error, and returns its text: the node's controller or its last log dir has failed.
    /// Cancel-safe.
    pub async fn failed(&self) -> String {
        tokio::select! {
            error = self.node.controller.failed() => error.to_string(),
            reason = self.node.replicas.directories().lost() => reason,
        }
    }

    /// Stops accepting connections, waits for in-flight requests, closes every log, and marks the log dirs as cleanly
    /// shut down.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_in_order())
    }

    async fn stop_in_order(mut self) {
        let ProcessRoles { broker, controller } = self.node.config.process_roles;
        if broker {
            tracing::info!(target: "kafka.server.BrokerServer", "[BrokerServer id={}] shutting down", self.node.id);
            lifecycle::leave(&self.node).await;
        }
        self.stop.send_replace(true);
        self.node.followers.end();
        // A delayed response may take longer than its client waits. The logs are closed cleanly even then.
        let mut server = self.server;
        if tokio::time::timeout(startup::DRAIN_TIMEOUT, &mut server).await.is_err() {
            tracing::warn!(
                target: "kafka.server.BrokerServer",
                "Some connections did not close in time; continuing the shutdown"
            );
            server.abort();
        }
        while self.background_tasks.join_next().await.is_some() {}
        self.node.audit_log.end_window();
        self.stop_metadata_task.send_replace(true);
        let _ = self.metadata_task.await;
        // This broker serves no more requests. Without this call, the active controller would wait for it at every
        // metadata change while the logs are being closed.
        self.node.controller.put_in_force(i64::MAX);
        let (node, now) = (Arc::clone(&self.node), self.node.now());
        let closed = env::spawn_blocking(FewTasks::OfNode, move || node.replicas.close(node.broker_epoch, now));
        if closed.await.is_err() {
            tracing::error!(
                target: "kafka.log.LogManager",
                "Some logs could not be closed, so the next startup will check them. Check the disk"
            );
        }
        if controller {
            tracing::info!(target: "kafka.server.ControllerServer", "[ControllerServer id={}] shutting down", self.node.id);
        }
        Controller::shutdown(&self.node.controller).await;
        if broker {
            tracing::info!(target: "kafka.server.BrokerServer", "[BrokerServer id={}] shut down completed", self.node.id);
        }
    }
}
