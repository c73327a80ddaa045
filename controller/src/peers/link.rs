//! One connection to another node: a handshake, then one request at a time.

use std::{
    io,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use milena_net::PeerStream;
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    Peers,
    greeting::{ANY_NODE, HandshakeRejection, Hello, Welcome},
    message::{Request, Response, Role},
    profile::Profile,
};
use crate::{
    config::VoterAddress,
    node::NodeId,
    past::{history::LogEnd, older_copy::Start},
    statistics::Statistics,
};

/// Maximum size of a message. A whole metadata snapshot is sent as one message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 30;
/// Timeout for the response to a greeting. The peer may have to sync twice, and to check for a second copy of the
/// caller.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first route to a node is tried before the second one starts.
const HEAD_START: Duration = Duration::from_secs(1);

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// The request was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The other node may have processed the request.
    #[error("the connection failed: {0}")]
    Broken(io::Error),
}

/// A connection after a successful handshake.
#[derive(Debug)]
pub(crate) struct Link {
    /// Locked during a call. Only a [`LinkMonitor`] shares it.
    stream: Arc<Mutex<PeerStream>>,
    statistics: Arc<Statistics>,
    /// The peer's description of itself.
    pub(crate) welcome: Welcome,
    /// For a reversed connection: the incarnation id of the broker that opened it.
    pub(super) incarnation_id: Option<Uuid>,
    /// For a reversed connection: the end of that broker's metadata log.
    pub(crate) log_end: Option<LogEnd>,
}

/// Checks that the peer has the directory id of `meant`, unless that id is nil.
pub(crate) fn check_disk(meant: NodeId, welcome: &Welcome) -> Result<(), LinkError> {
    if meant.directory_id.is_nil() || meant.directory_id == welcome.node.directory_id {
        return Ok(());
    }
    Err(LinkError::NotSent(format!(
        "node {} has a different disk (directory.id) than the metadata quorum has recorded for that node id",
        meant.id
    )))
}

impl Link {
    /// Connects to the node `to`, or else takes a reversed connection that the node has opened.
    pub(crate) async fn reach(peers: &Arc<Peers>, to: NodeId) -> Result<Self, LinkError> {
        if peers.addresses_of(to.id).is_empty() {
            let reversed = timeout(peers.connector.setup.timeout, peers.reversed.take(peers, to)).await;
            return reversed.map_err(|_| LinkError::NotSent(format!("node {} is not connected to this node", to.id)));
        }
        or_else(Self::open(peers, to), async { peers.reversed.newest(peers, to) }).await
    }

    /// Connects to the node `to` and checks that it is the one meant: its id, its cluster, and its disk if `to` names one.
    pub(crate) async fn open(peers: &Arc<Peers>, to: NodeId) -> Result<Self, LinkError> {
        let mut addresses = peers.addresses_of(to.id).into_iter();
        let (first, second) = (addresses.next(), addresses.next());
        let at = async |address: Option<VoterAddress>| {
            let address = address.ok_or_else(|| LinkError::NotSent("it has no controller listener".to_owned()))?;
            let link = Self::greet(peers, &address.host, address.port, to.id).await?;
            check_disk(to, &link.welcome)?;
            Ok(link)
        };
        or_else(at(first), async { at(second).await.ok() }).await
    }

    /// Connects to an address, and checks that the peer belongs to this cluster. `to` is the expected id, or
    /// [`ANY_NODE`](super::greeting::ANY_NODE).
    pub(crate) async fn greet(peers: &Arc<Peers>, host: &str, port: u16, to: i32) -> Result<Self, LinkError> {
        let not_sent = |error: String| LinkError::NotSent(error);
        let start = peers.starts.report().await;
        let (stream, response) = Self::send_hello(peers, host, port, &Self::hello(peers, to, start)).await?;
        let response =
            response.ok_or_else(|| not_sent(format!("{host}:{port} is not a controller of this release of Milena")))?;
        let welcome = match response {
            Ok(welcome) => welcome,
            Err(HandshakeRejection { reason, newest, is_contradicted }) => {
                if is_contradicted {
                    peers.history.contradict();
                }
                if let Some(newest) = newest
                    && !peers.starts.refused(newest).await
                {
                    // The next greeting reports a later start. Until it is accepted, no refusal may stop this node.
                    peers.refusals.withdraw(&format!("{host}:{port}"));
                    return Err(not_sent(format!(
                        "the node at {host}:{port} does not know yet that this node has a new disk"
                    )));
                }
                peers.refusals.note(&format!("{host}:{port}"), &reason);
                return Err(not_sent(format!("the node at {host}:{port} refuses this node: {reason}")));
            }
        };
        if let Some(reason) = peers.incompatibility(&welcome) {
            return Err(not_sent(format!("the node at {host}:{port} is not compatible with this node: {reason}")));
        }
        let heard = peers.starts.heard(welcome.node, welcome.start).await;
        heard.map_err(|older| not_sent(format!("the node at {host}:{port} is refused: {older}")))?;
        peers.profiles.note(welcome.node.id, &welcome.profile);
        peers.refusals.withdraw(&format!("{host}:{port}"));
        let stream = Arc::new(Mutex::new(stream));
        Ok(Self { stream, statistics: Arc::clone(&peers.statistics), welcome, incarnation_id: None, log_end: None })
    }

