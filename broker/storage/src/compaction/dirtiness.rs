//! Decides which part of a log may be cleaned, and how dirty it is. Pure.
//!
//! ```text
//!  first segment      first_dirty_offset        first_uncleanable_offset
//!       |   was cleaned    |     to be cleaned          |   not yet            active  |
//! ```
//!
//! The uncleanable part begins at the earliest of these segments: the active one, the one with the last stable offset,
//! the first one with records younger than `min.compaction.lag.ms`, and the first one that is not on stable storage.
//! The last rule keeps a power cut from losing the newer value of a key after the older one was removed. Kafka does not
//! have that rule, and relies on other replicas. Source: `LogCleanerManager.cleanableOffsets`, `maxCompactionDelay`,
//! `LogToClean`.

use milena_protocol::types::{Offset, Timestamp};

use crate::log_config::LogConfig;

/// The size and the age of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentAge {
    /// First offset it can hold.
    pub(super) base_offset: Offset,
    /// Bytes of its .log.
    pub(super) size: u64,
    /// The largest record timestamp, or the file's modification time if the records have none. Used only with
    /// `min.compaction.lag.ms`.
    pub(super) largest_timestamp: Timestamp,
    /// The largest timestamp of the first batch, or -1. Used only with `max.compaction.lag.ms`.
    pub(super) first_batch_timestamp: Timestamp,
}

/// The offsets that limit the cleanable part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    /// From `cleaner-offset-checkpoint`; `None` if the log was never cleaned.
    pub(super) first_dirty_offset: Option<Offset>,
    /// First offset of the log.
    pub(super) log_start_offset: Offset,
    /// End of the log, exclusive.
    pub(super) log_end_offset: Offset,
    /// Everything below is decided and replicated.
    pub(super) last_stable_offset: Offset,
    /// Everything below is on stable storage.
    pub(super) recovery_point: Offset,
}

/// The cleanable part of a log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Dirtiness {
    /// Everything below was cleaned.
    pub first_dirty_offset: Offset,
    /// Where cleaning must end, exclusive: the beginning of a segment.
    pub first_uncleanable_offset: Offset,
    /// Bytes of the segments that begin below `first_dirty_offset`.
    pub clean_bytes: u64,
    /// Bytes of the segments from `first_dirty_offset` to `first_uncleanable_offset`.
    pub cleanable_bytes: u64,
    /// The time by which the cleaning exceeds `max.compaction.lag.ms`. The active segment counts too.
    pub overdue_ms: i64,
}

impl Dirtiness {
    /// The part of the bytes that is dirty: 0 to 1.
    pub fn cleanable_ratio(&self) -> f64 {
        match self.clean_bytes + self.cleanable_bytes {
            0 => 0.0,
            total => self.cleanable_bytes as f64 / total as f64,
        }
    }

    /// Whether the log is to be cleaned now.
    pub fn is_due(&self, config: &LogConfig) -> bool {
        self.cleanable_bytes > 0 && self.overdue_ms > 0 || self.cleanable_ratio() > config.min_cleanable_dirty_ratio
    }
}

/// Computes the cleanable part. `segments` are ordered oldest first, and the last one is active.
pub(super) fn dirtiness(segments: &[SegmentAge], bounds: &Bounds, config: &LogConfig, now: Timestamp) -> Dirtiness {
    // A checkpoint outside the log's range is stale.
    let first_dirty_offset = bounds
        .first_dirty_offset
        .filter(|dirty| (bounds.log_start_offset..=bounds.log_end_offset).contains(dirty))
        .unwrap_or(bounds.log_start_offset);
    let (active, closed) = segments.split_last().map_or((0, segments), |(active, closed)| (active.base_offset, closed));
    let dirty = closed.get(holding(closed, first_dirty_offset)..).unwrap_or_default();
    let dirty = if first_dirty_offset >= active { &[] } else { dirty };

    let young = |segment: &&SegmentAge| segment.largest_timestamp > now.saturating_sub(config.min_compaction_lag_ms);
    let first_young = if config.min_compaction_lag_ms > 0 { dirty.iter().find(young) } else { None };
    let uncleanable = first_young
        .map_or(active, |segment| segment.base_offset)
        .min(active)
        .min(bounds.last_stable_offset)
        .min(bounds.recovery_point)
        .max(first_dirty_offset);
    let first_uncleanable_offset = if uncleanable >= active {
        active
    } else {
        closed.get(holding(closed, uncleanable)).map_or(active, |segment| segment.base_offset)
    };

    let bytes_between = |from: usize, end_offset: Offset| -> u64 {
        let all = closed.get(from..).unwrap_or_default().iter();
        all.take_while(|segment| segment.base_offset < end_offset).map(|segment| segment.size).sum()
    };
    let first_cleanable = holding(closed, first_dirty_offset.min(first_uncleanable_offset));
    Dirtiness {
        first_dirty_offset,
        first_uncleanable_offset,
        clean_bytes: bytes_between(0, first_dirty_offset),
        cleanable_bytes: if first_dirty_offset < first_uncleanable_offset {
            bytes_between(first_cleanable, first_uncleanable_offset)
        } else {
            0
        },
        overdue_ms: overdue_ms(dirty.iter().chain(segments.last()), config, now),
    }
}

