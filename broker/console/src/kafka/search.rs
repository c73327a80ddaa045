//! Finds one page of records in the partitions of a topic, from the oldest or from the newest.
//!
//! A search reads a window of offsets from each partition, and widens the window until the page is full or the time is
//! over. Offsets that it has not read or not shown stay in the ranges, and the next page continues from them.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use milena_client::Error;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

use super::{
    cluster::Topic,
    log::{Entry, Flow, Ranges, Reader},
};
use crate::{pool::Pool, view::payload::snippet};

const ROWS_MAX: usize = 50;
/// After this time a search starts no new window.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// The window stops growing once it contains this many bytes.
const WINDOW_BYTES: usize = 8 << 20;
const WINDOW_OFFSETS_MAX: i64 = 1 << 20;
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a value that is parsed as JSON for a field search.
const JSON_BYTES_MAX: usize = 1 << 20;

/// Selects the records that a search returns.
pub(crate) enum Filter {
    All,
    /// Matches a pattern in the key, the value or a header.
    Pattern(Regex),
    /// Matches a header or a field of the JSON value. Holds the header's name or the field's path, and the expected
    /// value.
    Field(String, String),
}

impl Filter {
    /// Parses a query. `mode` is `regex` or `field`; any other mode searches for plain text.
    pub(crate) fn new(mode: &str, query: &str) -> Result<Self, String> {
        let pattern = |text: &str, ignores_case| {
            let built = RegexBuilder::new(text).case_insensitive(ignores_case).size_limit(PATTERN_BYTES_MAX).build();
            built.map(Self::Pattern).map_err(|error| error.to_string())
        };
        match mode {
            _ if query.is_empty() => Ok(Self::All),
            _ if query.len() > 1000 => Err("Search for at most 1,000 bytes.".to_owned()),
            "regex" => pattern(query, false),
            "field" => match query.split_once('=') {
                Some((path, value)) => Ok(Self::Field(path.trim().to_owned(), value.trim().to_owned())),
                None => Err("Enter a field and its value, such as customer.id=42.".to_owned()),
            },
            _ => pattern(&regex::escape(query), true),
        }
    }

    pub(crate) fn accepts(&self, Entry { record, marker, .. }: &Entry<'_>) -> bool {
        match self {
            Self::All => true,
            _ if marker.is_some() => false,
            Self::Pattern(pattern) => {
                let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
                [record.key, record.value].into_iter().chain(headers).flatten().any(|bytes| pattern.is_match(bytes))
            }
            Self::Field(path, wanted) => {
                record.headers().any(|header| header.key == path.as_bytes() && header.value == Some(wanted.as_bytes()))
                    || record.value.is_some_and(|value| has_field(value, path, wanted))
            }
        }
    }
}

fn has_field(json: &[u8], path: &str, wanted: &str) -> bool {
    let parse = |json| serde_json::from_slice::<Value>(json).ok();
    let Some(value) = Some(json).filter(|json| json.len() <= JSON_BYTES_MAX).and_then(parse) else { return false };
    let field = value.get(path).or_else(|| value.pointer(&format!("/{}", path.replace('.', "/"))));
    field.is_some_and(|field| field.as_str() == Some(wanted) || parse(wanted.as_bytes()).as_ref() == Some(field))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// The columns of a record in the list of records.
#[derive(Debug, Default)]
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
    pub(crate) marker: Option<&'static str>,
    pub(crate) is_transactional: bool,
}

#[derive(Default)]
pub(crate) struct Found {
    pub(crate) rows: Vec<Row>,
    /// The offsets for further pages. No range is empty.
    pub(crate) left: Ranges,
    pub(crate) failures: BTreeMap<i32, Error>,
}

pub(crate) async fn search(pool: &Pool, topic: &Topic, mut left: Ranges, order: Order, filter: &Filter) -> Found {
    let (began, mut failures) = (Instant::now(), BTreeMap::new());
    // The rows of each partition are in search order.
    let mut matches: BTreeMap<i32, VecDeque<Row>> = BTreeMap::new();
    let mut width = (2500 / left.len().max(1)).clamp(2, ROWS_MAX + 1) as i64;

    while left.values().any(|range| !range.is_empty()) {
        let mut reader = Reader::new(topic, take_windows(&mut left, width, order));
        let mut window: BTreeMap<i32, VecDeque<Row>> = BTreeMap::new();
        while !reader.is_done() {
            reader.step(pool, |entry| keep(&mut window, entry, order, filter)).await;
        }

        for (partition, mut rows) in window {
            matches.entry(partition).or_default().append(&mut rows);
        }
        left.retain(|partition, _| !reader.failures.contains_key(partition));
        failures.append(&mut reader.failures);
        if matches.values().map(VecDeque::len).sum::<usize>() >= ROWS_MAX || began.elapsed() > SEARCH_TIME {
            break;
        }
        if reader.bytes_read < WINDOW_BYTES {
            width = (width * 4).min(WINDOW_OFFSETS_MAX);
        }
    }

    let rows = merge(matches, &mut left, order);
    left.retain(|_, range| !range.is_empty());
    Found { rows, left, failures }
}

