//! Throughput and latency of acknowledged records, in the lines of Kafka's tool.

use std::collections::BTreeMap;

use tokio::time::Instant;

/// The statistics of one time interval.
pub(super) struct Statistics {
    pub(super) start: Instant,
    pub(super) count: u64,
    bytes: usize,
    /// The number of records for each latency in milliseconds.
    latencies: BTreeMap<u64, u64>,
}

impl Statistics {
    pub(super) fn since(start: Instant) -> Self {
        Self { start, count: 0, bytes: 0, latencies: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, latency_ms: u64, bytes: usize) {
        self.count += 1;
        self.bytes += bytes;
        *self.latencies.entry(latency_ms).or_default() += 1;
    }

    /// The line for a reporting interval.
    pub(super) fn window(&self, now: Instant) -> String {
        format!("{} records sent, {}.", self.count, self.figures(now, 1, 1))
    }

    /// The line at the end.
    pub(super) fn summary(&self, now: Instant, records: &str) -> String {
        let percentiles = [500, 950, 990, 999].map(|it| format!("{} ms {}th", self.latency_at(it), it as f64 / 10.0));
        format!("{} {records} sent, {}, {}.", self.count, self.figures(now, 6, 2), percentiles.join(", "))
    }

    fn figures(&self, now: Instant, rate_digits: usize, digits: usize) -> String {
        let seconds = (now - self.start).as_secs_f64();
        let (rate, megabytes) = (self.count as f64 / seconds, self.bytes as f64 / f64::from(1 << 20) / seconds);
        let average = self.latencies.iter().map(|(ms, count)| ms * count).sum::<u64>() as f64 / self.count as f64;
        let longest = self.latencies.last_key_value().map_or(0.0, |(ms, _)| *ms as f64);
        format!(
            "{rate:.rate_digits$} records/sec ({megabytes:.2} MB/sec), {average:.digits$} ms avg latency, \
             {longest:.digits$} ms max latency"
        )
    }

    fn latency_at(&self, per_mille: u64) -> u64 {
        let mut passed = 0;
        let found = self.latencies.iter().find(|(_, count)| {
            passed += **count;
            passed > self.count * per_mille / 1000
        });
        found.map_or(0, |(ms, _)| *ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_summary_has_rates_and_percentiles() {
        let mut statistics = Statistics::since(Instant::now());
        (0..1000).for_each(|ms| statistics.add(ms, 1 << 20));
        assert_eq!(
            statistics.summary(statistics.start + Duration::from_secs(2), "records"),
            "1000 records sent, 500.000000 records/sec (500.00 MB/sec), 499.50 ms avg latency, 999.00 ms max latency, \
             500 ms 50th, 950 ms 95th, 990 ms 99th, 999 ms 99.9th."
        );
    }
}
