//! Adds up the traffic histories of the brokers. This module does no IO.
//!
//! A broker has its history only in memory. The console therefore keeps the samples that a user has seen, so that the
//! past of a chart stays when a broker fails or restarts. [`Traffic::gaps`] names the samples that are still missing.

use std::{collections::BTreeMap, ops::RangeInclusive};

use milena_client::activity::Sample;

/// The time between two samples of a broker.
const SAMPLE_MS: i64 = 5000;
const SAMPLES_MAX: i64 = 180;

#[derive(Default)]
pub(crate) struct Traffic {
    /// The time of the newest sample.
    end_ms: i64,
    /// The samples of each broker, by the number of intervals before `end_ms`.
    brokers: BTreeMap<i32, BTreeMap<i64, Sample>>,
}

impl Traffic {
    /// Adds the histories of the brokers that respond. Brokers sample at different times, and their clocks may differ,
    /// so the histories are aligned at their ends.
    pub(crate) fn add(&mut self, histories: &[(i32, &[Sample])]) {
        let Some(end_ms) = histories.iter().filter_map(|(_, it)| Some(it.last()?.time_ms)).max() else { return };
        let passed = intervals(self.end_ms, end_ms);
        for samples in self.brokers.values_mut() {
            let aged = samples.iter().map(|(age, sample)| (age + passed, *sample));
            *samples = aged.filter(|(age, _)| (0..SAMPLES_MAX).contains(age)).collect();
        }
        self.brokers.retain(|_, samples| !samples.is_empty());
        // Rounding errors must not add up, so the end moves in whole intervals.
        self.end_ms = if self.brokers.is_empty() { end_ms } else { self.end_ms.saturating_add(passed * SAMPLE_MS) };

        for (id, history) in histories {
            let (mut fresh, mut age, mut later_ms) = (BTreeMap::new(), 0, None);
            for sample in history.iter().rev() {
                // A frozen broker takes no samples.
                age += later_ms.replace(sample.time_ms).map_or(0, |later| intervals(sample.time_ms, later).max(1));
                fresh.extend((age < SAMPLES_MAX).then_some((age, *sample)));
            }
            let samples = self.brokers.entry(*id).or_default();
            samples.retain(|kept, _| *kept > age);
            samples.append(&mut fresh);
        }
    }

    /// Returns the time of the newest sample.
    pub(crate) fn end_ms(&self) -> i64 {
        self.end_ms
    }

    /// Combines a value of all brokers. Returns pairs of time and value, oldest first.
    pub(crate) fn series(&self, value: impl Fn(&Sample) -> Option<f64>, join: fn(f64, f64) -> f64) -> Vec<(i64, f64)> {
        let mut points: BTreeMap<i64, f64> = BTreeMap::new();
        for (age, sample) in self.brokers.values().flatten() {
            let Some(value) = value(sample) else { continue };
            points.entry(self.time(*age)).and_modify(|it| *it = join(*it, value)).or_insert(value);
        }
        points.into_iter().collect()
    }

    /// Returns the times at which the series lack this broker, oldest first.
    pub(crate) fn gaps(&self, id: i32) -> Vec<RangeInclusive<i64>> {
        let oldest = self.brokers.values().filter_map(|samples| samples.keys().next_back()).max();
        let Some(&oldest) = oldest else { return Vec::new() };

        // The alignment can be off by one interval, so a single missing sample is not a gap.
        let (mut gaps, mut next) = (Vec::new(), oldest);
        for age in self.brokers.get(&id).into_iter().flat_map(BTreeMap::keys).rev().copied().chain([-1]) {
            if next - age > 1 {
                gaps.push(self.time(next)..=self.time(age + 1));
            }
            next = age - 1;
        }
        if gaps.last().is_none_or(|gap| *gap.end() < self.end_ms) && !self.has_newest(id) {
            gaps.push(self.end_ms..=self.end_ms);
        }
        gaps
    }

    fn has_newest(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|samples| samples.contains_key(&0))
    }

    fn time(&self, age: i64) -> i64 {
        self.end_ms.saturating_sub(age * SAMPLE_MS)
    }
}

/// Counts the intervals between two times, to the nearest one. The result has at most the length of a history.
fn intervals(from_ms: i64, to_ms: i64) -> i64 {
    let rounded = to_ms.saturating_sub(from_ms).saturating_add(SAMPLE_MS / 2).div_euclid(SAMPLE_MS);
    rounded.clamp(-SAMPLES_MAX, SAMPLES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of 30 records per second, at these seconds.
    fn history(seconds: impl IntoIterator<Item = i64>) -> Vec<Sample> {
        seconds.into_iter().map(|it| Sample { time_ms: it * 1000, messages_in: 30.0, ..Sample::default() }).collect()
    }

    fn until(last: i64) -> Vec<Sample> {
        history((5..=last).step_by(5))
    }

    fn records(traffic: &Traffic) -> Vec<i64> {
        traffic.series(|it| Some(it.messages_in), |one, other| one + other).iter().map(|it| it.1 as i64).collect()
    }

    /// The same past showed 90 records per second before a node died, and 60 afterwards.
    #[test]
    fn the_past_stays_when_a_broker_dies_and_when_it_restarts() {
        let mut traffic = Traffic::default();
        traffic.add(&[(1, &until(15)), (2, &history([4, 9, 14])), (3, &until(15))]);
        assert_eq!((records(&traffic), traffic.gaps(2)), (vec![90, 90, 90], vec![]));

        traffic.add(&[(1, &until(20)), (2, &until(20))]);
        assert_eq!((records(&traffic), traffic.gaps(3)), (vec![90, 90, 90, 60], vec![20_000..=20_000]));

        traffic.add(&[(1, &until(30)), (2, &until(30)), (3, &history([29]))]);
        assert_eq!((records(&traffic), traffic.gaps(3)), (vec![90, 90, 90, 60, 60, 90], vec![20_000..=25_000]));
    }

    #[test]
    fn samples_that_the_console_never_saw_are_gaps() {
        let mut traffic = Traffic::default();
        traffic.add(&[(1, &until(25)), (2, &history([5, 10, 25]))]);

        assert_eq!(records(&traffic), [60, 60, 30, 30, 60]);
        assert_eq!([1, 2, 3].map(|id| traffic.gaps(id)), [vec![], vec![15_000..=20_000], vec![5000..=25_000]]);
    }

    #[test]
    fn old_samples_go_and_no_time_overflows() {
        let mut traffic = Traffic::default();
        traffic.add(&[(1, &until(2000)), (2, &until(2000))]);
        assert_eq!(records(&traffic), [60; 180]);

        traffic.add(&[(1, &until(4000))]);
        assert_eq!((records(&traffic), traffic.end_ms), (vec![30; 180], 4_000_000));

        for times in [[i64::MIN, i64::MAX], [i64::MAX, i64::MIN]] {
            traffic.add(&[(1, &times.map(|time_ms| Sample { time_ms, ..Sample::default() }))]);
            assert_eq!((records(&traffic).is_empty(), traffic.gaps(2).len()), (false, 1));
        }
    }
}
