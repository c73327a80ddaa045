//! The response queue of a connection. Responses wait in the order of their requests, and consecutive ready responses
//! are sent in one write.
//!
//! A ready response never waits for a later request, whose disk may hang.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::future::poll_immediate;
use kafka_protocol::messages::ApiKey;
use milena_net::memory::ResponseReservation;
use milena_net::{MemoryAccount, Sender};
use milena_protocol::file_range::Chunk;

use super::connection::CloseReason;
use super::counting::{ConnectionMetrics, Received};
use crate::handlers::{Outcome, Reply};

/// Maximum queued responses on one connection. At this limit, the connection reads no further request.
const QUEUED_MAX: usize = 64;
/// Maximum bytes of ready responses that wait for an earlier one. At this limit, the connection reads no further
/// request.
const READY_BYTES_MAX: usize = 64 * 1024;

/// A response in the queue.
pub(super) enum QueuedResponse {
    /// The response is not complete yet. For example, it waits for replicas or for a disk.
    Pending(Received, Pin<Box<dyn Future<Output = Reply> + Send>>),
    /// The response waits only for earlier responses.
    Ready(ReadyResponse),
}

impl QueuedResponse {
    pub(super) fn new(account: &Arc<MemoryAccount>, request: Received, reply: Reply) -> Self {
        match reply {
            Reply::Later(later) => Self::Pending(request, later),
            now => Self::Ready(ReadyResponse::new(account, request, now)),
        }
    }

    pub(super) fn closes_connection(&self) -> bool {
        matches!(self, Self::Ready(ReadyResponse { reply: Reply::Close(_), .. }))
    }
}

/// A complete response. Its memory is reserved until it has been sent.
pub(super) struct ReadyResponse {
    request: Received,
    reply: Reply,
    bytes: usize,
    reservation: Option<ResponseReservation>,
}

impl ReadyResponse {
    fn new(account: &Arc<MemoryAccount>, request: Received, reply: Reply) -> Self {
        let bytes = match &reply {
            Reply::Response(bytes, _) => bytes.len(),
            Reply::Chunks(chunks, _) => chunks.iter().map(in_memory).sum(),
            Reply::Later(_) | Reply::Nothing | Reply::Close(_) => 0,
        };
        Self { request, reply, bytes, reservation: account.reserve_response(bytes) }
    }
}

/// The bytes of a file range are not in memory.
fn in_memory(chunk: &Chunk) -> usize {
    match chunk {
        Chunk::Bytes(bytes) => size_of::<Chunk>() + bytes.len(),
        Chunk::File(_) => size_of::<Chunk>(),
    }
}

/// The sending half of a connection, and its responses in the order of their requests.
pub(super) struct ResponseQueue {
    pub(super) sender: Sender,
    pub(super) counting: ConnectionMetrics,
    pub(super) account: Arc<MemoryAccount>,
    waiting: VecDeque<QueuedResponse>,
    /// The total size of the ready responses in `waiting`.
    ready_bytes: usize,
    /// Whether the kernel should size the send buffer if the peer turns out to be a follower.
    unlocks_buffer: bool,
}

impl ResponseQueue {
    pub(super) fn new(
        sender: Sender,
        counting: ConnectionMetrics,
        account: Arc<MemoryAccount>,
        unlocks_buffer: bool,
    ) -> Self {
        Self { sender, counting, account, waiting: VecDeque::new(), ready_bytes: 0, unlocks_buffer }
    }

    /// Whether the next frame may be read.
    pub(super) fn has_capacity(&self) -> bool {
        self.waiting.len() < QUEUED_MAX && self.ready_bytes < READY_BYTES_MAX
    }

    /// Writes a response if it is ready and the queue is empty. Otherwise adds it to the queue.
    pub(super) async fn add(&mut self, response: QueuedResponse) -> Result<(), CloseReason> {
        match response {
            QueuedResponse::Ready(ready) if self.waiting.is_empty() => return self.write(ready).await,
            QueuedResponse::Ready(ReadyResponse { bytes, .. }) => self.ready_bytes += bytes,
            QueuedResponse::Pending(..) => {}
        }
        self.waiting.push_back(response);
        Ok(())
    }

    /// Waits until the oldest response is ready, and removes it from the queue. Never completes if the queue is empty.
    /// Cancel-safe.
    pub(super) async fn oldest(&mut self) -> ReadyResponse {
        let later = match self.waiting.front_mut() {
            None => return std::future::pending().await,
            Some(QueuedResponse::Ready(_)) => None,
            Some(QueuedResponse::Pending(request, later)) => Some((*request, resolve(later).await)),
        };
        match (self.waiting.pop_front(), later) {
            (Some(QueuedResponse::Ready(ready)), _) => {
                self.ready_bytes -= ready.bytes;
                ready
            }
            (_, Some((request, reply))) => ReadyResponse::new(&self.account, request, reply),
            _ => unreachable!("the response queue is not empty"),
        }
    }

