//! Limits log lines about refused or faulty nodes. Such nodes retry ten times a second.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Maximum nodes that are remembered. A caller can claim any `node.id`.
const NODES_MAX: usize = 1_000;

/// The time and the reason of the last log line about each node.
#[derive(Debug, Default)]
pub(super) struct LogLimiter(Mutex<BTreeMap<i32, (Instant, String)>>);

impl LogLimiter {
    /// Whether to log this reason for this node now.
    pub(super) fn should_log(&self, node_id: i32, reason: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        if logged.get(&node_id).is_some_and(|(at, before)| before == reason && now < *at + LOG_INTERVAL) {
            return false;
        }
        if logged.len() >= NODES_MAX {
            logged.clear();
        }
        logged.insert(node_id, (now, reason.to_owned()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_again_when_it_changes_or_after_a_while() {
        let (told, now) = (LogLimiter::default(), Instant::now());
        assert!(told.should_log(1, "a", now));
        assert!(!told.should_log(1, "a", now + LOG_INTERVAL / 2));
        assert!(told.should_log(2, "a", now));
        assert!(told.should_log(1, "b", now));
        assert!(told.should_log(1, "b", now + LOG_INTERVAL));
    }

    #[test]
    fn made_up_nodes_cost_bounded_memory() {
        let (told, now) = (LogLimiter::default(), Instant::now());
        (0..3_000).for_each(|id| assert!(told.should_log(id, "a", now)));
        assert!(told.0.lock().len() <= NODES_MAX);
    }
}
