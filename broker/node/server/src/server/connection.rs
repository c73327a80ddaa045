//! One connection: read a frame, dispatch it, write answers in the order of the requests.
//!
//! The next frame is dispatched once the one before stands in its logs, without waiting for its acknowledgement:
//! answers that still wait stand in a queue. Kafka mutes the channel instead and loses a round trip per request.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use milena_net::memory::Held;
use milena_net::{Accepted, Ended, Frame, FrameError, FrameReader};
use tokio::sync::watch;

use super::answers::{Answers, Ready, Waiting};
use super::authentication::{Authentication, Lease};
use super::counting::Counting;
use super::log;
use super::seldom::{Seldom, Stop};
use super::weight::{Weight, ends_with_peer, reads_offsets, weight};
use crate::handlers;
use crate::handlers::context::ConnectionInfo;
use crate::node::Node;

/// What a request that is being dispatched may still take once the broker stops.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// Why a connection ends.
pub(super) enum End {
    /// The peer left, or we stop.
    Quiet,
    /// The peer announced a frame of a size that is not allowed.
    Size(FrameError),
    /// A request that Kafka answers by closing the connection.
    Said(String),
    /// The peer failed to authenticate.
    Unauthenticated(String),
    /// Closed to free resources for other connections.
    Told(Ended),
}

/// Serves one connection until either side ends it.
pub(super) async fn run(
    node: Arc<Node>,
    info: ConnectionInfo,
    Accepted { frames, sender, activity, account, ended, .. }: Accepted,
    stop: watch::Receiver<bool>,
) {
    // As in Kafka a request that waits longer than this goes with its connection: its client may be long gone.
    let max_idle =
        u64::try_from(node.config.settings.connections_max_idle_ms).map_or(Duration::MAX, Duration::from_millis);
    let counters = Arc::clone(&node.counters);
    let _listed = counters.clients.list(&info.state.connected);
    if node.sasl.server(&info.listener).is_none() {
        info.state.connected.set_principal(&info.principal);
    }

    let counting = Counting { counters: Arc::clone(&counters), connected: Arc::clone(&info.state.connected) };
    let mut connection = Connection {
        max_frame: node.config.settings.socket_request_max_bytes,
        answers: Answers::new(sender, counting, account, node.config.settings.is_send_buffer_unset),
        node,
        info,
        lease: None,
        frames,
        ahead: None,
        stop: Stop::new(stop),
    };
    let closed = Seldom::new(async move {
        tokio::select! {
            biased;
            () = activity.ceased(max_idle) => End::Quiet,
            Ok(why) = ended => End::Told(why),
        }
    });
    let end = tokio::select! {
        // First, so that a connection that has become quiet is looked at once more and gives its buffer back.
        biased;
        end = closed => end,
        end = connection.serve() => end,
    };
    log::closed(&connection.node, &connection.info, &end);
}

struct Connection {
    node: Arc<Node>,
    info: ConnectionInfo,
    lease: Option<Lease>,
    frames: FrameReader,
    /// The next frame, if it came while we watched for the end of the stream.
    ahead: Option<Box<Frame>>,
    answers: Answers,
    stop: Stop,
    max_frame: i32,
}

/// What happens next on a connection.
enum Event {
    /// The oldest waiting answer is ready.
    Answered(Ready),
    /// A frame, or the end of the stream.
    Received(Result<Option<Frame>, FrameError>),
    /// The broker stops.
    Stopping,
}

impl Connection {
    async fn serve(&mut self) -> End {
        // Boxed, so that the state of an exchange takes no memory afterwards.
        if self.node.sasl.server(&self.info.listener).is_some()
            && let Err(end) = Box::pin(self.authenticate(None)).await
        {
            return end;
        }
        loop {
            let frame = match self.next_event().await {
                Event::Answered(ready) => match self.answers.write(ready).await {
                    Ok(()) => continue,
                    Err(end) => return end,
                },
                Event::Received(Ok(Some(frame))) => frame,
                Event::Received(Ok(None) | Err(FrameError::Io(_))) => return End::Quiet,
                Event::Stopping => return self.answers.drain().await.err().unwrap_or(End::Quiet),
                Event::Received(Err(error @ FrameError::Size { .. })) => return End::Size(error),
            };
            match &self.lease {
                Some(lease) if lease.is_renewed_by(&frame.bytes) => {
                    match Box::pin(self.authenticate(Some(frame))).await {
                        Ok(()) => continue,
                        Err(end) => return end,
                    }
                }
                Some(lease) if lease.has_ended() => {
                    let expired = End::Said("the SASL session has expired".to_owned());
                    return self.answers.drain().await.err().unwrap_or(expired);
                }
                _ => {}
            }
            if reads_offsets(&frame.bytes)
                && let Err(end) = Box::pin(self.answers.drain()).await
            {
                return end;
            }
            let reply = match self.dispatch(frame).await {
                Ok(reply) => reply,
                Err(end) => return end,
            };
            if let Err(end) = self.answers.add(reply).await {
                return end;
            }
            if let Some(time) = self.info.state.mute.take()
                && let Err(end) = Box::pin(self.mute(time)).await
            {
                return end;
            }
        }
    }

