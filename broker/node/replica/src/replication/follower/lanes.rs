//! How many fetchers a follower runs for one leader.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::demand::{Demand, Records};
use crate::node::ReplicaNode;
use milena_system::memory_of_this_process;

/// Maximum fetchers for one leader if `num.replica.fetchers` is not set.
const DEFAULT_MAX: u64 = 8;
/// The default number of fetchers is limited so that one Fetch response for each of them fits into the memory divided
/// by this.
const MEMORY_PART: u64 = 16;

/// The cores and the memory that this process may use.
#[derive(Debug, Clone, Copy)]
pub(in crate::replication) struct Machine {
    cores: u64,
    memory_bytes: u64,
}

impl Machine {
    /// The runtime has a thread for each core, and a spare one. A simulated node has one thread on any machine.
    pub(in crate::replication) fn of_this_process() -> Self {
        let threads = Handle::current().metrics().num_workers() as u64;
        Self { cores: threads.saturating_sub(1), memory_bytes: memory_of_this_process() }
    }

    /// The fetchers of all leaders share half of the cores. So a large cluster gets no additional connections.
    fn default_count(self, brokers: usize, response_bytes: i32) -> u8 {
        let responses = self.memory_bytes / MEMORY_PART / response_bytes.max(1) as u64;
        let leaders = brokers.saturating_sub(1).max(1) as u64;
        (responses.min(self.cores / 2) / leaders).clamp(1, DEFAULT_MAX) as u8
    }
}

/// The load that the fetchers of one leader report.
#[derive(Debug)]
pub(in crate::replication) struct Load {
    demand: Mutex<Demand>,
    /// Notified when [`count`] may have changed.
    changed: Arc<Notify>,
}

impl Load {
    pub(in crate::replication) fn new(changed: &Arc<Notify>) -> Arc<Self> {
        Arc::new(Self { demand: Mutex::new(Demand::new(Instant::now())), changed: Arc::clone(changed) })
    }

    pub(super) fn on_response(&self, records: Records, busy: Duration, now: Instant) {
        let mut demand = self.demand.lock();
        let before = demand.needs_several();
        demand.on_response(records, busy, now);
        if demand.needs_several() != before {
            self.changed.notify_one();
        }
    }
}

/// `num.replica.fetchers`. Without it, one fetcher while that keeps up, and else as many as the machine allows.
pub(in crate::replication) fn count(node: &ReplicaNode, machine: Machine, load: &Load) -> u8 {
    let (image, settings) = (node.image(), node.settings());
    // Fenced brokers count too, so that the failure of one does not restart the fetchers of the others.
    let most = machine.default_count(image.brokers.len(), settings.replica_fetch_response_max_bytes);
    let default = if load.demand.lock().needs_several() { most } else { 1 };
    settings.num_replica_fetchers.unwrap_or(default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_cores_within_the_memory() {
        for (cores, gibibytes, brokers, expected) in [
            (2, 64, 2, 1),
            (4, 64, 3, 1),
            (8, 64, 3, 2),
            (16, 64, 3, 4),
            (32, 64, 5, 4),
            (128, 64, 3, 8),
            (32, 64, 100, 1),
            (32, 1, 3, 3),
            (32, 0, 0, 1),
        ] {
            let machine = Machine { cores, memory_bytes: gibibytes << 30 };
            assert_eq!(machine.default_count(brokers, 10 << 20), expected, "{machine:?} with {brokers} brokers");
        }
    }

    #[tokio::test]
    async fn a_runtime_with_one_thread_gets_one_fetcher() {
        assert_eq!(Machine::of_this_process().default_count(2, 1), 1);
    }
}
