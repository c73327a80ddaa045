//! Counts durations in fixed buckets.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

/// The inclusive upper bounds in microseconds, from 10 µs to 70 s. One more bucket counts longer durations.
const BOUNDS: [u64; 42] = {
    let mut bounds = [0; 42];
    let mut index = 0;
    while index < bounds.len() {
        bounds[index] = [10, 15, 20, 30, 50, 70][index % 6] * 10_u64.pow(index as u32 / 6);
        index += 1;
    }
    bounds
};
const BUCKETS: usize = BOUNDS.len() + 1;
/// Number of intervals that quantiles cover. Together they last one minute.
const TICKS_KEPT: usize = 12;

/// Counts durations.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    micros: AtomicU64,
    /// The counts at the most recent ticks, oldest first.
    ticks: Mutex<VecDeque<Counts>>,
}

/// The durations that a histogram counted during some period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counts {
    buckets: [u64; BUCKETS],
    micros: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        let none = Counts { buckets: [0; BUCKETS], micros: 0 };
        Self { buckets: [const { AtomicU64::new(0) }; BUCKETS], micros: 0.into(), ticks: Mutex::new([none].into()) }
    }
}

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn add(&self, duration: Duration) {
        let micros = duration.as_micros() as u64;
        self.buckets[BOUNDS.partition_point(|bound| *bound < micros)].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    /// Returns the counts since the histogram was created.
    pub fn total(&self) -> Counts {
        Counts { buckets: self.buckets.each_ref().map(|count| count.load(Relaxed)), micros: self.micros.load(Relaxed) }
    }

    /// Returns the counts of the last minute.
    pub fn recent(&self) -> Counts {
        let ticks = self.ticks.lock();
        self.total().since(&ticks[0])
    }

    /// Ends an interval of five seconds, and returns its durations.
    pub fn tick(&self) -> Counts {
        let mut ticks = self.ticks.lock();
        let total = self.total();
        let last = total.since(&ticks[ticks.len() - 1]);

        if ticks.len() > TICKS_KEPT {
            ticks.pop_front();
        }
        ticks.push_back(total);
        last
    }
}

impl Counts {
    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns the sum of the durations in seconds.
    pub fn seconds(&self) -> f64 {
        self.micros as f64 / 1e6
    }

    /// Returns a quantile in milliseconds, interpolated within its bucket. Returns `None` if there are no durations.
    pub fn quantile_ms(&self, share: f64) -> Option<f64> {
        let (mut rank, mut lower) = (share * self.count() as f64, 0.0);
        for (index, count) in self.buckets.iter().map(|count| *count as f64).enumerate() {
            let upper = BOUNDS.get(index).map_or(lower, |bound| *bound as f64);
            if count > 0.0 && rank <= count {
                return Some((lower + (upper - lower) * rank / count) / 1e3);
            }
            (rank, lower) = (rank - count, upper);
        }
        None
    }

    /// Returns two bounds for each power of ten, in seconds, each with the number of durations up to that bound.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BOUNDS.iter().enumerate().step_by(3).skip(2);
        bounds.map(|(index, bound)| (*bound as f64 / 1e6, self.buckets[..=index].iter().sum()))
    }

    fn since(&self, earlier: &Self) -> Self {
        let buckets = std::array::from_fn(|index| self.buckets[index] - earlier.buckets[index]);
        Self { buckets, micros: self.micros - earlier.micros }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_last_minute() {
        let histogram = Histogram::default();
        (1..=1000).for_each(|ms| histogram.add(Duration::from_millis(ms)));
        let quantiles = |counts: Counts| [0.5, 0.99].map(|share| counts.quantile_ms(share).map(|ms| ms.round() as i32));
        assert_eq!(quantiles(histogram.tick()), [Some(500), Some(990)]);

        (1..TICKS_KEPT).for_each(|_| assert_eq!(quantiles(histogram.tick()), [None; 2]));
        assert_eq!(histogram.recent().count(), 1000);
        histogram.tick();
        assert_eq!((histogram.recent().count(), histogram.total().count()), (0, 1000));
    }

    #[test]
    fn a_duration_above_all_bounds_counts_as_the_highest() {
        let histogram = Histogram::default();
        histogram.add(Duration::from_secs(1000));
        assert_eq!(histogram.total().quantile_ms(0.5), Some(70_000.0));
        assert_eq!(histogram.total().cumulative().last(), Some((30.0, 0)));
    }
}
