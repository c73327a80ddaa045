//! Limits how often a request may name the same thing.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;

/// Kafka's error message for a topic that a request names twice.
pub(crate) const DUPLICATE_NAME: &str = "Duplicate topic name.";

/// Accepts each name twice at most.
///
/// Kafka returns a result as often as a request repeats its name. A result can be a million times as large as the name,
/// so a small request could exhaust the memory. Kafka's own clients never repeat a name.
pub(crate) struct TwiceAtMost<T>(BTreeSet<(T, bool)>);

impl<T: Clone + Ord> TwiceAtMost<T> {
    pub(crate) fn new() -> Self {
        Self(BTreeSet::new())
    }

    /// Whether this is the first or the second occurrence of `name`.
    pub(crate) fn accepts(&mut self, name: T) -> bool {
        self.0.insert((name.clone(), false)) || self.0.insert((name, true))
    }

    /// Removes the third and later occurrences of each name.
    pub(crate) fn of(mut names: Vec<T>) -> Vec<T> {
        let mut named = Self::new();
        names.retain(|name| named.accepts(name.clone()));
        names
    }
}

/// Removes the topics that fail `check` from a request to the controller, and returns one error for each. For a topic that is
/// named twice this is `InvalidRequest`: Kafka looks for duplicates before it checks permissions.
pub(crate) fn take_denied<T, K: Ord>(
    topics: &mut Vec<T>,
    key: impl Fn(&T) -> K,
    check: impl Fn(&K) -> Result<(), ResponseError>,
) -> BTreeMap<K, ResponseError> {
    let mut denied = BTreeMap::new();
    topics.retain(|topic| {
        let key = key(topic);
        let Err(error) = check(&key) else { return true };
        denied.entry(key).and_modify(|error| *error = ResponseError::InvalidRequest).or_insert(error);
        false
    });
    denied
}
