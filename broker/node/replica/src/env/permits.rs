//! What a caller must show before it may block a thread.
//!
//! The runtime has 512 blocking threads for all purposes. When they are taken, a thread that hands over its tasks finds
//! no successor, and soon no thread serves the sockets. So each kind of blocking work has a limit of its own, and its
//! tasks wait for a permit without a thread.
//!
//! If a partition's last write took more than a millisecond, or its next one must wait for a sync, the write runs
//! inside `tokio::task::block_in_place`, which moves the other tasks to a new thread. So do a batch validation after a
//! slow one, and a Metadata response with more than 2,000 partitions. Markers, the records of coordinators, and
//! uncompressed batches of up to 64 KiB never wait for a permit.

use std::sync::Arc;

use tokio::sync::{MutexGuard, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Limits how many threads do one kind of blocking work.
pub trait Permit {}

impl Permit for SemaphorePermit<'_> {}
impl Permit for OwnedSemaphorePermit {}
impl Permit for MutexGuard<'_, ()> {}
impl Permit for OwnedMutexGuard<()> {}
impl<P: Permit> Permit for &P {}

/// The permit of a caller whose tasks are few, whatever clients do and however many partitions there are.
#[derive(Clone, Copy, Debug)]
pub enum FewTasks {
    /// Startup, shutdown, a coordinator's shard, or a background task of which a node has a fixed number for each log dir at most.
    OfNode,
    /// A task that serves one connection between brokers, or that holds a log dir's permit to apply a leader's response.
    OfReplication,
}

impl Permit for FewTasks {}

/// The threads that one kind of work may block.
#[derive(Debug)]
pub struct Threads(Arc<Semaphore>);

impl Threads {
    pub fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Waits until one more thread may block. Tasks get their permits in the order of their arrival. Cancel-safe.
    pub async fn permit(&self) -> OwnedSemaphorePermit {
        // `acquire` may yield although there is a permit. A simulated node must not yield under the append lock.
        match Arc::clone(&self.0).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => Box::pin(Arc::clone(&self.0).acquire_owned()).await.expect("the semaphore is never closed"),
        }
    }
}
