//! Limits the memory of the requests and responses of all connections. It applies the rules of `budget`, and lets tasks
//! wait for memory.
//!
//! Requests and responses of up to 16 KiB are not counted, so they take no lock.
//!
//! * A fully received Produce request is never disconnected as slow, because it waits for the disk, not for its client.
//! * While the memory for responses is full, the broker delays requests whose responses may be large. It never delays
//!   Produce, offset commits, transaction markers, heartbeats, `ApiVersions`, `ShareFetch`, a follower's Fetch, or a
//!   consumer's Fetch whose response has at most 2,000 partitions.
//! * A connection sends its responses in order. If one is not ready yet and 64 KiB of later responses wait behind it,
//!   the broker pauses reading from that connection.
//! * Records stay in their files until the socket takes them. A response holds at most 64 KiB of them in memory, and
//!   one for a follower 1 MiB. With TLS, the encrypted bytes that wait for the socket count too: at most 128 KiB.
//! * When half of the memory for responses is in use, a response copies no records, a Fetch gets records from at most
//!   100 partitions, and TLS encrypts 16 KiB at a time.
//! * Buffers kept for reuse take at most an eighth of `queued.max.request.bytes`.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::Activity;
use crate::budget::{AccountId, Budget, FREE_BYTES, MemoryLimits};

/// How often to check for stalled peers while memory is short.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The memory budget that all connections of a process share.
#[derive(Debug)]
pub struct Memory {
    shared: Mutex<Shared>,
    response_memory_scarce: AtomicBool,
    response_memory_full: AtomicBool,
    shortage_begun: Notify,
    /// Only the holder of this lock waits for `response_memory_freed`. The others queue behind it, because its response
    /// may fill the memory again.
    next_response: tokio::sync::Mutex<()>,
    response_memory_freed: Notify,
}

#[derive(Debug)]
struct Shared {
    budget: Budget,
    waiting: BTreeMap<AccountId, Waker>,
    ends: BTreeMap<AccountId, oneshot::Sender<Ended>>,
}

/// Why a connection is ended from outside of its task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// Its peer stalled while it held memory that other connections needed.
    Stalled,
    /// It was closed to admit a connection of a more important listener.
    Evicted,
    /// A test has asked `milena dev` to disconnect its client.
    Requested,
}

/// One connection's share of the memory budget. Dropping it releases all of that memory.
#[derive(Debug)]
pub struct MemoryAccount {
    id: AccountId,
    memory: Arc<Memory>,
}

/// Tells a connection that it must end.
pub type EndReceiver = oneshot::Receiver<Ended>;

impl Memory {
    /// Creates a memory budget with these limits.
    pub fn new(limits: MemoryLimits) -> Arc<Self> {
        let shared = Shared { budget: Budget::new(limits), waiting: BTreeMap::new(), ends: BTreeMap::new() };
        Arc::new(Self {
            shared: Mutex::new(shared),
            response_memory_scarce: AtomicBool::new(false),
            response_memory_full: AtomicBool::new(false),
            shortage_begun: Notify::new(),
            next_response: tokio::sync::Mutex::new(()),
            response_memory_freed: Notify::new(),
        })
    }

    /// Opens an account for a new connection. The receiver signals when the connection must end.
    pub(crate) fn enter(self: &Arc<Self>, activity: Activity) -> (Arc<MemoryAccount>, EndReceiver) {
        let (end, ended) = oneshot::channel();
        let mut shared = self.shared.lock();
        let id = shared.budget.enter(activity);
        shared.ends.insert(id, end);
        drop(shared);
        (Arc::new(MemoryAccount { id, memory: Arc::clone(self) }), ended)
    }

    /// The bytes that large requests and unsent responses hold now.
    pub fn used(&self) -> usize {
        self.shared.lock().budget.used()
    }

    /// Ends a connection by its [`MemoryAccount::id`].
    pub fn end(&self, id: u64, why: Ended) {
        let end = self.shared.lock().ends.remove(&id);
        if let Some(end) = end {
            // The connection may already be closing.
            let _ = end.send(why);
        }
    }

    /// Ends connections whose peers stall while memory is short. Never returns.
    pub async fn watch(&self) {
        let started = Instant::now();
        loop {
            self.shortage_begun.notified().await;
            loop {
                tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                self.expire(started.elapsed());
                if !self.is_short() {
                    break;
                }
            }
        }
    }

    pub(crate) fn expire(&self, now: Duration) {
        let stalled = self.shared.lock().budget.expire(now);
        for id in stalled {
            self.end(id, Ended::Stalled);
        }
    }

    /// See [`Budget::is_short`].
    pub(crate) fn is_short(&self) -> bool {
        self.shared.lock().budget.is_short()
    }

