//! W90: three nodes under a load that people run. Brokers and Java's clients share both cores.
//!
//! Each program gets one cluster with two listeners. The clients use each in turn, and the replicas fetch without TLS.

use std::time::{Duration, Instant};

use super::{
    brokers::Broker,
    cluster::search,
    growth::Growth,
    machine, measure,
    report::{Contender, Metric},
    runs::Runs,
    steady::{Clients, Library, Load, Step, TLS},
    warm_up::{self, Cost},
};
use crate::{Outcome, bench::shell::say};

const NODES: usize = 3;
const LOW_RATE: u32 = 1_000;
const READING_SECONDS: f64 = 5.0;
const WARM_UP_READING_SECONDS: f64 = 20.0;
const WARM_UP_LIMIT: Duration = Duration::from_mins(8);
/// How long the clients' JVMs warm up before Milena is measured.
const CLIENTS_WARM_UP: Duration = Duration::from_secs(80);
const LATENCY_LIMIT_MS: f64 = 100.0;
const FIRST_RATE: u32 = 20_000;
const SEARCH_STEPS: usize = 6;
const SEARCH_STEP_SECONDS: f64 = 4.0;

/// Makes `SteadyLoad` name no partition for a record. The producer then uses its default partitioner.
const STICKY: &str = "partitioner.ignore.keys=true";
const PLAIN: Load = Load {
    id: "W90",
    library: Library::JavaOnBothCores,
    topic: "plain",
    partitions: 100,
    rate: 5_000,
    record_bytes: 1000,
    producers: 1,
    groups: 0,
    settings: &[STICKY],
};
const LOADS: [Load; 2] = [PLAIN, Load { id: "W90/tls", topic: "encrypted", settings: &[STICKY, TLS], ..PLAIN }];

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    let Growth { runs, contender, program, rounds } = growth;
    let nodes = Broker::start_on_both_cores(program, &runs.dir.join(format!("{contender:?}")), NODES)?;
    let mut clients = LOADS.iter().map(|load| Clients::start(runs, &nodes, load)).collect::<Outcome<Vec<_>>>()?;
    warm_up(runs, *contender, &nodes, &mut clients)?;

    for (load, clients) in LOADS.iter().zip(&mut clients) {
        for (id, rate) in [(load.id, load.rate), (&*format!("{}/low", load.id).leak(), LOW_RATE)] {
            (0..*rounds).try_for_each(|_| reading(runs, *contender, &nodes, clients, (id, rate)))?;
        }
    }
    // Last, because an overload may leave the cluster disturbed.
    for (load, clients) in LOADS.iter().zip(&mut clients) {
        let workload = format!("{}/highest", load.id).leak();
        let rate = highest_rate(runs, clients)?;
        runs.report.add(
            *contender,
            None,
            Metric { workload, name: "highest rate", unit: "per second" },
            f64::from(rate),
        );
    }
    drop(clients);
    nodes.into_iter().try_for_each(Broker::kill)
}

fn warm_up(runs: &mut Runs, contender: Contender, nodes: &[Broker], clients: &mut [Clients]) -> Outcome {
    if contender != Contender::Milena {
        let read = |_: &mut Runs, id: &str| {
            let step = clients[usize::from(id != PLAIN.id)].step(PLAIN.rate, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&step.brokers, step.records / 1e6, "µs/record"))
        };
        return warm_up::run(runs, nodes, &LOADS.map(|load| load.id), WARM_UP_LIMIT, read, |_| Ok(()));
    }
    let started = Instant::now();
    while !runs.quick && started.elapsed() < CLIENTS_WARM_UP {
        clients.iter_mut().try_for_each(|clients| clients.step(PLAIN.rate, WARM_UP_READING_SECONDS).map(drop))?;
    }
    Ok(())
}

/// Writes back the dirty pages of the last step, and runs the next one.
fn step(runs: &Runs, clients: &mut Clients, rate: u32, seconds: f64) -> Outcome<Step> {
    if !runs.quick {
        let bytes = f64::from(rate) * seconds * (PLAIN.record_bytes * (NODES + 1)) as f64;
        machine::write_back(&runs.dir)?;
        machine::prime_memory(&runs.dir, bytes as u64)?;
    }
    clients.step(rate, seconds)
}

fn reading(
    runs: &mut Runs,
    contender: Contender,
    nodes: &[Broker],
    clients: &mut Clients,
    (workload, rate): (&'static str, u32),
) -> Outcome {
    let mut read = step(runs, clients, rate, READING_SECONDS)?;
    // One pause of the machine is no overload.
    if read.is_overloaded() {
        read = step(runs, clients, rate, READING_SECONDS)?;
    }
    read.record(runs, contender, workload);

    let resident = nodes.iter().map(|node| Ok(measure::footprint_of(node.pid())?.resident_megabytes));
    let metric = Metric { workload, name: "memory of all brokers", unit: "MB resident" };
    runs.report.add(contender, None, metric, resident.sum::<Outcome<f64>>()?);
    Ok(())
}

/// A rate fails only if it fails twice.
fn highest_rate(runs: &Runs, clients: &mut Clients) -> Outcome<u32> {
    let mut holds = |rate| -> Outcome<bool> {
        let step = step(runs, clients, rate, SEARCH_STEP_SECONDS)?;
        let (brokers, clients) = (step.brokers.percent_of_a_core(), step.clients.percent_of_a_core());
        say(&format!(
            "{rate} a second: p99 {:.1} ms, brokers {brokers:.0} %, clients {clients:.0} % of a core",
            step.p99_ms
        ));
        Ok(step.p99_ms < LATENCY_LIMIT_MS && !step.is_late())
    };
    search(FIRST_RATE, if runs.quick { 1 } else { SEARCH_STEPS }, |rate| Ok(holds(rate)? || holds(rate)?))
}
