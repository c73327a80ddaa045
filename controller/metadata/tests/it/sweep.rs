//! Every state in which three replicas can return from an outage, with every setting that the election reads.
//!
//! The election must choose a leader if a running replica provably has all committed records, and must never choose one that lacks
//! records which another replica has. The simulator of nodes runs the same cases with logs, repairs and an operator.

mod histories;

use milena_metadata::Operation;
use milena_metadata::image::ELIGIBLE_LEADER_REPLICAS_VERSION;
use milena_metadata::log_report::{LogTail, Loss, Trust};

use crate::best_log::Outage;
use crate::witnesses::{Report, SESSION, log};

const COMMITTED_END: i64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Intact,
    /// A power cut has taken committed records. The broker of a synced log notices that.
    Shorter,
    UncommittedTail,
    /// The broker refuses the log, and sends no report.
    Corrupt,
    WithoutOldestSegments,
    OnDeadLogDir,
    Wiped,
    Absent,
    /// Intact, but absent for the first sessions.
    Late,
    GoneAfterReport,
}
use State::{
    Absent, Corrupt, GoneAfterReport, Intact, Late, OnDeadLogDir, Shorter, UncommittedTail, Wiped,
    WithoutOldestSegments,
};

const STATES: [State; 10] = [
    Intact,
    Shorter,
    UncommittedTail,
    Corrupt,
    WithoutOldestSegments,
    OnDeadLogDir,
    Wiped,
    Absent,
    Late,
    GoneAfterReport,
];

impl State {
    /// The end of the log on its disk.
    fn end(self) -> i64 {
        match self {
            Wiped => 0,
            Shorter => COMMITTED_END - 4,
            UncommittedTail => COMMITTED_END + 2,
            _ => COMMITTED_END,
        }
    }

    fn can_lead(self) -> bool {
        matches!(self, Intact | Shorter | UncommittedTail | WithoutOldestSegments)
    }

    fn report(self, id: i32, is_synced: bool) -> Option<Report> {
        let trust = if is_synced { Trust::Synced } else { Trust::Intact };
        match self {
            Corrupt | OnDeadLogDir | Absent | Late => None,
            Wiped => Some((id, LogTail::default(), Trust::Doubtful, Some(Loss::LogDir))),
            Shorter if is_synced => Some((id, log(id, self.end(), trust).1, Trust::Doubtful, Some(Loss::Log))),
            WithoutOldestSegments => Some(log(id, self.end(), Trust::Doubtful)),
            Intact | Shorter | UncommittedTail | GoneAfterReport => Some(log(id, self.end(), trust)),
        }
    }
}

/// The states of the last leader and of its two followers.
#[derive(Debug, Clone, Copy)]
struct Case {
    states: [State; 3],
    is_synced: bool,
}

impl Case {
    fn replicas(self) -> impl Iterator<Item = (i32, State)> {
        (1..).zip(self.states)
    }

    /// The rules of `docs/guarantees.md`: one synced witness runs, or all replicas have reported and a running one has all records.
    fn is_provable(self) -> bool {
        let has_synced_witness = self.is_synced && self.states.iter().any(|it| matches!(it, Intact | UncommittedTail));
        let have_all_reported = self.replicas().all(|(id, state)| state.report(id, self.is_synced).is_some());
        let has_all_records = self.states.iter().any(|it| it.can_lead() && it.end() >= COMMITTED_END);
        has_synced_witness || (have_all_reported && has_all_records)
    }

    /// Lets the running brokers repeat their reports for two sessions from `first_session`, and checks the election.
    fn check(self, outage: &mut Outage, first_session: u32) {
        let running = self.replicas().filter(|(_, state)| *state != GoneAfterReport);
        let reports: Vec<Report> = running.filter_map(|(id, state)| state.report(id, self.is_synced)).collect();
        for session in first_session..first_session + 2 {
            outage.report_at(SESSION * session, &reports, None);
        }

        let Some((_, leader)) = self.replicas().find(|(id, _)| *id == outage.leader()) else {
            assert!(!self.is_provable(), "no leader in {self:?}: {:?}", outage.partition());
            return;
        };
        let longest = self.states.map(State::end).into_iter().fold(0, i64::max);
        assert!(leader.can_lead() || longest == 0, "{leader:?} leads in {self:?}");
        assert!(leader.end() >= longest.min(COMMITTED_END), "{leader:?} loses records in {self:?}");
    }

    fn run(self, mut outage: Outage) {
        for (id, state) in self.replicas() {
            match state {
                Absent | Late => {}
                Wiped => _ = outage.report_loss(id, Loss::LogDir),
                _ => outage.restart(id),
            }
            if state == WithoutOldestSegments {
                outage.report_integrity(id, false, 0..0);
            }
            if state == GoneAfterReport {
                outage.report_at(SESSION, state.report(id, self.is_synced).as_slice(), None);
                outage.fence(id);
            }
        }
        self.check(&mut outage, 1);

        for (id, _) in self.replicas().filter(|(_, state)| *state == Late) {
            outage.restart(id);
        }
        let states = self.states.map(|state| if state == Late { Intact } else { state });
        Self { states, ..self }.check(&mut outage, 3);
    }
}

#[test]
fn a_provably_complete_replica_is_elected_and_no_election_loses_records() {
    for features_off in [&[][..], &[ELIGIBLE_LEADER_REPLICAS_VERSION]] {
        for min_in_sync in ["1", "2"] {
            let mut outage = Outage::with_replicas(&[1, 2, 3], features_off);
            outage.set("min.insync.replicas", min_in_sync);
            outage.0.run(Operation::FenceBrokers((1..=3).map(|id| (id, outage.epoch(id))).collect()));
            for states in all_states() {
                Case { states, is_synced: false }.run(Outage(outage.0.clone()));
                Case { states, is_synced: true }.run(Outage(outage.0.clone()));
            }
        }
    }
}

/// The order of the two followers does not matter.
fn all_states() -> Vec<[State; 3]> {
    let mut all = Vec::new();
    for leader in STATES {
        for (index, first) in STATES.into_iter().enumerate() {
            all.extend(STATES[index..].iter().map(|second| [leader, first, *second]));
        }
    }
    all
}
