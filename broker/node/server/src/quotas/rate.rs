//! An amount per second over a few windows, as Kafka's `Rate` over `SampledStat` measures it; time is an argument.

use std::collections::VecDeque;
use std::time::Duration;

use milena_config::BrokerSettings;

/// The windows in which rates are measured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Windows {
    /// `quota.window.num`, at least one.
    pub(crate) number: u32,
    /// `quota.window.size.seconds`, at least one second.
    pub(crate) size: Duration,
}

impl Windows {
    pub(crate) fn of(settings: &BrokerSettings) -> Self {
        Self {
            number: settings.quota_window_num.max(1) as u32,
            size: Duration::from_secs(settings.quota_window_size_seconds.max(1) as u64),
        }
    }
}

/// A measured rate.
#[derive(Debug, Clone)]
pub(crate) struct Rate {
    windows: Windows,
    /// One for each window with events, the oldest first.
    samples: VecDeque<Sample>,
}

#[derive(Debug, Clone)]
struct Sample {
    first_event: Duration,
    last_event: Duration,
    amount: f64,
}

impl Rate {
    pub(crate) fn new(windows: Windows) -> Self {
        Self { windows, samples: VecDeque::new() }
    }

    /// Counts one event. Returns how long to wait until the rate is at most `per_second` again, one window at most.
    pub(crate) fn record(&mut self, now: Duration, per_second: u32) -> Duration {
        self.add(now, 1.0, per_second.into()).min(self.windows.size)
    }

    /// Counts `amount`. Returns how long to wait until the rate is at most `per_second` again, in whole milliseconds.
    pub(super) fn add(&mut self, now: Duration, amount: f64, per_second: f64) -> Duration {
        let Windows { number, size } = self.windows;
        while self.samples.front().is_some_and(|oldest| now.saturating_sub(oldest.last_event) >= size * number) {
            self.samples.pop_front();
        }
        match self.samples.back_mut() {
            Some(newest) if now.saturating_sub(newest.first_event) < size => {
                newest.last_event = now;
                newest.amount += amount;
            }
            _ => self.samples.push_back(Sample { first_event: now, last_event: now, amount }),
        }
        let total: f64 = self.samples.iter().map(|sample| sample.amount).sum();
        let excess_seconds = total / per_second - self.measured_over(now).as_secs_f64();
        // The cast saturates at the largest throttle time of the protocol.
        Duration::from_millis(((excess_seconds * 1000.0).round() as i32).max(0) as u64)
    }

    /// Like [`Rate::add`], but `amount` counts only if there is no need to wait.
    pub(super) fn add_if_within(&mut self, now: Duration, amount: f64, per_second: f64) -> Duration {
        let wait = self.add(now, amount, per_second);
        if !wait.is_zero() {
            self.add(now, -amount, per_second);
        }
        wait
    }

    /// All windows but the current one count as full, whether they have passed yet or not.
    fn measured_over(&self, now: Duration) -> Duration {
        let Windows { number, size } = self.windows;
        let passed = now.saturating_sub(self.samples.front().map_or(now, |oldest| oldest.first_event));
        let full = (passed.as_millis() / size.as_millis()) as u32;
        let measured = passed + size * (number - 1).saturating_sub(full);
        if measured.is_zero() { size } else { measured }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows { number: 11, size: Duration::from_secs(1) };

    #[test]
    fn a_burst_of_ten_seconds_worth_passes_and_the_next_event_waits() {
        let mut rate = Rate::new(WINDOWS);
        let now = Duration::from_secs(100);
        for _ in 0..50 {
            assert_eq!(rate.record(now, 5), Duration::ZERO);
        }
        assert_eq!(rate.record(now, 5), Duration::from_millis(200));
        for _ in 0..100 {
            rate.record(now, 5);
        }
        assert_eq!(rate.record(now, 5), Duration::from_secs(1));
    }

    #[test]
    fn what_is_old_does_not_count() {
        let mut rate = Rate::new(WINDOWS);
        for _ in 0..500 {
            rate.record(Duration::from_secs(100), 5);
        }
        assert_eq!(rate.record(Duration::from_secs(112), 5), Duration::ZERO);
    }

    #[test]
    fn a_steady_stream_below_the_limit_never_waits() {
        let mut rate = Rate::new(WINDOWS);
        for event in 0..1000 {
            assert_eq!(rate.record(Duration::from_millis(event * 250), 5), Duration::ZERO, "{event}");
        }
    }
}
