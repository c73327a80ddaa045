//! An ordered map that is cheap to copy, and small while it has few entries.
//!
//! Most groups have one member and one topic. A tree allocates a node for 16 entries with its first one, and a group has several maps.

use std::borrow::Borrow;
use std::fmt;

use imbl::OrdMap;

/// Maximum entries that are kept in a slice.
const FEW_MAX: usize = 8;

/// An ordered map. The cost of a copy does not grow with the entries.
#[derive(Clone, PartialEq, Eq)]
pub struct SmallMap<K: Ord, V>(Entries<K, V>);

/// The number of entries decides the variant, so equal maps have the same one.
#[derive(Clone, PartialEq, Eq)]
enum Entries<K: Ord, V> {
    /// Sorted by key.
    Few(Box<[(K, V)]>),
    Many(OrdMap<K, V>),
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Entries::Few(few) => few.len(),
            Entries::Many(many) => many.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::Few(few) => few.iter().find(|(known, _)| known.borrow() == key).map(|(key, value)| (key, value)),
            Entries::Many(many) => many.get_key_value(key),
        }
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The entries in the order of their keys.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let (few, many) = match &self.0 {
            Entries::Few(few) => (&**few, None),
            Entries::Many(many) => (&[][..], Some(many)),
        };
        few.iter().map(|(key, value)| (key, value)).chain(many.into_iter().flatten())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord + Clone, V: Clone> SmallMap<K, V> {
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::Few(few) => few.iter_mut().find(|(known, _)| known.borrow() == key).map(|(_, value)| value),
            Entries::Many(many) => many.get_mut(key),
        }
    }

    /// The value of `key`, which gets the default if it has none.
    pub(crate) fn or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        if !self.contains_key(key) {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(key).expect("it was inserted if it was missing")
    }

    /// Returns the value that `key` had.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let few = match &mut self.0 {
            Entries::Few(few) => few,
            Entries::Many(many) => return many.insert(key, value),
        };
        match few.binary_search_by(|(known, _)| known.cmp(&key)) {
            Ok(index) => Some(std::mem::replace(&mut few[index].1, value)),
            Err(index) => {
                let mut all = std::mem::take(few).into_vec();
                all.reserve_exact(1);
                all.insert(index, (key, value));
                self.0 = if all.len() > FEW_MAX { Entries::Many(all.into()) } else { Entries::Few(all.into()) };
                None
            }
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::Few(few) => {
                let index = few.iter().position(|(known, _)| known.borrow() == key)?;
                let mut all = std::mem::take(few).into_vec();
                let (_, value) = all.remove(index);
                *few = all.into();
                Some(value)
            }
            Entries::Many(many) => {
                let value = many.remove(key);
                if many.len() <= FEW_MAX {
                    self.0 = Entries::Few(std::mem::take(many).into_iter().collect());
                }
                value
            }
        }
    }
}

impl<K: Ord, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self(Entries::Few(Box::default()))
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SmallMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SmallMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// About half of the keys are in the map, so it often changes its variant.
        #[test]
        fn behaves_as_a_btree_map(steps in proptest::collection::vec((0..2 * FEW_MAX, 0..5), 0..200)) {
            let (mut map, mut model) = (SmallMap::default(), BTreeMap::new());
            for (key, value) in steps {
                match value {
                    0..3 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                    3 => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                    _ => {
                        *map.or_default(&key) += 1;
                        *model.entry(key).or_default() += 1;
                    }
                }
                prop_assert!(map.iter().eq(&model));
                prop_assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
                prop_assert_eq!(&map, &model.clone().into_iter().collect());
            }
        }
    }
}
