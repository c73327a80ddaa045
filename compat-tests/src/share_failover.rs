//! `compat share-failover`: Java share consumers work on one partition while its leader, the group coordinator and the share
//! coordinator are killed in turn. Each of the three runs on a node of its own. The leader of the dead-letter topic dies
//! with the group coordinator in the first round, and with the next role in each further round.
//!
//! No record may be lost, none may have two holders under one leader, and a confirmed accept or reject must not come again.
//! Each rejected or exhausted record must have a dead letter with its copy, and no other record may have one.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use clap::Args;
use serde_json::Value;
use uuid::Uuid;

use crate::{
    Outcome,
    cluster::{Config, Program, Tools},
    daemon::Daemon,
    java,
    logged_errors::LoggedErrors,
    print_line,
    raw::{
        records::{contents, letter_header},
        requests::{Topic, fetch, from_offset, list_offsets},
    },
    side_by_side,
    testbed::{
        changes, keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids, until},
    },
};

/// The name of the topic and of the group.
const JOBS: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
/// The causes that a dead letter names.
const REJECTED: &str = "Offset rejected by client.";
const EXHAUSTED: &str = "Offset delivery count exceeded the threshold.";
/// Each role, and the topic whose leader has it.
const ROLES: [(&str, &str); 3] = [
    ("the group coordinator", "__consumer_offsets"),
    ("the partition's leader", JOBS),
    ("the share coordinator", "__share_group_state"),
];
/// As many as `compat-tests/java/ShareWorkers.java` starts with.
const CONSUMERS: i64 = 3;
const DELIVERY_LIMIT: i64 = 5;
/// So many new records show that the group works.
const PROGRESS: i64 = 60;
const SETTINGS: Config = &[
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("share.coordinator.snapshot.update.records.per.snapshot", "20"),
    ("share.coordinator.cold.partition.snapshot.interval.ms", "500"),
    ("share.coordinator.state.topic.prune.interval.ms", "500"),
];

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// Each round has three kills.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
}

/// True if all promises are kept.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    side_by_side::run("share-failover", &[("kill of each coordinator and of the leader", ())], None, |_, ()| {
        let network = Network::loopback(NODES)?;
        let mut nodes = Nodes::start(&network, Program::milena(tools), SETTINGS)?;
        let outcome = live(&mut nodes, options, tools);
        keep_if_failed(outcome, &mut nodes, "share-failover")
    })
}

