//! Accepts connections on all listeners of this broker, and applies the limits that `quotas` decides.
//!
//! Connections get only a part of the process's file descriptors, so that a flood of connections cannot take those that
//! segments need. At that limit, acceptors wait as they do at `max.connections`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use milena_config::BrokerSettings;
use milena_metrics::activity::RefusalKind;
use milena_net::hosts::addresses_of;
use milena_net::listener::is_out_of_descriptors;
use milena_net::{Accepted, Activity, Ended, Memory};
use milena_protocol::principal::{Groups, Principal};
use milena_replica::env::{self, FewTasks};
use milena_replica::wake_chain;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::log::LogRateLimiter;
use super::quotas::{AddressFull, ConnectionQuotas, Limits, ListenerLimits};
use super::{ConnectionSource, connection, handshake};
use crate::handlers::connection_state::ConnectionState;
use crate::handlers::context::ConnectionInfo;
use crate::metrics::clients::Connected;
use crate::node::Node;
use crate::quotas::rate::Windows;

/// Pause after `accept` has failed for lack of file descriptors. An immediate retry would spin until a descriptor is
/// closed.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Applies the connection limits. All listeners share one instance.
pub(super) struct ConnectionLimiter {
    node: Arc<Node>,
    memory: Arc<Memory>,
    quotas: Mutex<ConnectionQuotas>,
    open: Mutex<BTreeMap<u64, Activity>>,
    slot_free: Notify,
    descriptors_max: usize,
    started: Instant,
    /// Tells the connections that a SCRAM credential or a delegation token has changed.
    pub(super) credentials: watch::Sender<()>,
}

/// The slot of an admitted connection. Dropping it frees the slot.
struct Slot {
    limiter: Arc<ConnectionLimiter>,
    id: u64,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limiter.open.lock().remove(&self.id);
        self.limiter.quotas.lock().leave(self.id);
        self.limiter.slot_free.notify_waiters();
    }
}

impl ConnectionLimiter {
    /// Creates the limiter for these listeners. It allows at most `descriptors_max` connections, whatever is
    /// configured.
    pub(super) fn new(
        node: &Arc<Node>,
        memory: &Arc<Memory>,
        listeners: &[Arc<str>],
        descriptors_max: usize,
    ) -> Arc<Self> {
        let limits = limits(&node.settings(), listeners, descriptors_max, BTreeMap::new());
        let windows = Windows::of(&node.config.settings);
        // The inter-broker listener is protected only if the broker has another listener. The controller listener does
        // not count.
        let has_several_listeners = node.config.listeners.len() > 1;
        let inter_broker = if has_several_listeners { node.config.inter_broker_listener_name.as_str() } else { "" };
        let quotas = ConnectionQuotas::new(limits, listeners, inter_broker, windows);
        Arc::new(Self {
            node: Arc::clone(node),
            memory: Arc::clone(memory),
            quotas: Mutex::new(quotas),
            open: Mutex::new(BTreeMap::new()),
            slot_free: Notify::new(),
            descriptors_max,
            started: Instant::now(),
            credentials: watch::Sender::new(()),
        })
    }

    /// Applies the current limits. Call it once before the first connection is accepted, because it resolves the hosts
    /// that have their own limits.
    pub(super) async fn apply_settings(&self, listeners: &[Arc<str>]) {
        let settings = Arc::clone(&self.node.settings());
        let overrides = resolved(&settings).await;
        let limits = limits(&settings, listeners, self.descriptors_max, overrides);
        self.quotas.lock().update(limits);
        self.slot_free.notify_waiters();
        self.close_excess();
    }

    /// Applies the limits whenever the settings change. Never returns.
    pub(super) async fn follow_settings(&self, listeners: &[Arc<str>], mut changes: watch::Receiver<()>) {
        while changes.changed().await.is_ok() {
            self.apply_settings(listeners).await;
        }
        std::future::pending::<()>().await;
    }

