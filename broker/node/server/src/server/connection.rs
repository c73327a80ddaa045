//! Serves one connection: reads requests, dispatches them, and writes the responses in the order of the requests.
//!
//! The next request is dispatched as soon as the previous one has been appended to its logs, without waiting for its
//! acknowledgement. Pending responses wait in a queue. Kafka mutes the channel instead, and loses a round trip per
//! request.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use milena_net::memory::Held;
use milena_net::{Accepted, Ended, Frame, FrameError, FrameReader};
use tokio::sync::watch;

use super::authentication::{Authentication, ExpiringSession};
use super::counting::ConnectionMetrics;
use super::poll_on_wake::{PollOnWake, Stop};
use super::responses::{QueuedResponse, ReadyResponse, ResponseQueue};
use super::revocation::{self, Login};
use super::weight::{Weight, is_cancelled_on_disconnect, reads_offsets, weight};
use super::{interceptor, log};
use crate::handlers;
use crate::handlers::connection_state::may_be_broker;
use crate::handlers::context::ConnectionInfo;
use crate::node::Node;

/// How long a request that is being dispatched may still run after the shutdown has begun.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// Why a connection is closed.
pub(super) enum CloseReason {
    /// The peer has disconnected or was idle, or the broker is shutting down.
    Normal,
    /// The peer announced a frame of a size that is not allowed.
    InvalidFrameSize(FrameError),
    /// The peer sent a request on which Kafka closes the connection. The text is the reason.
    Rejected(String),
    /// The peer failed to authenticate.
    Unauthenticated(String),
    /// Closed by another task, usually to free resources for other connections.
    ResourceLimit(Ended),
}

/// Serves one connection until either side ends it.
pub(super) async fn run(
    node: Arc<Node>,
    info: ConnectionInfo,
    Accepted { frames, sender, activity, account, ended, .. }: Accepted,
    credentials: watch::Receiver<()>,
    stop: watch::Receiver<bool>,
) {
    // As in Kafka, the connection is closed even if a request is still waiting, because its client may have left long
    // ago.
    let max_idle =
        u64::try_from(node.config.settings.connections_max_idle_ms).map_or(Duration::MAX, Duration::from_millis);
    let counters = Arc::clone(&node.counters);
    let _listed = counters.clients.list(&info.state.connected);
    let login = node.sasl.server(&info.listener).map(|_| watch::Sender::new(None));
    if login.is_none() {
        info.state.connected.set_principal(&info.principal);
    }
    let revoked = login.as_ref().map(|login| {
        Box::pin(revocation::revoked(Arc::clone(&node), credentials, login.subscribe(), info.state.broker_probe()))
    });

    let counting = ConnectionMetrics { counters: Arc::clone(&counters), connected: Arc::clone(&info.state.connected) };
    let mut connection = Connection {
        max_frame: node.config.settings.socket_request_max_bytes,
        responses: ResponseQueue::new(sender, counting, account, node.config.settings.is_send_buffer_unset),
        node,
        info,
        login,
        expiring_session: None,
        frames,
        read_ahead: None,
        stop: Stop::new(stop),
    };
    let closed = PollOnWake::new(async move {
        tokio::select! {
            biased;
            () = activity.ceased(max_idle) => CloseReason::Normal,
            Ok(cause) = ended => CloseReason::ResourceLimit(cause),
            Some(()) = OptionFuture::from(revoked) => {
                CloseReason::Rejected("its SCRAM user or delegation token was removed".to_owned())
            }
        }
    });
    let reason = tokio::select! {
        // Polled first, so that a connection that has become idle is polled once more afterwards, and releases its
        // buffer.
        biased;
        reason = closed => reason,
        Err(reason) = connection.serve() => reason,
    };
    log::closed(&connection.node, &connection.info, &reason);
}

struct Connection {
    node: Arc<Node>,
    info: ConnectionInfo,
    /// Set on a listener with SASL.
    login: Option<watch::Sender<Option<Login>>>,
    expiring_session: Option<ExpiringSession>,
    frames: FrameReader,
    /// The next frame, if it arrived while [`peer_closed`] was waiting for the end of the stream.
    read_ahead: Option<Box<Frame>>,
    responses: ResponseQueue,
    stop: Stop,
    max_frame: i32,
}

/// What happens next on a connection.
enum Event {
    /// The oldest queued response is ready.
    ResponseReady(ReadyResponse),
    /// A frame, or the end of the stream.
    Received(Result<Option<Frame>, FrameError>),
    /// The broker stops.
    Stopping,
}

impl Connection {
    /// Serves requests until the connection must close.
    async fn serve(&mut self) -> Result<Infallible, CloseReason> {
        if self.node.sasl.server(&self.info.listener).is_some() {
            // Boxed, so that the state of the SASL exchange takes no memory afterwards.
            Box::pin(self.authenticate(None)).await?;
        }

        loop {
            let frame = match self.next_event().await {
                Event::ResponseReady(ready) => {
                    self.responses.write(ready).await?;
                    continue;
                }
                Event::Received(Ok(Some(frame))) => frame,
                Event::Received(Ok(None) | Err(FrameError::Io(_))) => return Err(CloseReason::Normal),
                Event::Received(Err(error @ FrameError::Size { .. })) => {
                    return Err(CloseReason::InvalidFrameSize(error));
                }
                Event::Stopping => {
                    self.responses.drain().await?;
                    return Err(CloseReason::Normal);
                }
            };

            if let Some(session) = &self.expiring_session {
                if session.is_renewed_by(&frame.bytes) {
                    Box::pin(self.authenticate(Some(frame))).await?;
                    continue;
                }
                if session.has_ended() {
                    self.responses.drain().await?;
                    return Err(CloseReason::Rejected("the SASL session has expired".to_owned()));
                }
            }

            if reads_offsets(&frame.bytes) {
                Box::pin(self.responses.drain()).await?;
            }
            let response = self.dispatch(frame).await?;
            let is_last = response.closes_connection();
            self.responses.add(response).await?;
            if is_last {
                // Later requests must not be executed while earlier responses delay the close.
                Box::pin(self.responses.drain()).await?;
            }

            if let Some(throttle_time) = self.info.state.mute.take() {
                Box::pin(self.mute(throttle_time)).await?;
            }
        }
    }