fn live(nodes: &mut Nodes<'_>, options: &Options, tools: &Tools) -> Outcome {
    nodes.create_topic(JOBS, 1)?;
    changes::set_for_group(nodes, JOBS, "share.auto.offset.reset", "earliest")?;
    nodes.create_topic_with(DEAD_LETTERS, 1, &[("errors.deadletterqueue.group.enable", "true")])?;
    changes::set_for_group(nodes, JOBS, "errors.deadletterqueue.topic.name", DEAD_LETTERS)?;
    changes::set_for_group(nodes, JOBS, "errors.deadletterqueue.copy.record.enable", "true")?;
    let (mut workers, _classes) = java::start_beside(tools, "ShareWorkers", &[nodes.bootstrap(), JOBS.to_owned()])?;
    let (mut ledger, mut newest) = (Ledger::default(), CONSUMERS - 1);
    ledger.until_progress(&mut workers, newest)?;

    for round in 0..options.rounds {
        let node_of = |role: usize| (round + role) % NODES + 1;
        for (victim, (name, topic)) in ROLES.into_iter().enumerate() {
            ROLES
                .iter()
                .enumerate()
                .try_for_each(|(role, (_, topic))| changes::until_leading(nodes, topic, node_of(role)))?;
            changes::until_leading(nodes, DEAD_LETTERS, node_of(round % ROLES.len()))?;
            ledger.until_progress(&mut workers, newest)?;

            // A new member needs the group coordinator, and the one that leaves ends its session.
            let (killed, first_line) = (node_of(victim), ledger.lines);
            nodes.kill(killed)?;
            workers.say("replace")?;
            newest += 1;
            ledger.until_progress(&mut workers, newest).map_err(|error| format!("without {name}: {error}"))?;
            if topic != JOBS {
                ledger.check_holders(first_line..ledger.lines)?;
            }
            nodes.start_together(&[killed])?;
        }
    }

    // The consumers go on, so the ledger and the source are read after the letters.
    let owed: BTreeSet<i64> = ledger.rejected.union(&ledger.given_up).copied().collect();
    let letters = until("the dead letters are right", || {
        let letters: Vec<Value> = read_topic(nodes, DEAD_LETTERS)?.into_values().collect();
        let source = read_topic(nodes, JOBS)?;
        ledger.read(&workers)?;
        ledger.check_letters(&owed, &letters, &source).map(|()| letters.len())
    })?;

    let (kills, records, confirmed) = (options.rounds * ROLES.len(), ledger.sent_end, ledger.confirmed.len());
    print_line(&format!("{kills} kills, {records} records, {confirmed} confirmed, {letters} dead letters"));
    check_cut(nodes)?;
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

/// The records of a topic with one partition by offset, at least up to its present high watermark.
fn read_topic(nodes: &Nodes<'_>, name: &str) -> Outcome<BTreeMap<i64, Value>> {
    let leader = usize::try_from(nodes.partitions(1, name)?.first().ok_or("no partition")?.leader_id.0)?;
    let (mut found, mut next, mut end) = (BTreeMap::<i64, Value>::new(), 0, i64::MAX);
    while next < end {
        let request = fetch(12, Topic { name, id: Uuid::nil() }, vec![from_offset(0, next)]);
        let answer = nodes.ask(leader, 12, &request)?;
        let row = answer.responses.iter().flat_map(|topic| &topic.partitions).next().ok_or("Fetch answered no row")?;
        let records = row.records.as_ref().map(contents).unwrap_or_default();
        next = records.last().ok_or_else(|| format!("{name} has no record at {next}: {row:?}"))?.0 + 1;
        end = end.min(row.high_watermark);
        found.extend(records);
    }
    Ok(found)
}

/// The later coordinators have loaded a log whose beginning was deleted.
fn check_cut(nodes: &Nodes<'_>) -> Outcome {
    let topic = ROLES[2].1;
    until("old share state is deleted", || {
        for row in nodes.partitions(1, topic)? {
            let request = list_offsets(topic, &[(row.partition_index, -2)]);
            let answer = nodes.ask(usize::try_from(row.leader_id.0.max(1))?, 5, &request)?;
            if answer.topics.iter().flat_map(|topic| &topic.partitions).any(|row| row.offset > 0) {
                return Ok(());
            }
        }
        Err(format!("all partitions of {topic} start at 0").into())
    })
}

/// What the clients have printed. The numbers of the lines give the order of events.
#[derive(Default)]
struct Ledger {
    lines: usize,
    /// The offset after the last acknowledged record of the producer.
    sent_end: i64,
    /// The records that were accepted, rejected or given up at their last delivery.
    finished: BTreeSet<i64>,
    /// The records that a consumer has rejected, with or without a confirmation. It rejects them at each delivery.
    rejected: BTreeSet<i64>,
    /// The records that were released at one of their last two deliveries. They are released at each delivery.
    given_up: BTreeSet<i64>,
    /// The records that have reached one of their last two deliveries.
    near_limit: BTreeSet<i64>,
    /// For each offset, the line that confirmed its accept or reject.
    confirmed: BTreeMap<i64, usize>,
    /// For each consumer, the line after its last commit. Its later records come from later fetches.
    committed: BTreeMap<i64, usize>,
    /// The line and offset of each delivery whose record was not released since the delivery before, with the line of that one.
    repeated: Vec<(Range<usize>, i64)>,
    /// For each record that is not released, the line of its last delivery.
    delivered: BTreeMap<i64, usize>,
}

impl Ledger {
    /// Waits until all records so far and some new ones are finished, and this consumer has taken part.
    fn until_progress(&mut self, workers: &mut Daemon, consumer: i64) -> Outcome {
        self.read(workers)?;
        let end = self.sent_end + PROGRESS;
        let waited = workers.until("the group finishes its records", |workers| {
            self.read(workers)?;
            Ok((self.first_open(end).is_none() && self.committed.contains_key(&consumer)).then_some(()))
        });
        waited.map_err(|error| format!("the first open record is {:?}: {error}", self.first_open(end)).into())
    }

    fn first_open(&self, end: i64) -> Option<i64> {
        (0..end).find(|offset| !self.finished.contains(offset))
    }

    fn read(&mut self, workers: &Daemon) -> Outcome {
        workers.lines_from(self.lines).iter().try_for_each(|line| self.note(line))
    }

    fn note(&mut self, line: &str) -> Outcome {
        let (now, mut words) = (self.lines, line.split(' '));
        self.lines += 1;
        let event = words.next().unwrap_or_default();
        match (event, &words.filter_map(|word| word.parse().ok()).collect::<Vec<i64>>()[..]) {
            ("sent", &[offset]) => self.sent_end = self.sent_end.max(offset + 1),
            ("committed", &[consumer]) => _ = self.committed.insert(consumer, now),
            ("got", &[consumer, offset, count]) => {
                if self.confirmed.get(&offset).is_some_and(|line| Some(line) < self.committed.get(&consumer)) {
                    return Err(format!("record {offset} comes again after its confirmation").into());
                }
                self.finished.remove(&offset);
                self.near_limit.extend((count >= DELIVERY_LIMIT - 1).then_some(offset));
                self.repeated.extend(self.delivered.insert(offset, now).map(|before| (before..now, offset)));
            }
            ("release", &[_, offset, count]) => {
                self.delivered.remove(&offset);
                // The last delivery may go to a consumer that is closing.
                if count >= DELIVERY_LIMIT - 1 {
                    self.finished.insert(offset);
                    self.given_up.insert(offset);
                }
            }
            ("accept", &[_, offset, _]) => _ = self.finished.insert(offset),
            ("reject", &[_, offset, _]) => {
                self.finished.insert(offset);
                self.rejected.insert(offset);
            }
            ("confirmed", &[_, offset, _]) => _ = self.confirmed.entry(offset).or_insert(now),
            // The JVM's own lines.
            _ => {}
        }
        Ok(())
    }

    /// Each `owed` record has a letter, and each letter has a cause and the key and value of its record in `source`.
    fn check_letters(&self, owed: &BTreeSet<i64>, letters: &[Value], source: &BTreeMap<i64, Value>) -> Outcome {
        let mut missing = owed.clone();
        for letter in letters {
            let header = |name: &str| letter_header::<String>(letter, name).unwrap_or_default();
            let offset = letter_header::<i64>(letter, "offset").unwrap_or(-1);
            let is_copy = |record: &Value| record["key"] == letter["key"] && record["value"] == letter["value"];
            let is_of_jobs = ["group", "topic", "partition"].map(header) == [JOBS, JOBS, "0"];
            if !is_of_jobs || !source.get(&offset).is_some_and(is_copy) {
                return Err(format!("the dead letter {letter} is no copy of {:?}", source.get(&offset)).into());
            }

            // A new leader knows only the delivery count, so it may call a record exhausted that was rejected at the limit.
            let is_rejected = self.rejected.contains(&offset);
            let is_exhausted = letter_header::<i64>(letter, "delivery.count") == Some(DELIVERY_LIMIT)
                && self.near_limit.contains(&offset)
                && (is_rejected || !self.confirmed.contains_key(&offset));
            let has_cause = match header("message").as_str() {
                REJECTED => is_rejected,
                EXHAUSTED => is_exhausted,
                _ => false,
            };
            if !has_cause {
                return Err(format!("the dead letter {letter} has no cause").into());
            }
            missing.remove(&offset);
        }
        if missing.is_empty() { Ok(()) } else { Err(format!("records {missing:?} have no dead letter").into()) }
    }

    /// Within these lines the partition had one leader, so only a release may lead to another delivery.
    fn check_holders(&self, lines: Range<usize>) -> Outcome {
        match self.repeated.iter().find(|(both, _)| lines.contains(&both.start) && lines.contains(&both.end)) {
            Some((_, offset)) => Err(format!("record {offset} had two holders under one leader").into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ledger(lines: &str) -> Outcome<Ledger> {
        let mut ledger = Ledger::default();
        lines.split(", ").try_for_each(|line| ledger.note(line))?;
        Ok(ledger)
    }

    #[test]
    fn each_broken_promise_is_noticed() {
        let good = ledger("got 0 0 1, release 0 0 1, got 1 0 2, accept 1 0 2, confirmed 1 0 2, committed 1").unwrap();
        assert!(good.check_holders(0..6).is_ok() && good.first_open(1).is_none());

        assert_eq!(ledger("got 0 0 1, release 0 0 1, got 0 1 1, accept 0 1 1").unwrap().first_open(2), Some(0));
        assert!(ledger("got 0 0 1, got 1 0 2").unwrap().check_holders(0..2).is_err());
        assert!(ledger("got 0 0 1, accept 0 0 1, confirmed 0 0 1, committed 0, got 0 0 1").is_err());
    }

    #[test]
    fn a_missing_wrong_or_needless_dead_letter_is_noticed() {
        let lines = "got 0 0 1, reject 0 0 1, got 0 1 5, release 0 1 5, got 0 2 5, accept 0 2 5, confirmed 0 2 5";
        let ledger = ledger(lines).unwrap();
        let owed: BTreeSet<i64> = ledger.rejected.union(&ledger.given_up).copied().collect();
        let source: BTreeMap<i64, Value> = (0..4).map(|offset| (offset, json!({"value": offset}))).collect();
        let letter = |offset: &str, value: i64, cause: &str| {
            let place = [("group", JOBS), ("topic", JOBS), ("partition", "0"), ("offset", offset)];
            let headers = place.into_iter().chain([("delivery.count", "5"), ("message", cause)]);
            let headers: Vec<_> = headers.map(|(name, text)| (format!("__dlq.errors.{name}"), text)).collect();
            json!({"value": value, "headers": headers})
        };
        let is_right = |letters: &[Value]| ledger.check_letters(&owed, letters, &source).is_ok();
        let with = |third: Value| [letter("0", 0, REJECTED), letter("1", 1, EXHAUSTED), third];

        assert!(is_right(&with(letter("0", 0, REJECTED))));
        assert!(!is_right(&[letter("0", 0, REJECTED)]) && !is_right(&[letter("1", 1, EXHAUSTED)]));
        for (offset, value, cause) in [("0", 1, REJECTED), ("1", 1, REJECTED), ("2", 2, EXHAUSTED), ("3", 3, EXHAUSTED)]
        {
            assert!(!is_right(&with(letter(offset, value, cause))), "{offset} {value} {cause}");
        }
    }
}
