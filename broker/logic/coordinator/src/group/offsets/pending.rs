//! Transactional offsets that wait for the end of their transaction.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::ProducerId;

use super::{Committed, Key, NameId};

/// The offsets of open transactions. The producer epoch is ignored, because a marker may have a later epoch than the
/// records.
#[derive(Debug, Default)]
pub(super) struct Pending {
    by_producer: BTreeMap<ProducerId, BTreeMap<Key, Committed>>,
    /// The same keys, for lookups by partition.
    by_key: BTreeSet<(Key, ProducerId)>,
}

impl Pending {
    /// Adds an offset, and returns this producer's previous one for the key.
    pub(super) fn insert(&mut self, producer_id: ProducerId, key: Key, offset: Committed) -> Option<Committed> {
        self.by_key.insert((key, producer_id));
        self.by_producer.entry(producer_id).or_default().insert(key, offset)
    }

    /// Whether any transaction has an offset there.
    pub(super) fn contains(&self, key: Key) -> bool {
        self.by_key.range((key, ProducerId::MIN)..=(key, ProducerId::MAX)).next().is_some()
    }

    /// The keys of a group's pending offsets. A key appears once for each producer.
    pub(super) fn of_group(&self, group: NameId) -> impl Iterator<Item = Key> {
        let (first, last) = Key::all_of(group).into_inner();
        self.by_key.range((first, ProducerId::MIN)..=(last, ProducerId::MAX)).map(|(key, _)| *key)
    }

    /// All pending offsets.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Committed)> {
        self.by_producer.values().flatten()
    }

    /// Removes and returns the offsets of a transaction that has ended.
    pub(super) fn end(&mut self, producer_id: ProducerId) -> BTreeMap<Key, Committed> {
        let offsets = self.by_producer.remove(&producer_id).unwrap_or_default();
        for key in offsets.keys() {
            self.by_key.remove(&(*key, producer_id));
        }
        offsets
    }

    /// Removes and returns all pending offsets of a key whose offset was deleted.
    pub(super) fn forget(&mut self, key: Key) -> Vec<Committed> {
        let range = (key, ProducerId::MIN)..=(key, ProducerId::MAX);
        let producers: Vec<_> = self.by_key.range(range).map(|(_, producer_id)| *producer_id).collect();
        let mut gone = Vec::with_capacity(producers.len());
        for producer_id in &producers {
            self.by_key.remove(&(key, *producer_id));
            if let Some(offsets) = self.by_producer.get_mut(producer_id) {
                gone.extend(offsets.remove(&key));
                if offsets.is_empty() {
                    self.by_producer.remove(producer_id);
                }
            }
        }
        gone
    }
}
