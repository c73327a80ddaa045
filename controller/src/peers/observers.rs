//! Keeps hundreds of observers from delaying the voters.
//!
//! Raft sends every heartbeat and every entry to all members at once, on the thread that also hears the voters. If that takes longer
//! than a lease, the voters elect another leader, which has the same work to do. So observers take turns for large messages.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::node::NodeId;

/// Maximum bytes in flight to observers. A larger message is sent alone.
const SENDING_BYTES: usize = 16 << 20;
/// A smaller message waits for no turn.
const LARGE_BYTES: usize = 16 << 10;
/// A turn ends after this time although its message is still on the way, so that a silent observer does not hold up the others.
const TURN: Duration = Duration::from_millis(500);

/// The members without a vote.
#[derive(Debug)]
pub(crate) struct Observers {
    members: Mutex<BTreeSet<NodeId>>,
    bytes: Semaphore,
}

/// The right to send a message. Dropping it gives that to the next observer.
pub(crate) struct Turn<'a>(Option<SemaphorePermit<'a>>);

impl Default for Observers {
    fn default() -> Self {
        Self { members: Mutex::default(), bytes: Semaphore::new(SENDING_BYTES) }
    }
}

impl Observers {
    pub(crate) fn set(&self, members: impl Iterator<Item = NodeId>) {
        *self.members.lock() = members.collect();
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.members.lock().contains(&node)
    }

    /// Whether a message of this size to `node` must wait for a turn.
    pub(crate) fn needs_turn(&self, node: NodeId, bytes: usize) -> bool {
        bytes >= LARGE_BYTES && self.contains(node)
    }

    /// Waits until a message of this size may be sent to `node`. Cancel-safe.
    pub(crate) async fn turn(&self, node: NodeId, bytes: usize) -> Turn<'_> {
        if !self.needs_turn(node, bytes) {
            return Turn(None);
        }
        Turn(self.bytes.acquire_many(bytes.min(SENDING_BYTES) as u32).await.ok())
    }
}

impl Turn<'_> {
    /// Waits for a call, and ends the turn.
    pub(crate) async fn spend<T>(self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        if let Some(_permit) = self.0
            && let Ok(response) = timeout(TURN, &mut call).await
        {
            return response;
        }
        call.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_large_messages_to_observers_wait_and_not_for_long() {
        let (observers, [voter, silent, other]) = (Observers::default(), [1, 2, 3].map(NodeId::from));
        observers.set([silent, other].into_iter());
        let stuck = observers.turn(silent, usize::MAX).await.spend(std::future::pending::<()>());

        for (node, bytes, waits) in [(voter, usize::MAX, false), (other, 100, false), (other, LARGE_BYTES, true)] {
            assert_eq!(poll_immediate(observers.turn(node, bytes)).await.is_none(), waits);
        }
        tokio::select! {
            () = stuck => unreachable!(),
            turn = timeout(TURN * 2, observers.turn(other, LARGE_BYTES)) => assert!(turn.is_ok()),
        }
    }
}
