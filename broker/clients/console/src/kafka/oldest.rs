//! Finds the oldest unread record of each group in a list.
//!
//! A broker returns a whole batch for one timestamp, and the list refreshes every few seconds. So the console keeps the
//! timestamps, and reads only a few new ones for each refresh.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use milena_client::{TopicPartition, timestamp};
use uuid::Uuid;

use super::{
    cluster::Layout,
    groups::{Summary, Unread, unread},
};
use crate::pool::Pool;

/// Maximum partitions of one group that count. They are those with the largest lag.
const PARTITIONS_MAX: usize = 8;
/// Maximum positions that one refresh reads.
const READS_MAX: usize = 16;
const READ_TIME: Duration = Duration::from_secs(3);

/// The timestamp of a group's oldest unread record.
pub(crate) struct Oldest {
    pub(crate) time_ms: i64,
    /// Whether all partitions with a lag were read. Otherwise there may be an older record.
    pub(crate) is_exact: bool,
}

/// The first unread offset of a partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    partition: TopicPartition,
    topic_id: Uuid,
    offset: i64,
}

/// The positions of the last refresh. Each one that was read has the result, and the end offset of that time.
#[derive(Default)]
pub(crate) struct Timestamps(BTreeMap<Position, Option<(Unread, i64)>>);

impl Timestamps {
    /// Takes the positions of a new refresh with their end offsets, and returns those to read now. Positions that have
    /// not moved come first, because their results stay valid.
    fn refresh(&mut self, wanted: BTreeMap<Position, i64>) -> Vec<(Position, i64)> {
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

    fn get(&self, position: &Position) -> Option<Unread> {
        self.0.get(position)?.map(|(found, _)| found)
    }
}

/// Omits the groups for which no timestamp is known yet.
pub(crate) async fn find<'a>(
    pool: &Pool,
    timestamps: &RefCell<Timestamps>,
    groups: &[(&'a str, &Summary)],
) -> BTreeMap<&'a str, Oldest> {
    let largest = |summary: &Summary| {
        let mut behind = summary.behind.clone();
        behind.sort_by_key(|(_, range)| range.start.saturating_sub(range.end));
        behind.truncate(PARTITIONS_MAX);
        behind
    };
    let partitions: BTreeSet<_> = groups.iter().flat_map(|(_, summary)| largest(summary)).map(|it| it.0).collect();
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let Ok(layout) = Layout::around(pool, &partitions).await else { return BTreeMap::new() };
    let starts = layout.offsets(pool, &partitions, timestamp::EARLIEST).await;
    let positions = |summary: &Summary| {
        largest(summary).into_iter().filter_map(|(partition, range)| {
            let (topic_id, offset) =
                (layout.topics.get(&partition.topic)?.id, range.start.max(*starts.get(&partition)?));
            Some((Position { partition, topic_id, offset }, range.end))
        })
    };

    let missing = timestamps.borrow_mut().refresh(groups.iter().flat_map(|(_, summary)| positions(summary)).collect());
    let read = async |(position, end): (Position, i64)| {
        let found = Box::pin(unread(pool, &layout, &[(position.partition.clone(), position.offset..end)].into())).await;
        timestamps.borrow_mut().0.insert(position, found.into_values().next().map(|found| (found, end)));
    };
    _ = tokio::time::timeout(READ_TIME, stream::iter(missing).for_each_concurrent(4, read)).await;

    let timestamps = timestamps.borrow();
    let of_group = |(id, summary): &(&'a str, &Summary)| {
        let found: Vec<_> = positions(summary).filter_map(|(position, _)| timestamps.get(&position)).collect();
        let times = found.iter().filter_map(|unread| match unread {
            Unread::Since(time) => Some(*time).filter(|time| *time >= 0),
            Unread::Markers => None,
        });
        let is_exact = summary.lag.is_some() && found.len() == summary.behind.len();
        Some((*id, Oldest { time_ms: times.min()?, is_exact }))
    };
    groups.iter().filter_map(of_group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Refreshes these offsets of one partition, finds `found` at each, and returns the offsets that were read.
    fn read(timestamps: &mut Timestamps, offsets: impl IntoIterator<Item = i64>, end: i64, found: Unread) -> Vec<i64> {
        let position = |offset| Position { partition: TopicPartition::new("t", 0), topic_id: Uuid::nil(), offset };
        let missing = timestamps.refresh(offsets.into_iter().map(|offset| (position(offset), end)).collect());
        timestamps.0.extend(missing.iter().map(|(position, end)| (position.clone(), Some((found, *end)))));
        missing.iter().map(|(position, _)| position.offset).collect()
    }

    /// Each refresh of 40 lagging groups fetched 291 MB.
    #[test]
    fn a_refresh_reads_few_positions_and_none_twice() {
        let timestamps = &mut Timestamps::default();
        assert_eq!(read(timestamps, 0..20, 100, Unread::Since(1)), Vec::from_iter(0..16));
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
