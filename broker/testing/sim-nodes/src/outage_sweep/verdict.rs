//! Judges the logs of a partition at the end, by what its replicas had and what the operator was told.
//!
//! A deleted key or an older value can only return if a record is missing. So each record must be there, unless a cleaner may have
//! removed it.

use std::collections::BTreeMap;

use milena_integrity::recovery::{Plan, Way};

use super::cases::{Case, Phase, Reports, State};
use super::script::{self, COMMITTED, Record};
use crate::cluster::Cluster;
use crate::trace;

/// A step that the operator has taken on the product's advice.
#[derive(Clone, Debug)]
pub(super) struct Consent {
    phase: Phase,
    plan: Plan,
    /// A running replica had all committed records at that time.
    had_whole_log: bool,
}

/// What has happened to a partition since the outage.
#[derive(Clone, Debug, Default)]
pub(super) struct Story {
    /// The writes that were acknowledged.
    pub(super) probes: Vec<(i64, Record)>,
    /// Those that a plan has given up since, when no running replica had all committed records.
    given_up: Vec<(i64, Record)>,
    /// When the first write was acknowledged.
    written_in: Option<Phase>,
    pub(super) consents: Vec<Consent>,
    pub(super) reports: Reports,
    /// The last advice.
    pub(super) last_way: Option<Way>,
}

impl Consent {
    /// Whether the plan has named the loss of this offset. An unknown loss covers only what lies beyond the running logs.
    fn covers(&self, case: &Case, offset: i64) -> bool {
        let loss = &self.plan.loss;
        loss.offsets().any(|range| range.contains(&offset)) || (loss.is_unknown && offset >= case.known_end(self.phase))
    }
}

impl Story {
    pub(super) fn on_acknowledged(&mut self, phase: Phase, offset: i64, probe: Record) {
        self.written_in.get_or_insert(phase);
        self.probes.push((offset, probe));
    }

    pub(super) fn on_consent(&mut self, case: &Case, phase: Phase, plan: Plan) {
        let had_whole_log = self.has_whole_log(case, phase);
        if !had_whole_log {
            let is_named = |offset: &i64| plan.loss.offsets().any(|range| range.contains(offset));
            self.given_up.extend(self.probes.extract_if(.., |(offset, _)| is_named(offset)));
        }
        self.consents.push(Consent { phase, plan, had_whole_log });
    }

    /// Whether the operator has run `milena repair`.
    pub(super) fn has_repaired_offline(&self) -> bool {
        self.consents.iter().any(|consent| matches!(consent.plan.way, Way::RepairOffline(_)))
    }

    /// Rule 1: whether a running replica provably has all committed records.
    pub(super) fn must_lead(&self, case: &Case, phase: Phase) -> bool {
        self.has_whole_log(case, phase) && case.has_proof(phase, self.reports)
    }

    /// A replica that returns after a write lacks that write.
    fn has_whole_log(&self, case: &Case, phase: Phase) -> bool {
        case.has_whole_log(self.written_in.unwrap_or(phase))
    }

    /// The offset after the last write that was acknowledged since the outage.
    pub(super) fn acknowledged_end(&self) -> i64 {
        self.probes.last().map_or(0, |(offset, _)| offset + 1)
    }
}