    fn close_excess(&self) {
        let excess = {
            let open = self.open.lock();
            self.quotas.lock().excess(|id| open.get(&id).map_or(0, Activity::quiet_checks))
        };
        for id in excess {
            self.memory.end(id, Ended::Evicted);
        }
    }

    /// Waits until a listener may accept one more connection. Cancel-safe.
    async fn slot(&self, listener: &str) {
        static DESCRIPTORS: LogRateLimiter = LogRateLimiter::new();
        let mut waited = false;
        loop {
            let mut freed = std::pin::pin!(self.slot_free.notified());
            freed.as_mut().enable();
            let full_by_descriptors = {
                let quotas = self.quotas.lock();
                if quotas.has_slot(listener) {
                    return;
                }
                quotas.limits().broker == self.descriptors_max
            };
            if full_by_descriptors && !std::mem::replace(&mut waited, true) {
                DESCRIPTORS.line(|note| {
                    tracing::warn!(
                        target: "kafka.network.Acceptor",
                        "New connections must wait: {} connections are open, and the process has reached its limit of \
                         open files. Raise ulimit -n{note}",
                        self.descriptors_max
                    );
                });
            }
            freed.await;
        }
    }

    /// Returns a slot for a connection, unless its address has too many connections.
    fn admit(self: &Arc<Self>, accepted: &Accepted, listener: &Arc<str>, address: IpAddr) -> Result<Slot, AddressFull> {
        let id = accepted.account.id();
        self.quotas.lock().admit(id, listener, address)?;
        self.open.lock().insert(id, accepted.activity.clone());
        self.close_excess();
        Ok(Slot { limiter: Arc::clone(self), id })
    }

    /// Accepts connections from one source until `stop` turns true. Then waits until they have finished their in-flight
    /// requests.
    pub(super) async fn accept(
        self: Arc<Self>,
        listener: Arc<str>,
        source: ConnectionSource,
        mut stop: watch::Receiver<bool>,
    ) {
        static REJECTED: LogRateLimiter = LogRateLimiter::new();
        let mut connections = JoinSet::new();
        // This future is kept when another connection ends, because it may hold an accepted connection.
        let mut next = std::pin::pin!(self.next(&listener, &source));
        loop {
            let (mut accepted, mut info) = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                Some(_) = connections.join_next() => continue,
                accepted = &mut next => accepted,
            };
            next.set(self.next(&listener, &source));
            match self.admit(&accepted, &listener, info.peer.ip()) {
                Ok(slot) => {
                    let (node, mut stop) = (Arc::clone(&self.node), stop.clone());
                    let credentials = self.credentials.subscribe();
                    connections.spawn(async move {
                        let _slot = slot;
                        if let Some(delay) = node.quotas.connected(info.peer.ip(), node.clock.monotonic()) {
                            // The delay before the close slows down a client that reconnects at once.
                            return connection::pause(delay, stop).await;
                        }
                        if let Some(tls) = node.config.tls.get(&info.listener)
                            && !handshake::succeeds(&node, tls, &mut accepted, &mut info, &mut stop).await
                        {
                            return;
                        }
                        wake_chain::link(pin!(connection::run(node, info, accepted, credentials, stop))).await;
                    });
                }
                Err(AddressFull { max }) => {
                    let reason = format!(
                        "the client's address already has {max} connections, the limit set by max.connections.per.ip"
                    );
                    self.node.counters.clients.refuse(
                        self.node.now(),
                        &info.state.connected,
                        RefusalKind::Limit,
                        &reason,
                        None,
                    );
                    REJECTED.line(|note| {
                    tracing::info!(
                        target: "kafka.network.DataPlaneAcceptor",
                        "Rejected connection from /{}, address already has the configured maximum of {max} connections.{note}",
                        info.peer.ip()
                    );
                });
                }
            }
        }
        while connections.join_next().await.is_some() {}
    }

    /// Accepts the next connection when a slot is free and the creation rate allows it. Not cancel-safe: dropping the
    /// future closes a connection that it has already accepted.
    async fn next(&self, listener: &Arc<str>, source: &ConnectionSource) -> (Accepted, ConnectionInfo) {
        static FAILED: LogRateLimiter = LogRateLimiter::new();
        loop {
            self.slot(listener).await;
            match source.accept().await {
                Ok(incoming) => {
                    let delay = self.quotas.lock().record(listener, self.started.elapsed());
                    if !delay.is_zero() {
                        tokio::time::sleep(delay).await;
                    }
                    // Another acceptor may have taken the last slot.
                    self.slot(listener).await;
                    let peer = incoming.peer;
                    let accepted = incoming.open(&self.memory);
                    let (listener, account) = (Arc::clone(listener), Some(Arc::clone(&accepted.account)));
                    let state = ConnectionState::new(Connected::new(&listener, peer, self.node.now()));
                    let endpoint_type = source.endpoint_type();
                    let (local, principal) = (accepted.local, Principal::anonymous());
                    let info = ConnectionInfo {
                        listener,
                        endpoint_type,
                        peer,
                        local,
                        principal,
                        groups: Groups::NONE,
                        by_token: false,
                        state,
                        account,
                    };
                    return (accepted, info);
                }
                Err(error) if is_out_of_descriptors(&error) => {
                    FAILED.line(|note| {
                        tracing::error!(
                            target: "kafka.network.Acceptor",
                            "Error while accepting connection: {error}; new connections must wait. Raise ulimit \
                             -n{note}"
                        );
                    });
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
                // The peer disconnected before it was accepted.
                Err(error) => {
                    tracing::debug!(target: "kafka.network.Acceptor", "Error while accepting connection: {error}");
                }
            }
        }
    }
}

