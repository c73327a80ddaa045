//! Interns the names that many offsets share. Each name is stored once, and has a number while it is in use.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::weight::Weigh;

/// A name's number; after its last use it is given to another one.
pub(super) type NameId = u32;

/// Names with their numbers.
#[derive(Debug, Default)]
pub(super) struct Names {
    ids: BTreeMap<Arc<str>, NameId>,
    by_id: Vec<Name>,
    free: Vec<NameId>,
    weight: usize,
}

/// Bytes of an interned name.
pub(super) fn weight(name: &str) -> usize {
    100 + name.len()
}

impl Weigh for Names {
    fn weight(&self) -> usize {
        self.weight
    }
}

#[derive(Debug, Default)]
struct Name {
    text: Arc<str>,
    uses: u32,
}

impl Names {
    /// The number of a name that is in use.
    pub(super) fn find(&self, name: &str) -> Option<NameId> {
        self.ids.get(name).copied()
    }

    /// Returns the interned string, so that the caller can share it.
    pub(super) fn get(&self, name: &str) -> Option<&Arc<str>> {
        self.ids.get_key_value(name).map(|(name, _)| name)
    }

    /// The name of a number that is in use.
    pub(super) fn name(&self, id: NameId) -> &Arc<str> {
        &self.by_id[id as usize].text
    }

    /// All names, in their order, from the one after `after` on.
    pub(super) fn iter_after<'a>(&'a self, after: Option<&str>) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.ids.range::<str, _>((from, Bound::Unbounded)).map(|(name, _)| name)
    }

    /// Counts one more use.
    pub(super) fn hold(&mut self, name: Arc<str>) -> NameId {
        if let Some(id) = self.find(&name) {
            self.by_id[id as usize].uses += 1;
            return id;
        }
        self.weight += weight(&name);
        let id = self.free.pop().unwrap_or(self.by_id.len() as NameId);
        if id as usize == self.by_id.len() {
            self.by_id.push(Name::default());
        }
        self.by_id[id as usize] = Name { text: Arc::clone(&name), uses: 1 };
        self.ids.insert(name, id);
        id
    }

    /// Counts one use less. Returns the name if that was its last use.
    pub(super) fn release(&mut self, id: NameId) -> Option<Arc<str>> {
        let name = &mut self.by_id[id as usize];
        name.uses -= 1;
        if name.uses > 0 {
            return None;
        }
        let name = std::mem::take(name);
        self.ids.remove(&name.text);
        self.weight -= weight(&name.text);
        self.free.push(id);
        Some(name.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_there_until_its_last_use_ends() {
        let mut names = Names::default();
        let (a, b) = (names.hold("a".into()), names.hold("b".into()));
        assert_eq!(names.hold("a".into()), a);
        assert_eq!(names.release(a), None);
        assert_eq!((names.find("a"), &**names.name(a)), (Some(a), "a"));
        assert_eq!(names.release(a).as_deref(), Some("a"));
        assert_eq!((names.find("a"), names.find("b")), (None, Some(b)));
        assert_eq!(names.hold("c".into()), a, "the number is free again");
    }
}
