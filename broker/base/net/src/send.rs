//! Writes a response. Chunks in memory are gathered into one `sendmsg`, and large file ranges are sent with `sendfile`.
//!
//! A small file range is read and sent with its neighbours: that takes one system call too, and saves two packets. So is
//! a range whose source has no descriptor (a simulated disk), or that `sendfile` refuses. These bytes are read into a
//! buffer of the thread, and read again if the socket does not take them. So a peer that does not read costs no memory
//! beyond its chunks.
//!
//! With TLS, the response is encrypted in steps. Encrypted bytes cannot be made again, so a step that waits for the
//! socket counts against the memory for responses.
//!
//! If a range turns out too short after its header was sent, the write fails, and the connection must be closed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::pin;
use std::sync::Arc;

use bytes::Buf;
use milena_protocol::file_range::{Chunk, FileRange};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::tcp::OwnedWriteHalf;

use crate::budget::FREE_BYTES;
use crate::socket::Writing;
use crate::tls::{SEND_STEP_BYTES, Session};
use crate::{Activity, MemoryAccount, platform};

/// Below this a copy through memory is cheaper than `sendfile`.
const COPY_BELOW_BYTES: usize = 8 * 1024;
/// Bytes of files that are read for one `sendmsg`. A response up to this size needs no second call.
const COPY_STEP_BYTES: usize = 64 * 1024;
/// Pieces gathered into one `sendmsg`.
const MAX_SLICES: usize = 128;

thread_local! {
    /// One step of a response. No connection keeps it while it waits for its peer.
    static STEP: RefCell<Vec<u8>> = RefCell::new(vec![0; SEND_STEP_BYTES]);
}

/// The sending direction of a connection.
#[derive(Debug)]
pub struct Sender {
    pub(crate) socket: Writing,
    pub(crate) tls: Option<Session>,
    activity: Activity,
    account: Arc<MemoryAccount>,
    bytes_copied: u64,
    bytes_sent_by_kernel: u64,
}

