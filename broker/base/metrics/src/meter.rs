//! A counter with rates.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use crate::value::Rates;

/// Counts events or bytes. [`Meter::tick`] turns the count into rates.
#[derive(Debug, Default)]
pub struct Meter {
    count: AtomicU64,
    ticked: Mutex<Ticked>,
}

#[derive(Debug, Default)]
struct Ticked {
    count: u64,
    seconds: f64,
    last: f64,
    /// The average rates over one, five and fifteen minutes.
    averages: [f64; 3],
}

impl Meter {
    /// Adds to the count.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.count.fetch_add(amount, Relaxed);
    }

    /// Returns the total count.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Ends an interval of this length. The averages decay like a load average, and begin with the first rate.
    pub fn tick(&self, interval: Duration) {
        let (mut ticked, seconds) = (self.ticked.lock(), interval.as_secs_f64());
        let count = self.count();
        let (rate, is_first) = ((count - ticked.count) as f64 / seconds, ticked.seconds == 0.0);

        for (average, minutes) in ticked.averages.iter_mut().zip([1.0, 5.0, 15.0]) {
            let weight = if is_first { 1.0 } else { 1.0 - (-seconds / 60.0 / minutes).exp() };
            *average += weight * (rate - *average);
        }
        (ticked.count, ticked.last) = (count, rate);
        ticked.seconds += seconds;
    }

    /// Returns the current count, and the rates at the last tick.
    pub fn rates(&self) -> Rates {
        let ticked = self.ticked.lock();
        let mean = if ticked.seconds > 0.0 { ticked.count as f64 / ticked.seconds } else { 0.0 };
        Rates { count: self.count(), last: ticked.last, mean, averages: ticked.averages }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_average_falls_to_a_third_within_its_time() {
        let (meter, interval) = (Meter::default(), Duration::from_secs(5));
        meter.add(500);
        meter.tick(interval);
        assert_eq!(meter.rates(), Rates { count: 500, last: 100.0, mean: 100.0, averages: [100.0; 3] });

        (0..12).for_each(|_| meter.tick(interval));
        let Rates { last, mean, averages, .. } = meter.rates();
        assert_eq!(
            [last, mean, averages[0], averages[1], averages[2]].map(|rate| rate.round() as i32),
            [0, 8, 37, 82, 94]
        );
    }
}
