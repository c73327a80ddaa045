//! The controller's listener. It accepts the connections of other nodes, and passes their requests to a
//! [`RequestHandler`]. Kafka's clients use the same port: their connections go to the process's server.

use std::{collections::VecDeque, future::Future, io, sync::Arc, time::Duration};

use bytes::Bytes;
use milena_net::{
    PeerStream,
    listener::{Incoming, Listener, ListenerError, SocketOptions, is_out_of_descriptors},
    peer::Arrival,
};
use milena_protocol::node_status;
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

/// The listen backlog. All brokers may connect at once, and a voter that finds the backlog full waits a second.
const BACKLOG: i32 = 1024;
/// Delay after a failed `accept`. An immediate retry would only spin until a descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// A connection is closed if no greeting arrives within this time.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the check whether another process runs with the disk of a restarted node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum connections per socket that have not sent a greeting yet. A new one displaces the oldest.
const HANDSHAKES_MAX: usize = 256;
/// Time between two reports that a request is still arriving.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Handles the requests of other nodes.
pub(crate) trait RequestHandler: Send + Sync + 'static {
    /// Whether this node is starting, is new, or belongs to a quorum.
    fn standing(&self) -> Standing;
    /// Whether this node leads, and a majority confirms that now.
    fn confirms_leadership(&self) -> impl Future<Output = bool> + Send;
    /// Handles one request, which cannot have been sent before `sent_after`.
    fn handle(&self, request: Request, sent_after: Instant) -> impl Future<Output = Response> + Send;
}

/// A bound socket with its security settings.
pub(crate) type BoundListener = (Listener, Access);

/// Binds the controller's listeners. A single node may continue without its port, and then gets the error as the second
/// value.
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

