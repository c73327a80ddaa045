//! The queue of ISR changes that this broker's leaders want the controller to make.

use std::sync::{Arc, Weak};

use milena_partition_core::AlterPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::partition::Partition;

/// The ISR changes that have not been sent yet.
#[derive(Debug, Default)]
pub struct InSyncChanges {
    waiting: Mutex<Vec<(Weak<Partition>, AlterPartition)>>,
    added: Notify,
}

impl InSyncChanges {
    /// Queues an ISR change. The partition requests no other change until it learns the outcome of this one.
    pub fn add(&self, partition: Weak<Partition>, change: AlterPartition) {
        self.waiting.lock().push((partition, change));
        self.added.notify_one();
    }

    /// Waits for changes and takes them all. Only one task calls this. Cancel-safe.
    pub async fn next(&self) -> Vec<(Arc<Partition>, AlterPartition)> {
        loop {
            let waiting = std::mem::take(&mut *self.waiting.lock());
            if !waiting.is_empty() {
                return waiting
                    .into_iter()
                    .filter_map(|(partition, change)| Some((partition.upgrade()?, change)))
                    .collect();
            }
            self.added.notified().await;
        }
    }
}