    /// Whether another controller, of any cluster, responds at an address.
    pub(super) async fn is_another(peers: &Arc<Peers>, host: &str, port: u16) -> bool {
        match Self::send_hello(peers, host, port, &Self::hello(peers, ANY_NODE, None)).await {
            Ok((_, Some(response))) => response.map_or(true, |welcome| welcome.node != peers.me),
            Ok((_, None)) | Err(_) => false,
        }
    }

    /// The start of the process that runs with this disk at the node's known address. The greeting omits this node's
    /// start, because the peer would otherwise probe this node in turn.
    pub(super) async fn start_of(peers: &Peers, node: NodeId) -> Option<Start> {
        let address = peers.address(node.id)?;
        let hello = Self::hello(peers, node.id, None);
        let (_, response) = Self::send_hello(peers, &address.host, address.port, &hello).await.ok()?;
        response?.ok().filter(|welcome| welcome.node == node)?.start
    }

    /// Greets a controller as a node without a cluster. If the greeting named this node's cluster, a controller of
    /// another cluster would only reject it.
    pub(crate) async fn probe(peers: &Peers, address: &VoterAddress) -> Option<Result<Welcome, HandshakeRejection>> {
        let hello = Hello { cluster_id: None, founder: None, ..Self::hello(peers, address.node_id, None) };
        Self::send_hello(peers, &address.host, address.port, &hello).await.ok()?.1
    }

    /// Greets a controller without an identity, so that it stores nothing about this node. Returns its welcome, and
    /// whether it leads with a majority.
    pub(crate) async fn inspect(peers: &Peers, address: &VoterAddress) -> Option<(Welcome, bool)> {
        let profile = Profile { levels: peers.profile.levels, ..Profile::default() };
        let hello = Hello { profile, ..Hello::new(NodeId { id: ANY_NODE, directory_id: Uuid::nil() }, ANY_NODE) };
        let (mut stream, response) = Self::send_hello(peers, &address.host, address.port, &hello).await.ok()?;
        let welcome = response?.ok()?;

        let described = stream.call(&Request::DescribeQuorum.encode(), MESSAGE_BYTES_MAX, GREETING_TIMEOUT).await;
        let leads = match described.ok().and_then(Response::decode) {
            Some(Response::Quorum(quorum)) => quorum.leader.is_some_and(|leader| leader.id == welcome.node.id),
            _ => false,
        };
        Some((welcome, leads))
    }

    fn hello(peers: &Peers, to: i32, start: Option<Start>) -> Hello {
        Hello {
            cluster_id: peers.cluster_id(),
            founder: peers.founder(),
            start,
            incarnation_id: peers.incarnation_id,
            member: peers.member.get().copied(),
            profile: peers.current_profile(),
            log_end: peers.history.end().filter(|_| peers.role == Role::Observer),
            ..Hello::new(peers.me, to)
        }
    }

