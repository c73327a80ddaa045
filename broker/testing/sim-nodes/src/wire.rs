//! One direction of a simulated TCP connection: bytes arrive in order, after the delay of that connection.
//!
//! They arrive no faster than the link allows. A writer waits while the buffer is full.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::ReadBuf;

use crate::process;
use crate::simulation::TICK;
use crate::trouble::Trouble;
use crate::world::{Capacity, up_to};

/// TCP gives a silent peer up after this time. Nodes set it on their sockets.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
const JITTER_MAX: Duration = Duration::from_millis(200);

/// What travels.
#[derive(Debug)]
enum Segment {
    Data(Bytes),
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
    capacity: Capacity,
    /// Each with the time at which it is due.
    under_way: VecDeque<(Duration, Segment)>,
    arrived: BytesMut,
    /// The bytes that are under way or have arrived.
    unread: usize,
    state: State,
    has_reader: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Wire {
    pub(crate) fn new(from: i32, to: i32, delay: Duration, capacity: Capacity) -> Self {
        Self {
            from,
            to,
            delay,
            capacity,
            under_way: VecDeque::new(),
            arrived: BytesMut::new(),
            unread: 0,
            state: State::Open,
            has_reader: true,
            reader: None,
            writer: None,
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// The two hosts, if it needs bandwidth between them now.
    pub(crate) fn claim(&self, now: Duration) -> Option<(i32, i32)> {
        self.under_way.front().filter(|(due, _)| *due <= now).map(|_| (self.from, self.to))
    }

    /// How many bytes the buffer takes now. `back` is the other direction, which tells the writer that the reader has gone.
    pub(crate) fn poll_room(&mut self, task: &Context<'_>, back: &Self) -> Poll<io::Result<usize>> {
        let room = self.capacity.buffer_bytes - self.unread;
        if self.state != State::Open || (room == 0 && !self.has_reader && back.is_closed()) {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if room == 0 {
            self.writer = Some(task.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(room))
    }

    /// Sends bytes for which there is room. They are late by `stall`.
    pub(crate) fn send(&mut self, bytes: &[u8], stall: Duration) {
        let has_jitter = Trouble::Jitter(self.from).is_present() || Trouble::Jitter(self.to).is_present();
        let jitter = if has_jitter { up_to(JITTER_MAX) } else { Duration::ZERO };
        let due = process::now() + self.delay + jitter + stall;
        self.under_way.push_back((due, Segment::Data(Bytes::copy_from_slice(bytes))));
        self.unread += bytes.len();
    }

    /// A machine without power says nothing: its peer finds out later.
    pub(crate) fn close(&mut self) {
        let silence = if Trouble::Off(self.from).is_present() { up_to(SILENCE_MAX) } else { Duration::ZERO };
        self.under_way.push_back((process::now() + self.delay + silence, Segment::End));
    }

    /// Whether the reader has got all that will ever come.
    pub(crate) fn is_closed(&self) -> bool {
        self.state == State::Closed
    }

    pub(crate) fn drop_reader(&mut self) {
        self.has_reader = false;
    }

    pub(crate) fn reset(&mut self) {
        self.under_way.clear();
        self.state = State::Reset;
        self.wake_reader();
        self.wake_writer();
    }

    /// Hands the bytes that are due to the reader, as many as fit into one tick. `sharers` wires use its link in this tick.
    ///
    /// # Errors
    /// They have been lost for so long that TCP gives the connection up.
    pub(crate) fn deliver(&mut self, now: Duration, sharers: usize) -> Result<(), io::ErrorKind> {
        let mut allowed = (self.capacity.bytes_per_second * TICK.as_millis() as usize / 1_000).div_ceil(sharers.max(1));
        while let Some((due, segment)) = self.under_way.front_mut().filter(|(due, _)| *due <= now) {
            if Trouble::Lost(self.from, self.to).is_present() {
                return if now > *due + SILENCE_MAX { Err(io::ErrorKind::TimedOut) } else { Ok(()) };
            }
            if Trouble::Held(self.from, self.to).is_present() {
                break;
            }
            match segment {
                Segment::Data(bytes) if bytes.len() > allowed => {
                    self.arrived.extend_from_slice(&bytes.split_to(allowed));
                    // Waiting for bandwidth is no silence.
                    *due = now;
                    self.wake_reader();
                    break;
                }
                Segment::Data(bytes) => {
                    self.arrived.extend_from_slice(bytes);
                    allowed -= bytes.len();
                }
                Segment::End => self.state = State::Closed,
            }
            self.under_way.pop_front();
            self.wake_reader();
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
        self.unread -= count;
        self.wake_writer();
    }

    pub(crate) fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}
