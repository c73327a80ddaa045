//! Which offsets a group gets in the topics of a running cluster.
//!
//! A new offset is always within its log, so no consumer falls back to `auto.offset.reset`. One obstacle leaves the
//! whole group as it is.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_protocol::Offset;

use crate::manifest::{CommittedOffset, GroupOffsets};

/// One group's offsets, by topic.
pub type Offsets = BTreeMap<String, GroupOffsets>;

/// The log start offset and the high watermark of each partition, or why the saved offsets do not fit the topic.
pub type Logs = Result<BTreeMap<i32, Range<Offset>>, String>;

/// A change of one committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub topic: String,
    pub partition: i32,
    pub old: Option<Offset>,
    /// It is below the new offset if the log no longer has its records.
    pub saved: Offset,
    pub new: CommittedOffset,
}

/// The changes that give a group its saved offsets, or the obstacles by topic.
pub fn changes(
    saved: &Offsets,
    present: &Offsets,
    topics: &BTreeMap<String, Logs>,
) -> Result<Vec<Change>, BTreeMap<String, String>> {
    let mut all = Vec::new();
    let mut obstacles = BTreeMap::new();
    for (topic, offsets) in saved {
        let changed = match topics.get(topic) {
            Some(Ok(logs)) => in_topic(topic, offsets, present.get(topic), logs),
            Some(Err(reason)) => Err(reason.clone()),
            None => Err(format!("the cluster lacks the topic {topic}")),
        };
        match changed {
            Ok(changed) => all.extend(changed),
            Err(reason) => _ = obstacles.insert(topic.clone(), reason),
        }
    }
    if obstacles.is_empty() { Ok(all) } else { Err(obstacles) }
}

fn in_topic(
    topic: &str,
    offsets: &GroupOffsets,
    present: Option<&GroupOffsets>,
    logs: &BTreeMap<i32, Range<Offset>>,
) -> Result<Vec<Change>, String> {
    let mut changes = Vec::new();
    for (&partition, saved) in offsets {
        let old = present.and_then(|present| present.get(&partition));
        if old == Some(saved) {
            continue;
        }
        let log = logs.get(&partition).ok_or_else(|| format!("the cluster lacks the partition {topic}-{partition}"))?;
        if saved.offset > log.end {
            return Err(format!("{topic}-{partition} ends at {}, before the saved offset {}", log.end, saved.offset));
        }

        let old = old.map(|old| old.offset);
        let new = if saved.offset >= log.start {
            saved.clone()
        } else if old == Some(log.start) {
            continue;
        } else {
            // Metadata may describe records by their distance from its offset.
            CommittedOffset { offset: log.start, metadata: String::new() }
        };
        changes.push(Change { topic: topic.to_owned(), partition, old, saved: saved.offset, new });
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(topic: &str, committed: Option<(Offset, &str)>) -> Offsets {
        let committed = committed.map(|(offset, text)| (0, CommittedOffset { offset, metadata: text.to_owned() }));
        Offsets::from([(topic.to_owned(), committed.into_iter().collect())])
    }

    fn topics() -> BTreeMap<String, Logs> {
        BTreeMap::from([
            ("t".to_owned(), Ok(BTreeMap::from([(0, 10..20)]))),
            ("narrow".to_owned(), Ok(BTreeMap::new())),
            ("replaced".to_owned(), Err("it is another topic".to_owned())),
        ])
    }

    #[test]
    fn a_new_offset_is_within_the_log() {
        for (saved, present, expected) in [
            (15, Some((15, "m")), Some(None)),
            (15, Some((15, "other")), Some(Some((15, "m")))),
            (10, Some((20, "")), Some(Some((10, "m")))),
            (20, None, Some(Some((20, "m")))),
            (9, Some((20, "")), Some(Some((10, "")))),
            (9, Some((10, "other")), Some(None)),
            (21, Some((20, "")), None),
        ] {
            let changed = changes(&offsets("t", Some((saved, "m"))), &offsets("t", present), &topics()).ok();
            let new = changed.as_ref().map(|all| all.first().map(|it| (it.new.offset, it.new.metadata.as_str())));
            assert_eq!(new, expected, "{saved} after {present:?}");
        }
    }

    #[test]
    fn one_obstacle_leaves_the_whole_group() {
        for topic in ["narrow", "replaced", "deleted"] {
            let mut saved = offsets("t", Some((15, "")));
            saved.extend(offsets(topic, Some((0, ""))));
            let obstacles = changes(&saved, &Offsets::new(), &topics()).unwrap_err();
            assert_eq!(obstacles.into_keys().collect::<Vec<_>>(), [topic]);
        }
    }
}
