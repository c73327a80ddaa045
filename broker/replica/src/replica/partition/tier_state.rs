//! What a replica remembers about tiered storage. The tier itself is in the metadata.

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use milena_protocol::LeaderEpoch;

/// Why the tier keeps an elected replica from leading.
#[derive(Debug)]
pub struct TierState {
    awaits_tier: AtomicBool,
    gives_way_in: AtomicI32,
}

impl TierState {
    pub(super) fn new() -> Self {
        Self { awaits_tier: AtomicBool::new(false), gives_way_in: AtomicI32::new(-1) }
    }

    /// Whether this broker is elected with a log that conflicts with the tier: see [`super::Partition::restart_to_lead`].
    pub fn awaits_tier(&self) -> bool {
        self.awaits_tier.load(Ordering::Relaxed)
    }

    /// Returns the previous value. Call it under the append lock.
    pub(super) fn set_awaits_tier(&self, awaits_tier: bool) -> bool {
        self.awaits_tier.swap(awaits_tier, Ordering::Relaxed)
    }

    pub(super) fn give_way(&self, leader_epoch: LeaderEpoch) {
        self.gives_way_in.store(leader_epoch, Ordering::Relaxed);
    }

    /// Whether this broker has asked for another leader in this leader epoch.
    pub(in crate::replica) fn gives_way(&self, leader_epoch: LeaderEpoch) -> bool {
        self.gives_way_in.load(Ordering::Relaxed) == leader_epoch
    }
}
