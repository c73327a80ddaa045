//! Writes a response. Chunks in memory are gathered into one `writev`, and file ranges are sent with `sendfile`.
//!
//! A file range below `COPY_BELOW_BYTES` is read and sent with its neighbours: that takes one system call too, and
//! saves a second packet. A range whose source has no descriptor (a simulated disk), or that `sendfile` refuses, is
//! read in bounded steps. With TLS, everything is gathered and encrypted in bounded steps. If a range turns out too
//! short after its header was sent, the write fails, and the connection must be closed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};

use bytes::{Buf, Bytes, BytesMut};
use milena_protocol::file_range::{Chunk, FileRange};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::tcp::OwnedWriteHalf;

use crate::socket::Writing;
use crate::tls::{SEND_STEP_BYTES, Session};
use crate::{Activity, platform};

/// Below this a copy through memory is cheaper than `sendfile`.
const COPY_BELOW_BYTES: usize = 8 * 1024;
/// How much of a range without a descriptor is in memory at once.
const COPY_STEP_BYTES: usize = 256 * 1024;
/// Pieces gathered into one `writev`.
const MAX_SLICES: usize = 64;

thread_local! {
    /// One step of a response before it is encrypted. No connection keeps it while it waits for its peer.
    static PLAIN: RefCell<Vec<u8>> = RefCell::new(vec![0; SEND_STEP_BYTES]);
}

/// The sending direction of a connection.
#[derive(Debug)]
pub struct Sender {
    pub(crate) socket: Writing,
    pub(crate) tls: Option<Session>,
    activity: Activity,
    bytes_copied: u64,
    bytes_sent_by_kernel: u64,
}

impl Sender {
    pub(crate) fn new(socket: Writing, tls: Option<Session>, activity: Activity) -> Self {
        Self { socket, tls, activity, bytes_copied: 0, bytes_sent_by_kernel: 0 }
    }

    /// Returns the bytes that were sent from this process's memory, and the bytes that the kernel sent directly from
    /// the page cache.
    pub fn bytes_by_method(&self) -> (u64, u64) {
        (self.bytes_copied, self.bytes_sent_by_kernel)
    }

    /// Lets the system size the send buffer, where it can do that for a socket whose size was set.
    pub fn unlock_buffer(&self) {
        if let Writing::Machine(socket) = &self.socket {
            platform::unlock_send_buffer(socket.as_ref().as_fd());
        }
    }

    /// Writes the chunks in order. Not cancel-safe: a dropped call leaves a partial response on the wire.
    pub async fn send(&mut self, mut chunks: Vec<Chunk>) -> io::Result<()> {
        if let Some(tls) = self.tls.clone() {
            return self.send_encrypted(&tls, chunks.into()).await;
        }
        if let [Chunk::Bytes(only)] = &mut chunks[..] {
            return self.write_all(std::slice::from_mut(only), false).await;
        }

        let mut gathered: Vec<Bytes> = Vec::with_capacity(chunks.len().min(MAX_SLICES));
        for chunk in chunks {
            match chunk {
                Chunk::Bytes(bytes) => gathered.push(bytes),
                Chunk::File(range) if range.len < COPY_BELOW_BYTES => gathered.push(read(&range, 0, range.len)?),
                Chunk::File(range) => {
                    self.write_all(&mut gathered, true).await?;
                    gathered.clear();
                    self.send_file(&range).await?;
                }
            }
            if gathered.len() == MAX_SLICES {
                self.write_all(&mut gathered, true).await?;
                gathered.clear();
            }
        }
        self.write_all(&mut gathered, false).await
    }

    async fn send_encrypted(&mut self, tls: &Session, mut chunks: VecDeque<Chunk>) -> io::Result<()> {
        while !chunks.is_empty() {
            let step = PLAIN.with_borrow_mut(|plain| {
                let filled = take_into(&mut chunks, plain)?;
                tls.encrypt(&plain[..filled]).map(|()| filled)
            })?;
            tls.flush(&mut self.socket.stream()).await?;
            self.activity.note(step);
            self.bytes_copied += step as u64;
        }
        Ok(())
    }

