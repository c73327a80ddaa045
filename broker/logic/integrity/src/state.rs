//! The integrity of one replica.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_metadata::log_report::{Loss, Trust};
use milena_protocol::{BrokenInvariant, Offset, invariant};
use serde::{Deserialize, Serialize};

use crate::removed::Removed;

/// The known defects of a replica's log. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Integrity {
    /// Why the log may lack records that this replica has acknowledged. It is cleared when the replica is in sync.
    pub stale: Option<Stale>,
    /// The offsets of its lost oldest segments. The log's own files keep the evidence, so it is not stored again.
    #[serde(skip)]
    pub lost_head: Range<Offset>,
    /// What is wrong with each corrupt or incomplete segment, by its base offset.
    pub corrupt: BTreeMap<Offset, String>,
    /// The offsets that `milena repair` has removed.
    pub removed: Removed,
    /// How the log differs from those of its peers.
    pub difference: Option<Difference>,
    /// Lost offsets that an older release has stored here. They are kept until the metadata records them.
    pub given_up: Range<Offset>,
}

/// Why a log may be stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stale {
    /// Recovery has truncated the log at corrupt bytes, or an earlier startup has found another reason.
    Unconfirmed,
    /// The log was missing, or shorter than its recovery point.
    LostLog,
    /// Its log dir was missing.
    LostLogDir,
    /// The log was missing, and its records may be stored under another name.
    Renamed,
    /// Its disk was unavailable for a time while the broker ran.
    ReturnedDisk,
    /// The broker has accepted metadata that may be older than the log.
    OlderMetadata,
    /// A joined broker has quarantined its diverged log, or is about to, and copies the leader's from its start.
    CopiedAgain,
}

/// How a log differs from those of its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Difference {
    /// A scrub has found that its records differ from those of its peers. Only the operator can decide which are right.
    Undecided,
    /// It is compacted, and cannot follow its leader without a rebuild: see [`DivergenceCheck`](crate::DivergenceCheck).
    Diverged,
}

impl Integrity {
    /// Whether the log lacks no committed record, as far as is known. A complete replica leads before any other.
    pub fn is_complete(&self) -> bool {
        !self.lacks_records() && self.difference.is_none()
    }

    /// Whether the log lacks records that no fetch brings back.
    pub fn lacks_records(&self) -> bool {
        self.needs_repair() || self.removed.is_pending()
    }

    /// Whether the replica has its own evidence that its log must change.
    pub fn needs_repair(&self) -> bool {
        !self.lost_head.is_empty() || !self.corrupt.is_empty() || self.difference == Some(Difference::Diverged)
    }

    /// Whether it may fetch from its leader, and so be in the ISR.
    pub fn may_replicate(&self) -> bool {
        self.difference != Some(Difference::Diverged)
    }

    /// Whether the cleaner may work on the log. It would merge a corrupt segment with others, and hide a hole.
    pub fn may_compact(&self) -> bool {
        self.corrupt.is_empty()
    }

    /// Whether another replica may copy a range of its batches. The source verifies each one, so it may be corrupt elsewhere.
    pub fn may_give_range(&self) -> bool {
        self.stale.is_none() && self.difference.is_none()
    }

    /// Whether another replica may be rebuilt from the whole log.
    pub fn may_give_log(&self) -> bool {
        self.stale.is_none() && self.is_complete()
    }

    /// Whether an empty log may be created in place of a log that is not open.
    pub fn has_no_log(&self) -> bool {
        matches!(self.stale, Some(Stale::LostLog | Stale::LostLogDir | Stale::Renamed))
    }

    /// Whether records above its high watermark may have been acknowledged, so that a truncation must quarantine them.
    pub fn has_outdated_high_watermark(&self) -> bool {
        self.stale == Some(Stale::ReturnedDisk)
    }

    /// The loss that the replica reports to the controller for an election.
    pub fn loss(&self) -> Option<Loss> {
        match self.stale? {
            // With `Loss::LogDir`, a partition that is empty on all replicas would wait for the disk that has returned.
            Stale::LostLog | Stale::ReturnedDisk | Stale::CopiedAgain => Some(Loss::Log),
            Stale::LostLogDir => Some(Loss::LogDir),
            Stale::OlderMetadata => Some(Loss::Metadata),
            Stale::Unconfirmed | Stale::Renamed => None,
        }
    }

