//! Chooses the recovery option that gives up the fewest records.
//!
//! Each readable log offers one option: the partition continues with that log. An automatic repair is an option, too.

use std::fmt;
use std::ops::Range;

use milena_protocol::{BrokenInvariant, LeaderEpoch, Offset, invariant};
use serde::{Deserialize, Serialize};

use super::loss::{Cost, History, Loss};
use super::replicas::{Condition, PartitionState, ReplicaLog};
use crate::state::Difference;

/// The recovery plan for a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The recovery option with the smallest loss.
    pub way: Way,
    /// The offsets that this option gives up.
    pub loss: Loss,
    /// Brokers that may have the records of `loss`. Starting them first, with all their disks, loses nothing.
    pub start_first: Vec<i32>,
    /// The plan holds only in this leader epoch.
    pub leader_epoch: LeaderEpoch,
}

/// A recovery option. Only [`Way::Elect`] and [`Way::DeclareLost`] can be [executed](Way::is_executable).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Way {
    /// An election or a repair follows without an operator, or none is needed.
    Wait,
    /// This broker has not responded, so there is no plan yet.
    #[serde(rename = "AskAgain")]
    RequestAgain(i32),
    /// This broker is starting, so there is no plan yet. The operator may give it up.
    AwaitStart(i32),
    /// An unclean election of this broker.
    Elect(i32),
    /// This broker declares its corrupt or missing records lost. It is then elected, if the partition needs that.
    DeclareLost(i32),
    /// No replica can be read. The operator starts [`Plan::start_first`].
    StartBrokers,
    /// The operator stops this broker, and runs `milena repair` on its log.
    RepairOffline(i32),
    /// The operator stops the incomplete leader, so that the next plan elects the successor.
    StopLeader {
        /// The leader's broker.
        leader: i32,
        /// The broker with an intact log.
        successor: i32,
    },
    /// A scrub has found different records, and only the operator can tell which are right.
    Compare,
    /// The operator commits or aborts the transactions of [`PartitionState::undecided`].
    EndTransactions,
}

impl Way {
    /// Whether a broker can execute this option on behalf of the operator.
    pub fn is_executable(self) -> bool {
        matches!(self, Way::Elect(_) | Way::DeclareLost(_))
    }
}

impl fmt::Display for Way {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Way::Wait => write!(formatter, "wait for the automatic election or repair"),
            Way::RequestAgain(id) => write!(formatter, "wait until broker {id} responds or is fenced"),
            Way::AwaitStart(id) => write!(formatter, "wait until broker {id} has started"),
            Way::Elect(id) => write!(formatter, "elect broker {id}"),
            Way::DeclareLost(id) => {
                write!(formatter, "keep the log of broker {id}, and declare its corrupt or missing records lost")
            }
            Way::StartBrokers => write!(formatter, "start the brokers with all their disks"),
            Way::RepairOffline(id) => write!(formatter, "stop broker {id}, and remove its corrupt batches"),
            Way::StopLeader { leader, successor } => {
                write!(formatter, "stop broker {leader}, and elect broker {successor}")
            }
            Way::Compare => write!(formatter, "compare the replicas' records, and choose the correct replica"),
            Way::EndTransactions => write!(formatter, "end the open transactions"),
        }
    }
}

/// A recovery option with its loss.
struct Candidate {
    way: Way,
    loss: Loss,
    cost: Cost,
    /// Whether the kept log has no known defect.
    is_complete: bool,
}

impl Candidate {
    fn new(history: &History<'_>, way: Way, kept: &ReplicaLog, given_up: &[Range<Offset>]) -> Self {
        let (loss, cost) = history.loss(kept, given_up);
        Self { way, loss, cost, is_complete: kept.is_complete() }
    }

    /// The sort key; the smallest is the best. Among equal losses, a complete log comes first, and then an election.
    fn order(&self) -> impl Ord + use<> {
        let offsets: Offset = self.loss.offsets().map(|it| it.end - it.start).sum();
        (self.cost, offsets, !self.is_complete, !matches!(self.way, Way::Elect(_)))
    }
}

impl PartitionState {
    /// Returns the plan with the smallest loss.
    pub fn plan(&self) -> Plan {
        if let Some(id) = self.first_in(&Condition::Silent) {
            return self.without_loss(Way::RequestAgain(id));
        }

        let plan = self.least_loss();
        if plan.way == Way::Wait {
            let has_undecided = self.undecided().is_some_and(|open| !open.is_empty());
            return if has_undecided { self.without_loss(Way::EndTransactions) } else { plan };
        }
        if let Some(id) = self.first_in(&Condition::Starting) {
            return self.without_loss(Way::AwaitStart(id));
        }

        debug_assert_eq!(self.check(&plan), Ok(()));
        plan
    }

