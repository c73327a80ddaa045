//! Notices at once that the process of a broker has ended.
//!
//! Its connections close, and nobody listens at its address any more. A closed connection alone is only a reason to look: the node may have closed it for
//! reasons of its own. Silence, or a host that cannot be reached, proves nothing; such a broker has the time of its session.
//!
//! A proxy that restarts looks the same. An operator who sets `broker.session.timeout.ms` gets that time and no guess.
//!
//! A node with the controller role is looked for on its controllers' listener. Of a broker without it, clients' listeners are known, which may be out of
//! reach for controllers. Such a broker keeps a connection to each of them (`peers::reversed`): while one is open, it lives.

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
/// A process that ends closes one socket after the other, and its port may be the last: so long a connection must stay open to show life.
const STAYS_OPEN_TIME: Duration = Duration::from_secs(5);
/// Before another look at a node that closed the connection.
const PROBE_DELAY: Duration = Duration::from_millis(20);
/// Something else may accept connections for a dead process, only to close them.
const PROBES_MAX: usize = 50;
/// In this time a broker without the controller role connects again if it lives, and closes its last port if it does not.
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

    /// Tells of the newest one, also while this node does not lead.
    pub(crate) fn newest(&self) -> watch::Receiver<i32> {
        self.newest.subscribe()
    }

    /// The next one, each once; there is one listener. Cancel-safe.
    async fn next(&self) -> i32 {
        loop {
            if let Some(node_id) = self.nodes.lock().pop_first() {
                return node_id;
            }
            self.changed.notified().await;
        }
    }
}

/// Looks after nodes that have departed.
pub(crate) struct DeathDetector {
    peers: Arc<Peers>,
    /// Each ends with the broker and its epoch if it is dead.
    probes: JoinSet<Option<(i32, i64)>>,
}

impl DeathDetector {
    /// Begins with a look at all `brokers` that are controllers, too: the leader before this one may have noticed a death and then died itself.
    pub(crate) fn new(peers: Arc<Peers>, brokers: impl Iterator<Item = i32>) -> Self {
        brokers
            .filter(|id| *id != peers.me.id && !peers.addresses_of(*id).is_empty())
            .for_each(|id| peers.disconnects.report(id));
        Self { peers, probes: JoinSet::new() }
    }

    /// The next broker whose process has ended, with the epoch that it had. `live_registration` tells the registrations of brokers with a session. Cancel-safe.
    pub(crate) async fn next(
        &mut self,
        live_registration: impl Fn(i32) -> Option<Arc<BrokerRegistration>>,
    ) -> (i32, i64) {
        loop {
            tokio::select! {
                node_id = self.peers.disconnects.next() => {
                    // The registration of now: a process that starts meanwhile registers under another epoch.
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
/// One that has never reached this node may live: this node's port may be closed, and the broker's address may be for clients only.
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
        // It is not spoken to, so it says nothing: an answer is the end of the connection.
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
    // It may have come back meanwhile.
    is_refused && !peers.reversed.has(broker.id).await
}