    /// Connects and sends `hello`. Returns the peer's welcome or rejection; `None` if the response cannot be decoded.
    async fn send_hello(
        peers: &Peers,
        host: &str,
        port: u16,
        hello: &Hello,
    ) -> Result<(PeerStream, Option<Result<Welcome, HandshakeRejection>>), LinkError> {
        if Box::pin(peers.kafka_addresses.is_kafka(&peers.connector, host, port)).await {
            let advice = match peers.role {
                Role::Observer => "this broker needs adoption.join=true",
                Role::Voter => "Milena cannot vote in its quorum",
            };
            return Err(LinkError::NotSent(format!("{host}:{port} is an Apache Kafka controller, so {advice}")));
        }

        let opening = async {
            let mut stream = peers.connector.open(host, port).await?;
            let greeting = async {
                stream.send(&hello.encode()).await?;
                stream.receive(MESSAGE_BYTES_MAX).await
            };
            let response = timeout(GREETING_TIMEOUT, greeting).await??.ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok::<_, io::Error>((stream, Welcome::decode(response)))
        };
        Box::pin(opening).await.map_err(|error| {
            if error.kind() == io::ErrorKind::PermissionDenied {
                peers.refusals.note_failed_authentication(&format!("{host}:{port}"), &error.to_string());
            }
            // Kafka's controller cannot read the greeting, and closes the connection. So does a Milena that is stopping.
            let is_closed = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
            if is_closed && !peers.profiles.has_any() {
                peers.kafka_addresses.suspect(host, port);
            }
            LinkError::NotSent(error.to_string())
        })
    }

    /// A reversed connection, on which the node that sent `hello` now serves requests.
    pub(super) fn reversed(stream: PeerStream, hello: &Hello, peers: &Peers) -> Self {
        Self {
            stream: Arc::new(Mutex::new(stream)),
            statistics: Arc::clone(&peers.statistics),
            welcome: hello.as_welcome(),
            incarnation_id: hello.incarnation_id,
            log_end: hello.log_end.clone(),
        }
    }

    /// Reverses the connection: from now on this node serves requests on it.
    pub(super) async fn reverse(self) -> io::Result<(PeerStream, Welcome)> {
        let mut stream = Arc::into_inner(self.stream).expect("a link that this node opens has no witness").into_inner();
        stream.send(&Request::Reverse.encode()).await?;
        Ok((stream, self.welcome))
    }

    pub(super) fn monitor(&self) -> LinkMonitor {
        LinkMonitor(Arc::downgrade(&self.stream))
    }

    /// Whether it may carry another request.
    pub(crate) fn is_idle(&mut self) -> bool {
        // Only a monitor can hold the lock now. If the connection is closed, the next call fails.
        self.stream.try_lock().map_or(true, |mut stream| stream.is_idle())
    }

    /// Whether it is idle, and leads to the newest start of a node that belongs to the cluster.
    pub(crate) fn is_usable(&mut self, peers: &Peers) -> bool {
        self.is_idle() && peers.may_talk_to(&self.welcome)
    }

    /// Sends a request and waits for the response. Fails if no data moves for the time `silence`. After an error or a
    /// cancellation, the connection cannot be used again.
    pub(crate) async fn call(&mut self, request: &Request, silence: Duration) -> Result<Response, LinkError> {
        let request = request.encode();
        self.statistics.sent(request.len());
        let response = self.stream.lock().await.call(&request, MESSAGE_BYTES_MAX, silence).await;
        let response = response.inspect(|response| self.statistics.received(response.len()));
        let response =
            response.and_then(|response| Response::decode(response).ok_or_else(|| io::ErrorKind::InvalidData.into()));
        response.map_err(LinkError::Broken)
    }
}

/// Tells whether the connection of a [`Link`] is open, wherever the link is. It does not keep the connection open.
#[derive(Debug, Clone)]
pub(super) struct LinkMonitor(Weak<Mutex<PeerStream>>);

impl LinkMonitor {
    /// Whether the link still exists.
    pub(super) fn has_link(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Waits for a call in flight to end, because that call may find the connection closed. Cancel-safe.
    pub(super) async fn is_open(&self) -> bool {
        let Some(stream) = self.0.upgrade() else { return false };
        stream.lock().await.is_idle()
    }
}

/// The connection of `first`. If that fails or is slow, `second` is tried beside it.
async fn or_else(
    first: impl Future<Output = Result<Link, LinkError>>,
    second: impl Future<Output = Option<Link>>,
) -> Result<Link, LinkError> {
    let (mut first, mut second) = (Box::pin(first), pin!(second));
    let opened = tokio::select! {
        biased;
        opened = &mut first => opened,
        other = async { sleep(HEAD_START).await; second.as_mut().await } => {
            return if let Some(link) = other { Ok(link) } else { first.await };
        }
    };
    match opened {
        Ok(link) => Ok(link),
        Err(error) => second.await.ok_or(error),
    }
}
