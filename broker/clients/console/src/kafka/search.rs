//! Finds one page of records in the partitions of a topic, from the oldest or from the newest.
//!
//! A search reads a window of offsets from each partition. If a partition may have more rows for this page, the search reads
//! wider windows until its time is over. Offsets that it has not read or not shown stay in the ranges, and the next page
//! continues from them.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::{Duration, Instant},
};

use milena_client::Error;

use super::{
    cluster::Topic,
    dead_letter::DeadLetter,
    filter::{Census, Filter},
    log::{Entry, Flow, Ranges, Reader},
};
use crate::{
    decoder::{Decoded, Decoder},
    pool::Pool,
    view::decoded::{Part, Snippet},
};

const ROWS_MAX: usize = 50;
/// After this time a search starts no new window.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// The window stops growing once it contains this many bytes.
const WINDOW_BYTES: usize = 8 << 20;
const WINDOW_OFFSETS_MAX: i64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

impl Order {
    /// A lower rank comes first.
    fn rank(self, timestamp: i64) -> i64 {
        if self == Self::OldestFirst { timestamp } else { !timestamp }
    }
}

/// The columns of a record in the list of records.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Snippet>,
    pub(crate) value: Option<Snippet>,
    pub(crate) marker: Option<&'static str>,
    pub(crate) outcome: Option<&'static str>,
    /// Empty unless the filter is [`Filter::DeadLetters`].
    pub(crate) letter: DeadLetter,
    /// The values of the fields that the conditions name.
    pub(crate) fields: Vec<Option<String>>,
}

#[derive(Default)]
pub(crate) struct Found {
    pub(crate) rows: Vec<Row>,
    /// The offsets for further pages. No range is empty. They include the offsets that could not be read.
    pub(crate) left: Ranges,
    pub(crate) failures: BTreeMap<i32, Error>,
    pub(crate) census: Census,
}

/// The result of a search in one partition so far.
#[derive(Default)]
struct Scanned {
    /// The matches, in search order.
    rows: VecDeque<Row>,
    /// The rank of the entry at which the search continues. The merge assumes that unread entries come after it.
    frontier: Option<i64>,
    census: Census,
}

pub(crate) async fn search(
    pool: &Pool,
    topic: &Topic,
    mut left: Ranges,
    order: Order,
    filter: &Filter,
    decoder: &mut Decoder,
) -> Found {
    let (began, mut failures, mut all_census) = (Instant::now(), BTreeMap::new(), Census::default());
    let mut scanned: BTreeMap<i32, Scanned> = left.keys().map(|partition| (*partition, Scanned::default())).collect();
    let mut width = (2500 / left.len().max(1)).clamp(2, ROWS_MAX + 1) as i64;

    loop {
        let wanted = unfinished(&scanned, &left, order).filter(|partition| !failures.contains_key(partition));
        let windows: Ranges = wanted.map(|partition| (partition, window(&left[&partition], width, order))).collect();
        if windows.is_empty() {
            break;
        }
        let (mut reader, mut found) = (Reader::new(topic, windows.clone()), BTreeMap::new());
        while !reader.is_done() {
            let take = |entry: &Entry<'_>| {
                let decoded = if entry.marker.is_none() { decoder.record(&entry.record) } else { Decoded::default() };
                let flow = keep(found.entry(entry.partition).or_default(), entry, &decoded, order, filter);
                if flow == Flow::Continue && decoder.needs_pause() { Flow::Pause } else { flow }
            };
            reader.step(pool, take).await;
        }
        // The same windows are read again with the schemas that were missing.
        if decoder.fetch().await {
            continue;
        }

        for (partition, window) in windows {
            let (Some(range), Some(all)) = (left.get_mut(&partition), scanned.get_mut(&partition)) else { continue };
            let stop = reader.failures.remove(&partition).map(|(offset, error)| {
                failures.insert(partition, error);
                offset
            });
            match (order, stop) {
                (Order::OldestFirst, _) => range.start = stop.unwrap_or(window.end),
                (Order::NewestFirst, None) => range.end = window.start,
                // The newest rows of this window are missing.
                (Order::NewestFirst, Some(_)) => continue,
            }
            let Scanned { mut rows, frontier, census } = found.remove(&partition).unwrap_or_default();
            all_census.add(census);
            all.rows.append(&mut rows);
            all.frontier = frontier.or(all.frontier);
        }
        if began.elapsed() > SEARCH_TIME {
            break;
        }
        if reader.bytes_read < WINDOW_BYTES && !reader.was_throttled {
            width = (width * 4).min(WINDOW_OFFSETS_MAX);
        }
    }

    // A partition that cannot be read must not block the others.
    for (_, all) in scanned.iter_mut().filter(|(partition, _)| failures.contains_key(partition)) {
        all.frontier = Some(i64::MAX);
    }
    let rows = merge(scanned, &mut left, order);
    left.retain(|_, range| !range.is_empty());
    Found { rows, left, failures, census: all_census }
}

