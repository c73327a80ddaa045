//! Frames: a 4-byte big-endian length, then that many bytes.
//!
//! A frame is received once into memory that is passed on without a copy. The announced length is checked before any
//! memory is reserved, and memory grows with the bytes that have arrived, never with the announced length. Bytes beyond
//! the first 16 KiB of a frame are reserved in the process's [`Memory`](crate::Memory) before they are received. A
//! connection without a byte to read has no buffer.
//! Source: `org.apache.kafka.common.network.NetworkReceive`.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::Activity;
use crate::budget::FREE_BYTES;
use crate::memory::{Held, MemoryAccount};
use crate::socket::Reading;
use crate::tls::{self, Session};

/// The buffer of a frame up to this size may be reused for the next frame. A producer with default settings sends no
/// larger frame.
const KEPT_BYTES: usize = 1024 * 1024;
const LENGTH_BYTES: usize = 4;

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The length is negative, zero or over `socket.request.max.bytes`. The connection is closed without a response.
    #[error("invalid receive (size = {size} larger than {max})")]
    Size {
        /// The announced length.
        size: i32,
        /// `socket.request.max.bytes`
        max: i32,
    },
    /// The peer ended the stream inside a frame, or the socket failed.
    #[error("the connection was lost: {0}")]
    Io(#[from] io::Error),
}

/// A request as it was received, without its length.
#[derive(Debug)]
pub struct Frame {
    pub bytes: BytesMut,
    /// The memory reservation of a large frame. Dropping it releases the memory.
    pub held: Option<Held>,
}

/// The receiving direction of a connection.
#[derive(Debug)]
pub struct FrameReader {
    pub(crate) socket: Reading,
    pub(crate) tls: Option<Session>,
    buffer: BytesMut,
    /// The frame being received, if it is larger than [`KEPT_BYTES`]. It gets an allocation of exactly its size.
    large: Vec<u8>,
    /// Bytes that may be received before more memory must be reserved.
    allowance: usize,
    /// The size with which `buffer` counts against the limit for kept buffers: that of its largest frame.
    kept: usize,
    activity: Activity,
    account: Arc<MemoryAccount>,
}

impl FrameReader {
    /// `buffer` has the bytes that were read already.
    pub(crate) fn new(
        socket: Reading,
        tls: Option<Session>,
        buffer: BytesMut,
        activity: Activity,
        account: Arc<MemoryAccount>,
    ) -> Self {
        Self { socket, tls, buffer, large: Vec::new(), allowance: 0, kept: 0, activity, account }
    }

