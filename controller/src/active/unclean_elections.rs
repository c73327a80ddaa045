//! The active controller looks for partitions that need an unclean election every `unclean.leader.election.interval.ms`.
//!
//! As in Kafka, switching `unclean.leader.election.enable` on elects no leader before that.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(5);

/// The time of the check after one at `now`.
pub(crate) fn next_unclean_election(static_config: &BTreeMap<String, String>, now: Instant) -> Option<Instant> {
    let configured = static_config.get("unclean.leader.election.interval.ms");
    now.checked_add(configured.and_then(|value| value.trim().parse().ok()).map_or(INTERVAL, Duration::from_millis))
}
