//! One direction of a simulated TCP connection: bytes arrive in order, after the delay of that connection.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::ReadBuf;

use crate::process;
use crate::trouble::Trouble;
use crate::world::up_to;

/// TCP gives a silent peer up after this time. Nodes set it on their sockets.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
const JITTER_MAX: Duration = Duration::from_millis(200);

/// What travels.
#[derive(Debug)]
enum Segment {
    Data(Vec<u8>),
    End,
}

/// Whether more bytes may arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Closed,
    Reset,
}

/// The bytes from one host to another.
#[derive(Debug)]
pub(crate) struct Wire {
    from: i32,
    to: i32,
    delay: Duration,
    /// Each with the time at which it is due.
    under_way: VecDeque<(Duration, Segment)>,
    arrived: BytesMut,
    state: State,
    reader: Option<Waker>,
}

impl Wire {
    pub(crate) fn new(from: i32, to: i32, delay: Duration) -> Self {
        Self { from, to, delay, under_way: VecDeque::new(), arrived: BytesMut::new(), state: State::Open, reader: None }
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.under_way.is_empty()
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.state != State::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let has_jitter = Trouble::Jitter(self.from).is_present() || Trouble::Jitter(self.to).is_present();
        let jitter = if has_jitter { up_to(JITTER_MAX) } else { Duration::ZERO };
        self.under_way.push_back((process::now() + self.delay + jitter, Segment::Data(bytes.to_vec())));
        Ok(())
    }

    /// A machine without power says nothing: its peer finds out later.
    pub(crate) fn close(&mut self) {
        let silence = if Trouble::Off(self.from).is_present() { up_to(SILENCE_MAX) } else { Duration::ZERO };
        self.under_way.push_back((process::now() + self.delay + silence, Segment::End));
    }

    pub(crate) fn reset(&mut self) {
        self.under_way.clear();
        self.state = State::Reset;
        self.wake();
    }

    /// Hands the segments that are due to the reader.
    ///
    /// # Errors
    /// They have been lost for so long that TCP gives the connection up.
    pub(crate) fn deliver(&mut self, now: Duration) -> Result<(), io::ErrorKind> {
        while let Some((due, _)) = self.under_way.front().filter(|(due, _)| *due <= now) {
            if Trouble::Lost(self.from, self.to).is_present() {
                return if now > *due + SILENCE_MAX { Err(io::ErrorKind::TimedOut) } else { Ok(()) };
            }
            if Trouble::Held(self.from, self.to).is_present() {
                break;
            }
            match self.under_way.pop_front() {
                Some((_, Segment::Data(bytes))) => self.arrived.extend_from_slice(&bytes),
                _ => self.state = State::Closed,
            }
            self.wake();
        }
        Ok(())
    }

    /// Copies what has arrived. Returns the number of bytes, which stay until [`Wire::consume`].
    pub(crate) fn poll_peek(&mut self, task: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        match self.state {
            State::Open if self.arrived.is_empty() => {
                self.reader = Some(task.waker().clone());
                Poll::Pending
            }
            State::Reset if self.arrived.is_empty() => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            _ => {
                let count = self.arrived.len().min(buffer.remaining());
                buffer.put_slice(&self.arrived[..count]);
                Poll::Ready(Ok(count))
            }
        }
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.arrived.advance(count);
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}
