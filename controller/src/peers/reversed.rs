//! Reversed connections, on which the connecting node serves requests. A broker without the controller role has no
//! listener for controllers, and the leader may be unable to reach a controller's port. As in Kafka, a node needs only
//! outgoing connections to get the metadata.
//!
//! Every node keeps one unused connection to every controller, so that whichever leads can send the metadata log at
//! once. When a controller begins to use one, the node opens the next. It closes none: a new one may be impossible, for
//! example while the name server is down.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use milena_net::PeerStream;
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, timeout},
};
use uuid::Uuid;

use super::{
    Peers,
    answering::{RequestHandler, handle_message, next_message},
    by_node::{Signals, Sweep},
    greeting::Welcome,
    link::{Link, LinkMonitor},
    message::Request,
};
use crate::node::NodeId;

/// Delay before reconnecting to an unreachable controller.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Another connection is opened if one stays unused for this time. A controller whose machine has restarted does not
/// know the old one.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum unused connections of one node. A new one displaces the oldest.
const UNUSED_PER_NODE: usize = 4;

/// Connections of other nodes that wait for a request.
#[derive(Debug, Default)]
pub(crate) struct Reversed {
    unused: Mutex<BTreeMap<NodeId, Vec<Link>>>,
    /// All connections by node id, also those that were taken. The newest is last.
    monitors: Mutex<BTreeMap<i32, Vec<LinkMonitor>>>,
    /// The incarnation of each broker that has connected last.
    incarnations: Mutex<BTreeMap<i32, Option<Uuid>>>,
    added: Signals,
    sweep: Sweep,
}

impl Reversed {
    /// Keeps a connection until it is needed or closed.
    pub(super) fn add(&self, link: Link) {
        if self.sweep.is_due(Instant::now()) {
            self.remove_closed();
        }
        let node = link.welcome.node;
        self.monitors.lock().entry(node.id).or_default().push(link.monitor());
        self.incarnations.lock().insert(node.id, link.incarnation_id);

        let mut unused = self.unused.lock();
        let links = unused.entry(node).or_default();
        links.retain_mut(Link::is_idle);
        if links.len() == UNUSED_PER_NODE {
            links.remove(0);
        }
        links.push(link);
        drop(unused);
        self.added.of(node.id).notify_waiters();
    }

    fn remove_closed(&self) {
        self.unused.lock().retain(|_, links| {
            links.retain_mut(Link::is_idle);
            !links.is_empty()
        });
        self.monitors.lock().retain(|_, monitors| {
            monitors.retain(LinkMonitor::has_link);
            !monitors.is_empty()
        });
    }

    /// Waits for a connection to `node`. Cancel-safe.
    pub(super) async fn take(&self, peers: &Peers, node: NodeId) -> Link {
        loop {
            // Subscribe before the check, so that no change is missed.
            let added = self.added.of(node.id).notified();
            if let Some(link) = self.newest(peers, node) {
                return link;
            }
            added.await;
        }
    }

    /// Whether a connection of the node is open, used or not. A node has no unused one while it opens the next. Cancel-safe.
    pub(crate) async fn has(&self, node_id: i32) -> bool {
        let monitors = self.monitors.lock().get(&node_id).cloned().unwrap_or_default();
        for monitor in monitors.into_iter().rev() {
            if monitor.is_open().await {
                return true;
            }
        }
        false
    }

    /// Whether this broker incarnation has ever connected to this node.
    pub(super) fn has_met(&self, node_id: i32, incarnation_id: Uuid) -> bool {
        self.incarnations.lock().get(&node_id) == Some(&Some(incarnation_id))
    }

    /// Whether an unused connection of this broker incarnation is open.
    pub(super) fn has_incarnation(&self, id: Uuid) -> bool {
        let mut unused = self.unused.lock();
        unused.values_mut().flatten().any(|link| link.incarnation_id == Some(id) && link.is_idle())
    }

    /// The newest connection to `node`. An id without a directory stands for any disk.
    pub(super) fn newest(&self, peers: &Peers, node: NodeId) -> Option<Link> {
        let mut unused = self.unused.lock();
        let last = if node.directory_id.is_nil() { NodeId { directory_id: Uuid::max(), ..node } } else { node };
        unused.range_mut(node..=last).find_map(|(_, links)| {
            links.retain_mut(|link| link.is_usable(peers));
            links.pop()
        })
    }
}

/// Serves the controllers' requests on connections that this node opens. Runs until it is dropped.
pub(crate) async fn serve(peers: Arc<Peers>, handler: Arc<impl RequestHandler>) {
    let mut serving = JoinSet::new();
    let mut served = BTreeSet::new();
    loop {
        // Subscribe before the check, so that no change is missed.
        let changed = peers.addresses.changed();
        for id in peers.others().filter(|id| served.insert(*id)) {
            serving.spawn(serve_one(Arc::clone(&peers), id, Arc::clone(&handler)));
        }
        changed.await;
    }
}