    /// What must hold for a plan, whatever the replicas have reported.
    fn check(&self, plan: &Plan) -> Result<(), BrokenInvariant> {
        invariant!(
            plan.loss.offsets().next().is_none() || self.logs().all(|(_, log)| !log.is_in_tier),
            "{plan:?} gives up offsets before remote storage was asked for them"
        );

        let (Way::Elect(id) | Way::DeclareLost(id)) = plan.way else { return Ok(()) };
        invariant!(
            self.replicas.iter().all(|replica| !matches!(replica.condition, Condition::Silent | Condition::Starting)),
            "{plan:?} does not wait for a running broker that may have more records"
        );
        invariant!(
            plan.loss.is_nothing() || plan.start_first == self.absent(),
            "{plan:?} does not name the absent brokers, which may have the lost records"
        );

        if plan.way == Way::Elect(id) {
            let needs_none = self.leader.is_some() || self.logs().any(|(it, log)| it.is_electable && log.is_online);
            invariant!(!needs_none, "{plan:?} is an unclean election of a partition that needs none");
        }
        Ok(())
    }

    fn least_loss(&self) -> Plan {
        let Some(history) = History::of(self) else { return self.without_any_log() };
        let Some(Candidate { way, loss, .. }) = self.best(&history) else {
            return match self.follower_without_source() {
                Some(id) => Plan { start_first: self.absent(), ..self.without_loss(Way::RepairOffline(id)) },
                None => self.without_loss(Way::Wait),
            };
        };

        // The first attempt of a repair may still succeed. For example, a wrong index needs no other replica.
        let is_first_attempt = |log: &ReplicaLog| (!log.is_online || !log.corrupt.is_empty()) && log.obstacle.is_none();
        let is_repairing = |log: &ReplicaLog| is_first_attempt(log) || log.is_in_tier;
        let gives_up_offsets = loss.offsets().next().is_some();
        if way == Way::Wait || (gives_up_offsets && self.logs().any(|(_, log)| is_repairing(log))) {
            return self.without_loss(Way::Wait);
        }

        let start_first = if loss.is_nothing() { Vec::new() } else { self.absent() };
        Plan { way, loss, start_first, leader_epoch: self.leader_epoch }
    }

    /// A follower whose repair has failed, and that is corrupt where the leader has a hole. A repair copies no hole, so
    /// this follower would stay offline. A compacted log is rebuilt instead.
    fn follower_without_source(&self) -> Option<i32> {
        let of_leader = self.log_of(self.leader?).filter(|log| !log.is_compacted)?;
        let is_in_hole = |corrupt: &Range<Offset>| {
            let start = corrupt.start.max(of_leader.offsets.start);
            of_leader.holes.iter().any(|hole| start.max(hole.start) < corrupt.end.min(hole.end))
        };
        let is_blocked = |log: &ReplicaLog| log.obstacle.is_some() && !log.is_compacted && !log.is_in_tier;
        let (replica, _) = self.logs().find(|(replica, log)| {
            Some(replica.id) != self.leader && is_blocked(log) && log.corrupt.iter().any(is_in_hole)
        })?;
        Some(replica.id)
    }

    /// Returns another option that is not known to lose a committed record, and loses less than if broker `id` gave up
    /// its corrupt records.
    pub fn better_than_giving_up(&self, id: i32) -> Option<Way> {
        let own = self.log_of(id).filter(|log| !log.corrupt.is_empty())?;
        let history = History::of(self)?;
        let Some(best) = self.best(&history) else { return Some(Way::Wait) };

        let (_, own_cost) = history.loss(own, &own.corrupt);
        let is_better = best.cost.committed == 0 && best.cost < own_cost;
        (is_better && ![Way::Compare, Way::DeclareLost(id)].contains(&best.way)).then_some(best.way)
    }

    /// Returns `None` if the partition needs no operator.
    fn best(&self, history: &History<'_>) -> Option<Candidate> {
        let candidates = match self.leader {
            Some(leader) => self.ways_with_leader(history, leader),
            None => self.ways_without_leader(history),
        };
        candidates.into_iter().min_by_key(Candidate::order)
    }

    fn ways_without_leader(&self, history: &History<'_>) -> Vec<Candidate> {
        if self.logs().any(|(replica, log)| replica.is_electable && log.is_online) {
            return Vec::new();
        }

        let mut candidates = Vec::new();
        for (replica, log) in self.logs() {
            // The election of a corrupt log gives up none of its batches. The other replicas can still repair it.
            let (way, corrupt) = if log.is_online {
                (Way::Elect(replica.id), &[][..])
            } else if self.can_copy_corrupt_batches(log) {
                (Way::Wait, &[][..])
            } else {
                (giving_up(replica.id, log), &log.corrupt[..])
            };

            // The loss lists oldest records that have no copy, but the cost ignores them: another log may lack them
            // without knowing it.
            let (loss, _) = history.loss(log, &[corrupt, &[self.unrestorable_head(log)]].concat());
            candidates.push(Candidate { loss, ..Candidate::new(history, way, log, corrupt) });
        }
        candidates
    }

