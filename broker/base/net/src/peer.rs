//! Connections between nodes: one message at a time in each direction, framed as Kafka frames requests.
//!
//! Memory grows with the bytes that have arrived, never with the announced length.
//!
//! A sender cannot observe progress once its bytes are in the buffers of the system or of a proxy. So the receiver of a
//! slow request may report its progress with empty frames, which [`PeerStream::call`] counts as activity.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use milena_tls::Tls;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

use crate::attempts::connect_to_first;
use crate::listener::Incoming;
use crate::names::look_up;
use crate::socket::Socket;
use crate::tls::{self, SEND_STEP_BYTES, Session};

const LENGTH_BYTES: usize = 4;
/// Bytes of buffer space that an incomplete frame gets in one step.
const STEP_BYTES: usize = 256 * 1024;
/// Buffer space for the progress reports that are read at once.
const REPORTS_BYTES: usize = 4096;

/// The result of [`PeerStream::receive_or_part`].
#[derive(Debug, PartialEq, Eq)]
pub enum Arrival {
    /// A whole frame, or `None` when the peer ended the stream between frames.
    Whole(Option<Bytes>),
    /// More bytes of a frame that is not complete yet.
    Part,
}

/// A connection to another node, or from one.
#[derive(Debug)]
pub struct PeerStream {
    socket: Socket,
    tls: Option<Session>,
    received: BytesMut,
    pub(crate) usable_until: Option<Instant>,
}

impl PeerStream {
    /// Connects to the first address of `host` that accepts within `timeout`. The timeout does not include the look-up.
    /// [`Connector`](crate::Connector) adds TLS and SASL.
    ///
    /// # Errors
    /// The error of the resolver or of the first address; [`io::ErrorKind::TimedOut`] after the timeout.
    pub async fn connect(host: &str, port: u16, timeout: Duration) -> io::Result<Self> {
        Self::connect_to((host, port), look_up(host).await?, timeout, None).await
    }

    pub(crate) async fn connect_to(
        (host, port): (&str, u16),
        addresses: Vec<IpAddr>,
        timeout: Duration,
        receive_buffer_bytes: Option<u32>,
    ) -> io::Result<Self> {
        let connect = |address| Socket::connect(address, port, receive_buffer_bytes);
        connect_to_first((host, port), addresses, timeout, connect).await.map(Self::new)
    }

    fn new(socket: Socket) -> Self {
        socket.set_options();
        socket.end_with_lost_machine();
        Self { socket, tls: None, received: BytesMut::new(), usable_until: None }
    }

    /// Runs the client's TLS handshake on a new connection to `host`.
    pub(crate) async fn start_tls(&mut self, tls: &Arc<Tls>, host: &str) -> io::Result<()> {
        let session = Session::client(tls, host).await?;
        self.tls.insert(session).handshake(&mut self.socket).await
    }

    /// Whether the peer has neither closed the connection nor sent unexpected bytes.
    pub fn is_idle(&mut self) -> bool {
        self.received.is_empty() && !self.tls.as_ref().is_some_and(Session::has_input) && self.socket.is_quiet()
    }

    /// Whether the SASL session ends soon (`connections.max.reauth.ms`). The next request then needs a new connection.
    pub fn is_expiring(&self) -> bool {
        self.usable_until.is_some_and(|until| until <= Instant::now())
    }

