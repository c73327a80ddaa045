//! The TLS of one connection: moves bytes between rustls and a socket, or the two halves of one.
//!
//! rustls reads 4 KiB at a time, so the socket is read in larger steps into a buffer that an idle connection does not
//! keep. A connection holds at most one step in each direction, one record, and 64 KiB of a handshake message.
//!
//! The end of the stream needs no `close_notify`: many clients send none, and every frame says how long it is.

use std::future::poll_fn;
use std::io::{self, BufRead, IoSlice, Write};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use milena_tls::Tls;
use parking_lot::Mutex;
use rustls::{Connection, ServerConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Bytes that are encrypted before the socket must take them.
pub(crate) const SEND_STEP_BYTES: usize = 128 * 1024;
/// Minimum and maximum size of one read from the socket.
const RECEIVE_STEP_BYTES: (usize, usize) = (4 * 1024, 96 * 1024);
/// Time that a peer has for its handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a refused client has to read the alert.
const LINGER: Duration = Duration::from_secs(1);

/// Why TLS ended a connection, inside an [`io::Error`]. Another try would end in the same way.
#[derive(Debug, thiserror::Error)]
#[error("SSL handshake failed: {0}")]
pub struct TlsFailure(String);

impl TlsFailure {
    /// The TLS failure inside an error; `None` if the connection merely broke.
    pub fn find_in(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

pub(crate) fn failure(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, TlsFailure(reason.to_string()))
}

/// The two directions of a connection share this. They belong to one task, so the lock never waits.
#[derive(Debug, Clone)]
pub(crate) struct Session(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    connection: Connection,
    /// Bytes from the socket that rustls has not taken yet.
    received: BytesMut,
}

impl Session {
    pub(crate) async fn server(tls: &Arc<Tls>) -> io::Result<Self> {
        let config = Arc::clone(&tls.current().await.map_err(failure)?.server);
        Ok(Self::new(ServerConnection::new(config).map_err(failure)?.into()))
    }

    pub(crate) async fn client(tls: &Arc<Tls>, host: &str) -> io::Result<Self> {
        Ok(Self::new(tls.current().await.and_then(|configs| configs.connect(host)).map_err(failure)?.into()))
    }

    fn new(mut connection: Connection) -> Self {
        // Callers flush after each step.
        connection.set_buffer_limit(None);
        Self(Arc::new(Mutex::new(State { connection, received: BytesMut::new() })))
    }

    /// Runs the handshake unless it is over.
    pub(crate) async fn handshake(&self, socket: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
        let done = poll_fn(|task| self.0.lock().poll_handshake(socket, task)).await;
        if done.is_err() {
            // The alert tells the peer why. It may have left already.
            let _ = self.flush(socket).await;
        }
        done
    }

    /// The server's handshake, with its deadline. Returns the client's verified certificate if it showed one.
    pub(crate) async fn accept(
        &self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<Option<Vec<u8>>> {
        if let Err(error) = timeout(HANDSHAKE_TIMEOUT, self.handshake(socket)).await? {
            // Closing with unread bytes resets the connection, and the client would lose the alert.
            let _ = socket.shutdown().await;
            let _ = timeout(LINGER, tokio::io::copy(socket, &mut tokio::io::sink())).await;
            return Err(error);
        }
        Ok(self.0.lock().connection.peer_certificates().and_then(|chain| Some(chain.first()?.to_vec())))
    }

    /// Whether a read may make progress without the socket.
    pub(crate) fn has_input(&self) -> bool {
        let mut state = self.0.lock();
        !state.received.is_empty() || state.connection.reader().fill_buf().is_ok()
    }

    /// Encrypts the bytes. They stay in memory until [`flush`](Self::flush) has sent them.
    pub(crate) fn encrypt(&self, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().connection.writer().write_all(bytes)
    }

    pub(crate) async fn flush(&self, socket: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        poll_fn(|task| self.0.lock().poll_flush(socket, task)).await
    }

    /// Sends `close_notify` if the socket takes it at once. OpenSSL reports an error for an end without it.
    pub(crate) fn close(&self, socket: &mut (impl AsyncWrite + Unpin)) {
        let mut state = self.0.lock();
        // Java fails permanently if `close_notify` arrives during a handshake. After a plain disconnect, a slow client
        // tries again.
        if state.connection.is_handshaking() {
            return;
        }
        state.connection.send_close_notify();
        let _ = state.poll_flush(socket, &mut Context::from_waker(Waker::noop()));
    }
}

/// Fills the spare capacity of `buffer` with what has arrived, decrypted if there is a session. Returns 0 at the end of the
/// stream. Cancel-safe.
pub(crate) async fn read(
    session: Option<&Session>,
    socket: &mut (impl AsyncRead + Unpin),
    buffer: &mut impl BufMut,
) -> io::Result<usize> {
    match session {
        None => socket.read_buf(buffer).await,
        Some(session) => poll_fn(|task| session.0.lock().poll_read(socket, task, buffer)).await,
    }
}

impl State {
    fn poll_handshake(
        &mut self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_flush(socket, task))?;
            if !self.connection.is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if self.received.is_empty() && ready!(self.poll_receive(socket, task, 0))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.decrypt()?;
        }
    }

    fn poll_read(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        task: &mut Context<'_>,
        buffer: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        let capacity = buffer.chunk_mut().len();
        let mut filled = 0;
        while filled < capacity {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => break,
                Ok(plain) => {
                    let taken = plain.len().min(capacity - filled);
                    buffer.put_slice(&plain[..taken]);
                    reader.consume(taken);
                    filled += taken;
                }
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                Err(_) if !self.received.is_empty() => self.decrypt()?,
                Err(_) => {
                    if filled > 0 || ready!(self.poll_receive(socket, task, capacity))? == 0 {
                        break;
                    }
                }
            }
        }

        // The next request may have to wait for memory. Its first bytes must not keep a whole step allocated.
        if (1..=RECEIVE_STEP_BYTES.0).contains(&self.received.len()) && filled > RECEIVE_STEP_BYTES.0 {
            self.received = BytesMut::from(&self.received[..]);
        }
        Poll::Ready(Ok(filled))
    }

    /// Reads about `wanted` bytes into `received`, which is empty.
    fn poll_receive(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        task: &mut Context<'_>,
        wanted: usize,
    ) -> Poll<io::Result<usize>> {
        let (least, most) = RECEIVE_STEP_BYTES;
        let mut received = BytesMut::with_capacity((wanted + least).min(most));
        let read = ready!(pin!(socket.read_buf(&mut received)).poll(task));
        self.received = received;
        Poll::Ready(read)
    }

    /// Gives rustls a part of `received`, which is not empty.
    fn decrypt(&mut self) -> io::Result<()> {
        if self.connection.read_tls(&mut (&mut self.received).reader())? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if self.received.is_empty() {
            self.received = BytesMut::new();
        }
        self.connection.process_new_packets().map(drop).map_err(|error| failure(milena_tls::Error::from(error)))
    }

    fn poll_flush(&mut self, socket: &mut (impl AsyncWrite + Unpin), task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.connection.wants_write() {
            match self.connection.write_tls(&mut Polled { socket, task }) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// A socket as rustls writes to it: `WouldBlock` stands for pending.
struct Polled<'a, 'b, S> {
    socket: &'a mut S,
    task: &'a mut Context<'b>,
}

impl<S: AsyncWrite + Unpin> Write for Polled<'_, '_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match Pin::new(&mut *self.socket).poll_write_vectored(self.task, slices) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
