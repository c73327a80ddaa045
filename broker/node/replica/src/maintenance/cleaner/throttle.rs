//! Keeps the bytes that all cleaner threads read and write together below `log.cleaner.io.max.bytes.per.second`. Pure. Source: `Throttler`.

use std::time::Duration;

/// How often the rate is checked.
const INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(super) struct Throttle {
    bytes_per_second_max: f64,
    since: Duration,
    bytes: usize,
}

impl Throttle {
    /// `now` counts from any fixed moment.
    pub(super) fn new(bytes_per_second_max: f64, now: Duration) -> Self {
        Self { bytes_per_second_max, since: now, bytes: 0 }
    }

    /// Counts bytes that were read or written. Returns how long to wait.
    pub(super) fn wait_after(&mut self, bytes: usize, now: Duration) -> Duration {
        self.bytes += bytes;
        let elapsed = now.saturating_sub(self.since);
        if elapsed <= INTERVAL {
            return Duration::ZERO;
        }
        let needed =
            Duration::try_from_secs_f64(self.bytes as f64 / self.bytes_per_second_max).unwrap_or(Duration::MAX);
        let wait = needed.saturating_sub(elapsed);
        self.since = now.saturating_add(wait);
        self.bytes = 0;
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_until_the_bytes_fit_the_rate() {
        let ms = Duration::from_millis;
        let mut throttle = Throttle::new(1000.0, ms(0));
        assert_eq!(throttle.wait_after(5000, ms(200)), ms(0), "too early to tell");
        assert_eq!(throttle.wait_after(1000, ms(500)), ms(5500));
        assert_eq!(throttle.wait_after(100, ms(6000)), ms(0));
        assert_eq!(throttle.wait_after(100, ms(6500)), ms(0), "slow enough");
        assert_eq!(throttle.wait_after(1000, ms(7000)), ms(500));
    }

    #[test]
    fn without_a_limit_it_never_waits() {
        let mut throttle = Throttle::new(f64::MAX, Duration::ZERO);
        assert_eq!(throttle.wait_after(usize::MAX / 2, Duration::from_secs(1)), Duration::ZERO);
    }
}