async fn serve_one(peers: Arc<Peers>, id: i32, handler: Arc<impl RequestHandler>) {
    let mut open = JoinSet::new();
    loop {
        while open.try_join_next().is_some() {}
        let mut is_refused = true;
        if let Ok(link) = Link::open(&peers, NodeId { id, directory_id: Uuid::nil() }).await
            && let Ok((stream, controller)) = link.reverse().await
        {
            let (on_use, used) = oneshot::channel();
            open.spawn(serve_connection(stream, controller, on_use, Arc::clone(&peers), Arc::clone(&handler)));
            is_refused = matches!(timeout(RENEW_INTERVAL, used).await, Ok(Err(_)));
        }
        if is_refused {
            // Other tasks log which controller this node waits for.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Serves requests until the controller closes the connection, or the operating system finds that its machine is gone.
async fn serve_connection(
    mut stream: PeerStream,
    controller: Welcome,
    on_use: oneshot::Sender<()>,
    peers: Arc<Peers>,
    handler: Arc<impl RequestHandler>,
) {
    let (mut on_use, mut responded_at) = (Some(on_use), Instant::now());
    let served = async {
        while let Some(message) = next_message(&mut stream, &peers).await?
            && peers.may_talk_to(&controller)
        {
            // The next connection may be open already.
            let _ = on_use.take().map(|on_use| on_use.send(()));
            let Some(response) = handle_message(Request::decode(message), &mut responded_at, &*handler).await else {
                break;
            };
            stream.send(&response.encode()).await?;
        }
        io::Result::Ok(())
    };
    // A broken connection ends like a closed one.
    let _ = served.await;
    if on_use.is_none() {
        peers.disconnects.report(controller.node.id);
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::{
        MetadataImage, Record,
        record::{BrokerEndpoint, RegisterBrokerRecord},
    };
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{
        changes::Published,
        config::ControllerConfig,
        peers::{deaths::are_dead, greeting::Hello},
    };

    const ENOUGH: Duration = Duration::from_mins(1);
    const INCARNATION: Uuid = Uuid::from_u128(44);

    /// A controller that has taken the only connection of broker 4, and the broker's end of it.
    async fn taken() -> (Arc<Peers>, Link, TcpStream) {
        let config = ControllerConfig::new(1, Uuid::from_u128(1), None, "/data");
        let image = MetadataImage::from_records(&[], 1, 1);
        let peers = Peers::on_empty_disk(&config, Arc::new(Published::new(Arc::new(image))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = PeerStream::connect("127.0.0.1", listener.local_addr().unwrap().port(), ENOUGH).await.unwrap();
        let broker = NodeId { id: 4, directory_id: Uuid::from_u128(4) };
        let hello = Hello { incarnation_id: Some(INCARNATION), ..Hello::new(broker, 1) };
        peers.reversed.add(Link::reversed(stream, &hello, &peers));
        let link = peers.reversed.unused.lock().remove(&broker).unwrap().remove(0);
        (peers, link, listener.accept().await.unwrap().0)
    }

    /// A living broker was fenced when the controller looked for it before its next connection had arrived.
    #[tokio::test]
    async fn a_taken_connection_counts_until_the_broker_closes_it() {
        let (peers, _link, broker) = taken().await;
        assert!(peers.reversed.has(4).await);
        assert!(!peers.reversed.has(5).await);

        drop(broker);
        let closed = async {
            while peers.reversed.has(4).await {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(ENOUGH, closed).await.unwrap();
    }

    /// The silence of dead brokers was taken for a closed port, and the lead went from one controller to the next.
    #[tokio::test]
    async fn only_a_broker_that_has_been_here_is_known_to_be_dead() {
        let (peers, link, broker) = taken().await;
        let port = milena_test_nodes::free_port();
        let registered = |incarnation_id| {
            let record = RegisterBrokerRecord {
                broker_id: 4,
                is_migrating_zk_broker: false,
                incarnation_id,
                broker_epoch: 1,
                end_points: vec![BrokerEndpoint {
                    name: "A".into(),
                    host: "127.0.0.1".into(),
                    port,
                    security_protocol: 0,
                }],
                features: Vec::new(),
                rack: None,
                fenced: false,
                in_controlled_shutdown: false,
                log_dirs: Vec::new(),
                cordoned_log_dirs: None,
            };
            let image = MetadataImage::from_records(&[Record::RegisterBroker(record)], 1, 1);
            image.brokers.alive().cloned().collect::<Vec<_>>()
        };
        assert!(!are_dead(&peers, &registered(INCARNATION)).await);

        drop((link, broker));
        assert!(are_dead(&peers, &registered(INCARNATION)).await);
        assert!(!are_dead(&peers, &registered(Uuid::nil())).await);
    }

    #[tokio::test]
    async fn a_call_that_is_under_way_does_not_hide_the_end_of_the_broker() {
        let (peers, mut link, broker) = taken().await;
        let (request, ends) = (Request::DescribeQuorum, async move { drop(broker) });
        let (response, is_open, ()) = tokio::join!(biased; link.call(&request, ENOUGH), peers.reversed.has(4), ends);
        assert!(response.is_err() && !is_open);
    }
}