/// Returns the first broken promise. `logs` has what a consumer reads from each replica.
pub(super) fn judge(cluster: &Cluster, case: &Case, story: &Story, logs: [&[(i64, Record)]; 3]) -> Result<(), String> {
    let log = logs[0];
    let is_equal = |other: &[(i64, Record)]| if case.is_cleaned { values(other) == values(log) } else { other == log };
    if !logs.into_iter().all(is_equal) {
        let offsets = logs.map(|log| log.iter().map(|(offset, _)| *offset).collect::<Vec<_>>());
        return Err(format!("the replicas have different records, at the offsets {offsets:?}"));
    }
    if let Some(probe) = story.probes.iter().find(|probe| !log.contains(probe)) {
        return Err(format!("the acknowledged write {probe:?} is lost"));
    }

    for probe in story.given_up.iter().filter(|probe| !log.contains(probe)) {
        if !cluster.machines.iter().any(|machine| script::quarantined(&machine.disk(), &case.name()).contains(probe)) {
            return Err(format!("the acknowledged write {probe:?} was given up, but not quarantined"));
        }
    }

    let is_written = |(offset, record): &&(i64, Record)| *offset <= COMMITTED && *record == Record::at(*offset);
    if let Some(record) = log.iter().find(|it| !is_written(it) && !it.1.is_probe()) {
        return Err(format!("no producer has written {record:?}"));
    }

    let mut lost: Vec<i64> = (0..COMMITTED).filter(|offset| !log.contains(&(*offset, Record::at(*offset)))).collect();
    let lacks_records = !lost.is_empty() || !story.given_up.is_empty();
    if case.is_cleaned {
        lost.retain(|offset| !is_obsolete(*offset, log));
    }
    for offset in &lost {
        judge_loss(cluster, case, story, *offset)?;
    }

    // With a cleaner, a missing record does not show whether a loss was declared.
    let is_lossless = !lacks_records || (story.consents.is_empty() && case.has_whole_log(Phase::First));
    if is_lossless {
        judge_rebuilds(case, log)?;
    }
    Ok(())
}

/// The last value of each key that is not deleted.
fn values(log: &[(i64, Record)]) -> BTreeMap<&str, &str> {
    let mut values = BTreeMap::new();
    for (_, Record { key, value }) in log {
        match value {
            Some(value) => values.insert(key.as_str(), value.as_str()),
            None => values.remove(key.as_str()),
        };
    }
    values
}

/// Whether a cleaner may remove a committed record: its key has a later one, or it is a tombstone that hides nothing in `log`.
fn is_obsolete(offset: i64, log: &[(i64, Record)]) -> bool {
    let record = Record::at(offset);
    if record.value.is_none() {
        return log.iter().all(|(_, other)| other.key != record.key);
    }
    (offset + 1..COMMITTED).any(|later| Record::at(later).key == record.key)
}

fn judge_loss(cluster: &Cluster, case: &Case, story: &Story, offset: i64) -> Result<(), String> {
    let holders = case.holders(offset);
    let is_corrupt = |(id, state): (i32, State)| {
        matches!(state, State::Corrupt | State::SilentlyCorrupt) && offset == script::corrupt_offset(id)
    };
    // The outage itself has removed it from all disks.
    if holders.is_empty() && !case.replicas().any(is_corrupt) {
        return Ok(());
    }

    let Some(consent) = story.consents.iter().find(|consent| consent.covers(case, offset)) else {
        return Err(format!("offset {offset} is lost, and no plan has named it: {:?}", story.consents));
    };
    if consent.had_whole_log {
        return Err(format!("the advice has lost offset {offset}, although a running replica had all records"));
    }

    for id in holders {
        if !case.states[id as usize - 1].runs(consent.phase) && !consent.plan.start_first.contains(&id) {
            return Err(format!(
                "the advice does not name broker {id}, which has the lost offset {offset}: {consent:?}"
            ));
        }
        if !script::quarantined(&cluster.machine(id).disk(), &case.name()).contains(&(offset, Record::at(offset))) {
            return Err(format!("broker {id} has removed its copy of the lost offset {offset}"));
        }
    }
    Ok(())
}

/// A log that is a beginning of the leader's log only fetches.
fn judge_rebuilds(case: &Case, log: &[(i64, Record)]) -> Result<(), String> {
    for (id, state) in case.replicas() {
        let is_prefix = match state {
            State::Corrupt | State::SilentlyCorrupt | State::Headless => false,
            State::Tail => log.contains(&(COMMITTED, Record::at(COMMITTED))),
            _ => true,
        };
        if is_prefix && trace::take_rebuild(id, case.name().to_string()) {
            return Err(format!("broker {id} has rebuilt a log that was a beginning of the leader's log"));
        }
    }
    Ok(())
}
