//! SASL on one connection: sends and receives the frames of an exchange, and tracks when the session expires.
//!
//! Before a peer has authenticated, ApiVersions is the only handler that it reaches. It has [`DEADLINE`] for the exchange,
//! and its frames are limited by `sasl.server.max.receive.size` (CVE-2022-34917).

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use milena_net::{Frame, FrameError, FrameReader, Sender};
use milena_protocol::file_range::Chunk;
use milena_replica::env::{Threads, blocking};
use milena_sasl::{Server, ServerExchange, ServerStep, Session};
use tokio::time::Instant;

use super::connection::CloseReason;
use crate::handlers::context::ConnectionInfo;
use crate::handlers::{self, Reply};
use crate::node::Node;

/// The longest time that Kafka's clients allow for setting up a connection.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long a peer may take to close the connection after an error. kafka-python drops a response that it reads
/// together with the end of the stream.
const LINGER: Duration = Duration::from_secs(1);
/// Minimum time between two re-authentications, as in `KafkaChannel`.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The Kerberos library reads the keytab, and writes a replay cache.
static KERBEROS_THREADS: LazyLock<Threads> = LazyLock::new(|| Threads::new(8));

/// A session that ends unless the peer authenticates again (KIP-368).
pub(super) struct ExpiringSession {
    pub(super) session: Session,
    began: Instant,
    is_renewed: bool,
}

impl ExpiringSession {
    /// Returns `None` for a session that never expires.
    pub(super) fn new(session: Session, previous: Option<&Self>) -> Option<Self> {
        session.lifetime?;
        Some(Self { session, began: Instant::now(), is_renewed: previous.is_some() })
    }

    /// Whether this request begins a re-authentication.
    pub(super) fn is_renewed_by(&self, request: &[u8]) -> bool {
        request.starts_with(&(ApiKey::SaslHandshake as i16).to_be_bytes())
            && (!self.is_renewed || self.began.elapsed() >= RENEWAL_INTERVAL)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.session.lifetime.is_some_and(|lifetime| self.began.elapsed() >= lifetime)
    }
}

/// The parts of a connection that an exchange uses.
pub(super) struct Authentication<'a> {
    pub(super) node: &'a Arc<Node>,
    pub(super) server: &'a Arc<Server>,
    pub(super) info: &'a ConnectionInfo,
    pub(super) frames: &'a mut FrameReader,
    pub(super) sender: &'a mut Sender,
}

impl Authentication<'_> {
    /// Runs one exchange. For a re-authentication, `renewal` has the current session and the SaslHandshake request that
    /// was already read.
    pub(super) async fn run(mut self, renewal: Option<(Session, Frame)>) -> Result<Session, CloseReason> {
        let late = |_| Err(CloseReason::Unauthenticated(format!("authentication took more than {DEADLINE:?}")));
        tokio::time::timeout(DEADLINE, self.exchange(renewal)).await.unwrap_or_else(late)
    }

    async fn exchange(&mut self, renewal: Option<(Session, Frame)>) -> Result<Session, CloseReason> {
        let server = Arc::clone(self.server);
        let (mut exchange, mut frame) = match renewal {
            Some((session, handshake)) => (ServerExchange::renewing(server, session), handshake),
            None => (ServerExchange::new(server), self.receive().await?),
        };
        loop {
            let may_block = exchange.may_block();
            let mut receive =
                || exchange.receive(Bytes::copy_from_slice(&frame.bytes), &self.node.image(), self.node.now());
            let step = if may_block { blocking(KERBEROS_THREADS.permit().await, receive) } else { receive() };
            match step {
                ServerStep::ApiVersions => self.api_versions(frame).await?,
                ServerStep::AwaitKeys => {
                    milena_net::identity_provider::await_keys(self.server).await;
                    continue;
                }
                ServerStep::Send(response) => {
                    drop(frame);
                    self.send(&response).await?;
                }
                ServerStep::Done { response: None, session } => return Ok(session),
                ServerStep::Done { response: Some(response), session } => {
                    return self.send(&response).await.map(|()| session);
                }
                ServerStep::Failed { response, reason } => {
                    drop(frame);
                    tokio::time::sleep(self.server.failure_delay()).await;
                    if let Some(response) = response {
                        // The failure is logged even if the peer has left.
                        let _ = self.send(&response).await;
                        let _ = tokio::time::timeout(LINGER, self.receive()).await;
                    }
                    return Err(CloseReason::Unauthenticated(reason));
                }
            }
            frame = match self.receive().await {
                Err(end @ CloseReason::InvalidFrameSize(_)) if exchange.allows_empty_frame() => {
                    self.frames.take_empty().ok_or(end)?
                }
                frame => frame?,
            };
        }
    }

    async fn api_versions(&mut self, frame: Frame) -> Result<(), CloseReason> {
        let Reply::Response(response, _) = handlers::dispatch(self.node, self.info, frame.bytes).await else {
            return Err(CloseReason::Unauthenticated("the ApiVersions request is malformed".to_owned()));
        };
        self.write(response).await
    }

    async fn receive(&mut self) -> Result<Frame, CloseReason> {
        match self.frames.next(i32::try_from(self.server.receive_bytes_max()).unwrap_or(i32::MAX)).await {
            Ok(Some(frame)) => Ok(frame),
            Err(error @ FrameError::Size { .. }) => Err(CloseReason::InvalidFrameSize(error)),
            Ok(None) | Err(FrameError::Io(_)) => Err(CloseReason::Normal),
        }
    }

    async fn send(&mut self, frame: &[u8]) -> Result<(), CloseReason> {
        self.write([&(frame.len() as u32).to_be_bytes(), frame].concat().into()).await
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), CloseReason> {
        self.sender.send(vec![Chunk::Bytes(bytes)]).await.map_err(|_| CloseReason::Normal)
    }
}
