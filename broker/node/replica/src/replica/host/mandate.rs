//! Whether this broker may lead the partitions that its metadata assigns to it.
//!
//! The metadata is outdated if the controller responds that the broker is fenced, or if the process was paused.
//! `lifecycle` detects both. The broker also holds a lease, during which the controller does not fence it for missed
//! heartbeats.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use milena_storage::env::Clock;
use tokio::sync::Notify;

use crate::replica::Replicas;

const FOREVER: u64 = u64::MAX;
const NOT_FENCED: i64 = i64::MIN;
const NO_LEASE_YET: u64 = 0;

/// What this broker knows about its right to lead, beyond its metadata.
#[derive(Debug)]
pub struct Mandate {
    clock: Arc<dyn Clock>,
    /// The end of the mandate, on the monotonic clock. It is renewed in time unless the process is paused.
    until_ms: AtomicU64,
    renewed: Notify,
    /// A metadata offset at which this broker was fenced. It is set only while the broker's own metadata is older.
    fenced_at: AtomicI64,
    /// On the monotonic clock.
    lease_end_ms: AtomicU64,
}

impl Mandate {
    /// Creates the mandate of a single broker, which does not expire.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let (until_ms, lease_end_ms) = (FOREVER.into(), NO_LEASE_YET.into());
        Self { clock, until_ms, renewed: Notify::new(), fenced_at: NOT_FENCED.into(), lease_end_ms }
    }

    /// The monotonic clock.
    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Allows appends until this time on the monotonic clock. `None` allows them forever.
    pub fn renew(&self, until: Option<Duration>) {
        self.until_ms.store(until.map_or(FOREVER, |until| until.as_millis() as u64), Ordering::SeqCst);
        self.renewed.notify_waiters();
    }

    /// Whether appends must wait for [`Mandate::renewed`].
    pub fn has_lapsed(&self) -> bool {
        let until_ms = self.until_ms.load(Ordering::SeqCst);
        until_ms != FOREVER && self.now().as_millis() as u64 > until_ms
    }

    /// Waits while the mandate has lapsed. Cancel-safe.
    pub async fn renewed(&self) {
        self.until(|| !self.has_lapsed()).await;
    }

    /// Call it when the controller has responded to a heartbeat, and this broker has applied the metadata that the
    /// controller had then.
    pub fn extend_lease(&self, end: Duration) {
        self.lease_end_ms.fetch_max(end.as_millis() as u64, Ordering::SeqCst);
        self.renewed.notify_waiters();
    }

    /// Whether the lease is valid. A single broker never has one.
    pub fn has_lease(&self) -> bool {
        (self.now().as_millis() as u64) < self.lease_end_ms.load(Ordering::SeqCst)
    }

    /// Whether this process has had a lease.
    pub fn has_had_lease(&self) -> bool {
        self.lease_end_ms.load(Ordering::SeqCst) != NO_LEASE_YET
    }

    /// Waits until there is a lease. Cancel-safe.
    pub async fn leased(&self) {
        self.until(|| self.has_lease()).await;
    }

    /// Waits until the lease extends beyond this time on the monotonic clock. Cancel-safe.
    pub(crate) async fn leased_beyond(&self, time: Duration) {
        self.until(|| (time.as_millis() as u64) < self.lease_end_ms.load(Ordering::SeqCst)).await;
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let mut renewed = pin!(self.renewed.notified());
            renewed.as_mut().enable();
            if holds() {
                return;
            }
            renewed.await;
        }
    }

    /// Whether this broker was fenced after the metadata at `offset`. If so, it has lost all leaderships of that
    /// metadata.
    pub fn is_fenced_since(&self, offset: i64) -> bool {
        offset < self.fenced_at.load(Ordering::SeqCst)
    }
}

impl Replicas {
    /// Handles a heartbeat response. If the response says that this broker is fenced, `fenced_at` is the offset of the
    /// controller's metadata. Partitions with older metadata stop leading at once.
    pub fn on_heartbeat_response(&self, fenced_at: Option<i64>) {
        let known = &self.host.mandate.fenced_at;
        let before = known.load(Ordering::SeqCst);
        let newest = before.max(fenced_at.unwrap_or(NOT_FENCED));
        let now = if newest > self.image().offset { newest } else { NOT_FENCED };
        if now != before {
            known.store(now, Ordering::SeqCst);
            self.all().iter().for_each(|partition| partition.follow_mandate());
        }
    }
}
