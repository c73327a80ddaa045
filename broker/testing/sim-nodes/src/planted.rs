//! The tests of the tests: nodes with a bug must be noticed.

use std::process::Stdio;

use crate::command;
use crate::world::{Choice, Kind};

/// Names the bug of a process.
const VARIABLE: &str = "MILENA_PLANTED_BUG";

/// A bug that needs several nodes to show. `docs/planted-bugs.md` lists them.
struct Planted {
    bug: &'static str,
    /// The kinds of trouble that show it. Seeds with all their kinds find it too, but take longer. Without any, each seed
    /// draws its own.
    kinds: &'static [Kind],
    /// The search begins here. A change of the broker changes what a seed does, and then the search goes on.
    seed: u64,
    /// Words of the violation.
    words: &'static str,
}

const BUGS: [Planted; 28] = [
    Planted { bug: "ServeBeforeLoad", kinds: &[Kind::Kill, Kind::Stop], seed: 22, words: "" },
    Planted { bug: "AnswerWithoutQuorum", kinds: &[Kind::Cut], seed: 20, words: "says that it could be" },
    Planted { bug: "JudgeLateVote", kinds: &[Kind::UnevenNetwork, Kind::Stop], seed: 87, words: "is refused" },
    Planted { bug: "ImpatientQuorum", kinds: &[Kind::SlowNetwork, Kind::Kill], seed: 6, words: "no progress" },
    Planted { bug: "LeadWithoutMetadata", kinds: &[Kind::RefusingPort], seed: 16, words: "still acknowledges" },
    Planted {
        bug: "LeadWithEmptyDisk",
        kinds: &[Kind::Outage, Kind::EmptyDisk, Kind::UnsyncedPowerCuts],
        seed: 14,
        words: "the last copy",
    },
    Planted { bug: "ForgetAbsentReplicas", kinds: &[Kind::Compaction, Kind::Stop], seed: 1, words: "the replica of" },
    Planted {
        bug: "WriteMarkersInTurn",
        kinds: &[Kind::WideTransactions, Kind::SlowNetwork, Kind::SlowSyncs],
        seed: 1,
        words: "transaction",
    },
    Planted { bug: "ReopenAbortedTransactions", kinds: &[Kind::Compaction], seed: 0, words: "the replica of" },
    Planted {
        bug: "ForgetHighWatermark",
        kinds: &[Kind::SlowNetwork, Kind::SlowSyncs, Kind::Cut, Kind::Kill, Kind::Reassignments],
        seed: 98,
        words: "fall on broker",
    },
    Planted { bug: "RetainInSilence", kinds: &[Kind::Compaction], seed: 0, words: "keeps expired records" },
    Planted {
        bug: "CallGapsDamage",
        kinds: &[Kind::Compaction, Kind::Policies, Kind::Reassignments],
        seed: 26,
        words: "transactions-",
    },
    Planted { bug: "OverflowSegment", kinds: &[Kind::OldLogs], seed: 1, words: "overflows" },
    Planted {
        bug: "SkipUnstoredRecords",
        kinds: &[Kind::ShareGroups, Kind::Stop],
        seed: 19,
        words: "has lost records",
    },
    Planted { bug: "ReleaseOthersRecords", kinds: &[Kind::ShareGroups], seed: 19, words: "two holders" },
    Planted { bug: "ConfirmAcceptBeforeWrite", kinds: &[Kind::ShareGroups, Kind::Cut], seed: 23, words: "comes again" },
    Planted { bug: "AnswerAsFormerLeader", kinds: &[Kind::ShareGroups, Kind::Cut], seed: 282, words: "comes again" },
    Planted { bug: "RetainBeforeCommit", kinds: &[Kind::Tiering], seed: 108, words: "the last copy" },
    Planted { bug: "SkipUnreadableTier", kinds: &[Kind::Tiering, Kind::Kill], seed: 5, words: "a consumer at" },
    Planted { bug: "DropTierAtGap", kinds: &[Kind::Tiering, Kind::RemovedFiles], seed: 12, words: "loses its records" },
    Planted { bug: "CutTierToMetadata", kinds: &[Kind::Tiering, Kind::Restores], seed: 63, words: "the last copy" },
    Planted { bug: "TakeNewestManifest", kinds: &[Kind::Tiering, Kind::Restores], seed: 14, words: "the last copy" },
    Planted { bug: "AcceptAnyStore", kinds: &[Kind::Tiering, Kind::StoreAccidents], seed: 0, words: "and gone" },
    Planted { bug: "KeepTieredOnFullDisk", kinds: &[Kind::Tiering, Kind::FullDisks], seed: 57, words: "keeps tiered" },
    Planted { bug: "ReopenTieredTransactions", kinds: &[Kind::Tiering, Kind::LostLogs], seed: 0, words: "stays open" },
    Planted { bug: "RowAnswersNewestFetch", kinds: &[], seed: 22, words: "read for another position" },
    Planted {
        bug: "CountSentRecords",
        kinds: &[Kind::SmallFetches, Kind::SlowNetwork, Kind::Cut, Kind::Kill],
        seed: 31,
        words: "acknowledged",
    },
    Planted {
        bug: "ActBeforeRegistration",
        kinds: &[Kind::UnevenNetwork, Kind::Stop],
        seed: 1,
        words: "before its registration",
    },
];