impl Sender {
    pub(crate) fn new(socket: Writing, tls: Option<Session>, activity: Activity, account: Arc<MemoryAccount>) -> Self {
        Self { socket, tls, activity, account, bytes_copied: 0, bytes_sent_by_kernel: 0 }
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
    pub async fn send(&mut self, chunks: Vec<Chunk>) -> io::Result<()> {
        let is_small = chunks.iter().map(Chunk::len).sum::<usize>() <= COPY_STEP_BYTES;
        let mut rest = Unsent { chunks: chunks.into(), uses_sendfile: !is_small };
        rest.advance(0);

        while !rest.chunks.is_empty() {
            let (sent, counter) = match (&self.tls, &mut self.socket) {
                (Some(tls), socket) => {
                    (send_encrypted(socket, tls, &self.account, &rest).await?, &mut self.bytes_copied)
                }
                (None, Writing::Simulated(socket)) => {
                    let step = STEP.with_borrow_mut(|step| rest.copy_into(step).map(|len| step[..len].to_vec()))?;
                    socket.write_all(&step).await?;
                    (step.len(), &mut self.bytes_copied)
                }
                (None, Writing::Machine(socket)) => match rest.kernel_range(&rest.chunks[0]) {
                    None => (when_writable(socket, |socket| rest.send_step(socket)).await?, &mut self.bytes_copied),
                    Some((file, range)) => {
                        let sent = send_file(socket, file, range).await?;
                        rest.uses_sendfile = sent.is_some();
                        (sent.unwrap_or(0), &mut self.bytes_sent_by_kernel)
                    }
                },
            };
            *counter += sent as u64;
            self.activity.note(sent);
            rest.advance(sent);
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

/// The rest of a response. Its first chunk is not empty.
struct Unsent {
    chunks: VecDeque<Chunk>,
    uses_sendfile: bool,
}

impl Unsent {
    fn advance(&mut self, mut bytes: usize) {
        while let Some(chunk) = self.chunks.front_mut() {
            if bytes < chunk.len() {
                match chunk {
                    Chunk::Bytes(all) => all.advance(bytes),
                    Chunk::File(all) => (all.position, all.len) = (all.position + bytes as u64, all.len - bytes),
                }
                return;
            }
            bytes -= chunk.len();
            self.chunks.pop_front();
        }
    }

    /// The descriptor and the range, if the kernel should send this chunk by itself.
    fn kernel_range<'a>(&self, chunk: &'a Chunk) -> Option<(BorrowedFd<'a>, &'a FileRange)> {
        match chunk {
            Chunk::File(range) if self.uses_sendfile && range.len >= COPY_BELOW_BYTES => {
                Some((range.source.descriptor()?, range))
            }
            Chunk::File(_) | Chunk::Bytes(_) => None,
        }
    }

    /// Offers the socket the chunks before the next one for `sendfile`, as far as one step holds them.
    fn send_step(&self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        if let (1, Some(Chunk::Bytes(only))) = (self.chunks.len(), self.chunks.front()) {
            return Ok(rustix::net::send(socket, only, platform::send_flags(false))?);
        }

        STEP.with_borrow_mut(|step| {
            let mut unused = &mut step[..COPY_STEP_BYTES];
            let mut slices = Vec::with_capacity(self.chunks.len().min(MAX_SLICES));
            let mut whole_chunks = 0;
            for chunk in self.chunks.iter().take(MAX_SLICES) {
                let bytes: &[u8] = match chunk {
                    Chunk::Bytes(bytes) => bytes,
                    // Only the first range is cut, so that a small range is read in one piece.
                    Chunk::File(range) if whole_chunks > 0 && range.len > unused.len() => break,
                    Chunk::File(_) if whole_chunks > 0 && self.kernel_range(chunk).is_some() => break,
                    Chunk::File(range) => {
                        let len = range.len.min(unused.len());
                        let read;
                        (read, unused) = std::mem::take(&mut unused).split_at_mut(len);
                        // The file's `WouldBlock` must not pass for the socket's.
                        range.source.read_exact_at(read, range.position).map_err(io::Error::other)?;
                        read
                    }
                };
                slices.push(IoSlice::new(bytes));
                if bytes.len() < chunk.len() {
                    break;
                }
                whole_chunks += 1;
            }

            // If more bytes follow at once, the kernel may fill its packet with them.
            let flags = platform::send_flags(self.chunks.range(whole_chunks..).any(|chunk| !chunk.is_empty()));
            Ok(rustix::net::sendmsg(socket, &slices, &mut rustix::net::SendAncillaryBuffer::default(), flags)?)
        })
    }

    /// Copies the first bytes into `buffer`, and returns their number.
    fn copy_into(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        for chunk in &self.chunks {
            let len = chunk.len().min(buffer.len() - filled);
            let target = &mut buffer[filled..filled + len];
            match chunk {
                Chunk::Bytes(bytes) => target.copy_from_slice(&bytes[..len]),
                Chunk::File(range) => range.source.read_exact_at(target, range.position)?,
            }
            filled += len;
            if filled == buffer.len() {
                break;
            }
        }
        Ok(filled)
    }
}

/// Sends one step, and returns its size. While the memory for responses is scarce, a step is too small to need any.
async fn send_encrypted(
    socket: &mut Writing,
    tls: &Session,
    account: &Arc<MemoryAccount>,
    rest: &Unsent,
) -> io::Result<usize> {
    let bytes_max = if account.is_response_memory_scarce() { FREE_BYTES } else { SEND_STEP_BYTES };
    let len = STEP.with_borrow_mut(|step| {
        let len = rest.copy_into(&mut step[..bytes_max])?;
        tls.encrypt(&step[..len]).map(|()| len)
    })?;

    let mut stream = socket.stream();
    let mut flushed = pin!(tls.flush(&mut stream));
    let _reservation = tokio::select! {
        biased;
        result = &mut flushed => return result.map(|()| len),
        reservation = async { account.reserve_response(len) } => reservation,
    };
    flushed.await.map(|()| len)
}

/// Sends the first bytes of a range, and returns their number. `None` if the file system or a sandbox lacks the call.
async fn send_file(socket: &OwnedWriteHalf, file: BorrowedFd<'_>, range: &FileRange) -> io::Result<Option<usize>> {
    match when_writable(socket, |socket| Ok(platform::send_file(socket, file, range.position, range.len)?)).await {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        // EINVAL, ENOSYS or EOPNOTSUPP
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(None),
        sent => sent.map(Some),
    }
}

/// Tries to write at once, and waits for the socket only if the write would block.
async fn when_writable(
    socket: &OwnedWriteHalf,
    mut attempt: impl FnMut(BorrowedFd<'_>) -> io::Result<usize>,
) -> io::Result<usize> {
    let stream = socket.as_ref();
    loop {
        match stream.try_io(Interest::WRITABLE, || attempt(stream.as_fd())) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => stream.writable().await?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::unix::fs::FileExt as _;

    use bytes::Bytes;
    use milena_protocol::file_range::FileSource;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::{Memory, MemoryLimits};

    fn sender(writer: OwnedWriteHalf) -> Sender {
        let (account, _) = Memory::new(MemoryLimits::UNLIMITED).enter(Activity::default());
        Sender::new(Writing::Machine(writer), None, Activity::default(), account)
    }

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
        let mut sender = sender(writer);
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
        let sending = async { sender(writer).send(chunks).await };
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
        let (copied, sent_by_kernel) = sent(3 << 20, |file| file.try_clone().ok()).await.1;
        // A small rest of the range is sent with the tail.
        assert!(by_kernel - sent_by_kernel < COPY_BELOW_BYTES as u64 && copied + sent_by_kernel == 8 + (3 << 20));
        assert_eq!(sent(60_000, |file| file.try_clone().ok()).await.1, (60_008, 0));
        assert_eq!(sent(100, |file| file.try_clone().ok()).await.1, (108, 0));
        assert_eq!(sent(1 << 20, |_| None).await.1, (8 + (1 << 20), 0));
    }

    #[tokio::test]
    async fn many_chunks_arrive_whole_through_a_small_socket_buffer() {
        let content: Vec<u8> = (0..1_000_000_u32).map(|index| (index % 251) as u8).collect();
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&content).unwrap();
        let source: Arc<dyn FileSource> = Arc::new(Source { descriptor: file.try_clone().ok(), file });
        let (mut chunks, mut position) = (Vec::new(), 0);
        for (index, len) in [3, 7_000, 0, 0, 1, 9_000, 40, 70_000, 100].into_iter().cycle().take(99).enumerate() {
            chunks.push(match index % 2 {
                0 => Chunk::Bytes(Bytes::copy_from_slice(&content[position..position + len])),
                _ => Chunk::File(FileRange { source: Arc::clone(&source), position: position as u64, len }),
            });
            position += len;
        }

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = listener.accept().await.unwrap().0;
        socket.set_nodelay(true).unwrap();
        rustix::net::sockopt::set_socket_send_buffer_size(&socket, 20_000).unwrap();
        let mut received = Vec::new();
        let sending = async { sender(socket.into_split().1).send(chunks).await };
        let (sent, _) = tokio::join!(sending, peer.read_to_end(&mut received));
        sent.unwrap();
        assert!(received == content[..position]);
    }

    #[tokio::test]
    async fn a_range_that_sendfile_refuses_is_copied() {
        // A directory gets the same EINVAL as a file system without the call.
        let directory = |_: &std::fs::File| Some(std::fs::File::open("/").unwrap());
        assert_eq!(sent(1 << 20, directory).await.1, (8 + (1 << 20), 0));
    }
}
