//! The invariants of a copy. No response of the source and no metadata can break them.
//!
//! In a user's build, a broken invariant fails the copy before it acts, so the log stays as it is.

use milena_metadata::integrity::{common, cover};
use milena_metadata::mirror::{Finding, MirrorState};
use milena_protocol::{BrokenInvariant, Offset, invariant};

use super::{Append, LocalLog, PartitionCopy, Phase, Quarantine, Route};

impl PartitionCopy {
    /// Returns whether the check has passed. Otherwise the copy has failed.
    pub(super) fn passes(&mut self, check: Result<(), BrokenInvariant>) -> bool {
        check.map_err(|broken| self.fail(broken.to_string())).is_ok()
    }

    /// The legal transitions. A copy that has joined, completed, closed or failed takes no response until it restarts.
    pub(super) fn check_transition(&self, next: &Phase) -> Result<(), BrokenInvariant> {
        let Self { phase, metadata, end, checked, .. } = self;
        let is_copying = metadata.copies() && self.needs_source();
        let is_joining = metadata.stored.joins_at.is_some();
        let is_legal = match next {
            Phase::Fetching | Phase::Failed(_) => true,
            Phase::Locating { .. } => is_copying,
            Phase::Skipping(start) => is_copying && start > end,
            Phase::Joined => is_copying && checked.is_some() && is_joining,
            Phase::Complete(source_end) => {
                is_copying && checked.is_some() && !is_joining && self.is_ending() && source_end >= end
            }
            Phase::Closed(_) => {
                self.is_ending() && (matches!(phase, Phase::Complete(_)) || metadata.state == MirrorState::Forced)
            }
        };
        invariant!(
            is_legal,
            "a copy that ends at {end} goes from {phase:?} to {next:?} in the state {:?}",
            metadata.state
        );
        Ok(())
    }

    /// Batches come from the checked leader of the source, and neither replace nor skip offsets of a copy that has begun.
    pub(super) fn check_append(&self, append: &Append, route: Route, local: LocalLog) -> Result<(), BrokenInvariant> {
        let Append { at, moves_log, .. } = *append;
        let end = local.end;
        invariant!(
            self.metadata.copies() && self.needs_source() && self.metadata.stored.joins_at.is_none(),
            "a copy appends in the phase {:?} with {:?}",
            self.phase,
            self.metadata
        );
        invariant!(self.checked == Some(route), "a copy appends from {route:?}, whose log it has not checked");

        invariant!(at == end || moves_log, "a copy appends at {at} to a log that ends at {end}");
        invariant!(!moves_log || local.is_empty(), "a copy moves a log with records from {end} to {at}");
        invariant!(at <= end || self.is_new, "a copy skips the offsets from {end} to {at}");
        Ok(())
    }

    /// The log start passes only committed records that the source no longer has. If these can be quarantined, it passes
    /// lost ones only after the metadata has recorded them.
    pub(super) fn check_log_start(&self, next: Offset, local: LocalLog) -> Result<(), BrokenInvariant> {
        invariant!(self.metadata.copies(), "the log start follows the source with {:?}", self.metadata);
        invariant!(
            next <= self.source_start && next <= local.high_watermark,
            "the log start of {local:?} rises to {next}, and the source starts at {}",
            self.source_start
        );

        if let Quarantine::Recorded { start, end } = self.metadata.quarantine {
            let passed = common(&self.source_lost, &(local.start..next));
            invariant!(
                local.is_empty() || cover(&(start..end), &passed) == (start..end),
                "the log start passes the lost offsets {passed:?}, which the metadata has not recorded"
            );
        }
        Ok(())
    }

    /// Only a cutover reports a stop offset, and only a committed one. Only a failback reports that it has joined.
    pub(super) fn check_finding(&self, finding: Finding, local: LocalLog) -> Result<(), BrokenInvariant> {
        let is_legal = match finding {
            Finding::Ended(end, _) => self.phase == Phase::Closed(end) && end <= local.high_watermark,
            Finding::Joined => self.phase == Phase::Joined && self.metadata.stored.joins_at.is_some(),
            Finding::Reached(..) => true,
        };
        invariant!(is_legal, "a copy of {local:?} reports {finding:?} in the phase {:?}", self.phase);
        Ok(())
    }
}
