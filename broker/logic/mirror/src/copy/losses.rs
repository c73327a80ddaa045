//! Offsets that the source has lost, and not deleted. This cluster may have their last copy.
//!
//! The log start passes such offsets only after this cluster's metadata has recorded them. Every replica then quarantines them.
//! A partition that cannot quarantine keeps them in its log, until the source deletes newer records.

use std::ops::Range;

use milena_metadata::integrity::cover;
use milena_protocol::Offset;

use super::{LocalLog, PartitionCopy};

/// Whether the replicas can quarantine lost records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quarantine {
    /// They quarantine the offsets that the metadata has recorded as lost.
    Recorded {
        /// The first of these offsets.
        start: Offset,
        /// Exclusive.
        end: Offset,
    },
    /// The topic is tiered.
    Unavailable,
}

impl PartitionCopy {
    /// The lost offsets to warn about. Each loss is returned once.
    pub fn new_loss(&mut self, local: LocalLog) -> Option<Range<Offset>> {
        if self.warned_lost == self.source_lost {
            return None;
        }
        let lost = self.unrecorded_loss(local)?;
        self.warned_lost = self.source_lost.clone();
        Some(lost)
    }

    /// The lost offsets to record in the metadata now. A cutover does not wait for that: the records stay in the log.
    pub(super) fn loss_to_record(&self, local: LocalLog) -> Option<Range<Offset>> {
        if self.metadata.quarantine == Quarantine::Unavailable || self.is_ending() {
            return None;
        }
        self.unrecorded_loss(local)
    }

    /// How far the log start may follow that of the source.
    pub(super) fn start_to_follow(&self, local: LocalLog) -> Offset {
        let Some(lost) = self.unrecorded_loss(local) else { return self.source_start };
        // The source has deleted newer records, so it would have deleted the lost ones, too.
        if self.metadata.quarantine == Quarantine::Unavailable && self.source_start > lost.end {
            return self.source_start;
        }
        self.source_start.min(lost.start)
    }

    /// Tells the operator why the log start stays below that of the source.
    pub(super) fn log_start_warning(&self, local: LocalLog) -> Option<String> {
        if self.metadata.quarantine != Quarantine::Unavailable || self.start_to_follow(local) == self.source_start {
            return None;
        }
        let lost = self.unrecorded_loss(local)?;
        Some(format!(
            "the source has lost the offsets {} to {}. They cannot be quarantined in a tiered topic. Read them from \
             this cluster before the source deletes newer records",
            lost.start,
            lost.end - 1
        ))
    }

    /// The lost offsets from our log start on, unless the metadata has them.
    fn unrecorded_loss(&self, local: LocalLog) -> Option<Range<Offset>> {
        let lost = self.source_lost.start.max(local.start)..self.source_lost.end;
        if lost.is_empty() || local.is_empty() || self.metadata.stored.stop_offset.is_some() {
            return None;
        }
        match self.metadata.quarantine {
            Quarantine::Recorded { start, end } if cover(&(start..end), &lost) == (start..end) => None,
            _ => Some(lost),
        }
    }
}