/// The partitions whose unread offsets may hold a row of this page.
fn unfinished(scanned: &BTreeMap<i32, Scanned>, left: &Ranges, order: Order) -> impl Iterator<Item = i32> {
    let mut ranks: Vec<i64> = scanned.values().flat_map(|it| &it.rows).map(|row| order.rank(row.timestamp)).collect();
    ranks.sort_unstable();
    let last = ranks.get(ROWS_MAX - 1).copied();
    let is_open = move |it: &Scanned| it.rows.len() < ROWS_MAX && last.is_none_or(|last| it.frontier < Some(last));
    scanned
        .iter()
        .filter(move |(partition, it)| !left[partition].is_empty() && is_open(it))
        .map(|(partition, _)| *partition)
}

/// The `width` offsets of a range on the side where the search begins.
fn window(range: &Range<i64>, width: i64, order: Order) -> Range<i64> {
    let width = width.min(range.end.saturating_sub(range.start));
    if order == Order::OldestFirst { range.start..range.start + width } else { range.end - width..range.end }
}

/// Keeps a matching entry. A partition keeps one more row than a page shows, which marks the start of the next page.
fn keep(
    Scanned { rows, frontier, census }: &mut Scanned,
    entry: &Entry<'_>,
    decoded: &Decoded,
    order: Order,
    filter: &Filter,
) -> Flow {
    let Entry { partition, ref record, marker, outcome } = *entry;
    if order == Order::OldestFirst || frontier.is_none() {
        *frontier = Some(order.rank(record.timestamp));
    }
    let Some(fields) = filter.judge(entry, decoded, census) else { return Flow::Continue };

    let key = record.key.map(|key| Snippet::new(Part::Key, key, decoded.key.as_ref()));
    let value = record.value.map(|value| Snippet::new(Part::Value, value, decoded.value.as_ref()));
    let letter = if matches!(filter, Filter::DeadLetters(_)) { DeadLetter::of(record) } else { DeadLetter::default() };
    let (offset, timestamp) = (record.offset, record.timestamp);
    let row = Row { partition, offset, timestamp, key, value, marker, outcome, letter, fields };
    if order == Order::OldestFirst {
        rows.push_back(row);
        return if rows.len() > ROWS_MAX { Flow::NextPartition } else { Flow::Continue };
    }
    rows.push_front(row);
    rows.truncate(ROWS_MAX + 1);
    Flow::Continue
}

/// Merges one page of rows by timestamp, and keeps the order within each partition. The page ends where unread offsets may
/// come first. Other rows go back into `left`.
fn merge(mut scanned: BTreeMap<i32, Scanned>, left: &mut Ranges, order: Order) -> Vec<Row> {
    let mut rows = Vec::new();
    while rows.len() < ROWS_MAX {
        let heads = scanned.iter_mut().filter_map(|(partition, it)| match it.rows.front() {
            Some(row) => Some(((Some(order.rank(row.timestamp)), false), it)),
            None => (!left[partition].is_empty()).then_some(((it.frontier, true), it)),
        });
        let Some(row) = heads.min_by_key(|(rank, _)| *rank).and_then(|(_, it)| it.rows.pop_front()) else { break };
        rows.push(row);
    }

    for next in scanned.values().filter_map(|it| it.rows.front()) {
        match (left.get_mut(&next.partition), order) {
            (Some(range), Order::OldestFirst) => range.start = next.offset,
            (Some(range), Order::NewestFirst) => range.end = next.offset + 1,
            (None, _) => {}
        }
    }
    rows
}

/// Encodes ranges as a link parameter.
pub(crate) fn write_ranges(ranges: &Ranges) -> String {
    let parts = ranges.iter().map(|(partition, range)| format!("{partition}.{}.{}", range.start, range.end));
    parts.collect::<Vec<_>>().join("_")
}

/// Decodes the output of [`write_ranges`], and ignores malformed parts.
pub(crate) fn read_ranges(text: &str) -> Ranges {
    let part = |text: &str| {
        let mut numbers = text.split('.').map(|number| number.parse::<i64>().ok().filter(|number| *number >= 0));
        Some((i32::try_from(numbers.next()??).ok()?, numbers.next()??..numbers.next()??))
    };
    text.split('_').filter_map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_where_unread_offsets_may_come_first() {
        let order = Order::NewestFirst;
        let scanned = |partition, late: i64| {
            let row = |offset| Row { partition, offset, timestamp: offset + late, ..Row::default() };
            (
                partition,
                Scanned {
                    rows: (60..100).rev().map(row).collect(),
                    frontier: Some(order.rank(60 + late)),
                    ..Scanned::default()
                },
            )
        };
        for (ranges, length, rest) in
            [("0.0.60_1.60.60_x_2.-1.5", 50, "0.0.90_1.60.60"), ("0.0.60_1.0.60", 40, "0.0.100_1.0.60")]
        {
            let mut left = read_ranges(ranges);
            let page = merge(BTreeMap::from([scanned(0, 0), scanned(1, 1000)]), &mut left, order);
            assert_eq!((page.len(), page[0].partition, write_ranges(&left).as_str()), (length, 1, rest));
        }
    }
}
