//! Sets of partitions as transactions keep and write them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Partitions by topic name. Every topic has at least one partition.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// Whether `partitions` contains all of `fewer`.
pub(super) fn contain(partitions: &Partitions, fewer: &Partitions) -> bool {
    fewer.iter().all(|(topic, fewer)| match partitions.get(topic) {
        Some(known) => fewer.is_subset(known),
        None => fewer.is_empty(),
    })
}

/// Adds `more` to `partitions`.
pub(super) fn add(partitions: &mut Partitions, more: &Partitions) {
    for (topic, more) in more.iter().filter(|(_, more)| !more.is_empty()) {
        partitions.entry(Arc::clone(topic)).or_default().extend(more);
    }
}

/// Takes `fewer` out of `partitions`.
pub(super) fn remove(partitions: &mut Partitions, fewer: &Partitions) {
    partitions.retain(|topic, known| {
        if let Some(fewer) = fewer.get(topic) {
            known.retain(|partition| !fewer.contains(partition));
        }
        !known.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(items: &[(&str, &[i32])]) -> Partitions {
        items.iter().map(|(topic, partitions)| (Arc::from(*topic), partitions.iter().copied().collect())).collect()
    }

    #[test]
    fn a_topic_is_there_only_with_partitions() {
        let mut partitions = set(&[("a", &[1, 5])]);
        add(&mut partitions, &set(&[("a", &[5, 0]), ("b", &[2]), ("c", &[])]));
        assert_eq!(partitions, set(&[("a", &[0, 1, 5]), ("b", &[2])]));
        assert!(contain(&partitions, &set(&[("a", &[5]), ("b", &[2]), ("c", &[])])));
        assert!(!contain(&partitions, &set(&[("a", &[5, 6])])) && !contain(&partitions, &set(&[("c", &[0])])));
        remove(&mut partitions, &set(&[("a", &[1]), ("b", &[2, 3]), ("c", &[0])]));
        assert_eq!(partitions, set(&[("a", &[0, 5])]));
    }
}
