//! `perf-tools`: the load of `cluster`, from Kafka's two performance tools with their default settings.
//!
//! Both clusters run all the time, and take turns in alternating order. Each reading has a new topic and new client JVMs.

use std::{process::Stdio, time::Duration};

use super::{
    brokers::{Broker, Program},
    machine,
    report::{Contender, Metric},
    runs::Runs,
    shell::say,
    steady::EACH_RECORD,
    usage::{Spent, Usage},
    warm_up::{self, Cost},
    wire,
};
use crate::{Outcome, cluster::Tools};

pub(super) const ID: &str = "perf-tools";
const SYNCED_ID: &str = "perf-tools/synced";
pub(super) const TITLE: &str = "three nodes under Kafka's performance tools";
const PARTITIONS: i32 = 100;
const RATE: u32 = 5_000;
const RECORD_BYTES: u32 = 1_000;
const READING_SECONDS: u32 = 60;
const WARM_UP_READING_SECONDS: u32 = 20;
const WARM_UP_LIMIT: Duration = Duration::from_mins(8);

pub(super) fn run(runs: &mut Runs, programs: &[(Contender, &Program)], rounds: u32) -> Outcome {
    let mut load = Load { tools: Program::kafka(&Tools::find().dir, &[])?, topics: 0 };
    let mut clusters = Vec::new();
    for &(contender, program) in programs {
        let (nodes, _) = Broker::start_together(program, &runs.dir.join(format!("{contender:?}")), 3, "")?;
        let mut read = |runs: &mut Runs, id: &str| {
            let spent = load.read(runs, &nodes, id, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&spent, f64::from(RATE * WARM_UP_READING_SECONDS) / 1e6, "µs/record"))
        };
        if contender == Contender::Milena {
            // The first consumer creates the offsets topic.
            read(runs, ID)?;
        } else {
            warm_up::run(runs, &nodes, &[ID, SYNCED_ID], WARM_UP_LIMIT, read, |_| Ok(()))?;
        }
        clusters.push((contender, nodes));
    }

    for _ in 0..rounds {
        clusters.reverse();
        for workload in [ID, SYNCED_ID] {
            for (contender, nodes) in &clusters {
                let spent = load.read(runs, nodes, workload, READING_SECONDS)?;
                // The start of the clients' JVMs is no part of the time under load.
                let percent = spent.cpu_seconds / f64::from(seconds_of(runs, READING_SECONDS)) * 100.0;
                say(&format!("{workload} {contender:?}: brokers {percent:.1} % of a core"));

                let mut add = |name, value| {
                    runs.report.add(*contender, None, Metric { workload, name, unit: "% of a core" }, value);
                };
                add("total broker CPU", percent);
                if *contender != Contender::Milena {
                    add("JIT compilers", spent.compilers_percent_of_a_core());
                }
            }
        }
    }
    clusters.into_iter().flat_map(|(_, nodes)| nodes).try_for_each(Broker::kill)
}

fn seconds_of(runs: &Runs, seconds: u32) -> u32 {
    if runs.quick { 1 } else { seconds }
}

struct Load {
    tools: Program,
    /// The number of topics so far.
    topics: u32,
}

impl Load {
    /// Runs both tools on a new topic, and returns what the brokers have spent meanwhile.
    fn read(&mut self, runs: &Runs, nodes: &[Broker], workload: &str, seconds: u32) -> Outcome<Spent> {
        self.topics += 1;
        let (topic, records) = (format!("load-{}", self.topics), RATE * seconds_of(runs, seconds));
        let configs: &[_] = if workload == SYNCED_ID { &[EACH_RECORD] } else { &[] };
        wire::create_topic(nodes[0].cluster(), &topic, PARTITIONS, configs)?;
        machine::write_back(&runs.dir)?;
        machine::prime_memory(&runs.dir, u64::from(records) * u64::from(RECORD_BYTES) * 4)?;

        let tool = |class: &str| {
            let mut command = self.tools.tool(&format!("org.apache.kafka.tools.{class}"));
            command.args(["--bootstrap-server", &nodes[0].address().to_string(), "--topic", &topic]);
            command.args(["--num-records", &records.to_string()]).stdin(Stdio::null()).stdout(Stdio::piped());
            command
        };
        let before = Usage::of_nodes(nodes)?;
        let consumer = tool("ConsumerPerformance").spawn()?;
        let load = ["--record-size", &RECORD_BYTES.to_string(), "--throughput", &RATE.to_string()];
        let produced = tool("ProducerPerformance").args(load).output();
        let consumed = consumer.wait_with_output()?;
        let spent = before.spent()?;

        let summary = String::from_utf8_lossy(&consumed.stdout);
        if !produced?.status.success() || records_consumed(&summary) != Some(records) {
            return Err(format!("not all of {records} records have arrived: {summary}").into());
        }
        wire::delete_topic(nodes[0].address(), &topic)?;
        Ok(spent)
    }
}

/// The fifth column of the consumer's last line.
fn records_consumed(summary: &str) -> Option<u32> {
    summary.lines().last()?.split(',').nth(4)?.trim().parse().ok()
}