    /// How far an election can trust this log in place of the logs of absent replicas.
    pub fn trust(&self, has_synced_each_record: bool) -> Trust {
        match (self.may_give_log(), has_synced_each_record) {
            (false, _) => Trust::Doubtful,
            (true, false) => Trust::Intact,
            (true, true) => Trust::Synced,
        }
    }

    /// Adds the state that an earlier run of the broker has stored. Each startup detects missing logs and log dirs by
    /// itself.
    pub fn restore(&mut self, stored: Integrity) {
        // The files of two log dirs may differ, so their order must not matter.
        let kept = [Stale::ReturnedDisk, Stale::CopiedAgain];
        let kept = kept.into_iter().find(|reason| [self.stale, stored.stale].contains(&Some(*reason)));
        self.stale = kept.or(stored.stale.map(|_| Stale::Unconfirmed)).or(self.stale);
        self.corrupt.extend(stored.corrupt);
        self.removed.add(&stored.removed.offsets);
        self.difference = self.difference.max(stored.difference);
        self.given_up = milena_metadata::integrity::cover(&self.given_up, &stored.given_up);
    }

    /// Records whether a comparison has found that the log differs from the leader's.
    pub fn on_comparison(&mut self, differs: bool) {
        if self.may_replicate() {
            self.difference = differs.then_some(Difference::Undecided);
        }
    }

    /// Checks a change from the state `before`. A finding may end, but a weaker one must not take its place.
    ///
    /// # Errors
    /// The change would lift a restriction that protects records.
    pub fn check_change(&self, before: &Integrity) -> Result<(), BrokenInvariant> {
        invariant!(
            before.may_replicate() || self.difference != Some(Difference::Undecided),
            "a comparison lets a diverged log replicate"
        );
        let is_kept = matches!(before.stale, Some(Stale::ReturnedDisk | Stale::CopiedAgain));
        invariant!(
            !is_kept || self.stale != Some(Stale::Unconfirmed),
            "a log that is still stale loses its reason {:?}",
            before.stale
        );
        invariant!(
            !before.has_outdated_high_watermark() || self.stale != Some(Stale::OlderMetadata),
            "a log on a returned disk loses its reason, so that a truncation would not be quarantined"
        );
        Ok(())
    }