    /// Authenticates the peer if the listener uses SASL. With a `handshake` the peer renews its session.
    async fn authenticate(&mut self, handshake: Option<Frame>) -> Result<(), End> {
        let Self { node, info, lease, frames, answers, stop, .. } = self;
        let Some(server) = node.sasl.server(&info.listener) else { return Ok(()) };
        answers.drain().await?;
        let renewal = lease.as_ref().map(|lease| lease.session.clone()).zip(handshake);
        let authentication = Authentication { node, server, info, frames, sender: &mut answers.sender };
        let session = tokio::select! {
            biased;
            () = stop.begun() => return Err(End::Quiet),
            session = authentication.run(renewal) => session?,
        };
        (info.principal, info.by_token) = (session.principal.clone(), session.by_token);
        info.state.connected.set_principal(&info.principal);
        *lease = Lease::new(session, lease.as_ref());
        Ok(())
    }

    /// Reads no request during a throttle time. Answers that become ready are still written.
    async fn mute(&mut self, time: Duration) -> Result<(), End> {
        self.answers.write_while(pin!(tokio::time::timeout(time, self.stop.begun()))).await.map(drop)
    }

    async fn next_event(&mut self) -> Event {
        let room = self.answers.has_room();
        if let Some(frame) = self.ahead.take_if(|_| room) {
            return Event::Received(Ok(Some(*frame)));
        }
        tokio::select! {
            biased;
            () = self.stop.begun() => Event::Stopping,
            answer = self.answers.oldest() => Event::Answered(answer),
            frame = self.frames.next(self.max_frame), if room => Event::Received(frame),
        }
    }

    /// Dispatches one frame and meanwhile writes answers that become ready. The frame's memory is given back when the
    /// request stands in its logs, whoever reads its answer.
    async fn dispatch(&mut self, Frame { bytes, held }: Frame) -> Result<Waiting, End> {
        let (node, info, stop) = (&self.node, &self.info, &mut self.stop);
        let (account, request) = (Arc::clone(&self.answers.account), self.answers.counting.received(&bytes));
        let gone = ends_with_peer(&bytes).then(|| Box::pin(gone(&mut self.frames, self.max_frame, &mut self.ahead)));
        let dispatched = pin!(async {
            let answered = async {
                match weight(&bytes) {
                    // It is slow only if the disk is, which is not the client's doing.
                    Weight::Append => held.iter().for_each(Held::mark_processing),
                    Weight::Light => {}
                    Weight::Answer => account.wait_for_response_memory().await,
                }
                handlers::dispatch(node, info, bytes).await
            };
            let reply = tokio::select! {
                biased;
                // Counted from now on: an answer before it may wait for a peer that does not read.
                reply = answered => Ok(Waiting::new(&account, request, reply)),
                () = overdue(stop) => Err(End::Quiet),
                Some(()) = OptionFuture::from(gone) => Err(End::Quiet),
            };
            drop(held);
            reply
        });
        self.answers.write_while(dispatched).await?
    }
}

/// Waits for `time`, or until the broker stops.
pub(super) async fn pause(time: Duration, mut stop: watch::Receiver<bool>) {
    let _ = tokio::time::timeout(time, stop.wait_for(|stop| *stop)).await;
}

/// Ends when the peer closes the connection without another request. Such a request is kept in `ahead`.
async fn gone(frames: &mut FrameReader, max_frame: i32, ahead: &mut Option<Box<Frame>>) {
    match frames.next(max_frame).await {
        Ok(None) | Err(FrameError::Io(_)) => return,
        Ok(Some(frame)) => *ahead = Some(Box::new(frame)),
        // The next read reports it again.
        Err(FrameError::Size { .. }) => {}
    }
    std::future::pending::<()>().await;
}

/// Ends some time after the broker began to stop: a long poll must not hold it up.
async fn overdue(stop: &mut Stop) {
    stop.begun().await;
    tokio::time::sleep(STOP_GRACE).await;
}
