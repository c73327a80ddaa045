//! Workarounds in Metadata responses that help clients after the loss of a broker. Kafka has none of them.
//!
//! | workaround | needed by | without it |
//! |---|---|---|
//! | The response waits briefly until another broker leads. | Java | it sees no change, and retries after up to a second |
//! | The broker delays a producer's response by `DETECTION_DELAY`. | Java, librdkafka | the client notices the failure before this broker does |
//! | The response still lists the departed broker for a moment. | librdkafka | it forgets a new leader if the same response drops the old one |
//! | The last broker that stops lists itself. | librdkafka | it drops all brokers that are not listed, and has none left to query |
//!
//! The tests run with Java's client 4.3 and librdkafka 2.12. A broker has departed if its connection to a follower here broke.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// How long after a departure Metadata responses may wait. Confirming that a broker is down and electing new leaders
/// takes a tenth of this.
const FAILOVER_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long after [`FAILOVER_WAIT_MAX`] Metadata still lists the broker. librdkafka retries every second while it lacks a leader.
const STILL_LISTED: Duration = Duration::from_secs(1);

/// A dying process closes its sockets one by one, so a producer may notice the failure this much earlier than a
/// follower. An active producer requests metadata only every few minutes, unless it has lost a leader.
const DETECTION_DELAY: Duration = Duration::from_millis(10);

/// The brokers that have departed recently.
#[derive(Debug)]
pub struct Departed {
    /// For each broker, the time until which responses wait for its partitions to get new leaders.
    until: watch::Sender<BTreeMap<i32, Instant>>,
}

impl Default for Departed {
    fn default() -> Self {
        Self { until: watch::Sender::new(BTreeMap::new()) }
    }
}

impl Departed {
    /// Records that the connection to `broker` broke.
    pub(crate) fn add(&self, broker: i32) {
        self.until.send_modify(|until| _ = until.insert(broker, Instant::now() + FAILOVER_WAIT_MAX));
    }

    /// Records that `broker` is reachable again.
    pub(crate) fn remove(&self, broker: i32) {
        self.until.send_if_modified(|until| until.remove(&broker).is_some());
    }

    /// The fenced brokers that Metadata still lists. `last` is this broker, if no broker is alive.
    pub fn still_named(&self, names_topics: bool, last: Option<i32>, now: Instant) -> Vec<i32> {
        let recent = if names_topics { self.recent(now) } else { Vec::new() };
        recent.into_iter().chain(last).collect()
    }

    /// Delays the response to a Metadata request. See `Departed::replaced` for `metadata` and `leads`. Cancel-safe.
    pub async fn before_metadata(
        &self,
        may_have_lost_leader: bool,
        metadata: watch::Receiver<i64>,
        leads: impl Fn(i32) -> bool,
    ) {
        if may_have_lost_leader {
            sleep(DETECTION_DELAY).await;
        }
        self.replaced(metadata, leads).await;
    }

    fn recent(&self, now: Instant) -> Vec<i32> {
        self.until
            .borrow()
            .iter()
            .filter(|(_, until)| now < **until + STILL_LISTED)
            .map(|(broker, _)| *broker)
            .collect()
    }

    /// Waits while `leads` is true for a broker that has just departed. `metadata` signals each change of the metadata.
    /// Cancel-safe.
    async fn replaced(&self, mut metadata: watch::Receiver<i64>, leads: impl Fn(i32) -> bool) {
        let mut departed = self.until.subscribe();
        loop {
            metadata.mark_unchanged();
            let waits_until = {
                let now = Instant::now();
                let departed = departed.borrow_and_update();
                let lead = departed.iter().filter(|(broker, until)| **until > now && leads(**broker));
                lead.map(|(_, until)| *until).max()
            };
            let Some(waits_until) = waits_until else { return };
            let changed = async {
                tokio::select! {
                    _ = departed.changed() => {}
                    _ = metadata.changed() => {}
                }
            };
            // After the timeout, the next iteration finds no broker to wait for.
            _ = timeout_at(waits_until, changed).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI32, Ordering};

    use super::*;

    const LEADER: i32 = 1;

    #[tokio::test(start_paused = true)]
    async fn an_answer_waits_until_the_departed_leader_is_replaced_or_back() {
        let departed = Departed::default();
        let metadata = watch::Sender::new(0);
        let leader = AtomicI32::new(LEADER);
        let replaced = || departed.replaced(metadata.subscribe(), |broker| leader.load(Ordering::Relaxed) == broker);
        let start = Instant::now();
        replaced().await;
        departed.add(LEADER + 1);
        replaced().await;
        assert_eq!(start.elapsed(), Duration::ZERO, "the leader is there");

        departed.add(LEADER);
        replaced().await;
        assert_eq!(start.elapsed(), FAILOVER_WAIT_MAX, "nobody takes over");
        assert_eq!(departed.recent(Instant::now()), [LEADER, LEADER + 1]);
        assert!(departed.recent(Instant::now() + STILL_LISTED).is_empty());

        let pause = FAILOVER_WAIT_MAX / 5;
        departed.add(LEADER);
        tokio::join!(replaced(), async {
            sleep(pause).await;
            leader.store(LEADER + 2, Ordering::Relaxed);
            metadata.send_replace(1);
        });
        assert_eq!(start.elapsed(), FAILOVER_WAIT_MAX + pause);

        leader.store(LEADER, Ordering::Relaxed);
        departed.add(LEADER);
        tokio::join!(replaced(), async {
            sleep(pause).await;
            departed.remove(LEADER);
        });
        assert_eq!(start.elapsed(), FAILOVER_WAIT_MAX + pause * 2);
    }
}