    /// Why the replica needs a repair, in a few words.
    pub fn reason(&self) -> Option<&str> {
        let lost_head = (!self.lost_head.is_empty()).then_some("its oldest segments were missing");
        let diverged = (!self.may_replicate())
            .then_some("the leader may be missing records that this replica's compacted log had");
        let removed = self.removed.is_pending().then_some("milena repair has removed some of its records");
        self.corrupt.values().next().map(String::as_str).or(lost_head).or(diverged).or(removed)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::iter::successors;

    use super::*;

    /// Every combination of findings, without removed offsets.
    pub(crate) fn all() -> Vec<Integrity> {
        // The matches fail to compile until a new variant has its place in the sequence.
        let stale = successors(Some(Stale::Unconfirmed), |stale| match stale {
            Stale::Unconfirmed => Some(Stale::LostLog),
            Stale::LostLog => Some(Stale::LostLogDir),
            Stale::LostLogDir => Some(Stale::Renamed),
            Stale::Renamed => Some(Stale::ReturnedDisk),
            Stale::ReturnedDisk => Some(Stale::OlderMetadata),
            Stale::OlderMetadata => Some(Stale::CopiedAgain),
            Stale::CopiedAgain => None,
        });
        let differences = successors(Some(Difference::Undecided), |difference| match difference {
            Difference::Undecided => Some(Difference::Diverged),
            Difference::Diverged => None,
        });

        let mut all = Vec::new();
        for stale in stale.map(Some).chain([None]) {
            for difference in differences.clone().map(Some).chain([None]) {
                for (lost_head, is_corrupt) in [(0..0, false), (0..0, true), (10..20, false), (10..20, true)] {
                    let corrupt = is_corrupt.then(|| (30, "wrong checksum".to_owned())).into_iter().collect();
                    all.push(Integrity { stale, lost_head, corrupt, difference, ..Integrity::default() });
                }
            }
        }
        all
    }

    /// The table of decision 16. A combination of findings may do only what each of them allows.
    #[test]
    fn each_finding_restricts_a_replica_as_the_table_says() {
        for it in all() {
            // Leads first, replicates, gives a range, gives its log.
            let rows = [
                (it.stale.is_some(), [true, true, false, false]),
                (!it.lost_head.is_empty(), [false, true, true, false]),
                (!it.corrupt.is_empty(), [false, true, true, false]),
                (it.difference == Some(Difference::Undecided), [false, true, false, false]),
                (it.difference == Some(Difference::Diverged), [false, false, false, false]),
            ];
            let expected = [0, 1, 2, 3].map(|column| rows.iter().all(|(applies, row)| !applies || row[column]));
            assert_eq!(
                [it.is_complete(), it.may_replicate(), it.may_give_range(), it.may_give_log()],
                expected,
                "{it:?}"
            );
            assert_eq!(it.trust(true) == Trust::Synced, it == Integrity::default(), "{it:?}");
            assert_eq!(it.reason().is_some(), it.needs_repair(), "{it:?}");
        }
    }

    #[test]
    fn removed_offsets_make_a_replica_incomplete_again_after_a_restart() {
        let mut deferred = Integrity::default();
        deferred.removed.add(&[5..6, 8..9]);
        deferred.removed.is_deferred = true;
        assert!(deferred.may_give_log() && deferred.reason().is_none());

        let mut it = Integrity::default();
        it.restore(deferred);
        assert_eq!([it.is_complete(), it.may_replicate(), it.may_give_range()], [false, true, true]);
        assert!(it.trust(true) == Trust::Doubtful && it.reason().is_some());
    }

    /// After a second restart, a log that had lost its end served as a source of repairs.
    #[test]
    fn a_restart_allows_nothing_more() {
        let allowed = |it: &Integrity| [it.is_complete(), it.may_replicate(), it.may_give_range(), it.may_give_log()];
        for before in all() {
            let mut after = Integrity { lost_head: before.lost_head.clone(), ..Integrity::default() };
            after.restore(before.clone());
            assert_eq!(allowed(&after), allowed(&before), "{before:?}");
            assert_eq!(after.has_outdated_high_watermark(), before.has_outdated_high_watermark());
            assert!(!after.has_no_log(), "an empty log would replace one that cannot be opened");

            after.restore(Integrity::default());
            assert_eq!(allowed(&after), allowed(&before), "the file of another log dir is older");
        }
    }

    /// The outdated file of a second log dir made a partial copy electable.
    #[test]
    fn the_order_of_the_files_does_not_matter() {
        let restored = |files: [&Integrity; 2]| {
            let mut integrity = Integrity::default();
            for file in files {
                let before = integrity.clone();
                integrity.restore(file.clone());
                integrity.check_change(&before).unwrap();
            }
            integrity
        };
        let all = all();
        for first in &all {
            for second in &all {
                assert_eq!(restored([first, second]), restored([second, first]));
            }
        }
    }

    #[test]
    fn a_finding_may_end_but_not_weaken() {
        invariant::return_errors_on_this_thread();
        let stale = |it| Integrity { stale: Some(it), ..Integrity::default() };
        let different = |it| Integrity { difference: Some(it), ..Integrity::default() };
        for (strong, weak) in [
            (stale(Stale::ReturnedDisk), stale(Stale::Unconfirmed)),
            (stale(Stale::ReturnedDisk), stale(Stale::OlderMetadata)),
            (stale(Stale::CopiedAgain), stale(Stale::Unconfirmed)),
            (different(Difference::Diverged), different(Difference::Undecided)),
        ] {
            assert!(weak.check_change(&strong).is_err(), "{strong:?}");
            assert!(strong.check_change(&weak).is_ok() && Integrity::default().check_change(&strong).is_ok());
        }
    }

    #[test]
    fn no_comparison_ends_a_divergence() {
        for (mut it, differs) in all().into_iter().flat_map(|it| [(it.clone(), true), (it, false)]) {
            let may_replicate = it.may_replicate();
            it.on_comparison(differs);
            assert_eq!((it.may_replicate(), it.difference.is_some()), (may_replicate, differs || !may_replicate));
        }
    }
}
