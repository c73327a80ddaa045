//! The controller's listener: accepts connections of other nodes and has their requests answered. Kafka's clients use the same port: their connections go
//! to the process's server.

use std::{collections::VecDeque, future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_net::{
    PeerStream,
    listener::{Incoming, Listener, ListenerError, SocketOptions, is_out_of_descriptors},
    peer::Arrival,
};
use milena_storage::env::Clock;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    Peers,
    access::{Caller, HANDSHAKE_BYTES_MAX},
    greeting::{ANY_NODE, HandshakeRejection, Hello, Standing, VERSION, Welcome},
    link::{Link, MESSAGE_BYTES_MAX},
    message::{Request, Response},
};
use crate::{access::Access, config::ControllerConfig, past::history::CONTRADICTED};

/// Connections that may wait for `accept`. All brokers may connect at once, and a voter that finds no room waits a second.
const BACKLOG: i32 = 1024;
/// After `accept` failed: an immediate retry would only spin until a descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// A caller that does not introduce itself is let go.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that was started again may have to wait until no other process is found with its disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum connections of a socket that have not introduced themselves. A new one displaces the oldest.
const HANDSHAKES_MAX: usize = 256;
/// Time between two reports that a request is still arriving.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What answers requests.
pub(crate) trait RequestHandler: Send + Sync + 'static {
    /// What this node knows of a quorum.
    fn standing(&self) -> Standing;
    /// Whether this node leads, and a majority confirms that now.
    fn confirms_leadership(&self) -> impl Future<Output = bool> + Send;
    /// Answers one request, which cannot have been sent before `sent_after`.
    fn handle(&self, request: Request, sent_after: Instant) -> impl Future<Output = Response> + Send;
}

/// A socket, and who gets in there.
pub(crate) type BoundListener = (Listener, Access);

/// Binds the controller's listeners. A lone node may go on without its port, and is then told why it is closed.
pub(crate) fn listen(config: &ControllerConfig) -> Result<(Vec<BoundListener>, Option<ListenerError>), ListenerError> {
    let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: BACKLOG };
    let (mut listeners, mut closed) = (Vec::new(), None);
    for address in &config.listeners {
        let hosts: Vec<&str> = address.hosts.iter().map(String::as_str).collect();
        match Listener::bind_for(address.purpose, &hosts, address.port, options) {
            Ok(bound) => listeners.extend(bound.into_iter().map(|socket| (socket, address.access.clone()))),
            Err(error) if config.is_listener_optional && config.is_alone() => closed = Some(error),
            Err(error) => return Err(error),
        }
    }
    Ok((listeners, closed))
}

/// Accepts and answers until it is dropped.
pub(crate) async fn serve(
    listeners: Vec<BoundListener>,
    clock: Arc<dyn Clock>,
    peers: Arc<Peers>,
    handler: Arc<impl RequestHandler>,
) {
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        acceptors.spawn(accept(listener, Arc::clone(&clock), Arc::clone(&peers), Arc::clone(&handler)));
    }
    while acceptors.join_next().await.is_some() {}
    // Without a listener there is nothing to wait for.
    std::future::pending::<()>().await;
}