/// The bugs that need two clusters. These kinds make a scenario that shows the bug in most seeds.
const BUGS_OF_MIRRORS: [Planted; 8] = [
    Planted { bug: "KeepSourceEpochs", kinds: &[Kind::OldLogs], seed: 0, words: "the source's leader epoch" },
    Planted { bug: "KeepSourceProducers", kinds: &[Kind::ForcedStop], seed: 0, words: "did nothing wrong" },
    Planted { bug: "CopyAcrossLateGap", kinds: &[Kind::LateGaps], seed: 0, words: "the replica of" },
    Planted { bug: "IgnoreSourceDivergence", kinds: &[Kind::UncleanElections], seed: 0, words: "has diverged" },
    Planted { bug: "NameFirstPartition", kinds: &[Kind::Standby], seed: 0, words: "are lost: {\"orders-1" },
    Planted { bug: "PartAtStopOffset", kinds: &[Kind::Standby], seed: 0, words: "are lost: {\"payments-0" },
    Planted { bug: "JoinInTime", kinds: &[Kind::Standby], seed: 1, words: "deleted keys live on" },
    Planted { bug: "KeepOffsetsBelowStart", kinds: &[Kind::Standby], seed: 0, words: "the group skips" },
];

/// Whether each bug is found within so many seeds.
pub(crate) fn are_found(seeds: u64, choice: &Choice) -> bool {
    let bugs: &[Planted] = if choice.mirror { &BUGS_OF_MIRRORS } else { &BUGS };
    let missed = bugs.iter().filter(|planted| !planted.is_found(seeds, choice.mirror)).count();
    let result = if missed == 0 { "ok" } else { "FAILED" };
    println!("test result: {result}. {} passed; {missed} failed; 0 ignored", bugs.len() - missed);
    missed == 0
}

impl Planted {
    fn is_found(&self, seeds: u64, mirror: bool) -> bool {
        let (bug, choice) = (self.bug, Choice { only: self.kinds.to_vec(), without: Vec::new(), mirror });
        for seed in (self.seed..).take(seeds as usize) {
            // What the nodes say of their end is of no interest.
            let output = command(seed, &choice).and_then(|mut it| it.env(VARIABLE, bug).stderr(Stdio::null()).output());
            let said = output.as_ref().map(|output| String::from_utf8_lossy(&output.stdout)).unwrap_or_default();
            let has_run = said.contains("test seed") && !said.contains("there is no bug");
            if has_run && said.contains("... FAILED") && said.contains(self.words) {
                println!("test planted {bug}: found by seed {seed} ... ok");
                return true;
            }
            if !has_run {
                println!("test planted {bug}: {output:?} ... FAILED");
                return false;
            }
        }
        println!("test planted {bug}: not found within {seeds} seeds ... FAILED");
        false
    }
}
