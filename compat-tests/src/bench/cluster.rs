//! The workloads `replicated…` and `compressed`: three nodes on the broker's core, with three replicas of everything.
//!
//! Each program gets one cluster for all of them. The clusters run one after the other: paused nodes would take each other for
//! dead, and three idle JVMs disturb other programs on their core.
//!
//! All rounds count, even unusually slow ones. At a fixed rate, an idempotent producer writes JSON records with
//! `acks=all`, and a consumer verifies that each arrives once.
//!
//! A measurement takes 3 s. It is overloaded if the brokers use 90 % of their core, the median latency exceeds 100 ms,
//! or the last record is half a second late. An overloaded measurement is repeated once. System calls are counted only
//! with `perf` and root.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    brokers::{Broker, Program},
    machine, measure,
    report::{Contender, Metric},
    runs::Runs,
    steady::{Clients, Library, Load},
    usage::Usage,
    warm_up::{self, Cost},
    wire,
    workload::REPLICATED,
};
use crate::{Outcome, bench::shell::say};

const NODES: usize = 3;
const READING_SECONDS: f64 = 3.0;
const WARM_UP_READING_SECONDS: f64 = 5.0;
const WARM_UP_LIMIT: Duration = Duration::from_mins(15);

const WIDE: Load = Load {
    id: "replicated",
    library: Library::Librdkafka,
    topic: "wide",
    partitions: 100,
    configs: &[],
    rate: 2000,
    record_bytes: 1000,
    producers: 1,
    groups: 0,
    settings: &["linger.ms=5"],
};
const SINGLE: Load =
    Load { id: "replicated-single", topic: "single", partitions: 1, rate: 500, settings: &["linger.ms=0"], ..WIDE };
const LZ4: Load = Load {
    id: "compressed/lz4",
    topic: "compressed",
    partitions: 3,
    rate: 20_000,
    record_bytes: 250,
    settings: &["linger.ms=20", "batch.size=100000", "compression.type=lz4"],
    ..WIDE
};
const ZSTD: Load = Load {
    id: "compressed/zstd",
    library: Library::SystemLibrdkafka,
    settings: &["linger.ms=20", "batch.size=100000", "compression.type=zstd"],
    ..LZ4
};

/// Each load, and the rate of its `/low` variant. That one compares the brokers even if one of them does not sustain the full rate.
const LOADS: [(Load, u32); 6] = [
    (WIDE, 200),
    (Load { id: "replicated/java", library: Library::Java, ..WIDE }, 200),
    (SINGLE, 100),
    (Load { id: "replicated-single/java", library: Library::Java, ..SINGLE }, 100),
    (LZ4, 2000),
    (ZSTD, 2000),
];
const IDLE: &str = "replicated-idle";
const IDLE_WITH_MANY: &str = "replicated-idle/10000";
const HIGHEST_RATE: &str = "replicated-max-rate";

const LATENCY_LIMIT_MS: f64 = 20.0;
const FIRST_RATE: u32 = 1000;
const LOWEST_RATE: u32 = 60;
const SEARCH_STEPS: usize = 7;
const SEARCH_STEP_SECONDS: f64 = 1.5;

pub(super) fn ids() -> impl Iterator<Item = &'static str> {
    LOADS.into_iter().map(|(load, _)| load.id).chain([REPLICATED.id, IDLE, IDLE_WITH_MANY, HIGHEST_RATE])
}

/// Runs the workloads in `wanted` on a cluster of each program.
pub(super) fn run(runs: &mut Runs, programs: &[(Contender, &Program)], rounds: u32, wanted: &[&str]) -> Outcome {
    for &(contender, program) in programs {
        if contender == Contender::Milena || wanted != [IDLE_WITH_MANY] {
            let outcome = Cluster::start(runs, contender, program, rounds).and_then(|it| it.run(runs, wanted));
            runs.conclude(&format!("three nodes, {contender:?}"), outcome)?;
        }
    }
    Ok(())
}

struct Cluster {
    contender: Contender,
    nodes: Vec<Broker>,
    rounds: u32,
}

impl Cluster {
    /// Starts the nodes, with 104 partitions.
    fn start(runs: &Runs, contender: Contender, program: &Program, rounds: u32) -> Outcome<Self> {
        let nodes = Broker::start_cluster(program, &runs.dir.join(format!("{contender:?}")), NODES)?;
        [WIDE, SINGLE, LZ4].iter().try_for_each(|load| load.create_topics(&nodes))?;
        Ok(Self { contender, nodes, rounds })
    }

