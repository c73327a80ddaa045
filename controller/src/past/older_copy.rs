//! How an older copy of a disk is recognised: a restored backup, a volume that was rolled back, a copied directory.
//!
//! Such a disk has the right ids, but lacks the entries that its node has acknowledged and the votes that it has given
//! since. The quorum would still rely on them. Two things distinguish it from the current disk: its start number and,
//! if the copy was made after the last start, the entries that its log lacks. Pure; `starts` stores the state.

use uuid::Uuid;

use crate::log::frame::LogId;

/// One start of a controller on one disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Start {
    /// How often the disk was emptied and then formatted with the same `directory.id`, or has founded a new quorum.
    pub(crate) life: u32,
    /// Counts the starts that were reported to other nodes.
    pub(crate) number: u64,
    /// Random: two copies of a disk may both begin with the same number.
    pub(crate) id: Uuid,
}

impl Start {
    /// Whether this start comes from an older or duplicate copy of the disk whose newest known start is `newest`.
    pub(crate) fn is_outdated_by(&self, newest: &Self) -> bool {
        let (this, known) = ((self.life, self.number), (newest.life, newest.number));
        this < known || (this == known && self.id != newest.id)
    }
}

/// The entries that a follower has acknowledged to this node as its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// The term and the entry of the last acknowledgement. Only the leader of a later term may truncate that entry.
    last: (u64, LogId),
    /// The last acknowledged entry that was committed at that time. No leader truncates it.
    committed: Option<LogId>,
}

impl Acknowledged {
    /// A follower has acknowledged `last` to the leader of `term`, which has committed up to `committed`.
    pub(crate) fn new(term: u64, last: LogId, committed: Option<LogId>) -> Self {
        Self { last: (term, last), committed: committed.map(|committed| committed.min(last)) }
    }

    pub(crate) fn and(self, other: Self) -> Self {
        Self { last: self.last.max(other.last), committed: self.committed.max(other.committed) }
    }

    /// Whether a log that lacks `entry` of the leader of `term` has lost acknowledged entries.
    pub(crate) fn had(&self, term: u64, entry: LogId) -> bool {
        (self.last.0 == term && entry <= self.last.1) || Some(entry) <= self.committed
    }

    /// Whether a log that ends with `last` has lost committed entries.
    pub(crate) fn went_beyond(&self, last: Option<LogId>) -> bool {
        last < self.committed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(life: u32, number: u64, id: u128) -> Start {
        Start { life, number, id: Uuid::from_u128(id) }
    }

    fn entry(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    #[test]
    fn a_lower_number_is_an_older_copy_and_the_same_number_a_second_one() {
        let newest = start(0, 7, 1);
        assert!(!start(0, 7, 1).is_outdated_by(&newest), "the same start");
        assert!(!start(0, 8, 2).is_outdated_by(&newest), "the next start");
        assert!(!start(0, 12, 2).is_outdated_by(&newest), "some starts were missed");
        assert!(start(0, 6, 2).is_outdated_by(&newest));
        assert!(start(0, 7, 2).is_outdated_by(&newest), "both were made from start 6");
        assert!(!start(1, 1, 2).is_outdated_by(&newest), "the disk was emptied");
        assert!(start(0, 8, 2).is_outdated_by(&start(1, 1, 1)), "a backup from before it was emptied");
    }

    #[test]
    fn what_was_acknowledged_in_a_term_stays_as_long_as_nobody_else_leads() {
        let held = Acknowledged::new(5, entry(5, 10), Some(entry(4, 7)));
        assert!(held.had(5, entry(5, 10)) && held.had(5, entry(4, 8)));
        assert!(!held.had(5, entry(5, 11)), "it never had this one");
        assert!(!held.had(6, entry(4, 8)), "the leader in between may have withdrawn it");
        assert!(held.had(6, entry(4, 7)), "but not what was committed");

        let held = held.and(Acknowledged::new(7, entry(5, 9), Some(entry(7, 20))));
        assert!(held.had(7, entry(5, 9)) && !held.had(7, entry(7, 10)));
        assert!(held.had(8, entry(5, 9)), "committed, because the leader has committed more");
        let held = held.and(Acknowledged::new(7, entry(4, 3), None));
        assert!(held.had(7, entry(5, 9)), "an answer to an earlier question takes nothing back");
    }

    #[test]
    fn a_voter_whose_log_ends_before_what_it_had_committed_has_lost_it() {
        let held = Acknowledged::new(5, entry(5, 10), Some(entry(4, 7)));
        assert!(held.went_beyond(None) && held.went_beyond(Some(entry(4, 6))));
        assert!(!held.went_beyond(Some(entry(4, 7))), "the rest may have been withdrawn");
        assert!(!held.went_beyond(Some(entry(6, 8))));
        assert!(!Acknowledged::new(5, entry(5, 10), None).went_beyond(None));
    }
}
