//! Finds the oldest unread record of each group in a list.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use milena_client::timestamp;

use super::{
    cluster::Layout,
    groups::{Summary, unread},
};
use crate::{
    pool::Pool,
    unread::{Position, Timestamps, Unread},
};

/// Maximum partitions of one group that count. They are those with the largest lag.
const PARTITIONS_MAX: usize = 8;
const READ_TIME: Duration = Duration::from_secs(3);

/// The timestamp of a group's oldest unread record.
pub(crate) struct Oldest {
    pub(crate) time_ms: i64,
    /// Whether all partitions with a lag were read. Otherwise there may be an older record.
    pub(crate) is_exact: bool,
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
        if let Some(found) = found.into_values().next() {
            timestamps.borrow_mut().insert(position, found, end);
        }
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
