//! What a replica remembers about tiered storage. The tier itself is in the metadata.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};

use milena_protocol::{LeaderEpoch, Offset};
use tokio::sync::Notify;

/// Whether the tier prevents an elected replica from leading, and up to which offset the store's objects are verified.
#[derive(Debug)]
pub struct TierState {
    awaits_tier: AtomicBool,
    gives_way_in: AtomicI32,
    /// Local retention may remove the records below this offset.
    verified_end: AtomicI64,
    /// Local retention waits to remove the records below this offset.
    wanted_end: AtomicI64,
    is_wanted: Notify,
    /// Ends the pause of the leader's upload task.
    pub(crate) upload_wanted: Notify,
}

impl TierState {
    pub(super) fn new() -> Self {
        Self {
            awaits_tier: AtomicBool::new(false),
            gives_way_in: AtomicI32::new(-1),
            verified_end: AtomicI64::new(0),
            wanted_end: AtomicI64::new(0),
            is_wanted: Notify::new(),
            upload_wanted: Notify::new(),
        }
    }

    /// Whether this broker is elected with a log that conflicts with the tier: see [`super::Partition::restart_to_lead`].
    pub fn awaits_tier(&self) -> bool {
        self.awaits_tier.load(Ordering::Relaxed)
    }

    /// Returns the previous value. Call it under the append lock.
    pub(super) fn set_awaits_tier(&self, awaits_tier: bool) -> bool {
        self.awaits_tier.swap(awaits_tier, Ordering::Relaxed)
    }

    /// Requests a check of the objects below `wanted_end`, which local retention wants to remove. Returns the offset
    /// below which it may remove records now.
    pub(super) fn request_verification(&self, wanted_end: Option<Offset>) -> Offset {
        let verified_end = self.verified_end.load(Ordering::Acquire);
        self.wanted_end.store(wanted_end.unwrap_or(0), Ordering::Release);
        if wanted_end > Some(verified_end) {
            self.is_wanted.notify_one();
        }
        verified_end
    }

    /// Whether the objects below this offset are verified to be in the store.
    pub(super) fn is_verified(&self, end: Offset) -> bool {
        end <= self.verified_end.load(Ordering::Acquire)
    }

    /// Whether retention waits for the store.
    pub(crate) fn wants_objects(&self) -> bool {
        !self.is_verified(self.wanted_end.load(Ordering::Acquire))
    }

    /// Waits until local retention needs a check of the store, and returns the offset up to which it needs one.
    /// Cancel-safe.
    pub(crate) async fn wanted_end(&self) -> Offset {
        loop {
            let wanted_end = self.wanted_end.load(Ordering::Acquire);
            if wanted_end > self.verified_end.load(Ordering::Acquire) {
                return wanted_end;
            }
            self.is_wanted.notified().await;
        }
    }

    /// Records that the store has all objects from the oldest local segment up to this offset.
    pub(crate) fn set_verified_end(&self, verified_end: Offset) {
        self.verified_end.store(verified_end, Ordering::Release);
    }

    pub(super) fn give_way(&self, leader_epoch: LeaderEpoch) {
        self.gives_way_in.store(leader_epoch, Ordering::Relaxed);
    }

    /// Whether this broker has requested another leader in this leader epoch.
    pub(in crate::replica) fn gives_way(&self, leader_epoch: LeaderEpoch) -> bool {
        self.gives_way_in.load(Ordering::Relaxed) == leader_epoch
    }
}