    fn run(self, runs: &mut Runs, wanted: &[&str]) -> Outcome {
        if self.contender != Contender::Milena {
            self.warm_up(runs, wanted)?;
        }

        let mut attempt = |id: &str, measure: &dyn Fn(&mut Runs) -> Outcome| {
            if !wanted.contains(&id) {
                return Ok(());
            }
            let outcome = measure(runs);
            runs.conclude(&format!("{id}, {:?}", self.contender), outcome)
        };
        // Compressed batches come first, and the loads with the most requests last: a JVM gets warmer all the time.
        for (load, low_rate) in LOADS.iter().rev() {
            attempt(load.id, &|runs| self.steady(runs, load, *low_rate))?;
        }
        attempt(REPLICATED.id, &|runs| (0..self.rounds).try_for_each(|_| self.bulk(runs, self.contender).map(drop)))?;
        attempt(HIGHEST_RATE, &|runs| self.highest_rate(runs))?;
        attempt(IDLE, &|runs| self.idle(runs, IDLE))?;
        // Three JVMs on one core would need many minutes to create them.
        if self.contender == Contender::Milena {
            attempt(IDLE_WITH_MANY, &|runs| self.idle_with_many(runs))?;
        }
        self.nodes.into_iter().try_for_each(Broker::kill)
    }

    fn warm_up(&self, runs: &mut Runs, wanted: &[&str]) -> Outcome {
        let is_needed = |id: &&str| *id != IDLE_WITH_MANY && wanted.iter().any(|it| warm_up::warmed_by(it) == *id);
        let read = |runs: &mut Runs, id: &str| {
            let Some((load, _)) = LOADS.iter().find(|(load, _)| load.id == id) else {
                return self.bulk(runs, Contender::KafkaWarming);
            };
            let step = Clients::start(runs, &self.nodes, load)?.step(load.rate, WARM_UP_READING_SECONDS)?;
            Ok(Cost::of(&step.brokers, step.records / 1e6, "µs/record"))
        };
        warm_up::run(runs, &self.nodes, &ids().filter(is_needed).collect::<Vec<_>>(), WARM_UP_LIMIT, read, |_| Ok(()))
    }

    /// One reading of `replicated-produce`.
    fn bulk(&self, runs: &mut Runs, contender: Contender) -> Outcome<Cost> {
        if !runs.quick {
            machine::write_back(&runs.dir)?;
            machine::prime_memory(&runs.dir, runs.bytes_of(&REPLICATED.job) * (NODES as u64 + 1))?;
        }
        let usage = Usage::of_nodes(&self.nodes)?;
        let run = runs.drive(&self.nodes[0], &REPLICATED)?;
        let spent = usage.spent()?;

        let (workload, cost) = (REPLICATED.id, Cost::of(&spent, run.gigabytes, "s/GB"));
        say(&format!("{workload} {contender:?}: {:.2} CPU seconds a GB", cost.value));
        let mut add = |name, unit, value| runs.report.add(contender, None, Metric { workload, name, unit }, value);
        add("total broker CPU", cost.unit, cost.value);
        add("throughput", "MB/s", run.gigabytes * 1e3 / run.elapsed.as_secs_f64());
        if contender != Contender::Milena {
            add("JIT compilers", "% of a core", spent.compilers_percent_of_a_core());
        }
        runs.delete_topics(&self.nodes[0], &[&REPLICATED]).map(|()| cost)
    }

    /// Measures a load at both of its rates. A smoke run leaves the lower one out.
    fn steady(&self, runs: &mut Runs, load: &Load, low_rate: u32) -> Outcome {
        let mut clients = Clients::start(runs, &self.nodes, load)?;
        self.readings(runs, &mut clients, load)?;
        if runs.quick {
            return Ok(());
        }
        self.readings(runs, &mut clients, &Load { id: format!("{}/low", load.id).leak(), rate: low_rate, ..*load })
    }