    /// Writes responses as they become ready, until `dispatched` completes.
    ///
    /// `dispatched` is also polled during a write. It may have been granted a partition's append lock, and a peer that
    /// does not read its responses must not block other clients on that lock.
    pub(super) async fn write_while<T>(
        &mut self,
        mut dispatched: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, CloseReason> {
        loop {
            let ready = tokio::select! {
                biased;
                done = &mut dispatched => return Ok(done),
                ready = self.oldest() => ready,
            };
            let mut written = pin!(self.write(ready));
            tokio::select! {
                biased;
                done = &mut dispatched => return written.await.map(|()| done),
                result = &mut written => result?,
            }
        }
    }

    /// Writes a response, together with the ready responses that follow it.
    pub(super) async fn write(&mut self, first: ReadyResponse) -> Result<(), CloseReason> {
        let mut chunks = Vec::new();
        let mut written = Vec::new();
        let mut all_bytes = 0;
        let mut result = Ok(());

        let mut next = Some(first);
        while let Some(ReadyResponse { request, reply, reservation, .. }) = next {
            let before = chunks.len();
            let outcome = match reply {
                Reply::Response(bytes, outcome) => {
                    chunks.push(Chunk::Bytes(bytes));
                    outcome
                }
                Reply::Chunks(more, outcome) => {
                    if before == 0 {
                        chunks = more;
                    } else {
                        chunks.extend(more);
                    }
                    outcome
                }
                Reply::Nothing => Outcome::default(),
                Reply::Later(_) => unreachable!("a deferred response is resolved before it counts as ready"),
                Reply::Close(reason) => {
                    result = Err(CloseReason::Rejected(reason));
                    break;
                }
            };
            if outcome.is_replication && std::mem::take(&mut self.unlocks_buffer) {
                self.sender.unlock_buffer();
            }

            let bytes: usize = chunks[before..].iter().map(Chunk::len).sum();
            written.push((request, outcome, bytes, reservation));
            all_bytes += bytes;
            next = if all_bytes < READY_BYTES_MAX { self.oldest_if_ready().await } else { None };
        }

        if all_bytes > 0 {
            self.sender.send(chunks).await.map_err(|_| CloseReason::Normal)?;
        }
        for (request, outcome, bytes, _reservation) in written {
            self.counting.sent(request, &outcome, bytes);
        }
        result
    }

    /// Polls a pending response only if it belongs to a Produce. Any other could begin to wait for a lock, and hold it
    /// during the write.
    async fn oldest_if_ready(&mut self) -> Option<ReadyResponse> {
        match self.waiting.front()? {
            QueuedResponse::Pending(request, _) if request.key != ApiKey::Produce as i16 => None,
            QueuedResponse::Pending(..) | QueuedResponse::Ready(_) => poll_immediate(self.oldest()).await,
        }
    }

    /// Writes all queued responses, so that records which were appended are still acknowledged.
    pub(super) async fn drain(&mut self) -> Result<(), CloseReason> {
        while !self.waiting.is_empty() {
            let ready = self.oldest().await;
            self.write(ready).await?;
        }
        Ok(())
    }
}

/// Waits for the final reply of a pending response.
async fn resolve(later: &mut Pin<Box<dyn Future<Output = Reply> + Send>>) -> Reply {
    loop {
        match later.as_mut().await {
            Reply::Later(next) => *later = next,
            reply => return reply,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::time::Duration;

    use bytes::Bytes;
    use milena_net::listener::{Listener, SocketOptions};
    use milena_net::{Accepted, Memory, MemoryLimits};
    use tokio::sync::Mutex;

    use super::*;
    use crate::metrics::Counters;

    /// More than the buffers of two sockets hold.
    const LARGE_RESPONSE_BYTES: usize = 64 * 1024 * 1024;

    /// A Produce waited for the append lock while an earlier response was being sent to a peer that did not read. The
    /// Produce was granted the lock but was not polled, so the partition stalled for every client until that peer read
    /// again.
    #[tokio::test]
    async fn a_peer_that_does_not_read_keeps_no_lock_from_others() {
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 50 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let mut peer = std::net::TcpStream::connect(listener.address()).unwrap();
        let Accepted { sender, account, .. } =
            listener.accept().await.unwrap().open(&Memory::new(MemoryLimits::UNLIMITED));

        let large = Reply::Response(Bytes::from(vec![0; LARGE_RESPONSE_BYTES]), Outcome::default());
        let counting = ConnectionMetrics {
            counters: Counters::new(&milena_replica::env::system().clock),
            connected: Arc::default(),
        };
        let waiting: VecDeque<QueuedResponse> =
            [QueuedResponse::Pending(counting.received(&[]), Box::pin(std::future::ready(large)))].into();
        let append_lock = Arc::new(Mutex::new(()));
        let held = Arc::clone(&append_lock).lock_owned().await;
        let dispatched = Arc::clone(&append_lock);
        let connection = tokio::spawn(async move {
            let mut responses = ResponseQueue { waiting, ..ResponseQueue::new(sender, counting, account, false) };
            let dispatched = pin!(async { drop(dispatched.lock().await) });
            responses.write_while(dispatched).await.is_ok()
        });
        // The response is being sent, so the dispatched request already waits for the lock.
        let (mut peer, first) = tokio::task::spawn_blocking(move || {
            let mut first = [0; 1];
            peer.read_exact(&mut first).unwrap();
            (peer, first)
        })
        .await
        .unwrap();
        drop(held);
        drop(tokio::time::timeout(Duration::from_secs(20), append_lock.lock()).await.expect("the lock is passed on"));

        let rest =
            tokio::task::spawn_blocking(move || peer.read_exact(&mut vec![0; LARGE_RESPONSE_BYTES - first.len()]));
        rest.await.unwrap().unwrap();
        assert!(connection.await.unwrap());
    }
}
