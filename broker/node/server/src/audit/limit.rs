//! Decides which lines of one window are omitted, and counts them.
//!
//! The outcome is part of the key, so failures never use up the lines of a change. No principal uses up the lines of another:
//! if a table is full, a line with a new key is written and not remembered.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::line::Merged;
use super::{Actor, Field, Outcome, Verdict};

/// Maximum lines for one key.
const LINES_MAX: u64 = 5;
/// The same for the first requests of connections. Each start of an application sends one, and must not hide a tool's.
const FIRST_LINES_MAX: u64 = 100;
/// Maximum keys of one principal with each result other than success. Further resources are counted together.
const REFUSED_KEYS_MAX: usize = 1000;
/// Maximum keys in each table.
const KEYS_MAX: usize = 10_000;
/// With this many values of omitted lines, further lines with values are written.
const MERGED_MAX: usize = 100_000;

/// Lines with the same key are limited together. The texts are JSON strings of a limited size.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) principal: Arc<str>,
    pub(super) action: &'static str,
    pub(super) resource_type: &'static str,
    pub(super) resource: String,
    pub(super) outcome: Outcome,
    /// Separates the offset reset of a tool from the commits of an application with the same principal.
    pub(super) is_first_of_connection: bool,
}

impl Key {
    fn lines_max(&self) -> u64 {
        if self.is_first_of_connection && self.outcome == Outcome::SUCCESS { FIRST_LINES_MAX } else { LINES_MAX }
    }
}

/// The lines of one key.
#[derive(Debug)]
pub(super) struct Count {
    written: u64,
    pub(super) omitted: u64,
    /// The sender of the last request.
    pub(super) actor: Actor,
    /// The values of the lines that [`Limits::admit_or_merge`] has omitted.
    pub(super) fields: Merged,
}

/// The counts of one window.
#[derive(Debug, Default)]
pub(super) struct Limits {
    /// Successes.
    changes: BTreeMap<Key, Count>,
    /// All other outcomes.
    refusals: BTreeMap<Key, Count>,
    /// The number of resources that each principal has in `refusals`.
    refused_keys: BTreeMap<(Arc<str>, Verdict), usize>,
    /// The number of fields in all counts.
    merged: usize,
}

impl Limits {
    /// Counts a line, and returns whether it is written.
    pub(super) fn admit(&mut self, key: &Key, actor: &Actor) -> bool {
        let is_refusal = key.outcome != Outcome::SUCCESS;
        let table = if is_refusal { &mut self.refusals } else { &mut self.changes };
        if let Some(count) = table.get_mut(key) {
            return count.add(actor, key.lines_max());
        }

        let principal = (Arc::clone(&key.principal), key.outcome.verdict);
        if self.refused_keys.get(&principal).is_some_and(|keys| *keys >= REFUSED_KEYS_MAX) {
            let others = Key { resource: "null".to_owned(), is_first_of_connection: false, ..key.clone() };
            let count = table.entry(others).or_insert(Count::new(LINES_MAX, actor));
            return count.add(actor, LINES_MAX);
        }
        if table.len() < KEYS_MAX {
            table.insert(key.clone(), Count::new(1, actor));
            if is_refusal {
                *self.refused_keys.entry(principal).or_default() += 1;
            }
        }
        true
    }

    /// As [`Self::admit`], and keeps the values of an omitted success.
    pub(super) fn admit_or_merge(&mut self, key: &Key, actor: &Actor, fields: &[Field]) -> bool {
        let is_full = key.outcome == Outcome::SUCCESS && self.merged >= MERGED_MAX;
        if is_full || self.admit(key, actor) {
            return true;
        }
        if let Some(count) = self.changes.get_mut(key) {
            let before = count.fields.count();
            for field in fields {
                count.fields.add(field.clone());
            }
            self.merged += count.fields.count() - before;
        }
        false
    }

    /// Whether [`Self::admit`] would write this change.
    pub(super) fn would_admit(&self, key: &Key) -> bool {
        self.changes.get(key).is_none_or(|count| count.written < key.lines_max())
    }

