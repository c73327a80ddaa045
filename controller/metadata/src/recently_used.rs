//! A map of bounded size, for state whose keys are chosen by clients.

use std::collections::BTreeMap;

/// Keeps at least the last `capacity` keys that were used, and at most twice as many.
#[derive(Debug)]
pub struct RecentlyUsed<K, V> {
    capacity: usize,
    newer: BTreeMap<K, V>,
    /// Dropped when `newer` is full. An entry that is used before then moves to `newer`.
    older: BTreeMap<K, V>,
}

impl<K: Ord, V> RecentlyUsed<K, V> {
    /// An empty map, which allocates nothing.
    pub fn new(capacity: usize) -> Self {
        Self { capacity, newer: BTreeMap::new(), older: BTreeMap::new() }
    }

    /// The value of `key`. `make` gives the value of a key that is new or was dropped.
    pub fn entry(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let known = self.older.remove(&key);
        if self.newer.len() >= self.capacity && !self.newer.contains_key(&key) {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.entry(key).or_insert_with(|| known.unwrap_or_else(make))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_use_survives_a_flood_of_other_keys() {
        let mut map = RecentlyUsed::new(4);
        for other in 1..=100 {
            *map.entry(0, || 0) += 1;
            *map.entry(other, || 0) += 1;
            assert!(map.newer.len() + map.older.len() <= 8);
        }
        assert_eq!(*map.entry(0, || 0), 100);
        assert_eq!(*map.entry(1, || 0), 0);
    }
}