    /// The next frame, or `None` when the peer ended the stream between frames. The frame before must have been
    /// dropped.
    ///
    /// Cancel-safe: bytes that have arrived wait for the next call.
    pub async fn next(&mut self, max_bytes: i32) -> Result<Option<Frame>, FrameError> {
        loop {
            let announced = self.announced(max_bytes)?;
            if let Some(size) = announced
                && self.received() >= LENGTH_BYTES + size
            {
                return Ok(Some(self.split_frame(size)));
            }
            self.readable().await?;
            let read = match announced {
                Some(size) if LENGTH_BYTES + size > FREE_BYTES => self.read_large(LENGTH_BYTES + size).await?,
                Some(size) => self.read_small(LENGTH_BYTES + size - self.buffer.len()).await?,
                None => self.read_small(FREE_BYTES).await?,
            };
            if read == 0 {
                if self.received() == 0 {
                    return Ok(None);
                }
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            self.activity.note(read);
        }
    }

    /// Takes the empty frame that [`next`](Self::next) has refused, if that was the reason.
    pub fn take_empty(&mut self) -> Option<Frame> {
        (self.large.is_empty() && self.buffer.starts_with(&[0; LENGTH_BYTES])).then(|| self.split_frame(0))
    }

    /// Waits for bytes, or for the end of the stream. A connection that has been idle for a while releases its buffer
    /// first.
    async fn readable(&mut self) -> io::Result<()> {
        poll_fn(|task| {
            if self.buffer.is_empty() && self.buffer.capacity() > 0 && self.activity.quiet_checks() > 0 {
                self.buffer = BytesMut::new();
                self.keep(0);
            }
            if self.tls.as_ref().is_some_and(Session::has_input) {
                return Poll::Ready(Ok(()));
            }
            self.socket.poll_read_ready(task)
        })
        .await
    }

    async fn read_small(&mut self, wanted: usize) -> io::Result<usize> {
        if self.buffer.capacity() - self.buffer.len() < wanted {
            self.buffer.reserve(FREE_BYTES);
        }
        tls::read(self.tls.as_ref(), &mut self.socket, &mut self.buffer).await
    }

    async fn read_large(&mut self, total: usize) -> io::Result<usize> {
        let remaining = total - self.received();
        if self.allowance == 0 {
            self.allowance = self.account.take(remaining).await;
        }
        let step = self.allowance.min(remaining);
        let read = if total > KEPT_BYTES {
            if self.large.is_empty() {
                self.large = std::mem::take(&mut self.buffer).into();
                self.keep(0);
            }
            if self.large.capacity() == self.large.len() {
                let ahead = step.max(self.large.len()).min(remaining);
                self.large.reserve_exact(ahead);
            }
            let spare_capacity = self.large.capacity() - self.large.len();
            tls::read(self.tls.as_ref(), &mut self.socket, &mut (&mut self.large).limit(step.min(spare_capacity)))
                .await?
        } else {
            self.buffer.reserve(step);
            // The read may include the beginning of the next frame.
            let most = if step == remaining { step + FREE_BYTES } else { step };
            tls::read(self.tls.as_ref(), &mut self.socket, &mut (&mut self.buffer).limit(most)).await?
        };
        self.allowance -= read.min(self.allowance);
        Ok(read)
    }

    /// The bytes received of the current frame, including its length, and of any following frames.
    fn received(&self) -> usize {
        self.buffer.len() + self.large.len()
    }

    /// Splits a complete frame off the buffer.
    fn split_frame(&mut self, size: usize) -> Frame {
        let held = (LENGTH_BYTES + size > FREE_BYTES).then(|| Held::new(&self.account));
        self.allowance = 0;
        if !self.large.is_empty() {
            let bytes = Bytes::from(std::mem::take(&mut self.large));
            let mut bytes = bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
            bytes.advance(LENGTH_BYTES);
            return Frame { bytes, held };
        }
        self.buffer.advance(LENGTH_BYTES);
        let bytes = self.buffer.split_to(size);
        if held.is_some() {
            self.keep(if size <= KEPT_BYTES { size.max(self.kept) } else { 0 });
            if self.kept == 0 {
                // The bytes after the frame must not keep the frame's memory alive, however long this connection idles.
                self.buffer = BytesMut::from(&self.buffer[..]);
            }
        }
        Frame { bytes, held }
    }

    /// Counts `buffer` against the limit for kept buffers, if it fits.
    fn keep(&mut self, bytes: usize) {
        if bytes != self.kept {
            self.kept = if self.account.keep_buffer(bytes) { bytes } else { 0 };
        }
    }

    fn announced(&self, max_bytes: i32) -> Result<Option<usize>, FrameError> {
        let start = if self.large.is_empty() { &self.buffer[..] } else { &self.large[..] };
        let Some(length) = start.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let size = i32::from_be_bytes(*length);
        if size <= 0 || size > max_bytes {
            return Err(FrameError::Size { size, max: max_bytes });
        }
        Ok(Some(size as usize))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpStream;
    use std::time::Duration;

    use crate::listener::{Accepted, Listener, SocketOptions};
    use crate::{Ended, Memory, MemoryLimits, RequestLimits};

    use super::*;

    const MIB: usize = 1024 * 1024;

    async fn connect(memory: &Arc<Memory>) -> (TcpStream, Accepted) {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 50 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let peer = TcpStream::connect(listener.address()).unwrap();
        (peer, listener.accept().await.unwrap().open(memory))
    }

    /// Writes on a thread of its own: more than the sockets' buffers hold. The connection stays open with the handle.
    fn send(mut peer: TcpStream, bytes: Vec<u8>) -> std::thread::JoinHandle<TcpStream> {
        std::thread::spawn(move || {
            peer.write_all(&bytes).unwrap();
            peer
        })
    }

    /// Looks for a frame once.
    async fn waits(frames: &mut FrameReader) -> bool {
        poll_fn(|task| Poll::Ready(std::pin::pin!(frames.next(i32::MAX)).poll(task).is_pending())).await
    }

    fn frame_of(size: usize) -> Vec<u8> {
        let mut frame = u32::to_be_bytes(size as u32).to_vec();
        frame.resize(LENGTH_BYTES + size, 1);
        frame
    }

    /// The buffer after a frame is the frame's own memory: once a connection had sent 100 MB, it kept them for as long
    /// as it lived, whatever it sent afterwards.
    #[tokio::test]
    async fn a_large_frame_takes_its_memory_along() {
        let sizes = [8 * MIB, 100, MIB - 4, 100, 20_000, MIB + 1, 1];
        let (mut peer, Accepted { mut frames, .. }) = connect(&Memory::new(MemoryLimits::UNLIMITED)).await;
        let sending = std::thread::spawn(move || sizes.map(|size| peer.write_all(&frame_of(size)).unwrap()));
        for size in sizes {
            assert_eq!(frames.next(i32::MAX).await.unwrap().unwrap().bytes, vec![1; size]);
            assert!(frames.buffer.capacity() <= 2 * KEPT_BYTES, "{}", frames.buffer.capacity());
            assert_eq!(frames.large.capacity(), 0);
        }
        sending.join().unwrap();
        assert!(frames.next(i32::MAX).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn an_announcement_reserves_no_more_than_a_step() {
        let (mut peer, Accepted { mut frames, .. }) = connect(&Memory::new(MemoryLimits::UNLIMITED)).await;
        peer.write_all(&u32::to_be_bytes(100 << 20)).unwrap();
        peer.write_all(&[1; 100]).unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(50), frames.next(i32::MAX)).await.is_err());
        assert_eq!(frames.received(), 104);
        assert!(frames.buffer.capacity() + frames.large.capacity() <= MIB + FREE_BYTES);
    }

    #[tokio::test]
    async fn a_quiet_connection_has_no_buffer() {
        let (peer, Accepted { mut frames, activity, .. }) = connect(&Memory::new(MemoryLimits::UNLIMITED)).await;
        let _peer = send(peer, frame_of(MIB / 2));
        drop(frames.next(i32::MAX).await.unwrap().unwrap());
        assert_eq!(frames.kept, MIB / 2);
        let quiet = activity.ceased(Duration::from_millis(20));
        tokio::pin!(quiet);
        tokio::select! {
            biased;
            () = &mut quiet => {}
            _ = frames.next(i32::MAX) => unreachable!("the peer is quiet"),
        }
        assert!(waits(&mut frames).await);
        assert_eq!(frames.buffer.capacity(), 0);
        assert_eq!(frames.kept, 0);
    }

    /// A buffer counted as much as the frame before: one of 1 MiB cost 20 KB when such a frame had followed.
    #[tokio::test]
    async fn a_kept_buffer_counts_as_its_largest_frame() {
        let memory = Memory::new(MemoryLimits { kept_buffers: MIB, ..MemoryLimits::UNLIMITED });
        let (peer, Accepted { mut frames, .. }) = connect(&memory).await;
        let _peer = send(peer, [frame_of(MIB - 4), frame_of(20_000)].concat());
        for _ in 0..2 {
            drop(frames.next(i32::MAX).await.unwrap().unwrap());
            assert_eq!(frames.kept, MIB - 4);
        }
        let (other, Accepted { frames: mut others, .. }) = connect(&memory).await;
        let _other = send(other, frame_of(MIB / 2));
        drop(others.next(i32::MAX).await.unwrap().unwrap());
        assert_eq!(others.kept, 0);
    }

    /// Stalled peers that hold all the memory do not keep other peers from being served.
    #[tokio::test]
    async fn a_frame_that_stands_still_loses_its_room_to_one_that_waits() {
        let requests = RequestLimits { pool: MIB, reserve: MIB };
        let memory = Memory::new(MemoryLimits { usual: requests, large: requests, kept_buffers: 0, responses: MIB });
        let mut stalled = Vec::new();
        for _ in 0..2 {
            let (peer, mut accepted) = connect(&memory).await;
            let peer = send(peer, frame_of(MIB)[..MIB - 10].to_vec());
            while accepted.frames.received() < MIB - 10 {
                tokio::select! {
                    biased;
                    _ = accepted.frames.next(i32::MAX) => unreachable!("it is not complete"),
                    () = tokio::task::yield_now() => {}
                }
            }
            stalled.push((peer, accepted));
        }
        let (peer, mut honest) = connect(&memory).await;
        let _peer = send(peer, frame_of(MIB / 2));
        let ended = async {
            for second in [0, 5] {
                tokio::task::yield_now().await;
                memory.expire(Duration::from_secs(second));
            }
            for (_, accepted) in stalled {
                let Accepted { ended, frames, sender, account, .. } = accepted;
                assert_eq!(ended.await, Ok(Ended::Stalled));
                drop((frames, sender, account));
            }
        };
        while !memory.is_short() {
            assert!(waits(&mut honest.frames).await);
            tokio::task::yield_now().await;
        }
        let (frame, ()) = tokio::join!(honest.frames.next(i32::MAX), ended);
        assert_eq!(frame.unwrap().unwrap().bytes.len(), MIB / 2);
    }
}
