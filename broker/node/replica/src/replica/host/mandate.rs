//! Whether this broker may lead what its metadata says. Two things tell it that the metadata is outdated: the controller answers
//! that it is fenced, or the process has stood still. `lifecycle` finds out both. It also holds a lease, during which the
//! controller does not fence this broker for silence.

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
    /// By the steady clock. It is renewed in time unless the process stands still.
    until_ms: AtomicU64,
    renewed: Notify,
    /// An offset of the metadata at which this broker was fenced, while its own metadata is older.
    fenced_at: AtomicI64,
    /// By the steady clock.
    lease_end_ms: AtomicU64,
}

impl Mandate {
    /// That of a lone broker: it does not lapse.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let (until_ms, lease_end_ms) = (FOREVER.into(), NO_LEASE_YET.into());
        Self { clock, until_ms, renewed: Notify::new(), fenced_at: NOT_FENCED.into(), lease_end_ms }
    }

    /// The steady clock.
    pub fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Appends may go on until this time of the steady clock, or for ever.
    pub fn renew(&self, until: Option<Duration>) {
        self.until_ms.store(until.map_or(FOREVER, |until| until.as_millis() as u64), Ordering::SeqCst);
        self.renewed.notify_waiters();
    }

    /// Whether appends must wait for [`Mandate::renewed`].
    pub fn has_lapsed(&self) -> bool {
        let until_ms = self.until_ms.load(Ordering::SeqCst);
        until_ms != FOREVER && self.now().as_millis() as u64 > until_ms
    }

    /// Waits while it has lapsed. Cancel-safe.
    pub async fn renewed(&self) {
        self.until(|| !self.has_lapsed()).await;
    }

    /// The controller has answered a heartbeat, and this broker acts on the metadata that the controller had then.
    pub fn extend_lease(&self, end: Duration) {
        self.lease_end_ms.fetch_max(end.as_millis() as u64, Ordering::SeqCst);
        self.renewed.notify_waiters();
    }

    /// Whether the lease lasts. A lone broker never has one.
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

    /// Waits until a lease lasts beyond this time of the steady clock. Cancel-safe.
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

    /// Whether this broker has been fenced since the metadata at `offset`, and so leads nothing that it led then.
    pub fn is_fenced_since(&self, offset: i64) -> bool {
        offset < self.fenced_at.load(Ordering::SeqCst)
    }
}

impl Replicas {
    /// The controller has answered a heartbeat; `fenced_at` is the offset of its metadata if it says that this broker is fenced.
    /// Partitions with older metadata stop leading at once.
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
