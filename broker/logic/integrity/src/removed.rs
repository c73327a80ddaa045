//! The offsets that `milena repair` has removed from a replica, and how long the replica waits for a copy.
//!
//! The operator has accepted their loss, so no wait needs another command. But the offsets count as lost only when every
//! other replica has said that it lacks them. Until then, the replica copies them as soon as a peer has them.

use std::collections::BTreeSet;
use std::ops::Range;

use milena_protocol::Offset;
use serde::{Deserialize, Serialize};

use crate::peer::Peer;

/// Offsets that `milena repair` has removed from a log, and that another replica may have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Removed {
    /// Ascending, and none is empty.
    pub offsets: Vec<Range<Offset>>,
    /// The brokers that have responded, and lack each of these ranges.
    #[serde(skip)]
    pub lacking: BTreeSet<i32>,
    /// Whether the replica counts as complete, because no replica can give it these offsets now.
    #[serde(skip)]
    pub is_deferred: bool,
}

/// What a replica does if no peer can give it the removed offsets now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutCopy {
    /// No assigned replica has the offsets.
    Lost,
    /// The replica stays incomplete, so that this broker leads first.
    Await(i32),
    /// The replica counts as complete, and asks this broker again later. That broker may never return.
    Defer(i32),
}

impl Removed {
    /// Adds offsets. If they are new, all peers must be asked again.
    pub fn add(&mut self, offsets: &[Range<Offset>]) {
        let mut all: Vec<_> = self.offsets.iter().chain(offsets).filter(|it| !it.is_empty()).cloned().collect();
        all.sort_unstable_by_key(|it| (it.start, it.end));
        all.dedup();
        if all != self.offsets {
            *self = Removed { offsets: all, ..Removed::default() };
        }
    }

    /// Keeps only these offsets, because the others are restored, deleted or lost.
    pub fn keep_only(&mut self, offsets: Vec<Range<Offset>>) {
        if offsets.is_empty() {
            *self = Removed::default();
        } else {
            self.offsets = offsets;
        }
    }

    /// Whether the replica is incomplete because of these offsets.
    pub fn is_pending(&self) -> bool {
        !self.offsets.is_empty() && !self.is_deferred
    }

    /// Whether one of `offsets` is removed.
    pub fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.offsets.iter().any(|it| it.start < offsets.end && offsets.start < it.end)
    }

    /// Where a consumer's read from `start` must end, so that it skips no record that may come back.
    pub fn readable_end(&self, start: Offset) -> Offset {
        match self.offsets.iter().find(|it| it.end > start) {
            Some(next) if !self.is_deferred => next.start,
            _ => Offset::MAX,
        }
    }

    /// Decides after each peer that can be a source was asked.
    pub fn without_copy(&self, peers: &[Peer], has_leader: bool) -> WithoutCopy {
        // A reassignment away from a dead broker ends the wait. That broker keeps its old log.
        let may_have_them = |peer: &&Peer| !self.lacking.contains(&peer.id) && (peer.log.is_some() || !peer.is_leaving);
        let undecided = || peers.iter().filter(may_have_them);

        // A silent peer leaves the ISR, and an incomplete replica can still be elected. So both waits end.
        let awaited = undecided().find(|peer| !has_leader || (peer.is_in_sync && peer.log.is_none()));
        match (awaited, undecided().next()) {
            (Some(peer), _) => WithoutCopy::Await(peer.id),
            (None, Some(peer)) => WithoutCopy::Defer(peer.id),
            (None, None) => WithoutCopy::Lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tests::sound;

    fn removed(offsets: Range<Offset>) -> Removed {
        let mut removed = Removed::default();
        removed.add(&[offsets, 0..0]);
        removed
    }

    #[test]
    fn offsets_are_lost_only_if_every_replica_has_said_that_it_lacks_them() {
        let absent = |is_in_sync, is_leaving| Peer { id: 3, is_in_sync, is_leaving, log: None };
        let removed = Removed { lacking: [2].into(), ..removed(5..6) };
        for (third, with_leader, without_leader) in [
            (absent(true, false), WithoutCopy::Await(3), WithoutCopy::Await(3)),
            (absent(false, false), WithoutCopy::Defer(3), WithoutCopy::Await(3)),
            (absent(false, true), WithoutCopy::Lost, WithoutCopy::Lost),
            (sound(3, false), WithoutCopy::Defer(3), WithoutCopy::Await(3)),
        ] {
            let peers = [sound(2, false), third];
            let verdicts = [true, false].map(|has_leader| removed.without_copy(&peers, has_leader));
            assert_eq!(verdicts, [with_leader, without_leader], "{peers:?}");
        }
        assert_eq!(removed.without_copy(&[sound(2, false)], false), WithoutCopy::Lost);
        assert_eq!(removed.without_copy(&[], true), WithoutCopy::Lost);
    }

    #[test]
    fn consumers_wait_only_while_the_offsets_are_pending() {
        let pending = removed(5..7);
        assert_eq!([0, 6, 7].map(|start| pending.readable_end(start)), [5, 5, Offset::MAX]);
        assert_eq!(Removed { is_deferred: true, ..pending }.readable_end(0), Offset::MAX);
    }

    #[test]
    fn only_new_offsets_make_a_replica_ask_again() {
        let mut deferred = Removed { lacking: [2].into(), is_deferred: true, ..removed(5..6) };
        deferred.add(&removed(5..6).offsets);
        assert!(!deferred.is_pending());

        deferred.add(&removed(1..3).offsets);
        assert!(deferred.is_pending() && deferred.lacking.is_empty());
        assert_eq!([2..4, 3..5, 5..9].map(|offsets| deferred.overlaps(&offsets)), [true, false, true]);
    }
}
