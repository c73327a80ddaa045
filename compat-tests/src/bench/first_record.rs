//! `first-record`: the time from the start of a fresh cluster until a consumer group has its first record, as in a test suite.
//!
//! Milena starts with `milena dev`. Kafka gets the same keys, and its time includes neither `storage format` nor a stop.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
    time::Instant,
};

use rdkafka::{
    ClientConfig,
    consumer::{BaseConsumer, Consumer as _},
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use serde_json::Value;

use super::{
    PATIENCE,
    brokers::Broker,
    measure, pinned,
    report::{Contender, Metric},
    standalone::Trial,
    wire,
};
use crate::Outcome;

const TOPIC: &str = "orders";

pub(super) fn run(trial: &mut Trial<'_>) -> Outcome {
    for (id, nodes) in [("first-record", 1), ("first-record/3", 3)] {
        let round = |_| if trial.contender == Contender::Milena { milena(trial, nodes) } else { kafka(trial, nodes) };
        let (times, memories) = (0..trial.rounds).map(round).collect::<Outcome<(Vec<_>, Vec<_>)>>()?;
        trial.record(Metric { workload: id, name: "time to first record", unit: "ms" }, &times);
        trial.record(Metric { workload: id, name: "memory per node", unit: "MB resident" }, &memories);
    }
    Ok(())
}

fn milena(trial: &Trial<'_>, nodes: usize) -> Outcome<(f64, f64)> {
    let mut dev = pinned::command(pinned::BOTH_CORES, trial.program.executable());
    dev.args(["dev", "--json", &format!("--nodes={nodes}"), &format!("--topic={TOPIC}:1")])
        .env("TMPDIR", &trial.runs.dir);
    let started = Instant::now();
    let mut launcher = dev.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let line = BufReader::new(launcher.stdout.take().ok_or("no pipe")?).lines().next();
    let ready: Value = serde_json::from_str(&line.ok_or("milena dev has ended")??)?;

    let pids = ready["nodes"].as_array().into_iter().flatten().filter_map(|node| Some(node["pid"].as_u64()? as u32));
    let read = read_first_record(started, ready["bootstrap_servers"].as_str().unwrap_or_default(), pids.collect());
    launcher.wait()?;
    read
}

fn kafka(trial: &Trial<'_>, nodes: usize) -> Outcome<(f64, f64)> {
    let keys = format!("offsets.topic.num.partitions=1\noffsets.topic.replication.factor={nodes}\n");
    let (brokers, started) = Broker::start_together(trial.program, &trial.runs.dir.join("Kafka"), nodes, &keys)?;
    wire::create_topic(brokers[0].cluster(), TOPIC, 1, &[])?;
    let servers: Vec<_> = brokers.iter().map(|broker| broker.address().to_string()).collect();
    let read = read_first_record(started, &servers.join(","), brokers.iter().map(Broker::pid).collect());
    brokers.into_iter().try_for_each(Broker::kill)?;
    read
}

/// Writes a record and reads it, with librdkafka's defaults. Returns the milliseconds since `started`, and the most memory of a node.
fn read_first_record(started: Instant, servers: &str, pids: Vec<u32>) -> Outcome<(f64, f64)> {
    let mut config = ClientConfig::new();
    let producer: BaseProducer = config.set("bootstrap.servers", servers).create()?;
    producer.send(BaseRecord::<(), _>::to(TOPIC).payload("first")).map_err(|(error, _)| error)?;
    while producer.in_flight_count() > 0 && started.elapsed() < PATIENCE {
        // `flush` would look only every 100 ms.
        producer.poll(std::time::Duration::from_millis(1));
    }

    let consumer: BaseConsumer = config.set("group.id", "shop").set("auto.offset.reset", "earliest").create()?;
    consumer.subscribe(&[TOPIC])?;
    // A rebalance ends a poll too.
    let mut polls = std::iter::repeat_with(|| consumer.poll(PATIENCE)).take_while(|_| started.elapsed() < PATIENCE);
    polls.find_map(std::convert::identity).ok_or("no record has arrived")??;
    let milliseconds = started.elapsed().as_secs_f64() * 1e3;

    let memories = pids.into_iter().map(|pid| Ok(measure::footprint_of(pid)?.resident_megabytes));
    Ok((milliseconds, memories.collect::<Outcome<Vec<_>>>()?.into_iter().fold(0.0, f64::max)))
}
