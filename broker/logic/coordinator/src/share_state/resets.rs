//! When share-partitions were last initialized or deleted.
//!
//! A request can arrive after its sender has given up and retried. Epochs do not reveal that: a deletion has none, and those of a
//! deleted group start over. So a change is refused if it may have been sent before the last reset. A sender that still waits retries.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::SharePartitionKey;
use crate::shard::Millis;

#[derive(Debug, Default)]
pub(super) struct Resets {
    /// By the hash of the key, so that the id of a deleted group takes no memory.
    recent: BTreeMap<u64, Millis>,
    /// An upper bound for the times of all resets that are not in `recent`.
    others: Millis,
}

impl Resets {
    /// The latest time at which this share-partition may have been reset.
    pub(super) fn latest(&self, key: &SharePartitionKey) -> Millis {
        self.recent.get(&hash(key)).copied().unwrap_or(self.others)
    }

    pub(super) fn note(&mut self, key: &SharePartitionKey, now: Millis) {
        self.recent.insert(hash(key), now);
    }

    /// An earlier coordinator may have reset any share-partition until now.
    pub(super) fn on_loaded(&mut self, now: Millis) {
        self.others = now;
    }

    /// Keeps only the time of the last reset.
    pub(super) fn compact(&mut self) {
        self.others = std::mem::take(&mut self.recent).into_values().fold(self.others, Millis::max);
    }
}

fn hash(key: &SharePartitionKey) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}