/// Returns the configured limits, capped by the available file descriptors. A listener's own keys override the
/// broker's.
fn limits(
    settings: &BrokerSettings,
    listeners: &[Arc<str>],
    descriptors_max: usize,
    per_ip_overrides: BTreeMap<IpAddr, usize>,
) -> Limits {
    let count = |value: i32| value.max(0) as usize;
    let of_listener = |name: &Arc<str>| {
        let own = settings.listener_limits.get(&**name).copied().unwrap_or_default();
        let limits = ListenerLimits {
            connections: count(own.max_connections.unwrap_or(settings.max_connections)),
            rate: own.max_connection_creation_rate.unwrap_or(settings.max_connection_creation_rate).max(0) as u32,
        };
        (Arc::clone(name), limits)
    };
    Limits {
        broker: count(settings.max_connections).min(descriptors_max),
        broker_rate: settings.max_connection_creation_rate.max(0) as u32,
        listeners: listeners.iter().map(of_listener).collect(),
        per_ip: count(settings.max_connections_per_ip),
        per_ip_overrides,
    }
}

/// `max.connections.per.ip.overrides` by address. A name that cannot be resolved is logged and ignored.
async fn resolved(settings: &BrokerSettings) -> BTreeMap<IpAddr, usize> {
    let hosts = settings.max_connections_per_ip_overrides.clone();
    if hosts.is_empty() {
        return BTreeMap::new();
    }
    let resolving = env::spawn_blocking(FewTasks::OfNode, move || {
        let mut addresses = BTreeMap::new();
        for (host, max) in hosts {
            match addresses_of(&host) {
                Ok(found) => addresses.extend(found.into_iter().map(|address| (address, max.max(0) as usize))),
                Err(error) => tracing::error!(
                    target: "kafka.network.SocketServer",
                    "max.connections.per.ip.overrides: the host '{host}' cannot be resolved: {error}. Its limit does \
                     not apply. Correct the name, or use an IP address"
                ),
            }
        }
        addresses
    });
    resolving.await.unwrap_or_default()
}
