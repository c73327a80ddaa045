//! The reasons why this node is not admitted to the quorum. Startup reports them while it waits.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

/// Refusals that have not been withdrawn. Shared by all connections.
#[derive(Debug)]
pub(crate) struct Refusals {
    /// How long a refusal may last before startup fails.
    timeout: Duration,
    /// The start time and the last reason of each refusal, by the controller's address. This node's own reason has an
    /// empty address.
    current: Mutex<BTreeMap<String, (Instant, String)>>,
    changed: Notify,
}

impl Refusals {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, current: Mutex::default(), changed: Notify::new() }
    }

    /// The controller at `address` refuses this node.
    pub(crate) fn note(&self, address: &str, reason: &str) {
        self.set(address, format!("{reason} (reported by the controller at {address})"));
    }

    /// TLS or SASL with the controller at `address` has failed.
    pub(crate) fn note_failed_authentication(&self, address: &str, reason: &str) {
        self.set(address, format!("{reason} (while connecting to the controller at {address})"));
    }

    /// Records a reason that this node has found itself.
    pub(crate) fn note_own(&self, reason: &str) {
        self.set("", reason.to_owned());
    }

    fn set(&self, address: &str, reason: String) {
        let mut current = self.current.lock();
        current.entry(address.to_owned()).or_insert_with(|| (Instant::now(), String::new())).1 = reason;
        drop(current);
        self.changed.notify_waiters();
    }

    /// The controller at `address` has accepted this node.
    pub(crate) fn withdraw(&self, address: &str) {
        self.current.lock().remove(address);
    }

    /// Removes the reason that this node has found itself.
    pub(crate) fn withdraw_own(&self) {
        self.withdraw("");
    }

    /// The reason of the oldest refusal.
    pub(crate) fn oldest(&self) -> Option<String> {
        self.current.lock().values().min().map(|(_, reason)| reason.clone())
    }

    /// Waits until a controller has refused this node for too long, and returns the reason. Cancel-safe.
    pub(crate) async fn wait_for_timeout(&self) -> String {
        loop {
            // Subscribe before the check, so that no change is missed.
            let changed = self.changed.notified();
            let oldest = self.current.lock().iter().map(|(address, (since, _))| (*since, address.clone())).min();
            let Some((since, address)) = oldest else {
                changed.await;
                continue;
            };
            sleep_until(since + self.timeout).await;
            if let Some((still, reason)) = self.current.lock().get(&address)
                && *still == since
            {
                return reason.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_mins(1);

    #[tokio::test(start_paused = true)]
    async fn only_a_refusal_that_lasts_counts() {
        let refusals = Refusals::new(TIMEOUT);
        refusals.note("a:1", "starting");
        let (expired, ()) = tokio::join!(timeout(TIMEOUT * 3, refusals.wait_for_timeout()), async {
            sleep(TIMEOUT / 2).await;
            refusals.withdraw("a:1");
            refusals.note("b:1", "first");
            sleep(TIMEOUT / 2).await;
            refusals.note("b:1", "last");
        });
        assert_eq!(expired.unwrap(), "last (reported by the controller at b:1)");
        refusals.withdraw("b:1");
        assert!(timeout(TIMEOUT * 3, refusals.wait_for_timeout()).await.is_err());
    }
}
