//! The cases of the wide sweep, and what each replica has after the outage. Nothing here asks the broker's code.
//!
//! ```text
//! segment          0        2                          6
//! offset           0   1    2        3   4   5         6
//! transaction               record           marker
//! a lagging log    ------------------|
//! the outage hits                            this      (only `Shape::Corrupt` has offset 6)
//! ```

use std::fmt;

use milena_protocol::TopicPartition;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::outage_sweep::cases::BROKERS;
use crate::outage_sweep::script::Record;
use crate::transactions::Version;

/// The offset of the transaction's record. The second segment begins there.
pub(super) const BEGIN: i64 = 2;
/// The first committed offset that a lagging replica lacks.
pub(super) const MISSED: i64 = 3;
/// The offset of the transaction's marker. The outage damages this batch, also in a log without a transaction.
pub(super) const MARKER: i64 = 5;
/// The broker whose replicas may be out of sync.
pub(super) const LAGGARD: i32 = 2;
/// The key of each record of an aborted transaction.
pub(super) const ABORTED: &str = "aborted";

/// What has happened to the brokers before the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// Broker 1 leads, and all replicas are in sync.
    InSync,
    /// Broker 1 leads, and the laggard has died earlier.
    Lagging,
    /// Broker 3 leads. The laggard has led for a moment, and has an uncommitted record of that epoch. The others have then
    /// committed records of the epoch before it.
    LaterEpoch,
}

/// What a broker does after the outage. In the end, all brokers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Returns,
    Absent,
    /// It returns with new disks.
    Wiped,
    /// The operator starts it after seeing the plans, and accepts them while it is still starting.
    Starting,
    /// It returns first, reports its logs, and dies. The others report before the controller notices that.
    DiesBeforeElection,
    /// It returns first, is elected where it is a witness, and dies.
    DiesAfterElection,
}

/// When all nodes die again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecondOutage {
    /// Between showing the plans and accepting them.
    BeforeConsent,
    /// Just after the first plans have run.
    AfterConsent,
    /// The controller dies first, and the operator runs the command without it.
    ControllerFirst,
}

const PASTS: [Past; 3] = [Past::InSync, Past::Lagging, Past::LaterEpoch];
/// Of the last leader, its in-sync follower, and the laggard.
const FATES: [[Fate; 3]; 12] = [
    [Fate::Returns, Fate::Returns, Fate::Returns],
    [Fate::Absent, Fate::Returns, Fate::Returns],
    [Fate::Wiped, Fate::Returns, Fate::Returns],
    [Fate::Returns, Fate::Absent, Fate::Returns],
    [Fate::Absent, Fate::Absent, Fate::Returns],
    [Fate::Returns, Fate::Absent, Fate::Absent],
    [Fate::Starting, Fate::Absent, Fate::Returns],
    [Fate::Absent, Fate::Starting, Fate::Returns],
    [Fate::DiesBeforeElection, Fate::Returns, Fate::Returns],
    [Fate::DiesAfterElection, Fate::Returns, Fate::Returns],
    [Fate::Absent, Fate::DiesAfterElection, Fate::Returns],
    [Fate::DiesAfterElection, Fate::Starting, Fate::Returns],
];
const SECOND_OUTAGES: [SecondOutage; 3] =
    [SecondOutage::BeforeConsent, SecondOutage::AfterConsent, SecondOutage::ControllerFirst];

/// What all cases of one simulation share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setting {
    pub(super) past: Past,
    fates: [Fate; 3],
    pub(super) second_outage: Option<SecondOutage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    Delete,
    Compact,
    /// Closed segments are in remote storage, and also on the disks.
    Tiered,
}

/// One kind of topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) policy: Policy,
    pub(super) is_synced: bool,
}

pub(super) const TOPICS: [Topic; 6] = [
    Topic { name: "plain", policy: Policy::Delete, is_synced: false },
    Topic { name: "plain-synced", policy: Policy::Delete, is_synced: true },
    Topic { name: "compacted", policy: Policy::Compact, is_synced: false },
    Topic { name: "compacted-synced", policy: Policy::Compact, is_synced: true },
    Topic { name: "tiered", policy: Policy::Tiered, is_synced: false },
    Topic { name: "tiered-synced", policy: Policy::Tiered, is_synced: true },
];

