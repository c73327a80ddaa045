//! How long the controllers wait for each other, derived from Kafka's two keys.
//!
//! The defaults hold with round trips of 400 ms and syncs of 500 ms. A failover after a kill does not wait for any of
//! them (`succession`).
//!
//! The leader sends a heartbeat every 500 ms by default. The interval is 100 ms while a quorum member does not respond.
//!
//! * A voter that has no leader does not wait for Raft's long timeout: it stands for election early, and retries with
//!   doubling pauses. Each attempt begins with a pre-vote, so it cannot depose a leader that a majority still hears.
//! * For three seconds after a restart (by default), a voter votes only for the leader that it knew before. If that
//!   leader is down, the election can be delayed by up to that time.

use std::time::Duration;

use tokio::time::Instant;

/// The shortest time between two heartbeats of the leader.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// A lower `controller.quorum.election.timeout.ms` would end before the next heartbeat.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(150);

/// The timeouts of the quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timers {
    /// Timeout for the response to a heartbeat.
    pub(crate) heartbeat: Duration,
    /// How long an election may take at least: a round trip, and a sync on each side.
    pub(crate) election: Duration,
    /// How long a leader counts as alive after its last heartbeat. An election takes at most as long.
    pub(crate) lease: Duration,
}

impl Timers {
    /// From `controller.quorum.election.timeout.ms` and `controller.quorum.fetch.timeout.ms`. Kafka's candidate waits
    /// between one and two election timeouts, and its leader resigns after one and a half fetch timeouts.
    pub(crate) fn new(election_timeout: Duration, fetch_timeout: Duration) -> Self {
        let heartbeat = election_timeout.max(ELECTION_TIMEOUT_MIN);
        let election = heartbeat * 3 / 2;
        // Candidates draw their timeouts between the two. A narrow range would split the votes again and again.
        Self { heartbeat, election, lease: (fetch_timeout * 3 / 2).max(election * 2) }
    }

    /// Time between two heartbeats while all members respond. With the defaults, six fit into a lease.
    pub(crate) fn relaxed_interval(self) -> Duration {
        (self.heartbeat / 2).clamp(HEARTBEAT_INTERVAL, HEARTBEAT_INTERVAL * 5)
    }
}

/// Waits until `time`; for ever if it is `None`.
pub(crate) async fn at(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_key_lengthens_the_lease_and_no_values_contradict_each_other() {
        let check = |election, fetch, expected: [u64; 3]| {
            let timers = Timers::new(Duration::from_millis(election), Duration::from_millis(fetch));
            assert_eq!([timers.heartbeat, timers.election, timers.lease], expected.map(Duration::from_millis));
        };
        check(1_000, 2_000, [1_000, 1_500, 3_000]);
        check(1_000, 10_000, [1_000, 1_500, 15_000]);
        check(4_000, 2_000, [4_000, 6_000, 12_000]);
        check(0, 0, [150, 225, 450]);
    }

    #[test]
    fn a_calm_leader_keeps_well_within_the_lease() {
        for (election, expected) in [(0, 100), (400, 200), (1_000, 500), (60_000, 500)] {
            let timers = Timers::new(Duration::from_millis(election), Duration::ZERO);
            assert_eq!(timers.relaxed_interval(), Duration::from_millis(expected));
            assert!(timers.relaxed_interval() * 4 < timers.lease);
        }
    }
}
