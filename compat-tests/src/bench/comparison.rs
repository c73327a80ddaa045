//! `cluster`: three nodes under a load that people run. Brokers and Java's clients share both cores.
//!
//! Each program gets one cluster with two listeners and three topics. The loads take turns, and the replicas fetch without TLS.
//! `journal` repeats the synced load on ext4 with a journal, and `sizing` the plain load at six times the rate.
//!
//! Each topic has 100 partitions, three replicas, and segments of 2 MiB, so that segments roll. The producer sends
//! 5,000 records of 1 KB per second, without keys, with `acks=all` and default batching. The consumer verifies that
//! each record arrives once. Retention keeps one minute, and runs every 30 s. The main measurement takes five minutes,
//! and each variant one.
//!
//! | Variant | Difference |
//! |---|---|
//! | `/tls` | The clients use TLS. |
//! | `/low` | The rate is 1,000 records per second. |
//! | `/synced` | The topic has `flush.messages=1`. |
//! | `/synced/slow` | A preloaded library also adds 2 ms to each sync. Syncs may overlap, as on a cloud volume. |
//! | `/highest`, `/tls/highest` | Up to six rates run for 4 s each, to find the highest with a p99 below 100 ms. |
//!
//! The Java clients get 80 s of warm-up at the full rate before Milena is measured. A result is marked "overloaded" if
//! both cores were full in more than 5 % of its seconds, or if latency exceeds the limits of the module `cluster`. A
//! second is full if the kernel counts less than 10 % of it as idle, so its own threads and other programs count too.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use super::{
    brokers::Broker,
    cluster::search,
    machine, measure, pauses,
    report::{Contender, Metric},
    runs::Runs,
    slow_disk::SlowDisk,
    standalone::Trial,
    steady::{Clients, EACH_RECORD, Library, Load, TLS},
    warm_up::{self, Cost},
};
use crate::{Outcome, bench::shell::say, faults::loop_disk::LoopDisk};

const NODES: usize = 3;
const LOW_RATE: u32 = 1_000;
const READING_SECONDS: f64 = 60.0;
/// One pause decides the p99.9 of a single minute, so the main reading is longer.
const MAIN_READING_SECONDS: f64 = 300.0;
/// Retention frees memory for the rest of a longer reading.
const PRIMED_SECONDS_MAX: f64 = 120.0;
const RETENTION: &str = "log.retention.ms=60000\nlog.retention.check.interval.ms=30000\n";
const WARM_UP_READING_SECONDS: f64 = 10.0;
const WARM_UP_LIMIT: Duration = Duration::from_mins(8);
/// How long the clients' JVMs warm up before Milena is measured.
const CLIENTS_WARM_UP: Duration = Duration::from_secs(80);
const LATENCY_LIMIT_MS: f64 = 100.0;
const FIRST_RATE: u32 = 20_000;
const SEARCH_STEPS: usize = 6;
const SEARCH_STEP_SECONDS: f64 = 4.0;
const JOURNAL_DISK_MEBIBYTES: u64 = 16 << 10;

/// Makes `SteadyLoad` name no partition for a record. The producer then uses its default partitioner.
const STICKY: &str = "partitioner.ignore.keys=true";
/// At the full rate, each partition rolls once or twice in a minute.
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "2097152");
const PLAIN: Load = Load {
    id: "cluster",
    library: Library::JavaOnBothCores,
    topic: "plain",
    partitions: 100,
    configs: &[SMALL_SEGMENTS],
    rate: 5_000,
    record_bytes: 1000,
    producers: 1,
    groups: 0,
    settings: &[STICKY],
};
const ENCRYPTED: Load = Load { id: "cluster/tls", topic: "encrypted", settings: &[STICKY, TLS], ..PLAIN };
const SYNCED: Load = Load { id: "cluster/synced", topic: "synced", configs: &[SMALL_SEGMENTS, EACH_RECORD], ..PLAIN };
const JOURNALED: Load = Load { id: "journal", ..SYNCED };
/// At 50 MB/s, brokers and clients fill both cores for seconds at a time.
const SIZING: Load = Load { id: "sizing", rate: 6 * PLAIN.rate, configs: &[("segment.bytes", "12582912")], ..PLAIN };
const LOADS: [Load; 3] = [PLAIN, ENCRYPTED, SYNCED];
/// The id of each reading, its place in [`LOADS`], and its rate.
const READINGS: [(&str, usize, u32); 5] = [
    (PLAIN.id, 0, PLAIN.rate),
    ("cluster/low", 0, LOW_RATE),
    (ENCRYPTED.id, 1, PLAIN.rate),
    (SYNCED.id, 2, PLAIN.rate),
    ("cluster/synced/slow", 2, PLAIN.rate),
];

