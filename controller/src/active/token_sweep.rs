//! The active controller removes expired delegation tokens every `delegation.token.expiry.check.interval.ms`.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_hours(1);

/// The time of the sweep after one at `now`; `None` if delegation tokens are disabled.
pub(crate) fn next_sweep(static_config: &BTreeMap<String, String>, now: Instant) -> Option<Instant> {
    static_config.get("delegation.token.secret.key")?;
    let configured = static_config.get("delegation.token.expiry.check.interval.ms");
    let interval = configured.and_then(|value| value.trim().parse().ok()).map_or(INTERVAL, Duration::from_millis);
    now.checked_add(interval)
}
