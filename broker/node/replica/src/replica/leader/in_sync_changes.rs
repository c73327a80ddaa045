//! Changes of in-sync replicas that leaders here want the controller to make, until somebody sends them.

use std::sync::{Arc, Weak};

use milena_partition_core::AlterPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::partition::Partition;

/// The changes that nobody has sent yet.
#[derive(Debug, Default)]
pub struct InSyncChanges {
    waiting: Mutex<Vec<(Weak<Partition>, AlterPartition)>>,
    added: Notify,
}

impl InSyncChanges {
    /// A partition wants another in-sync set. It wants nothing else before it has heard what became of this.
    pub fn add(&self, partition: Weak<Partition>, change: AlterPartition) {
        self.waiting.lock().push((partition, change));
        self.added.notify_one();
    }

    /// Waits for changes and takes them all. There is one listener. Cancel-safe.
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
