//! One connection to another node: introduced at its opening, then a request and its answer at a time.

use std::{io, sync::Arc, time::Duration};

use milena_net::PeerStream;
use uuid::Uuid;

use super::{
    Peers,
    greeting::{ANYBODY, Hello, Refusal, Standing, VERSION, Welcome},
    message::{Answer, Request},
};
use crate::{node::NodeId, older_copy::Start};

/// No message is larger: a snapshot of the metadata travels as one.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    /// It did not leave this node.
    #[error("{0}")]
    NotSent(String),
    /// The other node may have acted on it.
    #[error("the connection broke: {0}")]
    Broken(io::Error),
}

/// A connection that the other end has agreed to.
#[derive(Debug)]
pub(crate) struct Link {
    stream: PeerStream,
    /// Who answers, and what it said of itself.
    pub(crate) welcome: Welcome,
    /// With what id the broker registers that opened this connection to answer on it.
    pub(super) incarnation_id: Option<Uuid>,
}

impl Link {
    /// Connects to the node `to` and checks that it is the one meant: its id, its cluster, and its disk if `to` names one.
    /// A node without an address has connected to this one, or does so in time.
    pub(crate) async fn open(peers: &Arc<Peers>, to: NodeId, timeout: Duration) -> Result<Self, LinkError> {
        let not_sent = |error: String| LinkError::NotSent(error);
        let Some(address) = peers.address(to.id) else {
            let reversed = tokio::time::timeout(timeout, peers.reversed.take(to)).await;
            return reversed.map_err(|_| not_sent(format!("node {} is not connected to this one", to.id)));
        };
        let link = Self::greet(peers, &address.host, address.port, to.id, timeout).await?;
        if !to.directory_id.is_nil() && to.directory_id != link.welcome.node.directory_id {
            return Err(not_sent(format!("node {} has another disk than the member of the quorum", to.id)));
        }
        Ok(link)
    }

    /// Connects to an address and checks that a node of this cluster answers: `to`, or [`ANYBODY`](super::greeting::ANYBODY).
    pub(super) async fn greet(
        peers: &Arc<Peers>,
        host: &str,
        port: u16,
        to: i32,
        timeout: Duration,
    ) -> Result<Self, LinkError> {
        let not_sent = |error: String| LinkError::NotSent(error);
        let start = peers.starts.tell().await;
        let (stream, answer) = Self::introduce(peers, host, port, to, start, timeout).await?;
        let answer = answer.ok_or_else(|| not_sent(format!("{host}:{port} is not a controller of this release")))?;
        let welcome = match answer {
            Ok(welcome) => welcome,
            Err(Refusal { reason, newest }) => {
                if let Some(newest) = newest {
                    peers.starts.refused(newest).await;
                }
                peers.refusals.note(&format!("{host}:{port}"), &reason);
                return Err(not_sent(format!("the node at {host}:{port} refuses this node: {reason}")));
            }
        };
        if let Some(reason) = peers.foreign(welcome.node.id, welcome.cluster_id.as_deref(), welcome.founder) {
            return Err(not_sent(format!("the node at {host}:{port} is a stranger: {reason}")));
        }
        let heard = peers.starts.heard(welcome.node, welcome.start).await;
        heard.map_err(|older| not_sent(format!("the node at {host}:{port} is refused: {older}")))?;
        peers.refusals.withdraw(&format!("{host}:{port}"));
        Ok(Self { stream, welcome, incarnation_id: None })
    }

    /// Whether another controller than this one answers at an address, be it of another cluster.
    pub(super) async fn is_another(peers: &Arc<Peers>, host: &str, port: u16, timeout: Duration) -> bool {
        match Self::introduce(peers, host, port, ANYBODY, None, timeout).await {
            Ok((_, Some(answer))) => answer.map_or(true, |welcome| welcome.node != peers.me),
            Ok((_, None)) | Err(_) => false,
        }
    }

