//! Raft's connections, which outlast the calls that use them.
//!
//! Raft's timeout for a heartbeat or a vote may be shorter than a handshake, and Raft creates new clients for each
//! election. If each of these cost a handshake, distant or busy nodes would never keep a leader. So a connection
//! attempt or a call continues after Raft has cancelled it, and its connection serves the next call. These tasks end by
//! their timeouts, or with the controller.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{
    Peers,
    by_node::{Signals, Sweep},
    link::{Link, LinkError},
    message::{Request, Response},
};
use crate::node::NodeId;

/// The minimum timeout of a call, and how long a call continues after Raft has cancelled it.
const CALL_TIME_MIN: Duration = Duration::from_secs(5);
/// Maximum unused connections to one node.
const SPARE_MAX: usize = 16;

/// The unused connections to all nodes.
#[derive(Debug, Default)]
pub(crate) struct RaftConnections {
    /// The nodes whose last call has failed.
    failing: Mutex<BTreeSet<NodeId>>,
    nodes: Mutex<BTreeMap<NodeId, Spare>>,
    changed: Signals,
    sweep: Sweep,
}

#[derive(Debug, Default)]
struct Spare {
    links: Vec<Link>,
    /// One handshake at a time: more of them would slow a busy node further.
    is_opening: bool,
}

impl RaftConnections {
    /// Notes whether a call has reached the node.
    pub(crate) fn note(&self, node: NodeId, is_reached: bool) {
        let mut failing = self.failing.lock();
        _ = if is_reached { failing.remove(&node) } else { failing.insert(node) };
    }

    /// Whether the last call to the node has failed.
    pub(crate) fn is_failing(&self, node: NodeId) -> bool {
        self.failing.lock().contains(&node)
    }
}

/// An unused connection to `node`, or the next one that becomes ready. Cancel-safe.
pub(crate) async fn open(peers: &Arc<Peers>, node: NodeId, time: Duration) -> Result<Link, LinkError> {
    timeout(time, next_ready(peers, node)).await.unwrap_or_else(|_| Err(LinkError::NotSent("timed out".into())))
}

/// As [`Link::call`], but returns the connection with the response. Cancel-safe.
pub(crate) async fn call(
    peers: &Arc<Peers>,
    node: NodeId,
    mut link: Link,
    request: Request,
    silence: Duration,
) -> Result<(Link, Response), LinkError> {
    let (peers, (mut caller, called)) = (Arc::clone(peers), oneshot::channel());
    tokio::spawn(async move {
        let response = tokio::select! {
            biased;
            response = link.call(&request, silence.max(CALL_TIME_MIN)) => response,
            // A cancelled large message would take bandwidth from its replacement.
            () = async { caller.closed().await; sleep(CALL_TIME_MIN).await } => return,
        };
        if let Err(Ok((link, _too_late))) = caller.send(response.map(|response| (link, response))) {
            keep(&peers, node, link);
        }
    });
    // Only small messages have a timeout below `CALL_TIME_MIN`.
    let result = if silence < CALL_TIME_MIN { timeout(silence, called).await.ok() } else { Some(called.await) };
    let result = result.and_then(Result::ok);
    result.unwrap_or_else(|| Err(LinkError::Broken(io::ErrorKind::TimedOut.into())))
}

/// Keeps a connection for reuse. It must have no request in flight.
pub(crate) fn keep(peers: &Peers, node: NodeId, link: Link) {
    let mut nodes = peers.raft_connections.nodes.lock();
    if peers.raft_connections.sweep.is_due(Instant::now()) {
        nodes.retain(|_, spare| {
            spare.links.retain_mut(Link::is_idle);
            spare.is_opening || !spare.links.is_empty()
        });
    }
    let links = &mut nodes.entry(node).or_default().links;
    links.truncate(SPARE_MAX - 1);
    links.push(link);
    peers.raft_connections.changed.of(node.id).notify_waiters();
}

async fn next_ready(peers: &Arc<Peers>, node: NodeId) -> Result<Link, LinkError> {
    // Receives the error of the connection attempt that this call has started. It is kept across wake-ups for other
    // connections.
    let mut failure = None;
    loop {
        // Subscribe before the check, so that no change is missed.
        let changed = peers.raft_connections.changed.of(node.id).notified();
        let is_opening = {
            let mut nodes = peers.raft_connections.nodes.lock();
            let spare = nodes.entry(node).or_default();
            spare.links.retain_mut(|link| link.is_usable(peers));
            if let Some(link) = spare.links.pop() {
                return Ok(link);
            }
            std::mem::replace(&mut spare.is_opening, true)
        };
        if !is_opening {
            let (caller, receiver) = oneshot::channel();
            failure = Some(receiver);
            tokio::spawn(open_spare(Arc::clone(peers), node, caller));
        }

        changed.await;
        if let Some(error) = failure.as_mut().and_then(|failure| failure.try_recv().ok()) {
            return Err(error);
        }
    }
}

async fn open_spare(peers: Arc<Peers>, node: NodeId, caller: oneshot::Sender<LinkError>) {
    match Link::reach(&peers, node).await {
        Ok(link) => keep(&peers, node, link),
        // The caller may have given up.
        Err(error) => drop(caller.send(error)),
    }
    peers.raft_connections.nodes.lock().entry(node).or_default().is_opening = false;
    peers.raft_connections.changed.of(node.id).notify_waiters();
}
