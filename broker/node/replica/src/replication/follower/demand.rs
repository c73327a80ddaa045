//! Whether one fetcher keeps up with a leader. Pure.
//!
//! Several fetchers split the records of one Produce over several Fetch requests, which costs CPU time on both brokers.
//! So a follower uses them only after one fetcher has been busy nearly all the time. A fetcher is busy while it applies
//! a response, and between two full responses: then the leader or the link limits it.
//!
//! A change replaces the connections, so the follower returns to one fetcher only after a long time with far less load.
//!
//! The broker then runs up to one fetcher per two cores, divided among the brokers that it fetches from, and 1 to 8 for
//! each. With little memory it runs fewer, so that their number times `replica.fetch.response.max.bytes` stays within a
//! sixteenth of its memory. Throttled replicas add no fetchers.

use std::time::Duration;

use milena_protocol::TopicIdPartition;
use tokio::time::Instant;

/// The minimum length of one measurement.
const INTERVAL: Duration = Duration::from_millis(500);
/// One fetcher does not keep up if it is busy for this share of `OVERLOADED_INTERVALS` consecutive intervals.
const OVERLOADED_SHARE: f64 = 0.75;
const OVERLOADED_INTERVALS: u32 = 3;
/// The fetchers are calm while all of them together are busy for less than this share of the time.
const CALM_SHARE: f64 = 0.33;
/// How long they must be calm, with less than half the byte rate that overloaded one fetcher.
const CALM_AT_LOW_RATE: Duration = Duration::from_mins(1);
/// How long they must be calm at any rate. On a long link, several fetchers can be calm at a rate that is too high for one.
const CALM_AT_ANY_RATE: Duration = Duration::from_hours(1);

/// The records of one or more responses.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Records {
    bytes: usize,
    /// The most bytes of one partition in one response.
    largest: usize,
    /// The first partition with records.
    first: Option<TopicIdPartition>,
    has_several_partitions: bool,
}

impl Records {
    pub(super) fn add(&mut self, key: TopicIdPartition, bytes: usize) {
        if bytes > 0 {
            self.merge(Self { bytes, largest: bytes, first: Some(key), has_several_partitions: false });
        }
    }

    fn merge(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.largest = self.largest.max(other.largest);
        self.first = self.first.or(other.first);
        self.has_several_partitions |=
            other.has_several_partitions || other.first.is_some_and(|it| Some(it) != self.first);
    }

    /// Whether a response with these limits has probably left records behind. A batch that does not fit is left out.
    pub(super) fn is_full(&self, response_bytes: i32, partition_bytes: i32) -> bool {
        self.bytes > response_bytes.max(0) as usize / 2 || self.largest > partition_bytes.max(0) as usize / 2
    }
}

/// Measures the busy time of one connection.
#[derive(Debug, Default)]
pub(super) struct BusyTime {
    /// When the last response was applied, if it was full.
    behind_since: Option<Instant>,
}

impl BusyTime {
    /// Returns the busy time since the previous response, for a response that is applied `now`.
    pub(super) fn on_response(&mut self, is_full: bool, received: Instant, now: Instant) -> Duration {
        let behind_since = self.behind_since.take();
        if !is_full {
            return now - received;
        }
        self.behind_since = Some(now);
        now - behind_since.unwrap_or(received)
    }
}

#[derive(Debug)]
enum Need {
    One {
        overloaded_intervals: u32,
    },
    Several {
        /// The bytes per second that one fetcher copied when it did not keep up.
        rate_of_one: f64,
        calm_since: Instant,
        low_rate_since: Instant,
    },
}

/// The load of all fetchers of one leader.
#[derive(Debug)]
pub(super) struct Demand {
    need: Need,
    /// The start of the current interval, and its sums.
    start: Instant,
    busy: Duration,
    records: Records,
}

impl Demand {
    pub(super) fn new(now: Instant) -> Self {
        let need = Need::One { overloaded_intervals: 0 };
        Self { need, start: now, busy: Duration::ZERO, records: Records::default() }
    }

    pub(super) fn needs_several(&self) -> bool {
        matches!(self.need, Need::Several { .. })
    }

