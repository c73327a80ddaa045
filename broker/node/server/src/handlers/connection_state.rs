//! The state that a connection keeps between its requests.

use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_metadata::acl::AclOperation;
use milena_partition_core::ConnectionRefusals;
use milena_replica::fetch::session::HiddenSession;
use parking_lot::Mutex;

use super::context::{ConnectionInfo, Context};
use super::support::permission::OnCluster;
use crate::audit::DecidingGroups;
use crate::metrics::clients::Connected;
use crate::node::Node;
use crate::share::SessionOwner;

/// The part of a connection that handlers change. One handler at a time runs on a connection.
#[derive(Debug, Default)]
pub struct ConnectionState {
    pub(crate) mute: Mute,
    pub(super) has_produced: AtomicBool,
    pub(super) refused_batches: Mutex<ConnectionRefusals>,
    pub(crate) connected: Arc<Connected>,
    pub(super) share_sessions: OnceLock<SessionOwner>,
    pub(super) fetch_session: Mutex<HiddenSession>,
    /// Set only if the peer is a broker: the time of a recent response. A broker awaits each response, so it sends its
    /// next request after this time.
    pub(super) peer_response_at: Arc<Mutex<Option<Duration>>>,
    /// Whether the peer has sent an audited request that clients repeat by themselves.
    pub(super) has_sent_repeated: AtomicBool,
    /// Whether the current request was allowed before this node knew the authorizers of the other controllers.
    pub(super) is_unchecked: AtomicBool,
    /// The ACLs for groups that have decided the current request.
    pub(super) deciding_groups: Mutex<DecidingGroups>,
    /// The controller's response to a request whose client did not wait for it. The audit log takes it.
    pub(super) unsent_response: Mutex<Option<Box<dyn Any + Send>>>,
}

impl ConnectionState {
    pub(crate) fn new(connected: Connected) -> Self {
        Self {
            connected: Arc::new(connected),
            mute: Mute::default(),
            has_produced: false.into(),
            refused_batches: Mutex::default(),
            share_sessions: OnceLock::new(),
            fetch_session: Mutex::default(),
            peer_response_at: Arc::default(),
            has_sent_repeated: false.into(),
            is_unchecked: false.into(),
            deciding_groups: Mutex::default(),
            unsent_response: Mutex::default(),
        }
    }

    /// Whether another broker has opened this connection. A broker says so in its first request.
    pub fn is_from_broker(&self) -> bool {
        self.peer_response_at.lock().is_some()
    }

    /// Answers [`Self::is_from_broker`] at a later time, while a handler may use the connection.
    pub(crate) fn broker_probe(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let peer_response_at = Arc::clone(&self.peer_response_at);
        move || peer_response_at.lock().is_some()
    }

    /// Name and version of the client's software (KIP-511).
    pub(super) fn software(&self) -> [&str; 2] {
        self.connected.software().unwrap_or(["unknown"; 2])
    }
}

/// Whether the peer could be a broker: it uses the inter-broker listener, and has the permission of a broker.
pub(crate) fn may_be_broker(node: &Arc<Node>, connection: &ConnectionInfo) -> bool {
    let context = Context { node, connection, key: 0, version: 0, correlation_id: 0, client_id: "" };
    *connection.listener == *node.config.inter_broker_listener_name
        && OnCluster::listed(AclOperation::ClusterAction).allows(&context)
}

/// How long the connection reads nothing after the current request.
#[derive(Debug, Default)]
pub(crate) struct Mute(AtomicI32);

impl Mute {
    pub(super) fn for_at_least(&self, time: Duration) {
        self.0.fetch_max(time.as_millis().try_into().unwrap_or(i32::MAX), Ordering::Relaxed);
    }

    pub(super) fn time_ms(&self) -> i32 {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns the time if there is one, and resets it for the next request.
    pub(crate) fn take(&self) -> Option<Duration> {
        (self.time_ms() > 0).then(|| Duration::from_millis(self.0.swap(0, Ordering::Relaxed) as u64))
    }
}
