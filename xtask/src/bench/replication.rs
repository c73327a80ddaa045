//! W20: the CPU time of three nodes together for records with three replicas.

use std::time::Duration;

use super::{
    brokers::{Broker, Program},
    machine, measure,
    report::{Contender, Metric},
    runs::Runs,
    workload::REPLICATED,
};
use crate::shell::{Outcome, say};

const NODES: usize = 3;

/// Measures a cluster of each program, one after the other. Paused nodes would take each other for dead, and three idle JVMs
/// disturb whoever shares their core.
pub(crate) fn run(runs: &mut Runs, programs: &[(Contender, &Program)], rounds: u32) -> Outcome {
    for &(contender, program) in programs {
        let nodes = Broker::start_cluster(program, &runs.dir.join(format!("{contender:?}")), NODES)?;
        if contender == Contender::KafkaWarm {
            runs.warm_up_with(&nodes[0], &[&REPLICATED])?;
        }
        (0..rounds).try_for_each(|_| turn(runs, contender, &nodes))?;
        nodes.into_iter().try_for_each(Broker::kill)?;
    }
    Ok(())
}

fn turn(runs: &mut Runs, contender: Contender, nodes: &[Broker]) -> Outcome {
    if !runs.quick {
        machine::write_back(&runs.dir)?;
        machine::prime_memory(&runs.dir, runs.bytes_of(&REPLICATED.job) * (NODES as u64 + 1))?;
    }
    let cpu = || nodes.iter().map(|node| measure::cpu_of(node.pid())).sum::<Outcome<Duration>>();
    let before = cpu()?;
    let run = runs.drive(&nodes[0], &REPLICATED)?;
    let seconds_per_gigabyte = cpu()?.saturating_sub(before).as_secs_f64() / run.gigabytes;
    let workload = REPLICATED.id;
    say(&format!("{workload} {contender:?}: {seconds_per_gigabyte:.2} CPU seconds a GB"));
    let mut add = |name, unit, value| runs.report.add(contender, None, Metric { workload, name, unit }, value);
    add("CPU of all brokers", "s/GB", seconds_per_gigabyte);
    add("throughput", "MB/s", run.gigabytes * 1e3 / run.elapsed.as_secs_f64());
    runs.delete_topics(&nodes[0], &[&REPLICATED])
}
