//! The names of removed partitions that the checkpoints of one log dir may still list.
//!
//! Checkpoint entries are keyed by name. After a crash, a new partition with an old name would start at the old
//! partition's log start, and lose its records. So the checkpoints are written before such a name is used again.
//! Startup writes them if they list a partition that has no log.

use std::collections::BTreeSet;

use milena_protocol::TopicPartition;
use parking_lot::Mutex;

use crate::replica::case_folded;

/// Maximum number of remembered names. Beyond it, the next creation writes the checkpoints, whatever its name.
const NAMES_MAX: usize = 10_000;

#[derive(Debug)]
pub(in crate::replica) struct RemovedNames {
    /// `None` stands for all names. The lock is never held during disk I/O.
    names: Mutex<Option<BTreeSet<TopicPartition>>>,
    /// Held from the check of a name until the checkpoints are written.
    releasing: Mutex<()>,
}

impl Default for RemovedNames {
    fn default() -> Self {
        Self { names: Mutex::new(Some(BTreeSet::new())), releasing: Mutex::default() }
    }
}

impl RemovedNames {
    pub(in crate::replica) fn add(&self, name: &TopicPartition) {
        let mut names = self.names.lock();
        names.take_if(|names| names.len() >= NAMES_MAX);
        if let Some(names) = &mut *names {
            names.insert(case_folded(&name.topic, name.partition));
        }
    }

    /// Writes the checkpoints if they may list this name. Returns whether a log with the name may be created. Blocks.
    pub(in crate::replica) fn release(&self, name: &TopicPartition, write_checkpoints: impl FnOnce() -> bool) -> bool {
        let _releasing = self.releasing.lock();
        let name = case_folded(&name.topic, name.partition);
        let is_free = self.names.lock().as_ref().is_some_and(|names| !names.contains(&name));
        is_free || self.purge(write_checkpoints)
    }

    /// Writes the checkpoints, and returns whether that succeeded. No log may be created in the log dir meanwhile.
    pub(in crate::replica) fn purge(&self, write_checkpoints: impl FnOnce() -> bool) -> bool {
        // A name that is added during the write may still be in the files.
        *self.names.lock() = Some(BTreeSet::new());
        let is_written = write_checkpoints();
        if !is_written {
            *self.names.lock() = None;
        }
        is_written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(topic: &str) -> TopicPartition {
        TopicPartition::new(topic, 0)
    }

    fn writes_for(removed: &RemovedNames, topic: &str) -> bool {
        let mut has_written = false;
        assert!(removed.release(&name(topic), || {
            has_written = true;
            true
        }));
        has_written
    }

    #[test]
    fn only_a_removed_name_needs_a_write_and_one_write_frees_all() {
        let removed = RemovedNames::default();
        removed.add(&name("Old"));
        removed.add(&name("older"));
        assert_eq!(["new", "oLD", "older"].map(|topic| writes_for(&removed, topic)), [false, true, false]);
    }

    #[test]
    fn a_name_stays_after_a_failed_write_or_if_it_was_added_during_the_write() {
        let removed = RemovedNames::default();
        removed.add(&name("old"));
        assert!(!removed.release(&name("old"), || false));
        assert!(removed.release(&name("old"), || {
            removed.add(&name("late"));
            true
        }));
        assert!(writes_for(&removed, "late"));
    }

    #[test]
    fn any_name_needs_a_write_after_too_many_removals() {
        let removed = RemovedNames::default();
        (0..=NAMES_MAX).for_each(|index| removed.add(&TopicPartition::new("old", index as i32)));
        assert_eq!(["new", "old"].map(|topic| writes_for(&removed, topic)), [true, false]);
    }
}
