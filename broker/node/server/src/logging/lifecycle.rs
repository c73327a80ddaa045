//! The log lines of startup and shutdown that people and tools wait for. They use Kafka's messages and Kafka's loggers.
//!
//! The order of a start: [`registered_signal_handlers`], [`starting`], [`registered`], [`caught_up`], [`unfenced`],
//! [`started`]. Testcontainers waits for "Transitioning from RECOVERY to RUNNING" or "Kafka Server started", older
//! tools for `[KafkaServer id=1] started`.

use std::{net::SocketAddr, time::SystemTime};

use milena_config::ProcessRoles;
use tracing::{error, info, warn};

/// The version whose behaviour is served.
pub const KAFKA_VERSION: &str = "4.4.0";

/// Logs that the signal handlers are installed.
pub fn registered_signal_handlers() {
    info!(target: "org.apache.kafka.common.utils.LoggingSignalHandler", "Registered signal handlers for TERM, INT, HUP");
}

/// Logs the beginning of startup.
pub fn starting(node_id: i32, roles: ProcessRoles) {
    if roles.controller {
        info!(target: "kafka.server.ControllerServer", "[ControllerServer id={node_id}] Starting controller");
    }
    if roles.broker {
        info!(target: "kafka.server.BrokerServer", "[BrokerServer id={node_id}] Transition from SHUTDOWN to STARTING");
        info!(target: "kafka.server.BrokerServer", "[BrokerServer id={node_id}] Starting broker");
    }
}

/// Logs that the controller has accepted this broker's registration.
pub fn registered(node_id: i32, broker_epoch: i64) {
    info!(
        target: "kafka.server.BrokerLifecycleManager",
        "[BrokerLifecycleManager id={node_id}] Successfully registered broker {node_id} with broker epoch {broker_epoch}"
    );
}

/// Warns that the registration must wait until the session of another broker with this id expires.
pub fn waits_for_session(node_id: i32) {
    warn!(
        target: "kafka.server.BrokerLifecycleManager",
        "[BrokerLifecycleManager id={node_id}] Another broker is registered with node.id={node_id}. If this broker was \
         restarted with a different disk, it can start as soon as its previous session expires. Otherwise, check \
         whether two brokers have the same node.id"
    );
}

/// Logs that the controller no longer has this broker's registration.
pub fn replaced(node_id: i32, broker_epoch: i64) {
    error!(
        target: "kafka.server.BrokerLifecycleManager",
        "[BrokerLifecycleManager id={node_id}] The controller no longer has a registration for broker {node_id} with \
         epoch {broker_epoch}: another process has registered with this node.id, or the broker was unregistered. This \
         broker cannot rejoin the cluster until it is restarted. If it was unregistered, stop it. If two processes \
         share the node.id, stop one and restart the other"
    );
}

/// Logs that the metadata has reached this broker's registration. The logs are opened next.
pub fn caught_up(node_id: i32) {
    info!(
        target: "kafka.server.BrokerLifecycleManager",
        "[BrokerLifecycleManager id={node_id}] The broker has caught up. Transitioning from STARTING to RECOVERY."
    );
}

/// Logs that the broker is unfenced, and may lead partitions.
pub fn unfenced(node_id: i32) {
    info!(
        target: "kafka.server.BrokerLifecycleManager",
        "[BrokerLifecycleManager id={node_id}] The broker has been unfenced. Transitioning from RECOVERY to RUNNING."
    );
}

/// Warns if there are too few brokers to create a topic with the default replication factor.
pub fn warn_of_default_replication_factor(factor: i16, brokers: usize) {
    if usize::try_from(factor).is_ok_and(|factor| factor > brokers) {
        warn!(
            target: "kafka.server.KafkaServer",
            "default.replication.factor={factor} is more than the number of brokers ({brokers}), so topics cannot be \
             created without an explicit replication factor. Start more brokers, or set \
             default.replication.factor={brokers}"
        );
    }
}

/// How the program was built.
#[derive(Debug, Clone, Copy)]
pub struct Build {
    /// `commit 0aa689d`, or `no commit`.
    pub commit: &'static str,
    /// False for a build with `opt-level = 0`.
    pub is_optimised: bool,
}

/// Logs Kafka's last lines of a start, once every listener accepts connections, and a command to try next.
pub fn started(node_id: i32, roles: ProcessRoles, addresses: &[SocketAddr], is_secured: bool, build: Build) {
    for address in addresses {
        info!(target: "kafka.network.DataPlaneAcceptor", "Awaiting socket connections on {address}.");
    }
    if roles.broker {
        info!(target: "kafka.server.BrokerServer", "[BrokerServer id={node_id}] Transition from STARTING to STARTED");
    }
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    info!(target: "org.apache.kafka.common.utils.AppInfoParser", "Kafka version: {KAFKA_VERSION}");
    info!(target: "org.apache.kafka.common.utils.AppInfoParser", "Milena version: {}, {}", env!("CARGO_PKG_VERSION"), build.commit);
    info!(target: "org.apache.kafka.common.utils.AppInfoParser", "Kafka startTimeMs: {}", since_epoch.as_millis());
    if !build.is_optimised {
        info!(target: "milena", "This build is not optimised. For real load, install Milena with `cargo install --locked --path broker`.");
    }
    info!(target: "kafka.server.KafkaRaftServer", "[KafkaRaftServer nodeId={node_id}] Kafka Server started");
    info!(target: "kafka.server.KafkaServer", "[KafkaServer id={node_id}] started");
    let at = addresses.iter().find(|address| address.is_ipv4()).or(addresses.first());
    if let Some(at) = at {
        let host = if at.ip().is_unspecified() || at.ip().is_loopback() {
            "localhost".to_owned()
        } else {
            SocketAddr::new(at.ip(), 0).to_string().trim_end_matches(":0").to_owned()
        };
        let file = if is_secured { " --command-config FILE" } else { "" };
        info!(
            target: "milena",
            "Ready. Next: milena topics --bootstrap-server {host}:{port}{file} --create --topic first, or kcat -b {host}:{port} -L",
            port = at.port()
        );
    }
}

/// Logs that a dynamic `advertised.listeners` has taken effect.
pub fn readvertised(listeners: &str) {
    info!(
        target: "kafka.server.DynamicBrokerConfig",
        "The advertised listeners are now {listeners}. Testcontainers waits for the following Kafka log line, which \
         you can ignore: \"Checking need to trigger auto leader balancing\"."
    );
}

/// Logs that a signal has begun the shutdown.
pub fn terminating(node_id: i32, roles: ProcessRoles, signal: &str) {
    super::RAFT_ERRORS.lock().is_stopping = true;
    info!(
        target: "org.apache.kafka.common.utils.LoggingSignalHandler",
        "Terminating process due to signal {signal}"
    );
    if roles.broker {
        info!(target: "kafka.server.BrokerServer", "[BrokerServer id={node_id}] Transition from STARTED to SHUTTING_DOWN");
    }
}

/// Logs that the shutdown is complete.
pub fn shut_down(node_id: i32, roles: ProcessRoles) {
    if roles.broker {
        info!(target: "kafka.server.BrokerServer", "[BrokerServer id={node_id}] Transition from SHUTTING_DOWN to SHUTDOWN");
    }
    info!(target: "org.apache.kafka.common.utils.AppInfoParser", "App info kafka.server for {node_id} unregistered");
}