/// Serves connections until the future is dropped.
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
    if hello.version == node_status::GREETING_VERSION {
        return stream.send(&peers.status.get().encode()).await;
    }
    let welcome = match accept_caller(peers, &hello, handler).await {
        Ok(()) => Ok(Welcome {
            cluster_id: peers.cluster_id(),
            node: peers.me,
            member: peers.member.get().copied(),
            founder: peers.founder(),
            standing: handler.standing(),
            start: peers.starts.report().await,
            profile: peers.current_profile(),
            last_entry: peers.history.last_entry(),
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
    if reason.is_none() {
        let id = hello.from.id;
        match compare_with_running(peers, hello).await {
            Running::Caller => {}
            // No warning: the caller has ended, or its next greeting reports the later start.
            Running::LaterStart => {
                return Err(HandshakeRejection::new(format!("a later start of node {id} responds at its address")));
            }
            Running::OtherCopy => {
                reason = Some(format!(
                    "node {id} is already running elsewhere, and this process has a copy of its disk. Only one of the \
                     two may run"
                ));
            }
        }
    }
    let differs = || peers.history.differs(hello.log_end.as_ref());
    // Compare again: this node may have caught up and won an election in between.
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

/// The process that responds at a caller's address with the caller's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Running {
    /// The caller itself, or no process.
    Caller,
    /// It has started after the greeting was sent, or the caller has learned since then that its disk was emptied.
    LaterStart,
    /// It has not started after the caller, so the two run on copies of one disk.
    OtherCopy,
}

/// Checks a caller that reports a new start. A copy that an operator starts for inspection must not displace the node.
async fn compare_with_running(peers: &Peers, hello: &Hello) -> Running {
    if !peers.starts.is_newer(hello.from, hello.start) {
        return Running::Caller;
    }
    let found = timeout(PROBE_TIMEOUT, Link::start_of(peers, hello.from)).await;
    match found.ok().flatten().zip(hello.start) {
        Some((found, caller)) if (found.life, found.number) > (caller.life, caller.number) => Running::LaterStart,
        Some((found, caller)) if found != caller => Running::OtherCopy,
        _ => Running::Caller,
    }
}

/// Serves requests until the connection ends. Returns the connection if the caller reverses it.
async fn serve_requests(
    mut stream: PeerStream,
    caller: &Caller<'_>,
    peers: &Peers,
    hello: &Hello,
    handler: &impl RequestHandler,
) -> io::Result<Option<PeerStream>> {
    let (peer, mut responded_at) = (hello.as_welcome(), Instant::now());
    while let Some(message) = next_message(&mut stream, peers).await? {
        if !peers.may_talk_to(&peer) || caller.refusal(peers).is_some() {
            // The caller is an older copy or release, or its ACL was removed. It gets the reason when it reconnects.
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

/// Receives the next message, and reports progress while a slow one arrives. `None` when the caller has closed the
/// connection.
pub(super) async fn next_message(stream: &mut PeerStream, peers: &Peers) -> io::Result<Option<Bytes>> {
    loop {
        if let Arrival::Whole(message) = stream.receive_or_part(MESSAGE_BYTES_MAX, REPORT_INTERVAL).await? {
            return Ok(message);
        }
        *peers.last_part.lock() = Some(Instant::now());
        stream.send(&[]).await?;
    }
}

/// The response to a request; `request` is `None` if it cannot be decoded. Returns `None` if the sender reverses the
/// connection.
///
/// A node awaits each response, so it has sent this request after `responded_at`, the time of the connection's last
/// response.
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

/// Why this node rejects the caller's greeting.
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
    use milena_metadata::{MetadataImage, Record, record::ClusterRecord};
    use uuid::Uuid;

    use super::*;
    use crate::changes::Published;
    use crate::config::{ControllerConfig, VoterAddress};
    use crate::node::NodeId;
    use crate::past::older_copy::Start;

    fn published() -> Arc<Published> {
        Arc::new(Published::new(Arc::new(MetadataImage::empty())))
    }

    /// Compares a caller that has reported start 5 with the process that responds at its address.
    async fn compare_with(responding: Start) -> Running {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 1 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let mut config = ControllerConfig::new(1, Uuid::from_u128(1), None, "/data");
        config.voters =
            vec![VoterAddress { node_id: 2, host: "127.0.0.1".to_owned(), port: listener.address().port() }];
        let peers = Peers::on_empty_disk(&config, published());
        peers.starts.begin(false);

        let caller = NodeId { id: 2, directory_id: Uuid::from_u128(9) };
        let hello = Hello { start: Some(start(0, 5, 1)), ..Hello::new(caller, 1) };
        let welcome = Welcome::encode(&Ok(Welcome { start: Some(responding), ..hello.as_welcome() }));
        tokio::spawn(async move {
            let mut stream = PeerStream::from(listener.accept().await.unwrap());
            stream.receive(HANDSHAKE_BYTES_MAX).await.unwrap();
            stream.send(&welcome).await.unwrap();
        });
        Box::pin(compare_with_running(&peers, &hello)).await
    }

    fn start(life: u32, number: u64, id: u128) -> Start {
        Start { life, number, id: Uuid::from_u128(id) }
    }

    /// A node restarted, or learned that its disk was emptied, between its greeting and the check. The controller then
    /// logged that the node was already running elsewhere.
    #[tokio::test]
    async fn a_later_start_of_the_caller_is_not_another_copy() {
        assert_eq!(compare_with(start(0, 5, 1)).await, Running::Caller);
        assert_eq!(compare_with(start(0, 6, 2)).await, Running::LaterStart);
        assert_eq!(compare_with(start(1, 1, 2)).await, Running::LaterStart);
        assert_eq!(compare_with(start(0, 4, 2)).await, Running::OtherCopy);
        assert_eq!(compare_with(start(0, 5, 2)).await, Running::OtherCopy);
    }

    #[test]
    fn strangers_are_refused_with_the_reason() {
        let mut config = ControllerConfig::new(1, Uuid::from_u128(1), Some("here".to_owned()), "/data");
        let peers = Peers::on_empty_disk(&config, published());
        let profile = peers.profile.clone();
        let node = |id| NodeId { id, directory_id: Uuid::from_u128(9) };
        let hello = |from, to, cluster_id: Option<&str>| Hello {
            cluster_id: cluster_id.map(str::to_owned),
            profile: profile.clone(),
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

        config.cluster_id = None;
        assert_eq!(
            hello_rejection(&Peers::on_empty_disk(&config, published()), &hello(2, 1, Some("there"))),
            None,
            "this node is new"
        );
    }
}
