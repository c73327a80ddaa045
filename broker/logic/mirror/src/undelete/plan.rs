//! Plans an undelete: which kept log each partition gets, how its open transactions end, and the topic's configs.
//!
//! A *witness* is the log of a replica that was in sync or eligible at the deletion, was synced since, and has no defect.
//! A log is *complete* if it has no defect, contains a witness, and lacks nothing that another log shows to be
//! committed. The complete log of the highest rank leads. Without one the highest rank leads, and the plan says so.

use std::collections::BTreeMap;

use milena_metadata::deleted::{DeletedTopic, Source};
use milena_metadata::image::{ConfigMap, PartitionRegistration};
use milena_metadata::log_report::{LogTail, Loss};
use milena_metadata::ranking::{ReplicaTail, rank_logs};
use milena_protocol::{Offset, Timestamp};

use super::api::{Aborted, Plan, PlannedPartition};
use super::peer::{Found, OpenTransaction, Verdict};
use crate::retention::{self, NO_LIMIT};

/// An undelete before its topic exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Draft {
    /// By partition index.
    pub sources: Vec<Option<Source>>,
    /// The transactions that the sources leave open. See [`Draft::end_transactions`].
    pub open: Vec<OpenTransaction>,
    /// The configs of the new topic.
    pub configs: BTreeMap<String, String>,
    /// What the operator sees.
    pub plan: Plan,
}

