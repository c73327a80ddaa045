//! Brokers that have just closed their connections, although they lead partitions by the metadata.
//!
//! A client that loses the leader of a partition asks another broker for the metadata at once. If the answer names the dead leader again, the client takes
//! its time: Java clients ask again after up to a second, because nothing has changed. The answer therefore waits until another broker leads, but never long.
//!
//! The answer also goes on naming the broker for a moment, as Kafka's does for a whole session. librdkafka forgets a new leader if the
//! same answer drops the old one from the list of brokers, and asks again only a second later.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long after a departure answers wait. A proven death and its elections take a tenth of this.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long after [`PATIENCE`] Metadata still lists the broker. librdkafka asks once a second while it lacks a leader.
const STILL_NAMED: Duration = Duration::from_secs(1);

/// A dying process closes one socket after the other, so a producer may notice it this much earlier than a follower. A producer
/// that is at work asks for metadata only every few minutes, unless it has lost a leader.
pub(crate) const NEWS_DELAY: Duration = Duration::from_millis(10);

/// See the module.
#[derive(Debug)]
pub(crate) struct Departed {
    /// Until when answers wait for a broker to be replaced.
    until: watch::Sender<BTreeMap<i32, Instant>>,
}

impl Default for Departed {
    fn default() -> Self {
        Self { until: watch::Sender::new(BTreeMap::new()) }
    }
}

impl Departed {
    /// The connection to this broker broke.
    pub(crate) fn add(&self, broker: i32) {
        self.until.send_modify(|until| _ = until.insert(broker, Instant::now() + PATIENCE));
    }

    /// The broker is there.
    pub(crate) fn remove(&self, broker: i32) {
        self.until.send_if_modified(|until| until.remove(&broker).is_some());
    }

    /// Returns the departed brokers that Metadata still lists.
    pub(crate) fn recent(&self, now: Instant) -> Vec<i32> {
        self.until.borrow().iter().filter(|(_, until)| now < **until + STILL_NAMED).map(|(broker, _)| *broker).collect()
    }

    /// Waits as long as a broker that has just departed `leads` something by the metadata, which changes with `metadata`. Cancel-safe.
    pub(crate) async fn replaced(&self, mut metadata: watch::Receiver<i64>, leads: impl Fn(i32) -> bool) {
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
            // When the time is over, there is nobody left to wait for.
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
        assert_eq!(start.elapsed(), PATIENCE, "nobody takes over");
        assert_eq!(departed.recent(Instant::now()), [LEADER, LEADER + 1]);
        assert!(departed.recent(Instant::now() + STILL_NAMED).is_empty());

        let pause = PATIENCE / 5;
        departed.add(LEADER);
        tokio::join!(replaced(), async {
            tokio::time::sleep(pause).await;
            leader.store(LEADER + 2, Ordering::Relaxed);
            metadata.send_replace(1);
        });
        assert_eq!(start.elapsed(), PATIENCE + pause);

        leader.store(LEADER, Ordering::Relaxed);
        departed.add(LEADER);
        tokio::join!(replaced(), async {
            tokio::time::sleep(pause).await;
            departed.remove(LEADER);
        });
        assert_eq!(start.elapsed(), PATIENCE + pause * 2);
    }
}