    /// Counts a response of any fetcher. An idle leader responds too, so no timer is needed.
    pub(super) fn on_response(&mut self, records: Records, busy: Duration, now: Instant) {
        self.records.merge(records);
        self.busy += busy;
        let elapsed = now.saturating_duration_since(self.start);
        if elapsed < INTERVAL {
            return;
        }

        self.start = now;
        let records = std::mem::take(&mut self.records);
        let busy_share = std::mem::take(&mut self.busy).div_duration_f64(elapsed);
        let rate = records.bytes as f64 / elapsed.as_secs_f64();
        match &mut self.need {
            Need::One { overloaded_intervals } => {
                // More fetchers cannot share one partition.
                let is_overloaded = busy_share >= OVERLOADED_SHARE && records.has_several_partitions;
                *overloaded_intervals = if is_overloaded { *overloaded_intervals + 1 } else { 0 };
                if *overloaded_intervals == OVERLOADED_INTERVALS {
                    self.need = Need::Several { rate_of_one: rate, calm_since: now, low_rate_since: now };
                }
            }
            Need::Several { rate_of_one, calm_since, low_rate_since } => {
                if busy_share >= CALM_SHARE {
                    *calm_since = now;
                }
                if busy_share >= CALM_SHARE || rate >= *rate_of_one / 2.0 {
                    *low_rate_since = now;
                }
                if now - *low_rate_since >= CALM_AT_LOW_RATE || now - *calm_since >= CALM_AT_ANY_RATE {
                    self.need = Need::One { overloaded_intervals: 0 };
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response with this many bytes for each partition.
    fn response(partitions: i32, bytes: usize) -> Records {
        let mut records = Records::default();
        for index in 0..partitions {
            records.add(TopicIdPartition::new(uuid::Uuid::from_u128(7), index), bytes);
        }
        records
    }

    /// Runs phases with one response per second. Each has its seconds, the busy milliseconds per second, and the
    /// response. Returns the seconds at which the need changed.
    fn changes(phases: &[(u64, u64, Records)]) -> Vec<u64> {
        let start = Instant::now();
        let mut demand = Demand::new(start);
        let responses =
            phases.iter().flat_map(|&(seconds, busy_ms, records)| (0..seconds).map(move |_| (busy_ms, records)));
        let mut changes = Vec::new();
        for (second, (busy_ms, records)) in (1..).zip(responses) {
            let before = demand.needs_several();
            demand.on_response(records, Duration::from_millis(busy_ms), start + Duration::from_secs(second));
            if demand.needs_several() != before {
                changes.push(second);
            }
        }
        changes
    }

    #[test]
    fn only_a_lasting_overload_with_several_partitions_needs_several_fetchers() {
        let keyed = response(8, 1_000);
        assert_eq!(changes(&[(100, 700, keyed)]), [0; 0]);
        assert_eq!(changes(&[(2, 1_000, keyed), (1, 100, keyed), (1, 30_000, keyed), (9, 100, keyed)]), [0; 0]);
        assert_eq!(changes(&[(100, 1_000, response(1, 1_000))]), [0; 0]);
        assert_eq!(changes(&[(100, 800, keyed)]), [3]);
    }

    #[test]
    fn the_fetchers_are_given_back_after_a_calm_minute() {
        let (overload, light) = ((3, 1_000, response(8, 1_000)), response(8, 100));
        assert_eq!(changes(&[overload, (100, 100, light)]), [3, 63]);
        assert_eq!(changes(&[overload, (50, 100, light), (1, 400, light), (100, 0, response(0, 0))]), [3, 114]);
        assert_eq!(changes(&[overload, (9_000, 400, light)]), [3]);
    }

    #[test]
    fn a_rate_that_overloaded_one_fetcher_keeps_calm_fetchers_for_an_hour() {
        let records = response(8, 1_000);
        assert_eq!(changes(&[(3, 1_000, records), (9_000, 100, records)]), [3, 3_603]);
    }

    #[test]
    fn a_response_is_full_above_half_of_either_limit() {
        let is_full = |(partitions, bytes)| response(partitions, bytes).is_full(10_000, 1_000);
        assert_eq!([(0, 0), (10, 500), (1, 501), (11, 500)].map(is_full), [false, false, true, true]);
    }

    #[test]
    fn the_wait_for_a_response_is_busy_time_only_between_two_full_ones() {
        let mut busy = BusyTime::default();
        let mut now = Instant::now();
        let busy_ms = [false, true, true, false, true].map(|is_full| {
            now += Duration::from_millis(50);
            busy.on_response(is_full, now - Duration::from_millis(2), now).as_millis()
        });
        assert_eq!(busy_ms, [2, 2, 50, 2, 2]);
    }
}
