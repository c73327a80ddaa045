//! Tracks the memory that the state of clients takes in a coordinator. The sums are updated with each change, and never
//! recomputed.
//!
//! Kafka limits the members of a group and the size of a request, but not the total state of all groups. So clients can
//! exhaust its heap. Here a decision knows the [free memory](crate::Moment::memory_available), and rejects a change
//! that would take too much of it. A weight is an estimate in bytes, rounded up.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use crate::small_map::SmallMap;

/// An entry may grow to at most `(its weight + free memory) / MEMORY_DIVISOR`. So a few large entries cannot lock
/// others out, and the response that describes one group has the same bound.
const MEMORY_DIVISOR: usize = 16;

/// Whether an entry's weight may change from `before` to `after`. Shrinking is always allowed.
pub(crate) fn fits(before: usize, after: usize, memory_available: usize) -> bool {
    after <= before || after.saturating_mul(MEMORY_DIVISOR) <= memory_available.saturating_add(before)
}

/// State whose size depends on what clients send.
pub(crate) trait Weigh {
    /// The approximate size in bytes.
    fn weight(&self) -> usize;
}

impl<T: Weigh> Weigh for Arc<T> {
    fn weight(&self) -> usize {
        T::weight(self)
    }
}

/// The total length of optional strings.
pub(crate) fn text<'a>(texts: impl IntoIterator<Item = &'a Option<Arc<str>>>) -> usize {
    texts.into_iter().flatten().map(|text| text.len()).sum()
}

/// A map by name that tracks the total weight of its entries. It dereferences to the map for reading.
#[derive(Debug)]
pub(crate) struct WeighedMap<V> {
    entries: BTreeMap<Arc<str>, V>,
    weight: usize,
}

impl<V> Default for WeighedMap<V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), weight: 0 }
    }
}

impl<V> Deref for WeighedMap<V> {
    type Target = BTreeMap<Arc<str>, V>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

impl<V: Weigh> WeighedMap<V> {
    /// Replaces an entry, or adds one.
    pub(crate) fn insert(&mut self, name: Arc<str>, value: V) {
        self.weight = self.weight - self.weight_of(&name) + name.len() + value.weight();
        self.entries.insert(name, value);
    }

    /// Takes an entry out.
    pub(crate) fn remove(&mut self, name: &str) -> Option<V> {
        self.weight -= self.weight_of(name);
        self.entries.remove(name)
    }

    /// Changes an entry in its place, if it is there.
    pub(crate) fn change(&mut self, name: &str, change: impl FnOnce(&mut V)) {
        let Some(value) = self.entries.get_mut(name) else { return };
        let before = value.weight();
        change(value);
        self.weight = self.weight - before + value.weight();
    }

    /// Returns an entry for a change that must not alter its weight.
    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        self.entries.get_mut(name)
    }

    /// The weight of an entry with its name; 0 if it does not exist.
    pub(crate) fn weight_of(&self, name: &str) -> usize {
        self.entries.get(name).map_or(0, |value| name.len() + value.weight())
    }

    /// Recomputes the total weight.
    #[cfg(test)]
    pub(crate) fn recount(&self, value: impl Fn(&V) -> usize) -> usize {
        self.entries.iter().map(|(name, entry)| name.len() + value(entry)).sum()
    }
}

impl<V> Weigh for WeighedMap<V> {
    fn weight(&self) -> usize {
        self.weight
    }
}

/// Like [`WeighedMap`], for maps that decisions copy. A copy shares its values with the original.
#[derive(Clone, Debug)]
pub(crate) struct WeighedSmallMap<V> {
    entries: SmallMap<Arc<str>, V>,
    weight: usize,
}

impl<V> Default for WeighedSmallMap<V> {
    fn default() -> Self {
        Self { entries: SmallMap::default(), weight: 0 }
    }
}

impl<V> Deref for WeighedSmallMap<V> {
    type Target = SmallMap<Arc<str>, V>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

impl<V: Weigh + Clone> WeighedSmallMap<V> {
    /// Replaces an entry, and returns the one before.
    pub(crate) fn insert(&mut self, name: Arc<str>, value: V) -> Option<V> {
        self.weight += name.len() + value.weight();
        let before = self.entries.insert(Arc::clone(&name), value);
        self.weight -= before.as_ref().map_or(0, |before| name.len() + before.weight());
        before
    }

    /// Takes an entry out.
    pub(crate) fn remove(&mut self, name: &str) -> Option<V> {
        let before = self.entries.remove(name)?;
        self.weight -= name.len() + before.weight();
        Some(before)
    }

    /// Returns an entry for a change that must not alter its weight.
    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        self.entries.get_mut(name)
    }

    /// Recomputes the total weight.
    #[cfg(test)]
    pub(crate) fn recount(&self) -> usize {
        self.entries.iter().map(|(name, value)| name.len() + value.weight()).sum()
    }
}

impl<V> Weigh for WeighedSmallMap<V> {
    fn weight(&self) -> usize {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Weigh for usize {
        fn weight(&self) -> usize {
            *self
        }
    }

    #[test]
    fn a_map_weighs_what_is_in_it() {
        let mut map = WeighedSmallMap::default();
        for (name, value) in [("one", 10), ("two", 20), ("one", 5)] {
            map.insert(name.into(), value);
        }
        assert_eq!((map.weight(), map.recount()), (3 + 5 + 3 + 20, 31));
        assert_eq!((map.remove("one"), map.remove("one")), (Some(5), None));
        assert_eq!(map.weight(), 23);
    }

    #[test]
    fn so_does_what_a_shard_keeps() {
        let mut kept = WeighedMap::default();
        for (name, value) in [("one", 10), ("two", 20), ("one", 5)] {
            kept.insert(name.into(), value);
        }
        kept.change("two", |value| *value = 1);
        kept.change("three", |value| *value = 1);
        assert_eq!((kept.weight(), kept.recount(|value| *value)), (3 + 5 + 3 + 1, 12));
        assert_eq!((kept.remove("one"), kept.remove("one")), (Some(5), None));
        assert_eq!((kept.weight(), kept.weight_of("two"), kept.weight_of("one")), (4, 4, 0));
    }

    #[test]
    fn the_less_room_there_is_the_less_one_may_take() {
        assert!(fits(0, 0, 0) && !fits(0, 1, 0) && fits(0, 10, 160) && !fits(0, 11, 160));
        assert!(fits(50, 50, 0) && !fits(50, 51, 700) && fits(50, 51, 800));
        assert!(!fits(0, usize::MAX, usize::MAX / 2));
    }
}
