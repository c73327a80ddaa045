//! The end offsets and apply times of the newest entries of the metadata log. Raft counts entries, but Kafka's tools
//! show offsets and times.

use std::collections::VecDeque;

use tokio::time::Instant;

/// Maximum entries remembered. The offset of a follower that lags further is estimated.
const ENTRIES_MAX: usize = 4096;

#[derive(Debug, Clone, Copy)]
struct Applied {
    index: u64,
    end_offset: i64,
    at: Instant,
}

/// The newest applied entries, without gaps.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recent(VecDeque<Applied>);

impl Recent {
    /// Notes an entry and the offset after its last record.
    pub(crate) fn add(&mut self, index: u64, end_offset: i64, at: Instant) {
        if self.0.back().is_some_and(|last| last.index + 1 != index) {
            // A snapshot has replaced the entries in between.
            self.0.clear();
        }
        if self.0.len() == ENTRIES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Applied { index, end_offset, at });
    }

    /// The offset after an entry. An entry that is not applied yet, or not remembered, counts as one record.
    pub(crate) fn end_offset(&self, index: Option<u64>) -> i64 {
        let (Some(index), Some(first), Some(last)) = (index, self.0.front(), self.0.back()) else { return 0 };
        if index < first.index {
            return (first.end_offset - (first.index - index) as i64).max(0);
        }
        let known = self.0.get((index - first.index) as usize);
        known.map_or_else(|| last.end_offset + (index - last.index) as i64, |entry| entry.end_offset)
    }

    /// When an entry was applied; `None` if it is not applied yet. For a forgotten entry, the time of the oldest known
    /// one.
    pub(crate) fn applied_at(&self, index: u64) -> Option<Instant> {
        let first = self.0.front()?;
        self.0.get(index.saturating_sub(first.index) as usize).map(|entry| entry.at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn entries_are_known_by_their_offsets_and_times() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut recent = Recent::default();
        assert_eq!((recent.end_offset(Some(3)), recent.applied_at(3)), (0, None));
        recent.add(5, 50, at(5));
        recent.add(6, 58, at(6));
        recent.add(7, 60, at(7));
        let ends: Vec<i64> = [4, 5, 6, 7, 8].map(|index| recent.end_offset(Some(index))).to_vec();
        assert_eq!(ends, [49, 50, 58, 60, 61]);
        assert_eq!([4, 6, 8].map(|index| recent.applied_at(index)), [Some(at(5)), Some(at(6)), None]);
        recent.add(20, 100, at(20));
        assert_eq!(recent.end_offset(Some(7)), 87, "after a snapshot");
    }
}