    /// Each key with omitted lines.
    pub(super) fn into_omitted(self) -> impl Iterator<Item = (Key, Count)> {
        self.changes.into_iter().chain(self.refusals).filter(|(_, count)| count.omitted > 0)
    }
}

impl Count {
    fn new(written: u64, actor: &Actor) -> Self {
        Self { written, omitted: 0, actor: actor.clone(), fields: Merged::default() }
    }

    fn add(&mut self, actor: &Actor, lines_max: u64) -> bool {
        if self.written < lines_max {
            self.written += 1;
            return true;
        }
        self.omitted += 1;
        self.actor.clone_from(actor);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(principal: &str, resource: usize, outcome: Outcome) -> Key {
        let (principal, resource) = (principal.into(), resource.to_string());
        Key { principal, action: "Act", resource_type: "topic", resource, outcome, is_first_of_connection: false }
    }

    fn written(limits: &mut Limits, keys: impl IntoIterator<Item = Key>) -> usize {
        let actor = Actor::new("", None, "");
        keys.into_iter().filter(|key| limits.admit(key, &actor)).count()
    }

    fn omitted(limits: Limits) -> Vec<(String, u64)> {
        limits.into_omitted().map(|(key, count)| (key.resource, count.omitted)).collect()
    }

    #[test]
    fn repetitions_hide_no_line_that_differs_from_them() {
        let (mut limits, repeated) = (Limits::default(), key("ann", 1, Outcome::SUCCESS));
        assert_eq!(written(&mut limits, vec![repeated.clone(); 100]), 5);
        assert!(!limits.would_admit(&repeated));
        let others = [
            key("bob", 1, Outcome::SUCCESS),
            key("ann", 2, Outcome::SUCCESS),
            key("ann", 1, Outcome::UNKNOWN),
            Key { action: "Other", ..repeated.clone() },
            Key { is_first_of_connection: true, ..repeated },
        ];
        assert_eq!(written(&mut limits, others), 5);
        assert_eq!(omitted(limits), [("1".to_owned(), 95)]);
    }

    #[test]
    fn denials_of_many_resources_are_counted_together_and_hide_nothing_else() {
        let (mut limits, denied) = (Limits::default(), Outcome::of_refusal(403));
        assert_eq!(written(&mut limits, (0..30_000).map(|index| key("ann", index, denied))), REFUSED_KEYS_MAX);
        let others = [key("bob", 7, denied), key("ann", 29_999, Outcome::FAILED), key("ann", 29_999, Outcome::SUCCESS)];
        assert_eq!(written(&mut limits, others), 3);
        assert_eq!(omitted(limits), [("null".to_owned(), 29_000)]);
    }

    #[test]
    fn a_line_whose_values_find_no_room_is_written() {
        let (mut limits, actor) = (Limits::default(), Actor::new("", None, ""));
        let repeated = key("ann", 1, Outcome::SUCCESS);
        assert_eq!(written(&mut limits, vec![repeated.clone(); 5]), 5);
        let fields: Vec<Field> = (0..MERGED_MAX).map(|index| Field::added(&index.to_string(), 1)).collect();
        assert!(!limits.admit_or_merge(&repeated, &actor, &fields));
        assert!(limits.admit_or_merge(&repeated, &actor, &[Field::added("other", 1)]));
        assert_eq!(omitted(limits), [("1".to_owned(), 1)]);
    }

    #[test]
    fn a_full_table_does_not_grow_and_omits_no_first_line() {
        for outcome in [Outcome::SUCCESS, Outcome::FAILED] {
            let mut limits = Limits::default();
            assert_eq!(written(&mut limits, (0..12_000).map(|index| key(&index.to_string(), 0, outcome))), 12_000);
            assert_eq!(limits.changes.len() + limits.refusals.len(), KEYS_MAX);
            assert!(limits.refused_keys.len() <= KEYS_MAX);
        }
    }
}
