//! The invariants between a partition's log, its core and its tier. The log and the core check their own.
//!
//! No request, no response and no content of a disk can break them.

use std::ops::Range;

use milena_partition_core::Standing;
use milena_protocol::{BrokenInvariant, Offset, invariant};
use milena_storage::StorageError;

use super::Partition;

impl Partition {
    /// Takes the partition offline if a check has failed.
    pub(super) fn enforce(&self, checked: Result<(), BrokenInvariant>) -> Result<(), StorageError> {
        checked.map_err(|broken| {
            self.on_broken_invariant(&broken);
            StorageError::Broken(broken)
        })
    }
}

/// Checks that a stopped or deleted partition never serves again, and that a failed one follows before it leads.
pub(super) fn check_standing(before: Standing, now: Standing) -> Result<(), BrokenInvariant> {
    let is_legal = match before {
        Standing::Led | Standing::Followed { .. } => true,
        Standing::Failed => now != Standing::Led,
        Standing::Stopped => matches!(now, Standing::Stopped | Standing::Deleted),
        Standing::Deleted => now == Standing::Deleted,
    };
    invariant!(is_legal, "the partition changes from {before:?} to {now:?}");
    Ok(())
}

/// Checks that a follower applies its leader's response at the real log end. The core has only a copy of that offset.
pub(super) fn check_response(fetch_offset: Offset, log_end_offset: Offset) -> Result<(), BrokenInvariant> {
    invariant!(
        fetch_offset == log_end_offset,
        "the leader's response for offset {fetch_offset} would change a log that ends at offset {log_end_offset}"
    );
    Ok(())
}

/// Checks that local retention drops only tiered records. Call it before a segment is removed.
pub(super) fn check_local_start(before: Offset, now: Offset, tiered_end: Offset) -> Result<(), BrokenInvariant> {
    invariant!(
        now <= before.max(tiered_end),
        "local retention drops records that are not in remote storage: the log start rises from {before} to {now}, \
         above the tiered end {tiered_end}"
    );
    Ok(())
}

/// Checks that a repair keeps the log's offsets, including those of lost oldest records. Call it before the old
/// segments are removed.
pub(super) fn check_repaired(before: &Range<Offset>, now: &Range<Offset>) -> Result<(), BrokenInvariant> {
    invariant!(before == now, "a repair of segments changes the offsets of the log from {before:?} to {now:?}");
    Ok(())
}
