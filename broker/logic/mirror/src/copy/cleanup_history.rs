//! The history of the source's cleanup configs since the copy was last complete.
//!
//! A tombstone expires according to the `delete.retention.ms` at the time when the cleaner first sees it. So the
//! smallest value counts, and not the current one. The values are read at the source, because this cluster's configs
//! may be older, newer or excluded.

use milena_protocol::Timestamp;

use super::Now;

/// Maximum age of the configs with which the copy may cross a gap.
const FRESH_MS: i64 = 5_000;
/// The interval between reads of the configs while the copy finds gaps, and after a failure.
const SHORT_INTERVAL_MS: i64 = 2_000;

/// The configs of the source's topic that determine when tombstones and markers are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanupConfig {
    /// Whether `cleanup.policy` has `compact`.
    pub is_compacted: bool,
    /// `delete.retention.ms`
    pub delete_retention_ms: i64,
}

impl CleanupConfig {
    pub(super) fn tombstones_ms(self) -> Option<i64> {
        self.is_compacted.then_some(self.delete_retention_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct CleanupHistory {
    current: Option<CleanupConfig>,
    /// Earlier values of `delete.retention.ms`, each with the time at which the next value was seen. Sorted by both.
    earlier: Vec<(i64, Timestamp)>,
    /// When the configs were last read. A pause or a failed fetch clears it, because they may have changed since.
    read_ms: Option<i64>,
    /// When the last attempt to read the configs ended, with or without success.
    tried_ms: Option<i64>,
    meets_gaps: bool,
    pub(super) read_error: Option<String>,
}

impl CleanupHistory {
    pub(super) fn current(&self) -> Option<CleanupConfig> {
        self.current
    }

    /// Whether to read the source's configs now.
    pub(super) fn is_due(&self, interval_ms: i64, now: Now) -> bool {
        let pause_ms =
            if self.meets_gaps || self.read_ms.is_none() { SHORT_INTERVAL_MS.min(interval_ms) } else { interval_ms };
        self.tried_ms.is_none_or(|tried| now.steady_ms - tried >= pause_ms)
    }

    /// `inherited` is the smallest value that is known from before this leadership.
    pub(super) fn on_reading(&mut self, reading: Result<CleanupConfig, String>, inherited: Option<i64>, now: Now) {
        (self.tried_ms, self.read_error) = (Some(now.steady_ms), reading.as_ref().err().cloned());
        let Ok(cleanup) = reading else { return };
        let before = self.current.map_or(inherited, CleanupConfig::tombstones_ms);
        if let Some(value) = before.filter(|_| before != cleanup.tombstones_ms()) {
            self.earlier.retain(|(other, _)| *other < value);
            self.earlier.push((value, now.wall_ms));
        }
        (self.current, self.read_ms, self.meets_gaps) = (Some(cleanup), Some(now.steady_ms), false);
    }

    pub(super) fn on_route_lost(&mut self) {
        self.read_ms = None;
    }

    /// Records a gap in the response to a fetch that was sent at `sent_at`. Returns whether the configs are recent
    /// enough to evaluate the gap.
    pub(super) fn on_gap(&mut self, sent_at: Now) -> bool {
        self.meets_gaps = true;
        self.read_ms.is_some_and(|read| sent_at.steady_ms - read <= FRESH_MS)
    }

    /// The smallest `delete.retention.ms` with which the source has compacted since that time.
    pub(super) fn tombstones_ms(&self, since: Timestamp, inherited: Option<i64>) -> Option<i64> {
        let earlier = self.earlier.iter().filter(|(_, until)| *until >= since).map(|(value, _)| *value);
        earlier.chain(self.current.map_or(inherited, CleanupConfig::tombstones_ms)).min()
    }
}
