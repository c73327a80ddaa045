//! A partition's in-memory state for repairs.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};

use milena_integrity::DivergenceCheck;
use milena_protocol::{LeaderEpoch, Offset};
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct RepairState {
    /// The leader epoch in which a reassignment has created the log; -1 for any other log.
    added_in: AtomicI32,
    pub(super) divergence: Mutex<DivergenceCheck>,
    /// Whether the integrity table records that the log has lost its oldest segments.
    pub(super) has_lost_head: AtomicBool,
    /// A rebuild is copying the last records, so the replica must not acknowledge more.
    pub(super) is_paused: AtomicBool,
    /// The log start of the rebuilt copy while it replaces the log. The checkpointed log start must be valid for the
    /// copy too.
    pub(super) start_of_copy: AtomicI64,
}

impl RepairState {
    pub(super) fn new() -> Self {
        Self {
            added_in: AtomicI32::new(-1),
            divergence: Mutex::default(),
            has_lost_head: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            start_of_copy: AtomicI64::new(Offset::MAX),
        }
    }

    pub(in crate::replica) fn note_added(&self, leader_epoch: LeaderEpoch) {
        self.added_in.store(leader_epoch, Ordering::Relaxed);
    }

    /// See [`milena_integrity::needs_check`].
    pub(in crate::replica) fn added_in(&self) -> Option<LeaderEpoch> {
        Some(self.added_in.load(Ordering::Relaxed)).filter(|epoch| *epoch >= 0)
    }
}