    fn change(&self, change: impl FnOnce(&mut Budget) -> Vec<AccountId>) {
        let mut shared = self.shared.lock();
        let served = change(&mut shared.budget);
        let wakers: Vec<Waker> = served.into_iter().filter_map(|id| shared.waiting.remove(&id)).collect();
        self.response_memory_scarce.store(shared.budget.is_response_memory_scarce(), Ordering::Relaxed);
        let full = shared.budget.is_response_memory_full();
        let was_full = self.response_memory_full.swap(full, Ordering::Relaxed);
        drop(shared);
        wakers.into_iter().for_each(Waker::wake);
        if was_full && !full {
            self.response_memory_freed.notify_waiters();
        } else if full && !was_full {
            self.shortage_begun.notify_one();
        }
    }
}

impl MemoryAccount {
    /// The id of this connection for [`Memory::end`].
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Waits for memory for a request that still needs `remaining` bytes. Returns how many of them may be received now.
    ///
    /// Cancel-safe: the connection keeps its position in the queue, and the next call returns the memory that was
    /// granted meanwhile.
    pub(crate) async fn take(&self, remaining: usize) -> usize {
        poll_fn(|task| self.poll_take(task, remaining)).await
    }

    fn poll_take(&self, task: &Context<'_>, remaining: usize) -> Poll<usize> {
        let mut shared = self.memory.shared.lock();
        if let Some(bytes) = shared.budget.take(self.id, remaining) {
            shared.waiting.remove(&self.id);
            return Poll::Ready(bytes);
        }
        shared.waiting.insert(self.id, task.waker().clone());
        drop(shared);
        self.memory.shortage_begun.notify_one();
        Poll::Pending
    }

    pub(crate) fn keep_buffer(&self, bytes: usize) -> bool {
        self.memory.shared.lock().budget.keep_buffer(self.id, bytes)
    }

    /// Reserves memory for a response of `bytes` until the returned value is dropped. A small response needs no
    /// reservation.
    pub fn reserve_response(self: &Arc<Self>, bytes: usize) -> Option<ResponseReservation> {
        if bytes <= FREE_BYTES {
            return None;
        }
        self.memory.change(|budget| {
            budget.reserve_response(self.id, bytes);
            Vec::new()
        });
        Some(ResponseReservation { account: Arc::clone(self), bytes })
    }

    /// Whether the unsent responses use half of their memory. A response should then be as small as it can be.
    pub fn is_response_memory_scarce(&self) -> bool {
        self.memory.response_memory_scarce.load(Ordering::Relaxed)
    }

    /// Whether the unsent responses leave memory for another response.
    pub fn has_response_memory(&self) -> bool {
        !self.memory.response_memory_full.load(Ordering::Relaxed)
    }

    /// Waits until the unsent responses leave memory for another response. Cancel-safe.
    pub async fn wait_for_response_memory(&self) {
        if self.has_response_memory() {
            return;
        }
        let _waiting = ResponseWaiter::new(&self.memory);
        let _turn = self.memory.next_response.lock().await;
        loop {
            let mut notified = std::pin::pin!(self.memory.response_memory_freed.notified());
            notified.as_mut().enable();
            if self.has_response_memory() {
                return;
            }
            notified.await;
        }
    }
}

impl Drop for MemoryAccount {
    fn drop(&mut self) {
        self.memory.change(|budget| budget.leave(self.id));
        let mut shared = self.memory.shared.lock();
        shared.waiting.remove(&self.id);
        shared.ends.remove(&self.id);
    }
}

/// The memory reservation of one received request.
#[derive(Debug)]
pub struct Held {
    account: Arc<MemoryAccount>,
}

impl Held {
    pub(crate) fn new(account: &Arc<MemoryAccount>) -> Self {
        Self { account: Arc::clone(account) }
    }

    /// Marks the request as being processed. Its duration no longer depends on the peer, so it does not count as
    /// stalled.
    pub fn mark_processing(&self) {
        self.account.memory.shared.lock().budget.mark_processing(self.account.id);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.account.memory.change(|budget| budget.release(self.account.id));
    }
}

/// The memory reservation of a response that its client has not read yet.
#[derive(Debug)]
pub struct ResponseReservation {
    account: Arc<MemoryAccount>,
    bytes: usize,
}

impl Drop for ResponseReservation {
    fn drop(&mut self) {
        self.account.memory.change(|budget| {
            budget.release_response(self.account.id, self.bytes);
            Vec::new()
        });
    }
}

struct ResponseWaiter<'a>(&'a Memory);

impl<'a> ResponseWaiter<'a> {
    fn new(memory: &'a Memory) -> Self {
        memory.shared.lock().budget.add_response_waiter();
        Self(memory)
    }
}

impl Drop for ResponseWaiter<'_> {
    fn drop(&mut self) {
        self.0.shared.lock().budget.remove_response_waiter();
    }
}