fn overdue_ms<'a>(dirty: impl Iterator<Item = &'a SegmentAge>, config: &LogConfig, now: Timestamp) -> i64 {
    let clean_until = now.saturating_sub(config.max_compaction_lag_ms.max(0));
    let first_batches = dirty.map(|segment| segment.first_batch_timestamp);
    let earliest = first_batches.filter(|timestamp| *timestamp > 0).min();
    earliest.map_or(0, |earliest| clean_until.saturating_sub(earliest).max(0))
}

/// Index of the segment that holds `offset`; the first one if it lies before all.
fn holding(segments: &[SegmentAge], offset: Offset) -> usize {
    segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Segments of 100 bytes and 10 offsets each, the timestamps being those of their first offsets.
    fn segments(count: i64) -> Vec<SegmentAge> {
        let segment = |index: i64| SegmentAge {
            base_offset: index * 10,
            size: 100,
            largest_timestamp: 1000 + index * 10 + 9,
            first_batch_timestamp: 1000 + index * 10,
        };
        (0..count).map(segment).collect()
    }

    const ALL: Bounds = Bounds {
        first_dirty_offset: None,
        log_start_offset: 0,
        log_end_offset: 50,
        last_stable_offset: 50,
        recovery_point: 50,
    };

    fn check(bounds: Bounds, config: &LogConfig, expected: (Offset, Offset, u64, u64, i64)) {
        let found = dirtiness(&segments(5), &bounds, config, 2000);
        let Dirtiness { first_dirty_offset, first_uncleanable_offset, clean_bytes, cleanable_bytes, overdue_ms } =
            found;
        let found = (first_dirty_offset, first_uncleanable_offset, clean_bytes, cleanable_bytes, overdue_ms);
        assert_eq!(found, expected, "{bounds:?}");
    }

    #[test]
    fn everything_but_the_active_segment_may_be_cleaned() {
        let config = LogConfig::default();
        check(ALL, &config, (0, 40, 0, 400, 0));
        check(Bounds { first_dirty_offset: Some(20), ..ALL }, &config, (20, 40, 200, 200, 0));
        check(Bounds { first_dirty_offset: Some(40), ..ALL }, &config, (40, 40, 400, 0, 0));
        check(Bounds { first_dirty_offset: Some(45), ..ALL }, &config, (45, 40, 400, 0, 0));
    }

    #[test]
    fn what_is_undecided_or_unsynced_is_left_with_its_whole_segment() {
        let config = LogConfig::default();
        check(Bounds { last_stable_offset: 25, ..ALL }, &config, (0, 20, 0, 200, 0));
        check(Bounds { last_stable_offset: 30, ..ALL }, &config, (0, 30, 0, 300, 0));
        check(Bounds { recovery_point: 5, ..ALL }, &config, (0, 0, 0, 0, 0));
        check(Bounds { last_stable_offset: 5, first_dirty_offset: Some(20), ..ALL }, &config, (20, 20, 200, 0, 0));
    }

    #[test]
    fn a_checkpoint_outside_of_the_log_does_not_count() {
        let config = LogConfig::default();
        check(Bounds { first_dirty_offset: Some(51), ..ALL }, &config, (0, 40, 0, 400, 0));
        check(Bounds { first_dirty_offset: Some(5), log_start_offset: 10, ..ALL }, &config, (10, 40, 100, 300, 0));
    }

    #[test]
    fn young_records_wait_and_old_ones_are_overdue() {
        let lag = |min: i64, max: i64| LogConfig {
            min_compaction_lag_ms: min,
            max_compaction_lag_ms: max,
            ..LogConfig::default()
        };
        check(ALL, &lag(971, i64::MAX), (0, 30, 0, 300, 0));
        check(ALL, &lag(972, i64::MAX), (0, 20, 0, 200, 0));
        check(ALL, &lag(0, 900), (0, 40, 0, 400, 100));
        check(Bounds { first_dirty_offset: Some(20), ..ALL }, &lag(0, 900), (20, 40, 200, 200, 80));
        check(Bounds { first_dirty_offset: Some(40), ..ALL }, &lag(0, 900), (40, 40, 400, 0, 60));
        check(ALL, &lag(0, 1000), (0, 40, 0, 400, 0));
    }

    #[test]
    fn a_log_is_due_by_its_ratio_or_its_age() {
        let config = LogConfig::default();
        let dirtiness = |clean_bytes, cleanable_bytes, overdue_ms| Dirtiness {
            first_dirty_offset: 0,
            first_uncleanable_offset: 0,
            clean_bytes,
            cleanable_bytes,
            overdue_ms,
        };
        assert!(!dirtiness(50, 50, 0).is_due(&config));
        assert!(dirtiness(50, 51, 0).is_due(&config));
        assert!(dirtiness(50, 1, 1).is_due(&config));
        assert!(!dirtiness(50, 0, 1).is_due(&config));
    }
}