    /// Authenticates the peer if the listener uses SASL. `handshake` is the first request of a re-authentication.
    async fn authenticate(&mut self, handshake: Option<Frame>) -> Result<(), CloseReason> {
        let Self { node, info, login, expiring_session, frames, responses, stop, .. } = self;
        let Some((server, login)) = node.sasl.server(&info.listener).zip(login.as_ref()) else { return Ok(()) };
        responses.drain().await?;
        let renewal = expiring_session.as_ref().map(|expiring_session| expiring_session.session.clone()).zip(handshake);
        let authentication = Authentication { node, server, info, frames, sender: &mut responses.sender };
        let session = tokio::select! {
            biased;
            () = stop.begun() => return Err(CloseReason::Normal),
            session = authentication.run(renewal) => session?,
        };

        info.principal = session.principal.clone();
        info.groups = session.groups.clone();
        info.by_token = session.by_token;
        info.state.connected.set_principal(&info.principal);
        let may_be_broker = session.is_revocable() && may_be_broker(node, info);
        login.send_replace(Some(Login { session: session.clone(), may_be_broker }));
        *expiring_session = ExpiringSession::new(session, expiring_session.as_ref());
        Ok(())
    }

    /// Reads no request during a throttle time. Responses that become ready are still written.
    async fn mute(&mut self, time: Duration) -> Result<(), CloseReason> {
        self.responses.write_while(pin!(tokio::time::timeout(time, self.stop.begun()))).await.map(drop)
    }

    async fn next_event(&mut self) -> Event {
        let has_capacity = self.responses.has_capacity();
        if has_capacity && let Some(frame) = self.read_ahead.take() {
            return Event::Received(Ok(Some(*frame)));
        }
        tokio::select! {
            biased;
            () = self.stop.begun() => Event::Stopping,
            response = self.responses.oldest() => Event::ResponseReady(response),
            frame = self.frames.next(self.max_frame), if has_capacity => Event::Received(frame),
        }
    }

    /// Dispatches one request, and meanwhile writes the responses that become ready. The frame's memory is released as
    /// soon as the handler returns, even if the peer does not read the response.
    async fn dispatch(&mut self, Frame { bytes, held }: Frame) -> Result<QueuedResponse, CloseReason> {
        let node = &self.node;
        let info = &self.info;
        let stop = &mut self.stop;
        let account = Arc::clone(&self.responses.account);
        let request = self.responses.counting.received(&bytes);
        let peer_closed = is_cancelled_on_disconnect(&bytes)
            .then(|| Box::pin(peer_closed(&mut self.frames, self.max_frame, &mut self.read_ahead)));

        let dispatched = pin!(async {
            let handled = async {
                match weight(&bytes) {
                    // An append is slow only if the disk is slow, so the connection must not count as stalled.
                    Weight::Append => held.iter().for_each(Held::mark_processing),
                    Weight::Light => {}
                    Weight::LargeResponse => account.wait_for_response_memory().await,
                }
                match interceptor::installed() {
                    None => handlers::dispatch(node, info, bytes).await,
                    Some(interceptor) => interceptor.dispatch(node, info, bytes).await,
                }
            };
            let reply = tokio::select! {
                biased;
                // Reserve the response's memory now, because an earlier response may wait for a peer that does not
                // read.
                reply = handled => Ok(QueuedResponse::new(&account, request, reply)),
                () = stop_grace_elapsed(stop) => Err(CloseReason::Normal),
                Some(()) = OptionFuture::from(peer_closed) => Err(CloseReason::Normal),
            };
            drop(held);
            reply
        });
        self.responses.write_while(dispatched).await?
    }
}

/// Waits for `time`, or until the broker stops.
pub(super) async fn pause(time: Duration, mut stop: watch::Receiver<bool>) {
    let _ = tokio::time::timeout(time, stop.wait_for(|stop| *stop)).await;
}

/// Completes when the peer closes the connection without sending another request. If a request arrives, it is kept in
/// `read_ahead`.
async fn peer_closed(frames: &mut FrameReader, max_frame: i32, read_ahead: &mut Option<Box<Frame>>) {
    match frames.next(max_frame).await {
        Ok(None) | Err(FrameError::Io(_)) => return,
        Ok(Some(frame)) => *read_ahead = Some(Box::new(frame)),
        // The next read returns this error again.
        Err(FrameError::Size { .. }) => {}
    }
    std::future::pending::<()>().await;
}

/// Completes [`STOP_GRACE`] after the shutdown has begun, so that a long poll does not delay the shutdown.
async fn stop_grace_elapsed(stop: &mut Stop) {
    stop.begun().await;
    tokio::time::sleep(STOP_GRACE).await;
}
