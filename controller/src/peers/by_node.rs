//! Keeps the cost of one node's connection from growing with the number of nodes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

const SIGNALS: usize = 256;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Wakes the tasks that wait for one node. Several nodes may share a signal, so a task must check its condition again.
#[derive(Debug)]
pub(super) struct Signals(Box<[Notify]>);

impl Default for Signals {
    fn default() -> Self {
        Self((0..SIGNALS).map(|_| Notify::new()).collect())
    }
}

impl Signals {
    pub(super) fn of(&self, node_id: i32) -> &Notify {
        &self.0[node_id as usize % SIGNALS]
    }
}

/// When the closed connections of all nodes were last removed.
#[derive(Debug, Default)]
pub(super) struct Sweep(Mutex<Option<Instant>>);

impl Sweep {
    /// Returns true at most once a second.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| now >= last + SWEEP_INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}