/// Removes `width` offsets from each range, on the side where the search begins, and returns them.
fn take_windows(left: &mut Ranges, width: i64, order: Order) -> Ranges {
    let windows = left.iter_mut().map(|(partition, range)| {
        let width = width.min(range.end.saturating_sub(range.start)).max(0);
        let window = if order == Order::OldestFirst {
            range.start += width;
            range.start - width..range.start
        } else {
            range.end -= width;
            range.end..range.end + width
        };
        (*partition, window)
    });
    windows.collect()
}

/// Keeps a matching entry. A partition keeps one more row than a page shows, which marks the start of the next page.
fn keep(window: &mut BTreeMap<i32, VecDeque<Row>>, entry: &Entry<'_>, order: Order, filter: &Filter) -> Flow {
    if !filter.accepts(entry) {
        return Flow::Continue;
    }
    let Entry { partition, ref record, marker, is_transactional } = *entry;
    let (key, value) = (record.key.map(snippet), record.value.map(snippet));
    let row =
        Row { partition, offset: record.offset, timestamp: record.timestamp, key, value, marker, is_transactional };

    let rows = window.entry(partition).or_default();
    if order == Order::OldestFirst {
        rows.push_back(row);
        return if rows.len() > ROWS_MAX { Flow::NextPartition } else { Flow::Continue };
    }
    rows.push_front(row);
    rows.truncate(ROWS_MAX + 1);
    Flow::Continue
}

/// Merges one page of rows by timestamp, and keeps the order within each partition. Other rows go back into `left`.
fn merge(mut matches: BTreeMap<i32, VecDeque<Row>>, left: &mut Ranges, order: Order) -> Vec<Row> {
    let mut rows = Vec::new();
    while rows.len() < ROWS_MAX {
        let heads = matches.values_mut().filter_map(|rows| Some((rows.front()?.timestamp, rows)));
        let next = match order {
            Order::OldestFirst => heads.min_by_key(|(timestamp, _)| *timestamp),
            Order::NewestFirst => heads.max_by_key(|(timestamp, _)| *timestamp),
        };
        let Some(row) = next.and_then(|(_, rows)| rows.pop_front()) else { break };
        rows.push(row);
    }

    for next in matches.values().filter_map(VecDeque::front) {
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
    fn a_field_is_compared_as_text_or_as_json() {
        let json = br#"{"id":9007199254740993,"a.b":"x","user":{"tags":["new"],"ok":true},"zip":"01"}"#;
        for (path, wanted, expected) in [
            ("id", "9007199254740993", true),
            ("id", "9007199254740992", false),
            ("a.b", "x", true),
            ("user.tags.0", "new", true),
            ("user.ok", "true", true),
            ("zip", "01", true),
            ("zip", "1", false),
            ("absent", "null", false),
        ] {
            assert_eq!(has_field(json, path, wanted), expected, "{path}={wanted}");
        }
    }

    #[test]
    fn a_pattern_that_is_malformed_or_huge_is_refused() {
        assert!(Filter::new("regex", "(").is_err() && Filter::new("regex", r"(\w{1000}){1000}").is_err());
        assert!(Filter::new("", "(").is_ok() && Filter::new("field", "no equals sign").is_err());
    }

    #[test]
    fn rows_that_do_not_fit_go_back_into_the_ranges() {
        let rows = |partition, late: i64| {
            (60..100)
                .rev()
                .map(|offset| Row { partition, offset, timestamp: offset + late, ..Row::default() })
                .collect()
        };
        let mut left = read_ranges("0.0.100_1.0.100_x_2.-1.5");
        assert_eq!(write_ranges(&take_windows(&mut left, 40, Order::NewestFirst)), "0.60.100_1.60.100");

        let page = merge(BTreeMap::from([(0, rows(0, 0)), (1, rows(1, 1000))]), &mut left, Order::NewestFirst);
        assert_eq!((page.len(), page[0].partition, page[49].offset), (50, 1, 90));
        assert_eq!(write_ranges(&left), "0.0.90_1.0.60");
    }
}