/// The state of a partition's logs after the outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Intact,
    /// DeleteRecords has removed all records from the in-sync replicas.
    Emptied,
    /// These replicas lack their last batch.
    Shorter(Victims),
    /// These replicas have a corrupt batch in a closed segment, and the startup finds that.
    Corrupt(Victims),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victims {
    Leader,
    Follower,
    /// All that were in sync.
    All,
}

const SHAPES: [Shape; 8] = [
    Shape::Intact,
    Shape::Emptied,
    Shape::Shorter(Victims::Leader),
    Shape::Shorter(Victims::Follower),
    Shape::Shorter(Victims::All),
    Shape::Corrupt(Victims::Leader),
    Shape::Corrupt(Victims::Follower),
    Shape::Corrupt(Victims::All),
];

/// A transaction that has ended before the outage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transaction {
    pub(super) commits: bool,
    pub(super) version: Version,
    pub(super) next: Next,
}

/// The next transaction of the same producer. It has the opposite outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Never,
    /// In another partition, before the outage. The coordinator then no longer knows the first one.
    Elsewhere,
    /// In the same partition, as soon as that accepts writes again.
    Here,
}

/// One partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    /// For `--case`. It names the same topic, outcome and shape in all seeds.
    pub(super) number: usize,
    pub(super) setting: Setting,
    pub(super) topic: Topic,
    pub(super) index: i32,
    pub(super) transaction: Option<Transaction>,
    pub(super) shape: Shape,
}

impl Setting {
    /// Any 72 seeds in a row have each past with each row of fates, once with a second outage and once without.
    pub(super) fn of_seed(seed: u64) -> Self {
        let row = seed as usize % FATES.len();
        let past = seed as usize / FATES.len() % PASTS.len();
        let has_second_outage = seed as usize / (FATES.len() * PASTS.len()) % 2 == 1;
        let second_outage = has_second_outage.then(|| SECOND_OUTAGES[(row + past) % SECOND_OUTAGES.len()]);
        Self { past: PASTS[past], fates: FATES[row], second_outage }
    }

    /// The last leader before the outage.
    pub(super) fn leader(self) -> i32 {
        if self.past == Past::LaterEpoch { 3 } else { 1 }
    }

    fn follower(self) -> i32 {
        if self.past == Past::LaterEpoch { 1 } else { 3 }
    }

    /// The ISR just before the outage.
    pub(super) fn in_sync(self) -> Vec<i32> {
        BROKERS.into_iter().filter(|id| self.was_in_sync(*id)).collect()
    }

    pub(super) fn was_in_sync(self, broker: i32) -> bool {
        broker != LAGGARD || self.past == Past::InSync
    }

    /// The brokers that have one of these fates.
    pub(super) fn brokers(self, fates: &[Fate]) -> Vec<i32> {
        let all = [self.leader(), self.follower(), LAGGARD].into_iter().zip(self.fates);
        all.filter(|(_, fate)| fates.contains(fate)).map(|(id, _)| id).collect()
    }

    /// Whether the coordinators still know how the transactions have ended. Otherwise the operator gives that up, too.
    pub(super) fn keeps_outcomes(self) -> bool {
        self.brokers(&[Fate::Returns, Fate::Starting]).into_iter().any(|id| self.was_in_sync(id))
    }
}