    /// Takes a reading in each round. Two overloads in a row end them.
    fn readings(&self, runs: &mut Runs, clients: &mut Clients, load: &Load) -> Outcome {
        for _ in 0..self.rounds {
            let mut step = clients.step(load.rate, READING_SECONDS)?;
            // One pause of the machine or one burst of the JIT compilers is no overload.
            if step.is_overloaded() {
                step = clients.step(load.rate, READING_SECONDS)?;
            }
            step.record(runs, self.contender, load.id);
            if step.is_overloaded() {
                return Ok(());
            }
        }
        // The performance page shows the system calls of this load only.
        let counts = if load.id == SINGLE.id { self.rounds } else { 1 };
        (0..counts).try_for_each(|_| clients.count_system_calls(runs, self.contender, load))
    }

    fn highest_rate(&self, runs: &mut Runs) -> Outcome {
        let mut clients = Clients::start(runs, &self.nodes, &Load { rate: FIRST_RATE, ..WIDE })?;
        (0..self.rounds).try_for_each(|_| self.search_once(runs, &mut clients))
    }

    fn search_once(&self, runs: &mut Runs, clients: &mut Clients) -> Outcome {
        let rate = search(FIRST_RATE, if runs.quick { 2 } else { SEARCH_STEPS }, |rate| {
            let mut step = clients.step(rate, SEARCH_STEP_SECONDS)?;
            // One pause of the machine can spoil a step this short.
            if step.p99_ms >= LATENCY_LIMIT_MS && step.p50_ms < LATENCY_LIMIT_MS / 2.0 {
                step = clients.step(rate, SEARCH_STEP_SECONDS)?;
            }
            say(&format!(
                "{HIGHEST_RATE} {:?}: {rate} a second, p99 {:.1} ms, brokers {:.0} %, clients {:.0} % of a core",
                self.contender,
                step.p99_ms,
                step.brokers.percent_of_a_core(),
                step.clients.percent_of_a_core()
            ));
            Ok(step.p99_ms < LATENCY_LIMIT_MS && !step.is_late())
        })?;

        let metric = Metric { workload: HIGHEST_RATE, name: "highest rate", unit: "per second" };
        runs.report.add(self.contender, None, metric, f64::from(rate));
        Ok(())
    }

    fn idle_with_many(&self, runs: &mut Runs) -> Outcome {
        // With the 104 that exist, that is 10,004.
        let (partitions, started) = (if runs.quick { 10 } else { 990 }, Instant::now());
        for index in 0..10 {
            wire::create_topic(self.nodes[0].cluster(), &format!("idle-{index}"), partitions, &[])?;
        }
        say(&format!("created in {} s", started.elapsed().as_secs()));
        self.idle(runs, IDLE_WITH_MANY)
    }

    fn idle(&self, runs: &mut Runs, workload: &'static str) -> Outcome {
        let (settle, window) = if runs.quick { (0.0, 0.1) } else { (4.0, 5.0) };
        let pids: Vec<_> = self.nodes.iter().map(Broker::pid).collect();
        sleep(Duration::from_secs_f64(settle));

        for _ in 0..self.rounds {
            let usage = Usage::of(&pids)?;
            sleep(Duration::from_secs_f64(window));
            let spent = usage.spent()?;

            let resident = pids.iter().map(|pid| Ok(measure::footprint_of(*pid)?.resident_megabytes));
            let mut add =
                |name, unit, value| runs.report.add(self.contender, None, Metric { workload, name, unit }, value);
            add("total broker CPU", "% of a core", spent.percent_of_a_core());
            add("voluntary switches", "per second", spent.voluntary_switches / spent.seconds);
            add("preemptions", "per second", spent.preemptions / spent.seconds);
            add("total broker memory", "MB resident", resident.sum::<Outcome<f64>>()?);
        }
        Ok(())
    }
}

/// The highest rate that `holds` within so many steps, or 0. It doubles or halves the rate until the result changes, and then
/// bisects.
pub(super) fn search(first_rate: u32, steps: usize, mut holds: impl FnMut(u32) -> Outcome<bool>) -> Outcome<u32> {
    let (mut good, mut bad) = (0, None);
    for _ in 0..steps {
        let rate = bad.map_or(first_rate.max(good * 2), |bad| u32::midpoint(good, bad));
        if rate < LOWEST_RATE {
            break;
        }
        if holds(rate)? {
            good = rate;
        } else {
            bad = Some(rate);
        }
    }
    Ok(good)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_on_a_rate_that_held_just_below_the_limit() {
        let found =
            [10, 300, 5200, 1_000_000].map(|limit| search(FIRST_RATE, SEARCH_STEPS, |rate| Ok(rate <= limit)).unwrap());
        assert_eq!(found, [0, 296, 5000, 64_000]);
    }
}
