//! Logstash's kafka output and input, with the plugin's properties, stopped and restarted in the middle of a stream:
//! nothing is lost, and nothing comes twice but what was read and not committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use kafka_protocol::messages::{OffsetFetchRequest, offset_fetch_request::OffsetFetchRequestTopic};
use serde_json::json;

use super::{Scenario, shared};
use crate::{
    Outcome,
    context::Context,
    daemon::Daemon,
    java::{SHORT_LIVED_JVM, compile},
    raw::{text, topic_name},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("logstash/3.9.1", |context| run(context, "3.9.1", "classic", End::Killed)).with_clients(),
    shared("logstash/4.4.0", |context| run(context, "4.4.0", "classic", End::Stopped)).with_clients(),
    // The session of a member that was killed lasts 45 seconds here.
    shared("logstash/4.4.0-consumer-protocol", |context| run(context, "4.4.0", "consumer", End::Stopped))
        .with_clients(),
];

const PARTITIONS: i32 = 3;
const EVENTS: usize = 6000;

/// How the first process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Stopped,
    Killed,
}

/// An event as the input handed it on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Read {
    partition: i32,
    offset: i64,
    event: String,
}

impl Read {
    /// From `partition offset event`; other lines are answers.
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(3, ' ');
        let (partition, offset, event) = (words.next()?, words.next()?, words.next()?);
        Some(Self { partition: partition.parse().ok()?, offset: offset.parse().ok()?, event: event.to_owned() })
    }
}

fn run(context: &mut Context<'_>, version: &str, protocol: &str, end: End) -> Outcome {
    let topic = format!("logstash-{}-{protocol}", version.replace('.', "-"));
    context.create_topic(&topic, PARTITIONS, &[])?;
    let jars = context.tools.client_class_path(version);
    let classes = tempfile::tempdir()?;
    compile("LogstashPair", &jars, classes.path())?;
    let mut java = Command::new("java");
    java.args(SHORT_LIVED_JVM).args(["-cp", &format!("{}:{jars}", classes.path().display()), "LogstashPair"]);
    java.args([&context.cluster.bootstrap(), &topic, protocol]);

    let mut logstash = Daemon::start(&mut java)?;
    logstash.say("input start")?;
    let half = EVENTS / 2;
    for (first, last) in [(0, half), (half, EVENTS)] {
        logstash.say(&format!("output {first} {last}"))?;
        let some = first + (last - first) / 4;
        logstash.until("some events", |logstash| Ok((events(logstash) >= some).then_some(())))?;
        logstash.say("input stop")?;
        logstash.until("the input's end", |logstash| Ok(said(logstash, "stopped", 1 + first / half)))?;
        logstash.say("input start")?;
        logstash.until("the output's end", |logstash| Ok(said(logstash, &format!("sent {last}"), 1)))?;
    }
    logstash.until("all events", |logstash| Ok((events(logstash) >= EVENTS).then_some(())))?;
    let before = if end == End::Killed {
        logstash.kill()?
    } else {
        logstash.say("input stop")?;
        logstash.until("the input's end", |logstash| Ok(said(logstash, "stopped", 3)))?;
        logstash.lines()
    };
    let before: Vec<Read> = before.iter().filter_map(|line| Read::parse(line)).collect();
    let committed = committed(context, &topic)?;

    // Another process goes on. Nothing is lost when all events have come that were not read and committed before.
    let is_committed = |read: &Read| committed.get(&read.partition).is_some_and(|next| read.offset < *next);
    let done: BTreeSet<&str> =
        before.iter().filter(|read| is_committed(read)).map(|read| read.event.as_str()).collect();
    let all = (0..EVENTS + half).map(|number| format!("event {number}"));
    let owed: Vec<String> = all.filter(|event| !done.contains(event.as_str())).collect();
    let mut logstash = Daemon::start(&mut java)?;
    logstash.say("input start")?;
    logstash.say(&format!("output {EVENTS} {}", EVENTS + half))?;
    let after = logstash.until("all events that were not committed", |logstash| {
        let read = read(logstash);
        let come: BTreeSet<&str> = read.iter().map(|read| read.event.as_str()).collect();
        Ok(owed.iter().all(|event| come.contains(event.as_str())).then_some(read))
    })?;
    logstash.finish()?;

    context.record("twice-in-one-process", json!(twice(&before) + twice(&after)));
    context.record("again-though-committed", json!(after.iter().filter(|read| is_committed(read)).count()));
    if end == End::Stopped {
        context.record("not-committed-by-a-clean-stop", json!(before.len() - done.len()));
    }
    Ok(())
}

/// The events that the input has handed on.
fn read(logstash: &Daemon) -> Vec<Read> {
    logstash.lines().iter().filter_map(|line| Read::parse(line)).collect()
}

fn events(logstash: &Daemon) -> usize {
    read(logstash).len()
}

/// Whether this line was printed so often.
fn said(logstash: &Daemon, line: &str, times: usize) -> Option<()> {
    (logstash.lines().iter().filter(|said| *said == line).count() >= times).then_some(())
}

fn twice(read: &[Read]) -> usize {
    read.len() - read.iter().map(|read| &read.event).collect::<BTreeSet<_>>().len()
}

/// Where the group goes on.
fn committed(context: &Context<'_>, topic: &str) -> Outcome<BTreeMap<i32, i64>> {
    let rows = OffsetFetchRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partition_indexes((0..PARTITIONS).collect());
    let request = OffsetFetchRequest::default()
        .with_group_id(text(&format!("logstash-{topic}")).into())
        .with_topics(Some(vec![rows]));
    let response = context.demand(5, &request)?;
    Ok(response.topics[0].partitions.iter().map(|row| (row.partition_index, row.committed_offset)).collect())
}