impl Draft {
    /// Plans with the `logs` of all brokers but the `absent` ones. `effective` has the configs that would be in force.
    pub fn new(
        entry: &DeletedTopic,
        logs: &[Found],
        absent: &[i32],
        effective: &BTreeMap<&str, String>,
        now: Timestamp,
    ) -> Self {
        let config = |key: &str| effective.get(key).map(|value| value.trim());
        let is_compacted = config("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let mut by_partition = BTreeMap::<i32, Vec<&Found>>::new();
        for log in logs.iter().filter(|log| entry.holders.contains(&log.broker_id)) {
            by_partition.entry(log.partition).or_default().push(log);
        }

        let (mut sources, mut open, mut plan, mut chosen) = (Vec::new(), Vec::new(), Plan::default(), Vec::new());
        for (partition, registration) in (0..).zip(&entry.partitions) {
            // Among equal logs, the preferred replica leads.
            let found = by_partition.remove(&partition).unwrap_or_default();
            let of_replica = |id: &i32| found.iter().copied().find(|log| log.broker_id == *id);
            let found: Vec<&Found> = registration.replicas.iter().filter_map(of_replica).collect();

            let choice = choose(registration, &found, is_compacted);
            if let Some((log, source)) = &choice {
                chosen.push(*log);
                for &(producer_id, producer_epoch, first_offset) in &log.scanned.open_transactions {
                    if first_offset < source.log_end_offset {
                        open.push(OpenTransaction { partition, producer_id, producer_epoch, first_offset });
                    }
                }
            }
            let source = choice.map(|(_, source)| source);
            plan.partitions.push(describe(partition, registration, source.as_ref(), absent));
            sources.push(source);
        }

        let oldest_ms = chosen.iter().filter_map(|log| log.scanned.oldest_ms).min();
        let bytes = chosen.iter().map(|log| log.bytes as i64).max();
        let mut configs = entry.configs.clone();
        for key in retention::exceeded(config, oldest_ms, bytes, now) {
            plan.suspended.insert(key.to_owned(), configs.insert(key.to_owned(), NO_LIMIT.to_owned()));
        }
        Self { sources, open, configs, plan }
    }

    /// Decides each open transaction. `verdicts` has those that a coordinator knows, by their positions.
    ///
    /// # Errors
    /// A transaction that may be in progress. The topic must not exist before it ends: a closed topic refuses markers.
    pub fn end_transactions(&mut self, verdicts: &BTreeMap<usize, Verdict>) -> Result<(), OpenTransaction> {
        for (index, open) in self.open.iter().enumerate() {
            let OpenTransaction { partition, producer_id, producer_epoch, first_offset } = *open;
            let source = self.sources[partition as usize].as_mut().filter(|source| source.is_complete);
            match (verdicts.get(&index), source) {
                (Some(Verdict::Pending), _) => return Err(*open),
                (Some(Verdict::Aborted), _) => {}
                (Some(Verdict::Committed), Some(source)) => source.commits.push((producer_id, producer_epoch)),
                // An incomplete log may have only a part of a committed transaction.
                (Some(Verdict::Committed | Verdict::Unknown) | None, _) => {
                    self.plan.aborted.push(Aborted { partition, producer_id, first_offset });
                }
            }
        }
        Ok(())
    }
}

/// The plan of an undelete whose topic exists with these `configs`. The metadata does not have its aborted transactions.
pub fn continued(entry: &DeletedTopic, sources: &[Option<Source>], configs: &ConfigMap) -> Plan {
    let mut plan = Plan::default();
    for ((partition, registration), source) in (0..).zip(&entry.partitions).zip(sources) {
        plan.partitions.push(describe(partition, registration, source.as_ref(), &[]));
    }
    for key in retention::KEYS {
        let old = entry.configs.get(key);
        if configs.get(key).is_some_and(|value| &**value == NO_LIMIT) && old.is_none_or(|old| old != NO_LIMIT) {
            plan.suspended.insert(key.to_owned(), old.cloned());
        }
    }
    plan
}

fn choose<'a>(
    registration: &PartitionRegistration,
    logs: &[&'a Found],
    is_compacted: bool,
) -> Option<(&'a Found, Source)> {
    let tails: Vec<ReplicaTail> = logs.iter().map(|log| tail_of(registration, log, is_compacted)).collect();
    let ranked = rank_logs(&tails);

    // A replica that has crashed may have lost its end before the deletion, so it is a witness only if it is electable.
    let is_witness = |index: usize| {
        ranked[index].is_trusted && logs[index].is_intact && registration.is_electable(logs[index].broker_id)
    };
    let contains = |own: &LogTail, other: &LogTail| own.contains(other) && own.last_epoch() >= other.last_epoch();
    let is_complete = |index: usize| {
        tails[index].loss.is_none()
            && ranked[index].rank.is_lossless()
            && (0..logs.len()).any(|other| is_witness(other) && contains(&tails[index].tail, &tails[other].tail))
    };
    // `max_by_key` returns the last of equal logs.
    let best =
        (0..logs.len()).rev().max_by_key(|index| (is_complete(*index), ranked[*index].rank, is_witness(*index)))?;

    // A follower may have missed a DeleteRecords. The leader knows the start; without it, no deleted record may return.
    let start_of = |log: &&Found| log.scanned.deleted_end;
    let of_leader = logs.iter().find(|log| log.broker_id == registration.leader).map(start_of);
    // After an unclean election, the offsets of a log that was given up mean other records.
    let current = logs.iter().zip(&ranked).filter(|(_, ranked)| !ranked.is_given_up);
    let start = of_leader.or_else(|| current.map(|(log, _)| start_of(log)).max())?;

    let (log, log_end_offset) = (logs[best], tails[best].tail.end_offset());
    let last_epochs = logs.iter().filter_map(|log| log.scanned.epochs.first().map(|(epoch, _)| *epoch));
    let source = Source {
        broker_id: log.broker_id,
        log_start_offset: start.max(log.scanned.log_start_offset).min(log_end_offset),
        log_end_offset,
        is_complete: is_complete(best),
        last_epoch: last_epochs.max().unwrap_or(-1),
        first_dirty_offset: log.first_dirty_offset,
        commits: Vec::new(),
    };
    Some((log, source))
}

fn tail_of(registration: &PartitionRegistration, log: &Found, is_compacted: bool) -> ReplicaTail {
    let (id, scanned) = (log.broker_id, &log.scanned);
    let may_have_gaps = is_compacted || log.first_dirty_offset.is_some();
    let missing_from: Option<Offset> = if may_have_gaps { None } else { scanned.gap };
    let lacks_segments = missing_from.is_some() || scanned.deleted_end < scanned.log_start_offset;
    let has_defect = scanned.is_corrupt || lacks_segments || registration.integrity.incomplete.contains(&id);

    let end = missing_from.unwrap_or(scanned.log_end_offset);
    let epochs = scanned.epochs.iter().copied().filter(|(_, start_offset)| *start_offset <= end);
    let led_in = if registration.leader == id {
        Some(registration.leader_epoch)
    } else {
        // The leader epoch rose by one when the partition lost its leader.
        (registration.last_known_leader() == Some(id)).then(|| registration.leader_epoch - 1)
    };
    ReplicaTail {
        tail: LogTail::new(end, epochs).with_high_watermark(log.high_watermark),
        loss: has_defect.then_some(Loss::Log),
        had_all_committed: registration.had_all_committed(id),
        led_in,
        given_up_in: registration.given_up_in(id),
    }
}

fn describe(
    partition: i32,
    registration: &PartitionRegistration,
    source: Option<&Source>,
    absent: &[i32],
) -> PlannedPartition {
    let reason = match source {
        Some(source) if source.is_complete => None,
        Some(_) => Some("no kept log is known to have all acknowledged records"),
        None => Some("no running broker has a kept log of it"),
    };
    let absent: Vec<i32> = absent.iter().copied().filter(|id| registration.replicas.contains(id)).collect();
    let advice =
        if absent.is_empty() { String::new() } else { format!("; the stopped brokers {absent:?} may have one") };
    PlannedPartition {
        partition,
        broker_id: source.map(|source| source.broker_id),
        log_start_offset: source.map_or(0, |source| source.log_start_offset),
        log_end_offset: source.map_or(0, |source| source.log_end_offset),
        incomplete: reason.map(|reason| format!("{reason}{advice}")),
    }
}