pub(super) fn run(trial: &mut Trial<'_>) -> Outcome {
    let Trial { runs, contender, program, rounds } = trial;
    let (disk, dir) = (SlowDisk::new(&runs.dir)?, runs.dir.join(format!("{contender:?}")));
    let nodes = Broker::start_on_both_cores(&disk.under(program), &dir, NODES, RETENTION)?;
    let mut clients = LOADS.iter().map(|load| Clients::start(runs, &nodes, load)).collect::<Outcome<Vec<_>>>()?;
    warm_up(runs, *contender, &nodes, &LOADS, &mut clients)?;

    for (workload, load, rate) in (0..*rounds).flat_map(|_| READINGS) {
        let seconds = if workload == PLAIN.id { MAIN_READING_SECONDS } else { READING_SECONDS };
        prepare(runs, rate, seconds)?;
        let (read, pause) =
            pauses::longest_during(|| disk.read(runs, *contender, workload, |_| clients[load].step(rate, seconds)));
        read?;
        let metric = Metric { workload, name: "longest pause of the machine", unit: "ms" };
        runs.report.add(*contender, None, metric, pause.as_secs_f64() * 1e3);
        record_memory(runs, *contender, workload, &nodes)?;
    }
    let metric = Metric { workload: SYNCED.id, name: "fdatasync on the idle disk", unit: "ms" };
    runs.report.add(*contender, None, metric, machine::bare_sync_ms(&runs.dir)?);

    // Last, because an overload may leave the cluster disturbed.
    for (load, clients) in [PLAIN, ENCRYPTED].iter().zip(&mut clients) {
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

pub(super) fn with_a_journal(trial: &mut Trial<'_>) -> Outcome {
    let disk = LoopDisk::create(JOURNAL_DISK_MEBIBYTES)?;
    one_load(trial, &disk.log_dir()?, JOURNALED)
}

pub(super) fn at_a_higher_rate(trial: &mut Trial<'_>) -> Outcome {
    let dir = trial.runs.dir.join(format!("{:?}", trial.contender));
    one_load(trial, &dir, SIZING)
}

fn one_load(trial: &mut Trial<'_>, dir: &Path, load: Load) -> Outcome {
    let Trial { runs, contender, program, rounds } = trial;
    let (workload, rate) = (load.id, load.rate);
    let nodes = Broker::start_on_both_cores(program, dir, NODES, RETENTION)?;
    let mut clients = [Clients::start(runs, &nodes, &load)?];
    warm_up(runs, *contender, &nodes, &[load], &mut clients)?;

    for _ in 0..*rounds {
        prepare(runs, rate, READING_SECONDS)?;
        clients[0].step(rate, READING_SECONDS)?.record(runs, *contender, workload);
        record_memory(runs, *contender, workload, &nodes)?;
    }
    let metric = Metric { workload, name: "fdatasync on the idle disk", unit: "ms" };
    runs.report.add(*contender, None, metric, machine::bare_sync_ms(dir)?);

    drop(clients);
    nodes.into_iter().try_for_each(Broker::kill)
}

fn record_memory(runs: &mut Runs, contender: Contender, workload: &'static str, nodes: &[Broker]) -> Outcome {
    let resident = nodes.iter().map(|node| Ok(measure::footprint_of(node.pid())?.resident_megabytes));
    let metric = Metric { workload, name: "total broker memory", unit: "MB resident" };
    runs.report.add(contender, None, metric, resident.sum::<Outcome<f64>>()?);
    Ok(())
}

fn warm_up(
    runs: &mut Runs,
    contender: Contender,
    nodes: &[Broker],
    loads: &[Load],
    clients: &mut [Clients],
) -> Outcome {
    if contender != Contender::Milena {
        let read = |_: &mut Runs, id: &str| {
            let load = loads.iter().position(|load| load.id == id).ok_or("no such load")?;
            let step = clients[load].step(loads[load].rate, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&step.brokers, step.records / 1e6, "µs/record"))
        };
        let ids: Vec<_> = loads.iter().map(|load| load.id).collect();
        return warm_up::run(runs, nodes, &ids, WARM_UP_LIMIT, read, |_| Ok(()));
    }
    let started = Instant::now();
    while !runs.quick && started.elapsed() < CLIENTS_WARM_UP {
        for (load, clients) in loads.iter().zip(&mut *clients) {
            clients.step(load.rate, WARM_UP_READING_SECONDS)?;
        }
    }
    Ok(())
}

/// Writes back the dirty pages of the last step, and primes the memory for the next one.
fn prepare(runs: &Runs, rate: u32, seconds: f64) -> Outcome {
    if !runs.quick {
        let bytes = f64::from(rate) * seconds.min(PRIMED_SECONDS_MAX) * (PLAIN.record_bytes * (NODES + 1)) as f64;
        machine::write_back(&runs.dir)?;
        machine::prime_memory(&runs.dir, bytes as u64)?;
    }
    Ok(())
}

/// A rate fails only if it fails twice.
fn highest_rate(runs: &Runs, clients: &mut Clients) -> Outcome<u32> {
    let mut holds = |rate| -> Outcome<bool> {
        prepare(runs, rate, SEARCH_STEP_SECONDS)?;
        let step = clients.step(rate, SEARCH_STEP_SECONDS)?;
        let (brokers, clients) = (step.brokers.percent_of_a_core(), step.clients.percent_of_a_core());
        say(&format!(
            "{rate} a second: p99 {:.1} ms, brokers {brokers:.0} %, clients {clients:.0} % of a core",
            step.p99_ms
        ));
        Ok(step.p99_ms < LATENCY_LIMIT_MS && !step.is_late())
    };
    search(FIRST_RATE, if runs.quick { 1 } else { SEARCH_STEPS }, |rate| Ok(holds(rate)? || holds(rate)?))
}
