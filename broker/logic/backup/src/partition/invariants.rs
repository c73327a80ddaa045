//! The invariants of a chain and of its range in a point. No response of the source, no manifest and no clock can break them.
//!
//! In a user's build, a broken invariant ends the chain, and the point repeats the partition's last saved range.

use milena_protocol::{BrokenInvariant, Offset, invariant};

use super::{Chain, ChainEnd, Partition, Saved, Step};
use crate::chunk::Extent;

impl Partition {
    /// Returns whether the check has passed. Otherwise the partition is stale, and has no chain.
    pub(super) fn passes(&mut self, check: Result<(), BrokenInvariant>) -> bool {
        let Err(broken) = check else { return true };
        self.chain = None;
        self.give_up(&broken.to_string());
        false
    }

    /// A point has only offsets that the chain has, from a history that the source has confirmed.
    pub(super) fn check_saved(&self, saved: &Saved) -> Result<(), BrokenInvariant> {
        let chain = self.chain.as_ref().expect("the range comes from the chain");
        invariant!(
            saved.start <= saved.batches_end && saved.batches_end <= saved.end && saved.end <= chain.end,
            "a point has {saved:?} of {chain:?}"
        );
        invariant!(self.attempt.doubt.is_none(), "a point has {chain:?}, which is in doubt");
        invariant!(
            matches!(self.comparison, Some((_, Step::Done))) || chain.last.is_none(),
            "a point has {chain:?}, which was not compared"
        );
        invariant!(!self.attempt.has_new_gap, "a point ends at {}, which was read before a gap", saved.end);
        Ok(())
    }
}

impl Chain {
    pub(super) fn is_ordered(&self) -> bool {
        self.start <= self.batches_end && self.batches_end <= self.end
    }

    /// A chain's offsets never decrease. Each extent begins where the previous one ends, so they are ordered and disjoint.
    pub(super) fn check_growth(&self, before: &Self, extent: Option<Extent>) -> Result<(), BrokenInvariant> {
        let has_grown = self.start >= before.start && self.end >= before.end;
        invariant!(self.id == before.id && has_grown && self.is_ordered(), "{before:?} becomes {self:?}");
        invariant!(self.is_late || !before.is_late, "{before:?} is no longer late");

        let added = before.batches_end..self.batches_end;
        let is_covered = match extent {
            Some(extent) => extent.chain == self.id && (extent.start..extent.end) == added && !added.is_empty(),
            None => added.start == added.end,
        };
        invariant!(is_covered, "chain {} gets the offsets {added:?} from {extent:?}", self.id);
        Ok(())
    }

    /// A new chain skips offsets after `previous_end` only if it reports them as lost.
    pub(super) fn check_succession(
        &self,
        previous_end: Option<Offset>,
        outcome: Option<&ChainEnd>,
    ) -> Result<(), BrokenInvariant> {
        let skipped = previous_end.unwrap_or(self.start)..self.start;
        invariant!(
            skipped.is_empty() || matches!(outcome, Some(ChainEnd::Lost(lost)) if *lost == skipped),
            "a new chain skips the offsets {skipped:?}, and reports {outcome:?}"
        );
        Ok(())
    }
}
