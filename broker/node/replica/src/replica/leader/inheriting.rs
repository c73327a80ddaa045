//! The queue of the partitions that have begun a leader epoch with open transactions.

use std::sync::Weak;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::partition::Partition;

/// The partitions whose inherited transactions no task watches yet.
#[derive(Debug, Default)]
pub struct Inheriting {
    waiting: Mutex<Vec<Weak<Partition>>>,
    added: Notify,
}

impl Inheriting {
    pub(crate) fn add(&self, partition: Weak<Partition>) {
        self.waiting.lock().push(partition);
        self.added.notify_one();
    }

    /// Waits for partitions and takes them all. Only one task calls this. Cancel-safe.
    pub async fn next(&self) -> Vec<Weak<Partition>> {
        loop {
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if !waiting.is_empty() {
                return waiting;
            }
            self.added.notified().await;
        }
    }
}
