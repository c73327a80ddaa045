//! The invariants of a log's offsets and leader epochs. Only a bug can break them, whatever the batches contain.

use milena_protocol::types::{LeaderEpoch, Offset};
use milena_protocol::{BrokenInvariant, invariant};

use super::Log;
use crate::compaction::CleanedSegment;
use crate::error::StorageError;

impl Log {
    /// Takes the log offline if a check has failed.
    pub(super) fn enforce(&mut self, checked: Result<(), BrokenInvariant>) -> Result<(), StorageError> {
        let Err(broken) = checked else { return Ok(()) };
        self.is_offline = true;
        Err(self.broken_invariant.get_or_insert(broken).clone().into())
    }

    /// Before a segment begins at `base_offset`.
    pub(super) fn check_roll(&self, base_offset: Offset) -> Result<(), BrokenInvariant> {
        let end = self.log_end_offset;
        invariant!(base_offset >= end, "a new segment begins at offset {base_offset}, below the log end offset {end}");
        Ok(())
    }

    /// Before retention removes the segments below `first_base`.
    pub(super) fn check_retention(&self, first_base: Offset, high_watermark: Offset) -> Result<(), BrokenInvariant> {
        let start = self.log_start_offset;
        invariant!(
            first_base <= high_watermark,
            "retention would remove records up to offset {first_base}, above the high watermark {high_watermark}"
        );
        invariant!(
            first_base <= start || !self.config.remote_storage_enable,
            "retention would remove records up to offset {first_base}, above the local log start offset {start} of a \
             tiered log"
        );
        Ok(())
    }

    /// After a truncation, before the producer state is rebuilt.
    pub(super) fn check_truncated(&self) -> Result<(), BrokenInvariant> {
        let end = self.log_end_offset;
        invariant!(
            self.leader_epochs.entries().last().is_none_or(|last| last.start_offset < end),
            "after a truncation to offset {end}, the log still has a leader epoch that begins at that offset or later"
        );
        invariant!(
            self.snapshots.last().is_none_or(|newest| *newest <= end),
            "after a truncation to offset {end}, the log still has a producer snapshot of a later offset"
        );
        Ok(())
    }

    /// After this broker has begun to lead in `leader_epoch`. The log may know a newer epoch, and ignores negative numbers.
    pub(super) fn check_epoch_begun(&self, leader_epoch: LeaderEpoch) -> Result<(), BrokenInvariant> {
        let latest = self.leader_epochs.latest().unwrap_or(-1);
        invariant!(
            latest >= leader_epoch || self.log_end_offset < 0,
            "this broker became the leader in epoch {leader_epoch}, but the last leader epoch in its log is only \
             {latest}"
        );
        Ok(())
    }

    /// Before the leader epochs are written.
    pub(super) fn check_epochs_ascend(&self) -> Result<(), BrokenInvariant> {
        let entries = self.leader_epochs.entries();
        for (earlier, later) in entries.iter().zip(entries.iter().skip(1)) {
            invariant!(
                earlier.leader_epoch < later.leader_epoch && earlier.start_offset < later.start_offset,
                "the leader epochs are out of order: {later:?} follows {earlier:?}"
            );
        }
        Ok(())
    }
}

/// Before a cleaned segment replaces its sources.
pub(super) fn check_swap(cleaned: &CleanedSegment) -> Result<(), BrokenInvariant> {
    let base_offset = cleaned.segment.base_offset();
    invariant!(
        cleaned.replaced.first().is_some_and(|first| first.base_offset() == base_offset),
        "the compacted segment at offset {base_offset} does not have the base offset of the first segment that it \
         replaces"
    );
    Ok(())
}
