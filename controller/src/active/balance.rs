//! Periodically elects the preferred replicas as leaders (`auto.leader.rebalance.enable`).

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::messages::ElectLeadersRequest;
use milena_metadata::decide::Operation;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(5);
const ELECTION_TIMEOUT_MS: i32 = 60_000;

/// The schedule of preferred leader elections in one term.
#[derive(Debug)]
pub(crate) struct AutoRebalance {
    interval: Option<Duration>,
    next: Option<Instant>,
}

impl AutoRebalance {
    pub(crate) fn begin(static_config: &BTreeMap<String, String>, now: Instant) -> Self {
        let value = |key: &str| static_config.get(key).map(|value| value.trim());
        let seconds = value("leader.imbalance.check.interval.seconds").and_then(|value| value.parse().ok());
        let is_enabled =
            !value("auto.leader.rebalance.enable").is_some_and(|value| value.eq_ignore_ascii_case("false"));
        let interval = is_enabled.then(|| seconds.map_or(INTERVAL, Duration::from_secs).max(Duration::from_secs(1)));
        Self { interval, next: interval.and_then(|interval| now.checked_add(interval)) }
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.next
    }

    /// Schedules the next election, and returns a preferred leader election for all partitions.
    pub(crate) fn elect(&mut self, now: Instant) -> Operation {
        self.next = self.interval.and_then(|interval| now.checked_add(interval));
        let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(ELECTION_TIMEOUT_MS);
        Operation::ElectLeaders { version: 2, request }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comes_again_unless_it_is_switched_off() {
        let config = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect::<BTreeMap<_, _>>()
        };
        let start = Instant::now();
        let mut balance = AutoRebalance::begin(&config(&[("leader.imbalance.check.interval.seconds", "30")]), start);
        assert_eq!(balance.next(), Some(start + Duration::from_secs(30)));
        balance.elect(start + Duration::from_secs(31));
        assert_eq!(balance.next(), Some(start + Duration::from_secs(61)));
        assert_eq!(AutoRebalance::begin(&config(&[]), start).next(), Some(start + INTERVAL));
        assert_eq!(AutoRebalance::begin(&config(&[("auto.leader.rebalance.enable", "false")]), start).next(), None);
    }
}
