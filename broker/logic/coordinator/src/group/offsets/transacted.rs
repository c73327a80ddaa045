//! The groups whose offsets transactions have committed, by the log offset of the last such record.
//!
//! A backup reads only these groups again while it holds commits. A lookup does not visit the other groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Offset;

use super::NameId;

/// Has at most one entry for each group that has offsets.
#[derive(Debug, Default)]
pub(super) struct Transacted {
    by_group: BTreeMap<NameId, Offset>,
    by_offset: BTreeSet<(Offset, NameId)>,
    /// The records of all removed groups lie below this offset.
    removed_end: Offset,
}

impl Transacted {
    pub(super) fn note(&mut self, group: NameId, record_offset: Offset) {
        let last = self.by_group.entry(group).or_insert(record_offset);
        self.by_offset.remove(&(*last, group));
        *last = record_offset.max(*last);
        self.by_offset.insert((*last, group));
    }

    /// Call it before the group's number is reused.
    pub(super) fn remove(&mut self, group: NameId) {
        if let Some(last) = self.by_group.remove(&group) {
            self.by_offset.remove(&(last, group));
            self.removed_end = self.removed_end.max(last + 1);
        }
    }

    /// The groups with a record at or above `start`. `None` if such a group has been removed.
    pub(super) fn since(&self, start: Offset) -> Option<impl Iterator<Item = NameId>> {
        (start >= self.removed_end).then(|| self.by_offset.range((start, NameId::MIN)..).map(|(_, group)| *group))
    }
}