impl Case {
    pub(super) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name, self.index)
    }

    /// The high watermark before the outage.
    pub(super) fn end(&self) -> i64 {
        if matches!(self.shape, Shape::Corrupt(_)) { MARKER + 2 } else { MARKER + 1 }
    }

    /// Remote storage has the offsets below this one.
    pub(super) fn tier_end(&self) -> i64 {
        match (self.topic.policy, self.shape) {
            (Policy::Delete | Policy::Compact, _) | (Policy::Tiered, Shape::Emptied) => 0,
            (Policy::Tiered, Shape::Intact | Shape::Shorter(_)) => BEGIN,
            (Policy::Tiered, Shape::Corrupt(_)) => MARKER + 1,
        }
    }

    /// The committed record or marker at this offset.
    pub(super) fn record(&self, offset: i64) -> Record {
        match (self.transaction, offset) {
            (Some(transaction), BEGIN) => in_transaction(transaction.commits),
            (Some(transaction), MARKER) => Record::marker(transaction.commits),
            _ => plain_record(offset),
        }
    }

    /// Whether it has a committed transaction.
    pub(super) fn commits(&self) -> bool {
        self.transaction.is_some_and(|transaction| transaction.commits)
    }

    /// Whether the coordinator can prove how the transaction has ended (`docs/guarantees.md`).
    pub(super) fn is_outcome_provable(&self) -> bool {
        let is_provable = |it: Transaction| it.version == Version::BumpsEpoch && it.next != Next::Elsewhere;
        self.setting.keeps_outcomes() && self.transaction.is_some_and(is_provable)
    }

    /// Whether the outage takes the marker from all disks, so that an election without an operator may not know of a loss.
    fn loses_marker_silently(&self) -> bool {
        matches!(self.shape, Shape::Shorter(_)) && !BROKERS.into_iter().any(|id| self.has(id, MARKER))
    }

    /// Whether the outage damages this replica's batch at [`MARKER`].
    pub(super) fn is_victim(&self, broker: i32) -> bool {
        let (Shape::Shorter(victims) | Shape::Corrupt(victims)) = self.shape else { return false };
        match victims {
            Victims::Leader => broker == self.setting.leader(),
            Victims::Follower => broker == self.setting.follower(),
            Victims::All => self.setting.was_in_sync(broker),
        }
    }

    pub(super) fn is_corrupt(&self, broker: i32) -> bool {
        matches!(self.shape, Shape::Corrupt(_)) && self.is_victim(broker) && !self.is_wiped(broker)
    }

    fn is_wiped(&self, broker: i32) -> bool {
        self.setting.brokers(&[Fate::Wiped]).contains(&broker)
    }

    /// Whether this replica has a committed offset after the outage. An emptied log has the offsets below its end.
    pub(super) fn has(&self, broker: i32, offset: i64) -> bool {
        let is_missed = offset >= MISSED && !self.setting.was_in_sync(broker);
        let is_damaged = offset == MARKER && self.is_victim(broker);
        !(is_missed || is_damaged || self.is_wiped(broker))
    }

    /// Whether the partition keeps a committed offset if it continues with this replica.
    fn keeps(&self, broker: i32, offset: i64) -> bool {
        self.has(broker, offset) || offset < self.tier_end()
    }

    /// The offset after the last committed one that these brokers or remote storage have.
    pub(super) fn known_end(&self, running: &[i32]) -> i64 {
        let last = (0..self.end()).rfind(|offset| running.iter().any(|id| self.keeps(*id, *offset)));
        last.map_or(0, |offset| offset + 1)
    }

    /// A running replica that has this offset, and every committed offset of the other running replicas.
    pub(super) fn best_holder(&self, running: &[i32], offset: i64) -> Option<i32> {
        let contains = |id: i32, other: i32| (0..self.end()).all(|at| self.keeps(id, at) || !self.keeps(other, at));
        running.iter().copied().find(|id| self.keeps(*id, offset) && running.iter().all(|other| contains(*id, *other)))
    }

    /// Whether a running replica provably has all committed records (`docs/guarantees.md`, "After an outage").
    ///
    /// One synced witness is enough. Without syncs, all replicas must run, and a corrupt one counts as down.
    pub(super) fn must_lead(&self, running: &[i32]) -> bool {
        let has_whole_log = running.iter().any(|id| (0..self.end()).all(|offset| self.has(*id, offset)));
        let have_all_reported = BROKERS.into_iter().all(|id| running.contains(&id) && !self.is_corrupt(id));
        has_whole_log && (self.topic.is_synced || have_all_reported)
    }

    /// Whether every seed has this case: the undamaged logs, and one for each way to lose a marker or a tiered batch.
    fn is_basic(&self) -> bool {
        let commits = self.transaction.map(|transaction| transaction.commits);
        matches!(
            (self.topic.name, commits, self.shape),
            (_, None, Shape::Intact | Shape::Emptied)
                | ("plain", Some(false), Shape::Intact | Shape::Shorter(Victims::All))
                | ("compacted", Some(true), Shape::Corrupt(Victims::All))
                | ("tiered", None, Shape::Corrupt(Victims::All))
        )
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "case {} ({}, {:?}, {:?})", self.number, self.name(), self.shape, self.transaction)
    }
}

