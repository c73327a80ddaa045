//! The cases of the sweep, and what the documentation promises for each. Nothing here asks the broker's code.

use std::collections::BTreeMap;
use std::fmt;

use milena_protocol::TopicPartition;

use super::script::{self, COMMITTED};

/// The replicas of every partition. The first leads before the outage.
pub(super) const BROKERS: [i32; 3] = [1, 2, 3];

/// What the outage does to a replica. All three were in sync before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Intact,
    /// It lacks the last committed record.
    Shorter,
    /// It has one record that was never committed.
    Tail,
    /// One old batch is corrupt, and the startup finds that.
    Corrupt,
    /// The same, but only a read finds it.
    SilentlyCorrupt,
    /// It lacks its oldest segment.
    Headless,
    /// Its broker runs without the log dir, which returns at the end.
    DeadLogDir,
    /// Its broker has new disks.
    Wiped,
    /// Its broker returns at the end.
    Absent,
    /// Its broker returns after the others have had time for an election, and before the operator acts.
    Late,
    /// Its broker returns first, reports its logs, and is then absent.
    Gone,
}

const STATES: [State; 11] = [
    State::Intact,
    State::Shorter,
    State::Tail,
    State::Corrupt,
    State::SilentlyCorrupt,
    State::Headless,
    State::DeadLogDir,
    State::Wiped,
    State::Absent,
    State::Late,
    State::Gone,
];

/// Which brokers have returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    First,
    WithLate,
    /// All brokers run, with all their log dirs.
    WithAll,
}

/// Whether the reports of the brokers that are gone still describe the last outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reports {
    #[default]
    Current,
    /// A broker was stopped since, with a log that it could not open. That counts as a crash (`docs/guarantees.md`).
    Outdated,
}

/// One kind of topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) is_compacted: bool,
    pub(super) is_synced: bool,
}

pub(super) const TOPICS: [Topic; 4] = [
    Topic { name: "plain", is_compacted: false, is_synced: false },
    Topic { name: "plain-synced", is_compacted: false, is_synced: true },
    Topic { name: "compacted", is_compacted: true, is_synced: false },
    Topic { name: "compacted-synced", is_compacted: true, is_synced: true },
];

/// One partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) topic: Topic,
    pub(super) index: i32,
    /// In the order of [`BROKERS`].
    pub(super) states: [State; 3],
    /// Whether a cleaner works on its logs after the outage.
    pub(super) is_cleaned: bool,
}

impl State {
    /// The state of the broker as a whole. It is `Intact` if only this log is affected.
    pub(super) fn of_broker(self) -> Self {
        if self < Self::DeadLogDir { Self::Intact } else { self }
    }

    /// Whether its broker runs, and can use the log dir.
    pub(super) fn runs(self, phase: Phase) -> bool {
        match self {
            Self::DeadLogDir | Self::Absent | Self::Gone => phase == Phase::WithAll,
            Self::Late => phase >= Phase::WithLate,
            _ => true,
        }
    }

    /// Whether the replica on this broker has a valid copy of a committed record after the outage.
    pub(super) fn has(self, broker: i32, offset: i64) -> bool {
        match self {
            Self::Shorter => offset < COMMITTED - 1,
            Self::Corrupt | Self::SilentlyCorrupt => offset != script::corrupt_offset(broker),
            Self::Headless => offset >= script::SEGMENTS[1],
            Self::Wiped => false,
            Self::Intact | Self::Tail | Self::DeadLogDir | Self::Absent | Self::Late | Self::Gone => true,
        }
    }
}

impl Case {
    /// Each broker with the state of its replica.
    pub(super) fn replicas(&self) -> impl Iterator<Item = (i32, State)> {
        BROKERS.into_iter().zip(self.states)
    }

    /// The partition as the brokers name it.
    pub(super) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name, self.index)
    }

    /// The brokers that have a valid copy of a committed record after the outage.
    pub(super) fn holders(&self, offset: i64) -> Vec<i32> {
        self.replicas().filter(|(id, state)| state.has(*id, offset)).map(|(id, _)| id).collect()
    }

    /// Whether a running replica has all records that were committed before the outage, whether or not that can be proved.
    pub(super) fn has_whole_log(&self, phase: Phase) -> bool {
        self.replicas().any(|(id, state)| state.runs(phase) && (0..COMMITTED).all(|offset| state.has(id, offset)))
    }

    /// The highest end offset of the committed records in a running replica's log.
    pub(super) fn known_end(&self, phase: Phase) -> i64 {
        let running = || self.replicas().filter(|(_, state)| state.runs(phase));
        let last = (0..COMMITTED).rfind(|offset| running().any(|(id, state)| state.has(id, *offset)));
        last.map_or(0, |offset| offset + 1)
    }

    /// Whether the election can rely on a whole log (`docs/guarantees.md`, "After an outage").
    ///
    /// One synced witness is enough. Without syncs, all replicas must have reported, and a corrupt one counts as down.
    pub(super) fn has_proof(&self, phase: Phase, reports: Reports) -> bool {
        let has_reported = |state: &State| match state {
            State::Corrupt | State::SilentlyCorrupt => false,
            State::Gone if reports == Reports::Current => true,
            _ => state.runs(phase),
        };
        self.topic.is_synced || self.states.iter().all(has_reported)
    }

    /// Whether enough replicas run for `min.insync.replicas`.
    pub(super) fn has_min_isr(&self, phase: Phase) -> bool {
        self.states.iter().filter(|state| state.runs(phase)).count() >= 2
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {:?}", self.name(), self.states)
    }
}

/// All states of three replicas, grouped by the states of their brokers. The followers are interchangeable.
fn groups() -> Vec<Vec<[State; 3]>> {
    let mut groups: BTreeMap<[State; 3], Vec<[State; 3]>> = BTreeMap::new();
    for leader in STATES {
        for (position, first) in STATES.into_iter().enumerate() {
            for second in &STATES[position..] {
                let states = [leader, first, *second];
                groups.entry(states.map(State::of_broker)).or_default().push(states);
            }
        }
    }
    groups.into_values().collect()
}

/// The cases of one simulation. They agree in the states of the brokers. Cleaners run in every second pass over the groups.
pub(super) fn of_seed(seed: u64) -> Vec<Case> {
    let groups = groups();
    let group = &groups[seed as usize % groups.len()];
    let has_cleaners = seed as usize / groups.len() % 2 == 1;

    let mut cases = Vec::new();
    for topic in TOPICS {
        let is_cleaned = has_cleaners && topic.is_compacted;
        cases.extend((0..).zip(group).map(|(index, states)| Case { topic, index, states: *states, is_cleaned }));
    }
    cases
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The part `outages` runs twice as many seeds.
    #[test]
    fn any_126_seeds_in_a_row_have_each_case_once() {
        let cases: Vec<_> = (1_000..1_126).flat_map(of_seed).map(|case| (case.topic.name, case.states)).collect();
        assert_eq!(cases.len(), 11 * 66 * 4);
        assert_eq!(cases.iter().collect::<BTreeSet<_>>().len(), cases.len());
    }
}
