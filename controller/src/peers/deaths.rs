//! Notices at once that the process of a broker has ended.
//!
//! A dead process closes its connections, and its port refuses new ones. A closed connection alone only triggers a
//! probe, because the node may have closed it for another reason. Silence or an unreachable host proves nothing: such a
//! broker keeps its session until it expires.
//!
//! A proxy that restarts looks the same. So this detection is off if the operator sets `broker.session.timeout.ms`.
//!
//! A node with the controller role is probed on its controller listener. Any other broker has only client listeners,
//! which the controllers may be unable to reach. Such a broker keeps a connection to each controller
//! (`peers::reversed`), and counts as alive while one is open.

use std::{collections::BTreeSet, future::ready, io, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use milena_metadata::image::BrokerRegistration;
use milena_net::PeerStream;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{config::VoterAddress, peers::Peers};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a probe's connection must stay open to show that the process is alive. A stopping process closes its
/// sockets one by one, and its port may be the last.
const STAYS_OPEN_TIME: Duration = Duration::from_secs(5);
/// Delay before the next probe after a node has closed the connection.
const PROBE_DELAY: Duration = Duration::from_millis(20);
/// Limits the probes, because another program may accept connections for a dead process only to close them.
const PROBES_MAX: usize = 50;
/// Delay before probing a broker without the controller role. In this time a live broker reconnects, and a stopping one
/// closes its last port.
const SETTLE_TIME: Duration = Duration::from_millis(250);

/// Nodes that closed a connection to this one.
#[derive(Debug)]
pub(crate) struct Disconnects {
    nodes: Mutex<BTreeSet<i32>>,
    changed: Notify,
    newest: watch::Sender<i32>,
}

impl Default for Disconnects {
    fn default() -> Self {
        Self { nodes: Mutex::default(), changed: Notify::new(), newest: watch::Sender::new(-1) }
    }
}

impl Disconnects {
    pub(crate) fn report(&self, node_id: i32) {
        self.nodes.lock().insert(node_id);
        self.changed.notify_one();
        self.newest.send_replace(node_id);
    }

    /// Reports the node that disconnected last, also while this node does not lead.
    pub(crate) fn newest(&self) -> watch::Receiver<i32> {
        self.newest.subscribe()
    }

    /// Waits for the next disconnected node, and returns each once. There is only one caller. Cancel-safe.
    async fn next(&self) -> i32 {
        loop {
            if let Some(node_id) = self.nodes.lock().pop_first() {
                return node_id;
            }
            self.changed.notified().await;
        }
    }
}

/// Probes the nodes that have disconnected.
pub(crate) struct DeathDetector {
    peers: Arc<Peers>,
    /// Each probe returns the broker's id and epoch if the broker is dead.
    probes: JoinSet<Option<(i32, i64)>>,
}

impl DeathDetector {
    /// Starts with a probe of all `brokers` that are also controllers: the previous leader may have detected a death
    /// and then died itself.
    pub(crate) fn new(peers: Arc<Peers>, brokers: impl Iterator<Item = i32>) -> Self {
        brokers
            .filter(|id| *id != peers.me.id && !peers.addresses_of(*id).is_empty())
            .for_each(|id| peers.disconnects.report(id));
        Self { peers, probes: JoinSet::new() }
    }

    /// Waits for the next broker whose process has ended, and returns its id and epoch. `live_registration` returns the
    /// registration of a broker that has a session. Cancel-safe.
    pub(crate) async fn next(
        &mut self,
        live_registration: impl Fn(i32) -> Option<Arc<BrokerRegistration>>,
    ) -> (i32, i64) {
        loop {
            tokio::select! {
                node_id = self.peers.disconnects.next() => {
                    // Use the current registration: a process that starts meanwhile registers with another epoch.
                    if let Some(broker) = live_registration(node_id).filter(|_| self.peers.trusts_refused_connections) {
                        let peers = Arc::clone(&self.peers);
                        self.probes.spawn(async move { is_dead(&peers, &broker).await.then_some((node_id, broker.epoch)) });
                    }
                }
                Some(probed) = self.probes.join_next() => {
                    if let Ok(Some(dead)) = probed {
                        return dead;
                    }
                }
            }
        }
    }
}

/// Whether the processes of all these brokers have ended. Cancel-safe.
///
/// A broker that has never connected to this node may be alive: this node's port may be closed, and the broker's
/// address may be for clients only.
pub(crate) async fn are_dead(peers: &Peers, brokers: &[Arc<BrokerRegistration>]) -> bool {
    let have_connected = brokers.iter().all(|broker| peers.reversed.has_met(broker.id, broker.incarnation_id));
    let probes: FuturesUnordered<_> = brokers.iter().map(|broker| is_dead(peers, broker)).collect();
    peers.trusts_refused_connections && have_connected && probes.all(ready).await
}

async fn is_dead(peers: &Peers, broker: &BrokerRegistration) -> bool {
    match &peers.addresses_of(broker.id)[..] {
        [] => is_broker_dead(peers, broker).await,
        addresses => is_controller_dead(addresses).await,
    }
}

/// Whether nothing listens any more at the addresses of a controller that closed a connection.
pub(crate) async fn is_controller_dead(addresses: &[VoterAddress]) -> bool {
    !addresses.is_empty() && !join_all(addresses.iter().map(is_closed)).await.contains(&false)
}

async fn is_closed(address: &VoterAddress) -> bool {
    for _ in 0..PROBES_MAX {
        let mut stream = match PeerStream::connect(&address.host, address.port, CONNECT_TIMEOUT).await {
            Ok(stream) => stream,
            Err(error) => return error.kind() == io::ErrorKind::ConnectionRefused,
        };
        // The peer gets no request, so it sends nothing. If `receive` returns, the connection has closed.
        if timeout(STAYS_OPEN_TIME, stream.receive(0)).await.is_err() {
            return false;
        }
        sleep(PROBE_DELAY).await;
    }
    false
}

/// Each listener is tried once, at the address that the broker registered.
async fn is_broker_dead(peers: &Peers, broker: &BrokerRegistration) -> bool {
    sleep(SETTLE_TIME).await;
    if peers.reversed.has(broker.id).await {
        return false;
    }
    let mut is_refused = false;
    for listener in &broker.end_points {
        match PeerStream::connect(&listener.host, listener.port, CONNECT_TIMEOUT).await {
            Ok(_) => return false,
            Err(error) => is_refused |= error.kind() == io::ErrorKind::ConnectionRefused,
        }
    }
    // The broker may have reconnected meanwhile.
    is_refused && !peers.reversed.has(broker.id).await
}
