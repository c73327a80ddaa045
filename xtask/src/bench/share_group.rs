//! W36: eight share consumers of Kafka's Java client accept the records of one partition.
//!
//! The consumers run without a pause. The first records warm up both JVMs, and each further part is a round.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
    time::Instant,
};

use super::{
    brokers::Broker,
    client,
    growth::Growth,
    measure, pinned, wire,
    workload::{self, Job},
};
use crate::shell::{Outcome, workspace};

const TOPIC: &str = "w36";
/// The records that are not measured, and those of a round.
const RECORDS: (u64, u64) = (900_000, 150_000);
const QUICK_RECORDS: (u64, u64) = (2_000, 20_000);

/// A consumer takes one batch at a time.
const JOBS: Job = workload::fill(100, &[("batch.num.messages", "100")]);

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    let (warm_up, round) = if growth.runs.quick { QUICK_RECORDS } else { RECORDS };
    let marks: Vec<u64> = (0..=u64::from(growth.rounds)).map(|rounds| warm_up + rounds * round).collect();
    let broker = growth.start(1)?.remove(0);
    wire::create_topic(broker.cluster(), TOPIC, 1, &[])?;
    growth.runs.client.run(&broker, TOPIC, 1, &JOBS, marks[marks.len() - 1])?;

    let readings = consume(&broker, &marks)?;
    let rounds = || readings.iter().zip(&readings[1..]);
    let cpu = rounds().map(|(start, end)| (end.cpu_seconds - start.cpu_seconds) * 1e6 / round as f64).collect();
    let rates = rounds().map(|(start, end)| round as f64 / (end.time - start.time).as_secs_f64()).collect();
    growth.record("broker CPU", "µs/record", &[("W36", cpu)]);
    growth.record("records", "per second", &[("W36", rates)]);
    broker.kill()
}

struct Reading {
    time: Instant,
    /// The CPU time of the broker.
    cpu_seconds: f64,
}

/// Runs `compat-tests/java/ShareLoad.java`, and takes a reading whenever the accepted records reach a mark.
fn consume(broker: &Broker, marks: &[u64]) -> Outcome<Vec<Reading>> {
    let (java, class_path) = client::java()?;
    let mut command = pinned::command(pinned::CLIENT_CORE, &java);
    command.args(["-Xmx512m", "-Dlog4j2.level=OFF", "-cp", &class_path]);
    command.arg(workspace().join("compat-tests/java/ShareLoad.java")).args([&broker.address().to_string(), TOPIC]);
    let mut child =
        command.args(marks.iter().map(u64::to_string)).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;

    let mut readings = Vec::new();
    for line in BufReader::new(child.stdout.take().ok_or("no pipe to the client")?).lines() {
        if marks.get(readings.len()).copied() == Some(line?.parse().unwrap_or(0)) {
            readings.push(Reading { time: Instant::now(), cpu_seconds: measure::cpu_of(broker.pid())?.as_secs_f64() });
        }
    }

    if child.wait()?.success() && readings.len() == marks.len() {
        Ok(readings)
    } else {
        Err("the share consumers have not accepted each record exactly once".into())
    }
}