    /// `more`: a file range follows at once, so let the kernel fill its packet.
    async fn write_all(&mut self, gathered: &mut [Bytes], more: bool) -> io::Result<()> {
        let socket = match &mut self.socket {
            Writing::Machine(socket) => socket,
            Writing::Simulated(socket) => {
                for bytes in &*gathered {
                    socket.write_all(bytes).await?;
                    self.activity.note(bytes.len());
                }
                return Ok(());
            }
        };
        let flags = platform::send_flags(more);
        let mut first = 0;
        while first < gathered.len() {
            let written = when_writable(socket, &self.activity, |socket| {
                if let [only] = &gathered[first..] {
                    return rustix::net::send(socket, only, flags);
                }
                let slices: Vec<IoSlice<'_>> = gathered[first..].iter().map(|bytes| IoSlice::new(bytes)).collect();
                rustix::net::sendmsg(socket, &slices, &mut rustix::net::SendAncillaryBuffer::default(), flags)
            })
            .await?;
            self.bytes_copied += written as u64;
            let mut left = written;
            while let Some(bytes) = gathered.get_mut(first) {
                let step = left.min(bytes.len());
                bytes.advance(step);
                left -= step;
                if !bytes.is_empty() {
                    break;
                }
                first += 1;
            }
        }
        Ok(())
    }

    async fn send_file(&mut self, range: &FileRange) -> io::Result<()> {
        let (Some(file), Writing::Machine(socket)) = (range.source.descriptor(), &self.socket) else {
            return self.copy_file(range, 0).await;
        };
        let mut position = range.position;
        let end = range.position + range.len as u64;
        while position < end {
            let left = (end - position) as usize;
            let sent =
                when_writable(socket, &self.activity, |socket| platform::send_file(socket, file, position, left)).await;
            let sent = match sent {
                // EINVAL, ENOSYS or EOPNOTSUPP: the file system or a sandbox lacks the call.
                Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => break,
                sent => sent?,
            };
            if sent == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            position += sent as u64;
            self.bytes_sent_by_kernel += sent as u64;
        }
        self.copy_file(range, (position - range.position) as usize).await
    }

    /// Sends the rest of a range through memory, after `done` bytes.
    async fn copy_file(&mut self, range: &FileRange, mut done: usize) -> io::Result<()> {
        while done < range.len {
            let step = (range.len - done).min(COPY_STEP_BYTES);
            self.write_all(&mut [read(range, done, step)?], done + step < range.len).await?;
            done += step;
        }
        Ok(())
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if let Some(tls) = &self.tls {
            tls.close(&mut self.socket.stream());
        }
    }
}

/// Moves bytes from the front of `chunks` into `buffer` until one of them ends, and returns their number.
fn take_into(chunks: &mut VecDeque<Chunk>, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(chunk) = chunks.front_mut() {
        let unfilled = &mut buffer[filled..];
        let (step, left) = match chunk {
            Chunk::Bytes(bytes) => {
                let step = bytes.len().min(unfilled.len());
                bytes.copy_to_slice(&mut unfilled[..step]);
                (step, bytes.len())
            }
            Chunk::File(range) => {
                let step = range.len.min(unfilled.len());
                range.source.read_exact_at(&mut unfilled[..step], range.position)?;
                range.position += step as u64;
                range.len -= step;
                (step, range.len)
            }
        };
        filled += step;
        if left > 0 {
            break;
        }
        chunks.pop_front();
    }
    Ok(filled)
}