    /// The lost oldest records of `log` that no other replica can restore.
    fn unrestorable_head(&self, log: &ReplicaLog) -> Range<Offset> {
        let lost = &log.lost_head;
        let overlapping = self.logs().map(|(_, other)| other).filter(|other| other.offsets.contains(&lost.end));
        let intact_from = |other: &ReplicaLog| {
            let corrupt = other.corrupt.iter().filter(|it| it.start < lost.end);
            corrupt.map(|it| it.end).fold(other.offsets.start, Offset::max)
        };
        lost.start..overlapping.map(intact_from).fold(lost.end, Offset::min)
    }

    fn ways_with_leader(&self, history: &History<'_>, leader: i32) -> Vec<Candidate> {
        // A leader that cannot be read is about to lose its leadership.
        let Some(of_leader) = self.log_of(leader) else { return Vec::new() };
        if self.logs().any(|(_, log)| log.difference == Some(Difference::Undecided)) && of_leader.corrupt.is_empty() {
            return vec![Candidate::new(history, Way::Compare, of_leader, &[])];
        }
        if self.is_repaired_by_followers(of_leader) {
            return Vec::new();
        }

        let way = if of_leader.corrupt.is_empty() { Way::DeclareLost(leader) } else { giving_up(leader, of_leader) };
        let given_up = [std::slice::from_ref(&of_leader.lost_head), &of_leader.corrupt].concat();
        let mut candidates = vec![Candidate::new(history, way, of_leader, &given_up)];

        // A diverged follower does not fetch, so it cannot take over while the leader runs.
        for (replica, log) in self.logs().filter(|(_, log)| log.difference == Some(Difference::Diverged)) {
            if log.is_online && log.corrupt.is_empty() && log.lost_head.is_empty() {
                let way = Way::StopLeader { leader, successor: replica.id };
                candidates.push(Candidate::new(history, way, log, &[]));
            }
        }
        candidates
    }

    /// Whether the followers can make up for the defects of the leader's log, so that no operator needs to act.
    fn is_repaired_by_followers(&self, of_leader: &ReplicaLog) -> bool {
        if !of_leader.corrupt.is_empty() {
            let has_all = |log: &ReplicaLog| of_leader.corrupt.iter().all(|it| log.has_intact(it, of_leader));
            let can_take_over = self.logs().any(|(_, log)| log.is_complete() && has_all(log));
            return can_take_over || self.can_copy_corrupt_batches(of_leader);
        }

        let lost = &of_leader.lost_head;
        if lost.is_empty() {
            return true;
        }
        let has_some = |log: &&ReplicaLog| log.offsets.start < lost.end && log.offsets.contains(&lost.end);
        let holders: Vec<&ReplicaLog> = self.logs().map(|(_, log)| log).filter(has_some).collect();
        let can_copy = |log: &ReplicaLog| !of_leader.is_compacted && !log.is_compacted && log.difference.is_none();
        if holders.iter().any(|log| log.is_complete() || (can_copy(log) && log.corrupt.is_empty())) {
            return true;
        }

        // The leader automatically gives up the records that no replica can have.
        holders.is_empty() && self.absent().is_empty()
    }

    /// Whether a log that was never compacted can replace all its corrupt batches with copies from other replicas.
    fn can_copy_corrupt_batches(&self, log: &ReplicaLog) -> bool {
        let is_source = |other: &ReplicaLog| !other.is_compacted && other.stale.is_none() && other.difference.is_none();
        let has_source = |offsets: &Range<Offset>| {
            !log.is_compacted && self.logs().any(|(_, other)| is_source(other) && other.has_intact(offsets, log))
        };
        log.corrupt.iter().all(has_source)
    }

    /// The plan if no replica has a log that can be read.
    fn without_any_log(&self) -> Plan {
        if self.leader.is_some() {
            return self.without_loss(Way::Wait);
        }

        let start_first = self.absent();
        let is_empty = |condition: &Condition| matches!(condition, Condition::WithoutLog | Condition::WithoutLogDir);
        match self.replicas.iter().find(|replica| is_empty(&replica.condition)) {
            Some(empty) => {
                let loss = Loss { is_unknown: true, ..Loss::default() };
                Plan { way: Way::Elect(empty.id), loss, start_first, leader_epoch: self.leader_epoch }
            }
            None => Plan { start_first, ..self.without_loss(Way::StartBrokers) },
        }
    }

    fn without_loss(&self, way: Way) -> Plan {
        Plan { way, loss: Loss::default(), start_first: Vec::new(), leader_epoch: self.leader_epoch }
    }
}

/// How a replica gives up its corrupt batches. A running broker does that only for a compacted log.
fn giving_up(id: i32, log: &ReplicaLog) -> Way {
    if log.is_compacted { Way::DeclareLost(id) } else { Way::RepairOffline(id) }
}
