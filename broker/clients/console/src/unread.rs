//! Remembers the timestamps of the groups' first unread records, and decides which ones to read next. Pure.
//!
//! A broker returns a whole batch for one timestamp, and the list of groups refreshes every few seconds. So each
//! refresh reads only a few new timestamps.

use std::collections::BTreeMap;

use milena_client::TopicPartition;
use uuid::Uuid;

/// Maximum positions that one refresh reads.
const READS_MAX: usize = 16;

/// The unread part of a partition.
#[derive(Clone, Copy)]
pub(crate) enum Unread {
    /// The timestamp of the first unread record.
    Since(i64),
    /// Only transaction markers are unread. Consumers do not see them.
    Markers,
}

/// The first unread offset of a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: Uuid,
    pub(crate) offset: i64,
}

/// The positions of the last refresh. Each one that was read has the result, and the end offset of that time.
#[derive(Default)]
pub(crate) struct Timestamps(BTreeMap<Position, Option<(Unread, i64)>>);

impl Timestamps {
    /// Takes the positions of a new refresh with their end offsets, and returns those to read now. Positions that have
    /// not moved come first, because their results stay valid.
    pub(crate) fn refresh(&mut self, wanted: BTreeMap<Position, i64>) -> Vec<(Position, i64)> {
        let mut before = std::mem::take(&mut self.0);
        let mut missing = Vec::new();
        for (position, end) in wanted {
            let seen = before.remove(&position);
            // A record may have followed the markers.
            let known = seen.flatten().filter(|(found, old_end)| matches!(found, Unread::Since(_)) || *old_end == end);
            if known.is_none() {
                missing.push((seen.is_none(), position.offset.saturating_sub(end), position.clone(), end));
            }
            self.0.insert(position, known);
        }
        missing.sort();
        missing.into_iter().take(READS_MAX).map(|(_, _, position, end)| (position, end)).collect()
    }

    /// Keeps what a read has found while the partition ended at `end`.
    pub(crate) fn insert(&mut self, position: Position, found: Unread, end: i64) {
        self.0.insert(position, Some((found, end)));
    }

    pub(crate) fn get(&self, position: &Position) -> Option<Unread> {
        self.0.get(position)?.map(|(found, _)| found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Refreshes these offsets of one partition, finds `found` at each, and returns the offsets that were read.
    fn read(timestamps: &mut Timestamps, offsets: impl IntoIterator<Item = i64>, end: i64, found: Unread) -> Vec<i64> {
        let position = |offset| Position { partition: TopicPartition::new("t", 0), topic_id: Uuid::nil(), offset };
        let missing = timestamps.refresh(offsets.into_iter().map(|offset| (position(offset), end)).collect());
        for (position, end) in &missing {
            timestamps.insert(position.clone(), found, *end);
        }
        missing.iter().map(|(position, _)| position.offset).collect()
    }

    /// Each refresh of 40 lagging groups fetched 291 MB.
    #[test]
    fn a_refresh_reads_few_positions_and_none_twice() {
        let timestamps = &mut Timestamps::default();
        assert_eq!(read(timestamps, 0..20, 100, Unread::Since(1)), (0..16).collect::<Vec<_>>());
        assert_eq!(read(timestamps, 0..20, 200, Unread::Since(1)), [16, 17, 18, 19]);
        assert!(read(timestamps, 0..20, 300, Unread::Since(1)).is_empty());
    }

    #[test]
    fn moving_groups_do_not_keep_a_stopped_one_from_being_read() {
        let timestamps = &mut Timestamps::default();
        assert!(!read(timestamps, (0..20).chain([99]), 100, Unread::Since(1)).contains(&99));
        assert!(read(timestamps, (20..40).chain([99]), 100, Unread::Since(1)).contains(&99));
        assert_eq!(timestamps.0.len(), 21, "the earlier positions are forgotten");
    }

    #[test]
    fn markers_are_read_again_when_the_log_grows() {
        let timestamps = &mut Timestamps::default();
        assert_eq!([6, 6, 7].map(|end| read(timestamps, [5], end, Unread::Markers).len()), [1, 0, 1]);
    }
}