    /// The start of the process that answers with this disk where the node is said to be. It does not hear of this node's start: it would ask the same.
    pub(super) async fn start_of(peers: &Peers, node: NodeId, timeout: Duration) -> Option<Start> {
        let address = peers.address(node.id)?;
        let (_, answer) = Self::introduce(peers, &address.host, address.port, node.id, None, timeout).await.ok()?;
        answer?.ok().filter(|welcome| welcome.node == node)?.start
    }

    /// What a controller says to a node that belongs to no cluster yet. To this one it might say only that it is a stranger.
    pub(crate) async fn look_at(peers: &Peers, node_id: i32, timeout: Duration) -> Option<Welcome> {
        let address = peers.address(node_id)?;
        let hello = Hello { cluster_id: None, founder: None, ..Self::hello(peers, node_id, None) };
        Self::say(peers, &address.host, address.port, &hello, timeout).await.ok()?.1?.ok()
    }

    fn hello(peers: &Peers, to: i32, start: Option<Start>) -> Hello {
        Hello {
            version: VERSION,
            cluster_id: peers.cluster_id(),
            founder: peers.founder(),
            from: peers.me,
            to,
            start,
            incarnation_id: peers.incarnation_id,
        }
    }

    /// Says who this node is. What the other end answered, if that can be understood: who it is, or why it refuses.
    async fn introduce(
        peers: &Peers,
        host: &str,
        port: u16,
        to: i32,
        start: Option<Start>,
        timeout: Duration,
    ) -> Result<(PeerStream, Option<Result<Welcome, Refusal>>), LinkError> {
        Self::say(peers, host, port, &Self::hello(peers, to, start), timeout).await
    }

    async fn say(
        peers: &Peers,
        host: &str,
        port: u16,
        hello: &Hello,
        timeout: Duration,
    ) -> Result<(PeerStream, Option<Result<Welcome, Refusal>>), LinkError> {
        let not_sent = |error: String| LinkError::NotSent(error);
        let opening = async {
            let mut stream = peers.connector.connect(host, port, timeout).await?;
            stream.send(&hello.encode()).await?;
            let answer = stream.receive(MESSAGE_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok::<_, io::Error>((stream, Welcome::decode(answer)))
        };
        let opened = tokio::time::timeout(timeout, opening).await.map_err(|_| not_sent("no answer in time".into()))?;
        opened.map_err(|error| {
            if error.kind() == io::ErrorKind::PermissionDenied {
                peers.refusals.note_failed_authentication(&format!("{host}:{port}"), &error.to_string());
            }
            not_sent(error.to_string())
        })
    }

    /// The other end of a connection: whoever said `hello` answers on it.
    pub(super) fn reversed(stream: PeerStream, hello: Hello) -> Self {
        let welcome = Welcome {
            cluster_id: hello.cluster_id,
            node: hello.from,
            member: Some(hello.from),
            founder: hello.founder,
            standing: Standing::New,
            start: hello.start,
        };
        Self { stream, welcome, incarnation_id: hello.incarnation_id }
    }

    /// Turns the connection round: from now on this node answers on it.
    pub(super) async fn reverse(mut self) -> io::Result<PeerStream> {
        self.stream.send(&Request::Reverse.encode()).await?;
        Ok(self.stream)
    }

    /// Whether it may carry another request.
    pub(crate) fn is_idle(&mut self) -> bool {
        self.stream.is_idle()
    }

    /// Whether it is idle and leads to the newest start of its node.
    pub(crate) fn is_usable(&mut self, peers: &Peers) -> bool {
        self.is_idle() && peers.starts.is_current(self.welcome.node, self.welcome.start)
    }

    /// Sends a request and waits for its answer. After an error, or when this is dropped before its end, the connection is of no use.
    pub(crate) async fn call(&mut self, request: &Request, timeout: Duration) -> Result<Answer, LinkError> {
        let calling = async {
            self.stream.send(&request.encode()).await?;
            let answer = self.stream.receive(MESSAGE_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            Answer::decode(answer).ok_or_else(|| io::ErrorKind::InvalidData.into())
        };
        let called = tokio::time::timeout(timeout, calling).await;
        called.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(LinkError::Broken)
    }
}