async fn accept(
    (listener, access): BoundListener,
    clock: Arc<dyn Clock>,
    peers: Arc<Peers>,
    handler: Arc<impl RequestHandler>,
) {
    let mut connections = JoinSet::new();
    let mut handshakes = VecDeque::<oneshot::Sender<()>>::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(incoming) => {
                    handshakes.retain(|handshake| !handshake.is_closed());
                    handshakes.truncate(HANDSHAKES_MAX - 1);
                    let (handshake, displaced) = oneshot::channel();
                    handshakes.push_front(handshake);
                    let (clock, peers) = (Arc::clone(&clock), Arc::clone(&peers));
                    connections.spawn(handle_connection(incoming, displaced, access.clone(), clock, peers, Arc::clone(&handler)));
                }
                Err(error) => {
                    if is_out_of_descriptors(&error) {
                        tracing::error!("The controller cannot accept a connection: {error}. Raise ulimit -n");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn handle_connection(
    incoming: Incoming,
    displaced: oneshot::Receiver<()>,
    access: Access,
    clock: Arc<dyn Clock>,
    peers: Arc<Peers>,
    handler: Arc<impl RequestHandler>,
) {
    let host = incoming.peer.ip();
    let introduced = async {
        let Some((mut stream, caller)) = access.receive(incoming, &peers, &*clock).await? else { return Ok(None) };
        let Some(first) = stream.receive(HANDSHAKE_BYTES_MAX).await? else { return Ok(None) };
        let hello = Hello::decode(first).ok_or(io::ErrorKind::InvalidData)?;
        Ok::<_, io::Error>(Some((stream, caller, hello)))
    };
    let served = async {
        let node = tokio::select! {
            biased;
            node = timeout(HELLO_TIMEOUT, introduced) => node??,
            _ = displaced => None,
        };
        let Some((stream, caller, hello)) = node else { return Ok(()) };
        serve_peer(stream, &caller, hello, &peers, &*handler).await
    };
    let Err(error) = served.await else { return };
    if error.kind() == io::ErrorKind::PermissionDenied && peers.log_limiter.should_log(ANY_NODE, "", Instant::now()) {
        tracing::warn!(
            "The controller refused a connection from /{host}: {:.300}",
            error.to_string().escape_debug().to_string()
        );
    } else {
        tracing::debug!("A connection to the controller ended: {error}");
    }
}

async fn serve_peer(
    mut stream: PeerStream,
    caller: &Caller<'_>,
    hello: Hello,
    peers: &Peers,
    handler: &impl RequestHandler,
) -> io::Result<()> {
    if let Some(reason) = caller.refusal(peers) {
        // This node probes the addresses in its configuration, and would take a refusal for another controller.
        if hello.from == peers.me {
            return Ok(());
        }
        stream.send(&Welcome::encode(&Err(HandshakeRejection::new(reason.clone())))).await?;
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    let welcome = match accept_caller(peers, &hello, handler).await {
        Ok(()) => Ok(Welcome {
            cluster_id: peers.cluster_id(),
            node: peers.me,
            member: peers.member.get().copied(),
            founder: peers.founder(),
            standing: handler.standing(),
            start: peers.starts.report().await,
            profile: peers.profile.clone(),
        }),
        Err(refusal) => Err(refusal),
    };
    stream.send(&Welcome::encode(&welcome)).await?;
    if welcome.is_err() {
        return Ok(());
    }
    let _connected = peers.connected(&hello);
    match serve_requests(stream, caller, peers, &hello, handler).await {
        Ok(Some(stream)) => {
            peers.reversed.add(Link::reversed(stream, &hello, peers));
            Ok(())
        }
        ended => {
            peers.disconnects.report(hello.from.id);
            ended.map(drop)
        }
    }
}

async fn accept_caller(peers: &Peers, hello: &Hello, handler: &impl RequestHandler) -> Result<(), HandshakeRejection> {
    let mut reason = hello_rejection(peers, hello).or_else(|| peers.duplicate_broker(hello));
    if reason.is_none() && is_second_copy(peers, hello).await {
        reason = Some(format!(
            "node {} is already running elsewhere, and this process has a copy of its disk. Only one of the two may \
             run",
            hello.from.id
        ));
    }
    let differs = || peers.history.differs(hello.log_end.as_ref());
    // The second look counts: this node may have caught up and won an election in between.
    let is_contradicted = reason.is_none() && differs() && handler.confirms_leadership().await && differs();
    if let Some(reason) = reason.or_else(|| is_contradicted.then(|| CONTRADICTED.to_owned())) {
        if peers.log_limiter.should_log(hello.from.id, &reason, Instant::now()) {
            tracing::warn!("Refused a connection from node {}: {reason}", hello.from.id);
        }
        return Err(HandshakeRejection { is_contradicted, ..HandshakeRejection::new(reason) });
    }
    let heard = peers.starts.heard(hello.from, hello.start).await;
    // A node that does not know its founder yet may be of a quorum that the caller has left. The caller must not stop for it.
    let may_judge = peers.founder().is_some() || hello.founder.is_none();
    heard.map_err(|older| HandshakeRejection {
        newest: may_judge.then_some(older.newest),
        ..HandshakeRejection::new(older.to_string())
    })?;
    peers.profiles.note(hello.from.id, &hello.profile);
    Ok(())
}

/// Whether another process answers with the caller's disk at the node's address. A copy that somebody starts for a look must not displace the node.
async fn is_second_copy(peers: &Peers, hello: &Hello) -> bool {
    if !peers.starts.is_newer(hello.from, hello.start) {
        return false;
    }
    let found = timeout(PROBE_TIMEOUT, Link::start_of(peers, hello.from)).await;
    found.ok().flatten().is_some_and(|start| Some(start) != hello.start)
}

/// Answers until the connection ends, or returns it when the caller wants to answer on it.
async fn serve_requests(
    mut stream: PeerStream,
    caller: &Caller<'_>,
    peers: &Peers,
    hello: &Hello,
    handler: &impl RequestHandler,
) -> io::Result<Option<PeerStream>> {
    let (peer, mut responded_at) = (hello.as_welcome(), Instant::now());
    while let Some(message) = next_message(&mut stream, peers, &peer).await? {
        if !peers.may_talk_to(&peer) || caller.refusal(peers).is_some() {
            // An older copy or release, or its ACL was removed. It hears why when it connects again.
            return Ok(None);
        }
        *peers.last_called.lock() = Instant::now();
        let request = Request::decode(message);
        let is_change = matches!(request, Some(Request::Submit { .. } | Request::Join { .. }));
        if is_change && peers.history.differs(hello.log_end.as_ref()) {
            // This node is behind, or it was restored and did not lead at the greeting. The next greeting tells which.
            return Ok(None);
        }
        if is_change && peers.duplicate_broker(hello).is_some() {
            // Another process has registered since the greeting. A late registration of this one would displace it.
            return Ok(None);
        }
        let Some(response) = handle_message(request, &mut responded_at, handler).await else { return Ok(Some(stream)) };
        stream.send(&response.encode()).await?;
    }
    Ok(None)
}

/// The next message of `caller`, which hears of the progress of a slow one; `None` when it has closed the connection.
pub(super) async fn next_message(
    stream: &mut PeerStream,
    peers: &Peers,
    caller: &Welcome,
) -> io::Result<Option<Bytes>> {
    loop {
        if let Arrival::Whole(message) = stream.receive_or_part(MESSAGE_BYTES_MAX, REPORT_INTERVAL).await? {
            return Ok(message);
        }
        *peers.last_part.lock() = Some(Instant::now());
        if caller.profile.reads_progress {
            stream.send(&[]).await?;
        }
    }
}

/// The answer to a message, which may be unknown; `None` if the sender wants to turn the connection round.
///
/// A node awaits each answer, so it has sent this message after `responded_at`, the time of the connection's last answer.
pub(super) async fn handle_message(
    request: Option<Request>,
    responded_at: &mut Instant,
    handler: &impl RequestHandler,
) -> Option<Response> {
    let response = match request {
        Some(Request::Reverse) => None,
        Some(request) => Some(handler.handle(request, *responded_at).await),
        // A closed connection would look like the end of this process.
        None => Some(Response::Refused("that controller's Milena release does not support this request".to_owned())),
    };
    *responded_at = Instant::now();
    response
}

/// Why the caller is not talked to.
fn hello_rejection(peers: &Peers, hello: &Hello) -> Option<String> {
    let (caller, me) = (hello.from.id, peers.me.id);
    if hello.version != VERSION {
        return Some(format!(
            "node {caller} uses version {} of the controller protocol, but node {me} uses version {VERSION}. Run the \
             same release on both",
            hello.version
        ));
    }
    if hello.to == ANY_NODE && hello.from == peers.me {
        // This node itself, which probes the addresses in its configuration.
        return None;
    }
    if hello.to != me && hello.to != ANY_NODE {
        return Some(format!(
            "node {caller} expects node {} at this address, but this is node {me}. Compare controller.quorum.voters \
             with the node.id of each node",
            hello.to
        ));
    }
    if caller == me {
        return Some(format!("two nodes have node.id {me}. Give one of them a different node.id"));
    }
    peers.incompatibility(&hello.as_welcome())
}

#[cfg(test)]
mod tests {
    use milena_metadata::{
        MetadataImage, Record,
        image::MILENA_VERSION,
        record::{ClusterRecord, FeatureLevelRecord},
    };
    use uuid::Uuid;

    use super::*;
    use crate::changes::Published;
    use crate::config::ControllerConfig;
    use crate::node::NodeId;

    fn published() -> Arc<Published> {
        Arc::new(Published::new(Arc::new(MetadataImage::empty())))
    }

    #[test]
    fn strangers_are_refused_with_the_reason() {
        let mut config = ControllerConfig::new(1, Uuid::from_u128(1), Some("here".to_owned()), "/data");
        let peers = Peers::on_empty_disk(&config, published());
        let node = |id| NodeId { id, directory_id: Uuid::from_u128(9) };
        let hello = |from, to, cluster_id: Option<&str>| Hello {
            cluster_id: cluster_id.map(str::to_owned),
            ..Hello::new(node(from), to)
        };
        assert_eq!(hello_rejection(&peers, &hello(2, 1, Some("here"))), None);
        assert_eq!(hello_rejection(&peers, &hello(2, 1, None)), None, "a new node");
        assert!(hello_rejection(&peers, &hello(2, 1, Some("there"))).unwrap().contains("there"));
        assert!(hello_rejection(&peers, &hello(2, 3, Some("here"))).unwrap().contains("node 3"));
        assert!(hello_rejection(&peers, &hello(1, 1, Some("here"))).unwrap().contains("node.id"));
        assert_eq!(hello_rejection(&peers, &hello(2, ANY_NODE, Some("here"))), None);
        assert!(hello_rejection(&peers, &hello(1, ANY_NODE, None)).unwrap().contains("node.id"), "another disk");
        assert_eq!(hello_rejection(&peers, &Hello { from: peers.me, ..hello(1, ANY_NODE, None) }), None, "itself");
        assert!(hello_rejection(&peers, &Hello { version: 9, ..hello(2, 1, None) }).unwrap().contains("version 9"));

        let cluster = ClusterRecord { cluster_id: "here".into(), founder: Uuid::from_u128(1) };
        let image = MetadataImage::from_records(&[Record::Cluster(cluster)], 1, 1);
        let peers = Peers::on_empty_disk(&config, Arc::new(Published::new(Arc::new(image))));
        let founded_by = |founder| Hello { founder: Some(Uuid::from_u128(founder)), ..hello(2, 1, Some("here")) };
        assert_eq!(hello_rejection(&peers, &founded_by(1)), None);
        assert!(
            hello_rejection(&peers, &founded_by(2)).unwrap().contains("separately"),
            "another cluster with the same id"
        );

        let level = FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level: 1 };
        let image = MetadataImage::from_records(&[Record::FeatureLevel(level)], 1, 1);
        let peers = Peers::on_empty_disk(&config, Arc::new(Published::new(Arc::new(image))));
        assert!(
            hello_rejection(&peers, &hello(2, 1, None))
                .unwrap()
                .contains("node 2 supports only the levels 0 to 0. Upgrade")
        );
        assert_eq!(hello_rejection(&peers, &Hello { profile: peers.profile.clone(), ..hello(2, 1, None) }), None);

        config.cluster_id = None;
        assert_eq!(
            hello_rejection(&Peers::on_empty_disk(&config, published()), &hello(2, 1, Some("there"))),
            None,
            "this node is new"
        );
    }
}
