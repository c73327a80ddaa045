//! Which configs of an existing topic differ from the saved ones, and which of these changes can delete records.
//!
//! A key that decides which records a topic keeps is removed only if the cluster's default is known to be its saved
//! value.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::manifest::Topic;
use crate::restore::NO_LIMIT;

/// The keys that a restore may turn off.
const RETENTIONS: [&str; 2] = ["retention.bytes", "retention.ms"];
/// The lower these are, the sooner compaction removes records.
const COMPACTION_DELAYS: [&str; 2] = ["delete.retention.ms", "min.compaction.lag.ms"];

/// The value of one key in a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Own(String),
    /// The topic does not set the key. `None` if the cluster's default is unknown.
    Inherited(Option<String>),
}

/// A change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub key: String,
    pub old: Value,
    pub new: Value,
}

/// The changes that give a topic its saved configs. `defaults` are the cluster's, as far as they are known.
pub fn changes(saved: &Topic, present: &BTreeMap<String, Value>, defaults: &BTreeMap<String, String>) -> Vec<Change> {
    let own = present.iter().filter(|(_, value)| value.own().is_some()).map(|(key, _)| key);
    let mut keys: BTreeSet<&String> = own.chain(saved.configs.keys()).chain(saved.inherited.keys()).collect();
    // These belong to a reassignment.
    keys.retain(|key| !key.ends_with(".replication.throttled.replicas"));

    let mut changes = Vec::new();
    for key in keys {
        let old = present.get(key).cloned().unwrap_or(Value::Inherited(None));
        let default = match &old {
            Value::Own(_) => defaults.get(key),
            Value::Inherited(default) => default.as_ref(),
        };
        let new = match saved.configs.get(key).or(saved.inherited.get(key).filter(|value| Some(*value) != default)) {
            Some(value) => Value::Own(value.clone()),
            None => Value::Inherited(default.cloned()),
        };
        if new != old {
            changes.push(Change { key: key.clone(), old, new });
        }
    }
    changes
}

impl Change {
    /// Whether the topic may delete records that it keeps now. An unknown value counts as the worst one.
    pub fn may_delete_records(&self) -> bool {
        let (key, old, new) = (self.key.as_str(), self.old.text(), self.new.text());
        if RETENTIONS.contains(&key) || COMPACTION_DELAYS.contains(&key) {
            return limit(new).unwrap_or(0) < limit(old).unwrap_or(u64::MAX);
        }
        let gains = |word: &str| new.is_none_or(|it| it.contains(word)) && !old.is_some_and(|it| it.contains(word));
        let is_on = |value: Option<&str>| value.is_some_and(|it| it.eq_ignore_ascii_case("true"));
        match key {
            "cleanup.policy" => gains("delete") || gains("compact"),
            "remote.storage.enable" => is_on(old) && !is_on(new),
            _ => false,
        }
    }

    /// Whether it ends the state in which a restore leaves a retention that would delete the restored records.
    pub fn resumes_retention(&self) -> bool {
        RETENTIONS.contains(&self.key.as_str())
            && self.old.own() == Some(NO_LIMIT)
            && self.new.text().is_some_and(|new| new != NO_LIMIT)
    }
}

/// A negative limit is none.
fn limit(value: Option<&str>) -> Option<u64> {
    Some(u64::try_from(value?.parse::<i64>().ok()?).unwrap_or(u64::MAX))
}

impl Value {
    /// The value that the topic itself sets.
    pub fn own(&self) -> Option<&str> {
        match self {
            Self::Own(value) => Some(value),
            Self::Inherited(_) => None,
        }
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Own(value) => Some(value.trim()),
            Self::Inherited(value) => value.as_deref().map(str::trim),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own(value) => formatter.write_str(value),
            Self::Inherited(Some(value)) => write!(formatter, "{value} (default)"),
            Self::Inherited(None) => formatter.write_str("not set"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `~` precedes a default, and stands alone for an unknown one.
    fn value(text: &str) -> Value {
        match text.strip_prefix('~') {
            Some("") => Value::Inherited(None),
            Some(default) => Value::Inherited(Some(default.to_owned())),
            None => Value::Own(text.to_owned()),
        }
    }

    #[test]
    fn a_key_is_removed_only_if_that_gives_its_saved_value() {
        for (key, saved, present, default, expected) in [
            ("retention.ms", "7", "7", None, None),
            ("retention.ms", "7", "~7", None, Some("7")),
            ("retention.ms", "~7", "~7", None, None),
            ("retention.ms", "~7", "~1", None, Some("7")),
            ("retention.ms", "~7", "-1", Some("7"), Some("~7")),
            ("retention.ms", "~7", "-1", Some("1"), Some("7")),
            ("retention.ms", "~7", "-1", None, Some("7")),
            ("flush.ms", "~", "5", None, Some("~")),
            ("flush.ms", "~", "~5", None, None),
            ("leader.replication.throttled.replicas", "0:1", "0:2", None, None),
        ] {
            let only = |text: Option<&str>| -> BTreeMap<String, String> {
                text.map(|text| (key.to_owned(), text.to_owned())).into_iter().collect()
            };
            let topic = match value(saved) {
                Value::Own(own) => Topic { configs: only(Some(own.as_str())), ..Topic::default() },
                Value::Inherited(inherited) => Topic { inherited: only(inherited.as_deref()), ..Topic::default() },
            };
            let changed = changes(&topic, &BTreeMap::from([(key.to_owned(), value(present))]), &only(default));
            assert_eq!(changed.first().map(|it| it.new.clone()), expected.map(value), "{key}: {present} to {saved}");
        }
    }

    #[test]
    fn a_change_that_keeps_fewer_records_is_recognised() {
        for (key, old, new, deletes, resumes) in [
            ("retention.ms", "7", "~8", false, false),
            ("retention.ms", "7", "-1", false, false),
            ("retention.ms", "8", "7", true, false),
            ("retention.ms", "7", "~", true, false),
            ("retention.ms", "-1", "~7", true, true),
            ("retention.bytes", "-1", "7", true, true),
            ("retention.bytes", "~-1", "7", true, false),
            ("retention.bytes", "-1", "~-1", false, false),
            ("min.compaction.lag.ms", "7", "~0", true, false),
            ("cleanup.policy", "compact,delete", "compact", false, false),
            ("cleanup.policy", "~delete", "compact", true, false),
            ("cleanup.policy", "compact", "~delete", true, false),
            ("remote.storage.enable", "true", "~", true, false),
            ("remote.storage.enable", "~false", "true", false, false),
            ("max.message.bytes", "8", "7", false, false),
        ] {
            let change = Change { key: key.to_owned(), old: value(old), new: value(new) };
            assert_eq!((change.may_delete_records(), change.resumes_retention()), (deletes, resumes), "{change:?}");
        }
    }
}
