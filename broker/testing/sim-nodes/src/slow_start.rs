//! Keeps a registered broker in its startup, as a long log recovery does.
//!
//! A simulated broker opens its logs in no time. So its log reports and its heartbeats are delayed instead.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::{host, process};

const DELAYED: [i16; 2] = [ApiKey::AssignReplicasToDirs as i16, ApiKey::BrokerHeartbeat as i16];

/// The host of the broker, and when its startup may continue.
static SLOW: Mutex<Option<(i32, Duration)>> = Mutex::new(None);

/// Keeps a broker fenced for at least this long. Call it before the broker starts.
pub(crate) fn begin(broker: i32, time: Duration) {
    tracing::info!("FAULT broker {broker} needs {time:?} to start");
    *SLOW.lock() = Some((host::of(broker), process::now() + time));
}

/// Returns the delay of a request that the current host writes.
pub(crate) fn delay(api_key: Option<i16>) -> Duration {
    let slow = *SLOW.lock();
    match slow {
        Some((broker, end)) if broker == host::current() && api_key.is_some_and(|key| DELAYED.contains(&key)) => {
            end.saturating_sub(process::now())
        }
        _ => Duration::ZERO,
    }
}
