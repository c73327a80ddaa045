//! The two defaults that differ from Kafka's: a broker's heartbeat interval, and its session timeout.

use std::collections::BTreeMap;

pub(super) const HEARTBEAT_INTERVAL: &str = "broker.heartbeat.interval.ms";
pub(super) const SESSION_TIMEOUT: &str = "broker.session.timeout.ms";

/// Shorter than Kafka's 2 s, because heartbeats also carry a broker's request to be fenced or unfenced.
const HEARTBEAT_INTERVAL_MS: i64 = 500;
/// Kafka's default.
const SESSION_TIMEOUT_MS: i64 = 9_000;
/// The time that a session lasts beyond two heartbeat intervals, to allow for the latency of a heartbeat.
const MARGIN_MS: i64 = 1_000;

/// The default of one of the two keys, in milliseconds; `None` for any other key. A session outlasts one lost heartbeat.
pub(super) fn default_ms(key: &str, set: &BTreeMap<String, String>) -> Option<i64> {
    match key {
        HEARTBEAT_INTERVAL => Some(HEARTBEAT_INTERVAL_MS),
        SESSION_TIMEOUT => {
            let interval = set.get(HEARTBEAT_INTERVAL).and_then(|text| text.trim().parse::<i32>().ok());
            let needed = 2 * interval.map_or(HEARTBEAT_INTERVAL_MS, i64::from) + MARGIN_MS;
            Some(needed.clamp(SESSION_TIMEOUT_MS, i32::MAX.into()))
        }
        _ => None,
    }
}