    /// Sends one frame.
    ///
    /// # Errors
    /// The peer is gone. After an error, or if this future is dropped before it completes, the connection is unusable.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.send_unless_silent(frame, None).await
    }

    /// Sends a request and returns its response of at most `max_bytes`. There is no time limit while bytes are being
    /// transferred.
    ///
    /// # Errors
    /// As [`PeerStream::send`] and [`PeerStream::receive`]; [`io::ErrorKind::TimedOut`] if no byte was transferred for
    /// `silence`.
    pub async fn call(&mut self, request: &[u8], max_bytes: usize, silence: Duration) -> io::Result<Bytes> {
        self.send_unless_silent(request, Some(silence)).await?;

        loop {
            let before = self.received.len();
            match timeout(silence, self.receive(max_bytes)).await {
                Ok(received) => match received?.ok_or(io::ErrorKind::UnexpectedEof)? {
                    report if report.is_empty() => {}
                    response => return Ok(response),
                },
                Err(_) if self.received.len() > before => {}
                Err(_) => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }

    async fn send_unless_silent(&mut self, frame: &[u8], silence: Option<Duration>) -> io::Result<()> {
        let length = i32::try_from(frame.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
        // A small frame takes one write: a second packet would wait for the acknowledgement of the first.
        if frame.len() < STEP_BYTES {
            let whole = [&length.to_be_bytes(), frame].concat();
            return self.write_all(&whole, silence).await;
        }
        self.write_all(&length.to_be_bytes(), silence).await?;
        self.write_all(frame, silence).await
    }

    async fn write_all(&mut self, bytes: &[u8], silence: Option<Duration>) -> io::Result<()> {
        let step_bytes = if self.tls.is_some() || silence.is_some() { SEND_STEP_BYTES } else { usize::MAX };
        for mut step in bytes.chunks(step_bytes) {
            if let Some(tls) = &self.tls {
                tls.encrypt(step)?;
            }
            let Some(silence) = silence else {
                self.write_step(&mut step).await?;
                continue;
            };
            while timeout(silence, self.write_step(&mut step)).await.ok().transpose()?.is_none() {
                // Progress reports stay in the buffer until the response is read.
                self.received.reserve(REPORTS_BYTES);
                let reports = tls::read(self.tls.as_ref(), &mut self.socket, &mut self.received);
                if timeout(Duration::ZERO, reports).await?? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Ok(())
    }

    /// Writes the rest of `step`; with TLS the session holds it. Cancel-safe.
    async fn write_step(&mut self, step: &mut &[u8]) -> io::Result<()> {
        match &self.tls {
            Some(tls) => tls.flush(&mut self.socket).await,
            None => self.socket.write_all_buf(step).await,
        }
    }

    /// As [`PeerStream::receive`], but also returns after an `interval` in which a frame has grown. Cancel-safe.
    ///
    /// # Errors
    /// As [`PeerStream::receive`].
    pub async fn receive_or_part(&mut self, max_bytes: usize, interval: Duration) -> io::Result<Arrival> {
        let before = self.received.len();
        // An idle connection needs no timer.
        if before == 0 {
            self.reclaim();
            self.received.reserve(LENGTH_BYTES);
            if tls::read(self.tls.as_ref(), &mut self.socket, &mut self.received).await? == 0 {
                return Ok(Arrival::Whole(None));
            }
        }

        loop {
            match timeout(interval, self.receive(max_bytes)).await {
                Ok(received) => return received.map(Arrival::Whole),
                Err(_) if self.received.len() > before => return Ok(Arrival::Part),
                Err(_) => {}
            }
        }
    }

    /// Reclaims the buffer while it is empty. In the middle of a frame, reclaiming would copy the received bytes.
    fn reclaim(&mut self) {
        if self.received.is_empty() {
            _ = self.received.try_reclaim(self.received.capacity() + 1);
        }
    }

    /// The next frame of at most `max_bytes`, or `None` when the peer ended the stream between frames. Cancel-safe.
    ///
    /// # Errors
    /// The stream broke, or a length is not allowed ([`io::ErrorKind::InvalidData`]).
    pub async fn receive(&mut self, max_bytes: usize) -> io::Result<Option<Bytes>> {
        self.reclaim();
        loop {
            let announced = match self.received.first_chunk() {
                Some(length) => {
                    let length = i32::from_be_bytes(*length);
                    let size = usize::try_from(length).ok().filter(|size| *size <= max_bytes);
                    Some(size.ok_or_else(|| {
                        io::Error::new(io::ErrorKind::InvalidData, format!("invalid frame size of {length} bytes"))
                    })?)
                }
                None => None,
            };
            let missing = match announced {
                Some(size) if self.received.len() >= LENGTH_BYTES + size => {
                    self.received.advance(LENGTH_BYTES);
                    return Ok(Some(self.received.split_to(size).freeze()));
                }
                Some(size) => LENGTH_BYTES + size - self.received.len(),
                None => LENGTH_BYTES,
            };
            // The buffer doubles, because each time it grows everything in it is copied.
            self.received.reserve(missing.min(STEP_BYTES.max(self.received.len())));
            if tls::read(self.tls.as_ref(), &mut self.socket, &mut self.received).await? == 0 {
                return if self.received.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    /// As [`PeerStream::receive`], however long the frame takes while its bytes keep coming. Cancel-safe.
    ///
    /// # Errors
    /// Also [`io::ErrorKind::TimedOut`], after a whole period of `silence` without a byte.
    pub async fn receive_unless_silent(&mut self, max_bytes: usize, silence: Duration) -> io::Result<Option<Bytes>> {
        loop {
            let before = self.received.len();
            match timeout(silence, self.receive(max_bytes)).await {
                Ok(received) => return received,
                Err(_) if self.received.len() > before => {}
                Err(_) => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }
}

impl From<Incoming> for PeerStream {
    fn from(incoming: Incoming) -> Self {
        Self { tls: incoming.tls, received: incoming.received, ..Self::new(incoming.stream) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listener::{Listener, SocketOptions};

    async fn pair() -> (PeerStream, PeerStream) {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 5 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let here = PeerStream::connect("127.0.0.1", listener.address().port(), Duration::from_secs(10)).await.unwrap();
        (here, listener.accept().await.unwrap().into())
    }

    #[tokio::test]
    async fn frames_arrive_whole_and_in_order() {
        let (mut here, mut there) = pair().await;
        let large = vec![7; 3 * STEP_BYTES];
        let sending = tokio::spawn({
            let large = large.clone();
            async move {
                here.send(b"one").await.unwrap();
                here.send(b"").await.unwrap();
                here.send(&large).await.unwrap();
            }
        });
        assert_eq!(there.receive(3).await.unwrap().unwrap(), "one");
        assert_eq!(there.receive(3).await.unwrap().unwrap(), "");
        assert_eq!(there.receive(large.len()).await.unwrap().unwrap(), large);
        sending.await.unwrap();
        assert!(there.receive(3).await.unwrap().is_none(), "the end of the stream");
    }

    /// A follower gave up on a response that took longer than its timeout, and requested the same response again.
    #[tokio::test]
    async fn a_slow_frame_arrives_and_a_silent_peer_times_out() {
        const SILENCE: Duration = Duration::from_secs(30);
        let (mut here, mut there) = pair().await;
        tokio::time::pause();
        let sending = async {
            for byte in b"\0\0\0\x04slow" {
                here.socket.write_all(&[*byte]).await.unwrap();
                tokio::time::sleep(SILENCE / 5).await;
            }
        };
        let (received, ()) = tokio::join!(there.receive_unless_silent(4, SILENCE), sending);
        assert_eq!(received.unwrap().unwrap(), "slow");
        assert_eq!(there.receive_unless_silent(4, SILENCE).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_call_to_a_silent_peer_times_out_while_it_sends_and_while_it_waits() {
        for bytes in [1, 64 << 20] {
            let (mut here, _there) = pair().await;
            let called = here.call(&vec![0; bytes], 9, Duration::from_millis(20)).await;
            assert_eq!(called.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
    }

    #[tokio::test]
    async fn an_idle_connection_is_told_from_a_closed_one() {
        let (mut here, there) = pair().await;
        assert!(here.is_idle());
        drop(there);
        assert!(here.receive(0).await.unwrap().is_none());
        assert!(!here.is_idle());
    }

    #[tokio::test]
    async fn a_length_beyond_the_limit_is_refused_before_its_bytes_arrive() {
        let (mut here, mut there) = pair().await;
        here.send(b"four").await.unwrap();
        assert_eq!(there.receive(3).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        let (here, mut there) = pair().await;
        let mut here = here;
        here.socket.write_all(&(-1_i32).to_be_bytes()).await.unwrap();
        assert_eq!(there.receive(3).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
