//! `compat share-failover`: Java share consumers work on one partition while its leader, the group coordinator and the share
//! coordinator are killed in turn. Each of the three runs on a node of its own.
//!
//! No record may be lost, none may have two holders under one leader, and a confirmed accept or reject must not come again.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use clap::Args;

use crate::{
    Outcome,
    cluster::{Config, Program, Tools},
    daemon::Daemon,
    java,
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        changes, keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids, until},
    },
};

/// The name of the topic and of the group.
const JOBS: &str = "jobs";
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

    let (records, confirmed) = (ledger.sent_end, ledger.confirmed.len());
    print_line(&format!("{} kills, {records} records, {confirmed} confirmed", options.rounds * ROLES.len()));
    check_cut(nodes)?;
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

/// The later coordinators have loaded a log whose beginning was deleted.
fn check_cut(nodes: &Nodes<'_>) -> Outcome {
    let topic = ROLES[2].1;
    until("old share state is deleted", || {
        for row in nodes.partitions(1, topic)? {
            let request = crate::raw::requests::list_offsets(topic, &[(row.partition_index, -2)]);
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
        workers.lines()[self.lines..].iter().try_for_each(|line| self.note(line))
    }

    fn note(&mut self, line: &str) -> Outcome {
        let (now, mut words) = (self.lines, line.split(' '));
        self.lines += 1;
        let event = words.next().unwrap_or_default();
        match (event, &words.filter_map(|word| word.parse().ok()).collect::<Vec<i64>>()[..]) {
            ("sent", &[offset]) => self.sent_end = self.sent_end.max(offset + 1),
            ("committed", &[consumer]) => _ = self.committed.insert(consumer, now),
            ("got", &[consumer, offset, _]) => {
                if self.confirmed.get(&offset).is_some_and(|line| Some(line) < self.committed.get(&consumer)) {
                    return Err(format!("record {offset} comes again after its confirmation").into());
                }
                self.finished.remove(&offset);
                self.repeated.extend(self.delivered.insert(offset, now).map(|before| (before..now, offset)));
            }
            ("release", &[_, offset, count]) => {
                self.delivered.remove(&offset);
                // The last delivery may go to a consumer that is closing.
                self.finished.extend((count >= DELIVERY_LIMIT - 1).then_some(offset));
            }
            ("accept" | "reject", &[_, offset, _]) => _ = self.finished.insert(offset),
            ("confirmed", &[_, offset, _]) => _ = self.confirmed.entry(offset).or_insert(now),
            // The JVM's own lines.
            _ => {}
        }
        Ok(())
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
}