pub(super) fn plain_record(offset: i64) -> Record {
    Record::with_key(format!("record {offset}"))
}

/// The record of a transaction with this outcome.
pub(super) fn in_transaction(commits: bool) -> Record {
    Record::with_key(if commits { "committed" } else { ABORTED })
}

/// The basic cases and a third of the others, or only the case with the number `only`.
pub(super) fn of_seed(seed: u64, only: Option<usize>) -> Vec<Case> {
    let setting = Setting::of_seed(seed);
    let mut random = SmallRng::seed_from_u64(seed);
    let mut cases = Vec::new();
    let mut number = 0;
    for topic in TOPICS {
        let mut index = 0;
        for outcome in [None, Some(true), Some(false)] {
            for shape in SHAPES {
                // A compacted topic rejects DeleteRecords.
                if topic.policy == Policy::Compact && shape == Shape::Emptied {
                    continue;
                }

                // Drawn for every case, so that a case is the same when it runs alone.
                let version = [Version::KeepsEpoch, Version::BumpsEpoch][random.random_range(0..2)];
                let next = [Next::Never, Next::Elsewhere, Next::Here][random.random_range(0..3)];
                let is_sampled = random.random_ratio(1, 3);

                // A limit in `docs/guarantees.md`: the next transaction of an older client would decide both.
                let mut case = Case { number, setting, topic, index, transaction: None, shape };
                let is_limit = version == Version::KeepsEpoch && next == Next::Here && case.loses_marker_silently();
                let next = if is_limit { Next::Never } else { next };
                case.transaction = outcome.map(|commits| Transaction { commits, version, next });

                if only.map_or(is_sampled || case.is_basic(), |only| only == number) {
                    cases.push(case);
                    index += 1;
                }
                number += 1;
            }
        }
    }
    cases
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn values(case: &Case) -> [String; 7] {
        let Setting { past, fates, second_outage } = case.setting;
        [
            format!("{:?}", case.topic.policy),
            format!("{:?}", case.shape),
            format!("{:?}", case.transaction.map(|transaction| transaction.commits)),
            case.topic.is_synced.to_string(),
            format!("{past:?}"),
            format!("{fates:?}"),
            format!("{second_outage:?}"),
        ]
    }

    /// The part `outages` runs these seeds.
    #[test]
    fn the_first_72_seeds_have_each_pair_of_values() {
        let rows: Vec<_> = (0..72).flat_map(|seed| of_seed(seed, None)).map(|case| values(&case)).collect();
        let sizes = [3, SHAPES.len(), 3, 2, PASTS.len(), FATES.len(), SECOND_OUTAGES.len() + 1];
        for (one, size) in sizes.into_iter().enumerate() {
            for (other, other_size) in sizes.into_iter().enumerate().skip(one + 1) {
                let pairs: BTreeSet<_> = rows.iter().map(|row| (&row[one], &row[other])).collect();
                // No compacted log is emptied.
                let impossible = usize::from((one, other) == (0, 1));
                assert_eq!(pairs.len(), size * other_size - impossible, "{pairs:?}");
            }
        }
    }

    #[test]
    fn a_case_is_the_same_when_it_runs_alone() {
        for case in of_seed(7, None) {
            let alone = of_seed(7, Some(case.number));
            assert_eq!(format!("{alone:?}"), format!("{:?}", [Case { index: 0, ..case }]));
        }
    }
}
