//! A TCP proxy between the nodes, which delivers some requests after their senders have closed the connection.
//!
//! The proxy accepts a request and breaks the sender's side. The sender retries on another connection, and the first copy arrives later.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::world::up_to;
use crate::{host, process};

/// The upper bounds of a delay. The last one exceeds every timeout between nodes.
const DELAYS_MAX: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(40)];
/// Maximum time between two late requests of one API. Each API has its own turn, so frequent ones do not crowd out rare ones.
const PAUSE_MAX: Duration = Duration::from_secs(6);

static PROXY: Mutex<Proxy> = Mutex::new(Proxy { until: Duration::ZERO, next_by_api: BTreeMap::new() });

struct Proxy {
    until: Duration,
    next_by_api: BTreeMap<i16, Duration>,
}

/// Delays requests until this time.
pub(crate) fn run_until(until: Duration) {
    PROXY.lock().until = until;
}

/// Returns the delay of a request that a node sends now, if the proxy holds it back.
pub(crate) fn delay(api_key: i16) -> Option<Duration> {
    let (mut proxy, now) = (PROXY.lock(), process::now());
    let left = proxy.until.checked_sub(now).filter(|left| !left.is_zero())?;
    let next = proxy.next_by_api.entry(api_key).or_insert_with(|| now + up_to(PAUSE_MAX));
    if now < *next {
        return None;
    }

    *next = now + up_to(PAUSE_MAX);
    let delay = up_to(DELAYS_MAX[rand::random_range(0..DELAYS_MAX.len())]).min(left);
    tracing::info!("FAULT a request of node {} with the API key {api_key} is {delay:?} late", host::current());
    Some(delay)
}
