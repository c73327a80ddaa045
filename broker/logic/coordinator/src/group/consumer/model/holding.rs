//! The partitions that a model's client believes it owns.

use std::collections::BTreeSet;

/// The polls that a revocation callback takes.
const REVOCATION_POLLS: usize = 3;

/// A client owns a partition until its revocation callback has ended.
#[derive(Debug)]
pub(super) struct Holding<P> {
    pub(super) owned: BTreeSet<P>,
    /// The polls until the running callback ends, and the partitions that the client owns afterwards.
    revocation: Option<(usize, BTreeSet<P>)>,
}

impl<P: Ord> Holding<P> {
    pub(super) fn new() -> Self {
        Self { owned: BTreeSet::new(), revocation: None }
    }

    /// Takes new partitions at once, unless others must be revoked first.
    pub(super) fn change_to(&mut self, partitions: BTreeSet<P>) {
        if self.owned.is_subset(&partitions) {
            *self = Self { owned: partitions, revocation: None };
        } else {
            self.revocation = Some((REVOCATION_POLLS, partitions));
        }
    }

    pub(super) fn is_revoking(&self) -> bool {
        self.revocation.is_some()
    }

    /// Continues the callback. Returns whether it has just ended.
    pub(super) fn poll(&mut self) -> bool {
        let ended = self.revocation.take_if(|(polls, _)| {
            *polls -= 1;
            *polls == 0
        });
        ended.map(|(_, partitions)| self.owned = partitions).is_some()
    }
}
