//! Judges what consumers get from a partition, by what its replicas had and what the operator was told.

use milena_integrity::recovery::{Plan, Way};

use super::cases::{ABORTED, BEGIN, Case, MARKER, Shape};
use crate::cluster::Cluster;
use crate::outage_sweep::cases::BROKERS;
use crate::outage_sweep::clients::Reading;
use crate::outage_sweep::script::{self, Record};

/// A plan that the operator has followed.
#[derive(Clone, Debug)]
pub(super) struct Consent {
    pub(super) plan: Plan,
    /// The brokers that ran or were starting at that time.
    pub(super) running: Vec<i32>,
}

/// What has happened to a partition since the outage.
#[derive(Clone, Debug, Default)]
pub(super) struct Story {
    /// The writes that were acknowledged.
    pub(super) probes: Vec<(i64, Record)>,
    pub(super) consents: Vec<Consent>,
    /// The last advice.
    pub(super) last_way: Option<Way>,
}

impl Story {
    /// The first plan that has named the loss of this offset. An unknown loss covers only what lies beyond the running logs.
    fn consent_to_lose(&self, case: &Case, offset: i64) -> Option<&Consent> {
        self.consents.iter().find(|Consent { plan, running }| {
            let is_named = plan.loss.offsets().any(|range| range.contains(&offset));
            is_named || (plan.loss.is_unknown && offset >= case.known_end(running))
        })
    }
}

/// Checks what must hold at any time for the records that a `read_committed` consumer has got.
pub(super) fn judge_delivered(case: &Case, story: &Story, reading: &Reading) -> Result<(), String> {
    for found in &reading.delivered {
        let offset = found.offset;
        if found.key == ABORTED {
            return Err(format!("rule 3: a consumer gets the aborted record at offset {offset}"));
        }
        // A plan that gives up the end of the emptied log gives up the deletion, too.
        if is_deleted(case, offset, &found.key) && story.consent_to_lose(case, case.end() - 1).is_none() {
            return Err(format!("rule 3: a consumer gets the deleted record at offset {offset}: {:?}", story.consents));
        }
    }
    Ok(())
}

/// Returns the first broken rule at the end. `readings` has what a `read_committed` consumer reads from each replica.
pub(super) fn judge(cluster: &Cluster, case: &Case, story: &Story, readings: [&Reading; 3]) -> Result<(), String> {
    for reading in readings {
        judge_delivered(case, story, reading)?;
    }

    // A replica that has applied DeleteRecords does not get these records back from a leader that has missed it.
    // Nor does it get that leader's uncommitted record at one of the deleted offsets.
    let logs = readings.map(|reading| {
        let mut log = reading.records.clone();
        log.retain(|(offset, record)| !is_deleted(case, *offset, &record.key));
        log.retain(|(_, record)| case.shape != Shape::Emptied || record.key != super::history::UNCOMMITTED);
        log
    });
    let log = &logs[0];
    if logs.iter().any(|other| other != log) {
        return Err(format!("rule 2: the replicas have different records: {logs:?}"));
    }
    if let Some(probe) = story.probes.iter().find(|probe| !log.contains(probe)) {
        return Err(format!("rule 2: the acknowledged write {probe:?} is lost"));
    }

    if case.shape == Shape::Emptied {
        // New records have taken the offsets to which the end has fallen.
        let first_new = log.first().map_or(case.end(), |(offset, _)| *offset);
        for offset in first_new..case.end() {
            judge_loss(cluster, case, story, offset)
                .map_err(|reason| format!("rule 3: the end offset has fallen to {first_new}, and {reason}"))?;
        }
        return Ok(());
    }

    for offset in 0..case.end() {
        if !log.contains(&(offset, case.record(offset))) {
            judge_loss(cluster, case, story, offset).map_err(|reason| format!("rule 2: {reason}"))?;
        }
    }

    let is_outcome_known = case.setting.keeps_outcomes() || log.contains(&(MARKER, case.record(MARKER)));
    let is_hidden = readings.iter().any(|reading| reading.delivered.iter().all(|found| found.offset != BEGIN));
    if case.commits() && is_outcome_known && is_hidden {
        return Err(format!("rule 3: a consumer does not get the committed record at offset {BEGIN} of {log:?}"));
    }
    Ok(())
}

fn is_deleted(case: &Case, offset: i64, key: &str) -> bool {
    case.shape == Shape::Emptied && offset < case.end() && key == case.record(offset).key
}

/// Checks that a committed offset was given up with reason and with notice, and that its copies still exist.
fn judge_loss(cluster: &Cluster, case: &Case, story: &Story, offset: i64) -> Result<(), String> {
    if offset < case.tier_end() {
        return Err(format!("offset {offset} is lost, although remote storage has it: {:?}", story.consents));
    }

    // The outage itself has removed it from all disks.
    let holders: Vec<i32> = BROKERS.into_iter().filter(|id| case.has(*id, offset)).collect();
    if holders.is_empty() && !BROKERS.into_iter().any(|id| case.is_corrupt(id)) {
        return Ok(());
    }

    let Some(consent) = story.consent_to_lose(case, offset) else {
        return Err(format!("offset {offset} is lost, and no plan has named it: {:?}", story.consents));
    };
    if let Some(id) = case.best_holder(&consent.running, offset) {
        return Err(format!("the advice has lost offset {offset}, although broker {id} had a better log: {consent:?}"));
    }

    let record = (offset, case.record(offset));
    let is_data = case.shape != Shape::Emptied && record.1.value.is_some();
    for id in holders {
        if !consent.running.contains(&id) && !consent.plan.start_first.contains(&id) {
            return Err(format!("the advice omits broker {id}, which has the lost offset {offset}: {consent:?}"));
        }
        if is_data && !script::quarantined(&cluster.machine(id).disk(), &case.name()).contains(&record) {
            return Err(format!("broker {id} has removed its copy of the lost offset {offset}"));
        }
    }
    Ok(())
}
