//! The commits that are not on all in-sync replicas yet, and the offsets that they have replaced.
//!
//! With these, OffsetFetch can return the replicated offsets at once, even while the partition lacks in-sync replicas.

use std::collections::{BTreeMap, VecDeque};

use milena_protocol::Offset;

use super::{Committed, Key, NameId};

/// Tracks the records from the high watermark on.
#[derive(Debug, Default)]
pub(super) struct Unreplicated {
    /// `None` while the partition is loaded: nothing is noted then.
    high_watermark: Option<Offset>,
    /// The log offset and the key of each commit, and the value that it replaced. Oldest first.
    commits: VecDeque<(Offset, Key, Option<Committed>)>,
    /// The last tombstone lies below this offset.
    deletions_end: Offset,
}

impl Unreplicated {
    pub(super) fn on_commit(&mut self, record_offset: Offset, key: Key, replaced: Option<Committed>) {
        if self.high_watermark.is_some() {
            self.commits.push_back((record_offset, key, replaced));
        }
    }

    pub(super) fn on_deletion(&mut self, record_offset: Offset) {
        self.deletions_end = record_offset + 1;
    }

    pub(super) fn on_high_watermark(&mut self, high_watermark: Offset) {
        self.high_watermark = Some(high_watermark);
        while self.commits.pop_front_if(|(record_offset, ..)| *record_offset < high_watermark).is_some() {}
    }

    /// The committed offsets of a group that later commits have replaced. `None` if a tombstone is not replicated yet: its offset
    /// is gone, and the numbers of its names may be another key's.
    pub(super) fn replaced(&self, group: Option<NameId>) -> Option<BTreeMap<Key, Option<&Committed>>> {
        self.high_watermark.filter(|high_watermark| *high_watermark >= self.deletions_end)?;
        let mut replaced = BTreeMap::new();
        for (_, key, offset) in self.commits.iter().filter(|(_, key, _)| Some(key.group) == group) {
            replaced.entry(*key).or_insert(offset.as_ref());
        }
        Some(replaced)
    }
}