/// Tries to write at once, and waits for the socket only if the write would block.
async fn when_writable(
    socket: &OwnedWriteHalf,
    activity: &Activity,
    mut attempt: impl FnMut(BorrowedFd<'_>) -> Result<usize, rustix::io::Errno>,
) -> io::Result<usize> {
    let stream = socket.as_ref();
    loop {
        match stream.try_io(Interest::WRITABLE, || Ok(attempt(stream.as_fd())?)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => {
                activity.note(*done.as_ref().unwrap_or(&0));
                return done;
            }
        }
    }
}

fn read(range: &FileRange, from: usize, len: usize) -> io::Result<Bytes> {
    let mut buffer = BytesMut::zeroed(len);
    range.source.read_exact_at(&mut buffer, range.position + from as u64)?;
    Ok(buffer.freeze())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::FileExt as _;
    use std::sync::Arc;

    use milena_protocol::file_range::FileSource;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// A file with, or as on a simulated disk without, a descriptor.
    #[derive(Debug)]
    struct Source {
        file: std::fs::File,
        descriptor: Option<std::fs::File>,
    }

    impl FileSource for Source {
        fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            self.descriptor.as_ref().map(AsFd::as_fd)
        }

        fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
            self.file.read_exact_at(buffer, position)
        }
    }

    async fn sent(
        range_bytes: usize,
        descriptor: fn(&std::fs::File) -> Option<std::fs::File>,
    ) -> (Vec<u8>, (u64, u64)) {
        let mut file = tempfile::tempfile().unwrap();
        let content: Vec<u8> = (0..range_bytes + 10).map(|index| index as u8).collect();
        file.write_all(&content).unwrap();
        let source = Arc::new(Source { descriptor: descriptor(&file), file });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (_, writer) = listener.accept().await.unwrap().0.into_split();
        let mut sender = Sender::new(Writing::Machine(writer), None, Activity::default());
        let chunks = vec![
            Chunk::Bytes(Bytes::from_static(b"head")),
            Chunk::File(FileRange { source, position: 10, len: range_bytes }),
            Chunk::Bytes(Bytes::from_static(b"tail")),
        ];
        let sending = async {
            sender.send(chunks).await.unwrap();
            let bytes_by_method = sender.bytes_by_method();
            drop(sender);
            bytes_by_method
        };
        let mut received = Vec::new();
        let (bytes_by_method, _) = tokio::join!(sending, peer.read_to_end(&mut received));
        assert_eq!(received, [b"head", &content[10..], b"tail"].concat());
        (received, bytes_by_method)
    }

    #[tokio::test]
    async fn an_answer_breaks_off_if_its_file_is_truncated_while_the_kernel_sends_it() {
        const BYTES: usize = 1 << 30;
        let file = tempfile::tempfile().unwrap();
        let source = Arc::new(Source { descriptor: file.try_clone().ok(), file });
        source.file.set_len(BYTES as u64).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (_, writer) = listener.accept().await.unwrap().0.into_split();

        let range = FileRange { source: Arc::<Source>::clone(&source), position: 0, len: BYTES };
        let chunks = vec![Chunk::File(range), Chunk::Bytes(Bytes::from_static(b"tail"))];
        let sending = async { Sender::new(Writing::Machine(writer), None, Activity::default()).send(chunks).await };
        let mut received = Vec::new();
        let receiving = async {
            peer.read_u8().await.unwrap();
            source.file.set_len(1).unwrap();
            peer.read_to_end(&mut received).await.unwrap();
        };
        let (sent, ()) = tokio::join!(sending, receiving);
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(received.len() < BYTES - 1 && !received.ends_with(b"tail"));
    }

    #[tokio::test]
    async fn large_ranges_are_sent_by_the_kernel_and_small_ones_with_their_neighbours() {
        let by_kernel = if cfg!(all(target_os = "linux", not(feature = "portable"))) { 3 << 20 } else { 0 };
        assert_eq!(sent(3 << 20, |file| file.try_clone().ok()).await.1, (8 + (3 << 20) - by_kernel, by_kernel));
        assert_eq!(sent(100, |file| file.try_clone().ok()).await.1, (108, 0));
        assert_eq!(sent(1 << 20, |_| None).await.1, (8 + (1 << 20), 0));
    }

    #[tokio::test]
    async fn a_range_that_sendfile_refuses_is_copied() {
        // A directory gets the same EINVAL as a file system without the call.
        let directory = |_: &std::fs::File| Some(std::fs::File::open("/").unwrap());
        assert_eq!(sent(1 << 20, directory).await.1, (8 + (1 << 20), 0));
    }
}
