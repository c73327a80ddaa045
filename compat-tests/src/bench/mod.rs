//! `compat bench`, which `cargo xtask bench` starts with a broker: what Milena costs beside Apache Kafka on this machine.
//!
//! `help.txt` describes the workloads.
//!
//! 1. The benchmark compares CPU time, not MB/s, because the client, not the broker, limits the throughput. The CPU
//!    time covers all broker threads except the JVM's JIT compilers. Its resolution is 10 ms or better.
//! 2. The broker runs on core 1 and the client on core 0, both at the highest CPU priority.
//! 3. Both brokers use the same file system and Kafka's shipped `server.properties`. The JVM has Kafka's default
//!    options.
//! 4. Kafka is measured fresh (just started) and warm (after JIT compilation). Runs for the published results (`--only
//!    page` or `whole-page`) measure a fresh Kafka only for startup time and idle cost.
//! 5. Milena and Kafka take turns, in alternating order. While one is measured, the other is paused with SIGSTOP.
//! 6. To detect other load on the machine, each round first times a 1 GB file write and a CPU loop. If either is over
//!    1.5 times slower than in the median round, the round's results are discarded.
//! 7. Before large runs, the benchmark fills and frees the page cache, because virtual machines allocate memory slowly
//!    on first use.
//! 8. To measure latency, the client sends at a fixed rate, without waiting for responses. The first second's latencies
//!    are discarded.
//! 9. Each workload runs five rounds by default. To save time, `--only whole-page` runs only one to three rounds of the
//!    long workloads.

mod brokers;
mod client;
mod cluster;
mod comparison;
mod coordinators;
mod device;
mod dialogue;
pub(crate) mod failover;
mod first_record;
mod floor;
mod link;
pub(crate) mod load;
mod machine;
mod measure;
pub(crate) mod page;
mod pauses;
mod perf_tools;
mod pinned;
mod report;
mod runs;
mod saturation;
mod session;
mod shell;
mod slow_disk;
mod slow_log_dir;
mod standalone;
mod steady;
mod still;
pub(crate) mod sweep;
mod usage;
mod warm_up;
mod wire;
mod workload;

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use clap::Args;
use serde_json::json;

use crate::{
    Outcome,
    cluster::{Release, Tools},
    print_line,
};
use brokers::Program;
use client::Client;
use report::Report;
use runs::Runs;
use session::Session;
use shell::{say, workspace};

const REFERENCE: Release = Release::V4_4_0;
const IDLE_ID: &str = "idle";
const START_ID: &str = "startup";
const HELP: &str = include_str!("help.txt");

/// The name and the workloads of each set.
const SETS: [(&str, &str); 3] = [
    (
        "whole-page",
        "produce produce/16 small-batches small-requests cached-read ack-latency transactions transactions/10 idle startup first-record \
         replicated-produce rebalance/1 rebalance/10 rebalance/100 rebalance/848/1 rebalance/848/10 \
         rebalance/848/100 synced-latency tls tls/fetch replicated replicated/java replicated-single \
         replicated-single/java replicated-idle replicated-idle/10000 cold-read cold-read/unverified \
         small-records compressed/lz4 compressed/zstd replicated-max-rate cold-read-latency catch-up \
         long-link cluster slow-log-dir perf-tools journal sizing",
    ),
    (
        "page",
        "produce small-requests cached-read ack-latency transactions idle startup replicated replicated/java \
         replicated-single replicated-single/java replicated-idle replicated-idle/10000 cold-read \
         small-records compressed/lz4 compressed/zstd replicated-max-rate cold-read-latency",
    ),
    ("tls", "tls tls/fetch"),
];

/// Only a broker that hangs takes longer for anything. On a busy machine a JVM starts for a minute, and Kafka makes or
/// deletes a thousand logs for another two, also before it stops.
const PATIENCE: Duration = Duration::from_mins(10);

/// What to measure.
#[derive(Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Run only these workloads (`produce,cold-read`) or sets (`whole-page`, `page`).
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// How many times each broker is measured.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Run each workload for a few seconds, to check that the benchmark works. The figures mean nothing.
    #[arg(long)]
    quick: bool,
    /// Measure only Milena: skip Apache Kafka and the floors (a program that only copies the bytes).
    #[arg(long)]
    milena_only: bool,
    /// Only checks these options.
    #[arg(long, hide = true)]
    check: bool,
}

impl Options {
    fn rounds(&self) -> u32 {
        if self.quick { 1 } else { self.rounds }
    }

    /// The performance page has fewer rounds of the long workloads.
    fn rounds_of(&self, id: &str) -> u32 {
        match id {
            "long-link" if self.is_for_page() => self.rounds().min(3),
            "cluster" | "slow-log-dir" | "journal" if self.is_for_page() => self.rounds().min(2),
            _ => self.rounds(),
        }
    }

    /// Whether Kafka runs only where the published results have it.
    fn is_for_page(&self) -> bool {
        self.only.iter().any(|name| name == "page" || name == "whole-page")
    }
}

/// Runs the benchmark, prints the table and writes `target/bench/<time>.json`. Says whether every workload ran.
pub(crate) fn run(options: &Options) -> Outcome<bool> {
    let named = named(&options.only)?;
    if options.check {
        return Ok(true);
    }
    let started = Instant::now();
    let mut session = prepare(options, named)?;
    machine::warn_if_busy();
    session.run()?;

    publish(&session.runs, started.elapsed());
    Ok(session.runs.report.failures.is_empty())
}

/// The ids of all workloads that `--only` can select.
fn ids() -> Vec<&'static str> {
    let ids = workload::ALL
        .iter()
        .map(|workload| workload.id)
        .chain([IDLE_ID, START_ID, perf_tools::ID])
        .chain(cluster::ids());
    ids.chain(standalone::ALL.map(|(id, ..)| id)).collect()
}

/// The ids of the workloads that `--only` selects. It accepts workloads and sets.
fn named(only: &[String]) -> Outcome<Vec<&'static str>> {
    let (ids, mut selected) = (ids(), Vec::new());
    for item in only {
        let members = SETS.iter().find(|set| set.0 == item).map_or(item.as_str(), |set| set.1);
        for word in members.split(' ') {
            let unknown = || format!("no workload {word}; there are {}", ids.join(", "));
            selected.push(*ids.iter().find(|id| **id == word).ok_or_else(unknown)?);
        }
    }
    Ok(selected)
}

fn prepare<'a>(options: &'a Options, named: Vec<&'a str>) -> Outcome<Session<'a>> {
    let (dir, quick) = (workspace().join("target/bench"), options.quick);
    fs::create_dir_all(&dir)?;
    let client = Client::build(&dir, quick)?;
    named.iter().try_for_each(|id| client.check(id))?;
    if named.is_empty()
        && let Err(reason) = ids().into_iter().try_for_each(|id| client.check(id))
    {
        say(&format!("skipped: {reason}"));
    }

    // A smoke run is too short to gain from the JVM's optimising compiler.
    let jvm_options: &[&str] = if quick { &["-XX:TieredStopAtLevel=1"] } else { &[] };
    let kafka = (!options.milena_only).then(|| Program::kafka(&Tools::find().dir, jvm_options)).transpose()?;
    let milena = Program::milena(&Tools::find().milena)?;
    pinned::move_to_client_core()?;

    let mut conditions = machine::conditions(&dir, milena.executable(), kafka.as_ref().map(Program::executable));
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    conditions.insert("command".to_owned(), json!(format!("cargo xtask {}", arguments.join(" "))));
    conditions.insert("kafka".to_owned(), json!(kafka.is_some().then_some(REFERENCE.version())));
    conditions.insert("librdkafka".to_owned(), json!(client.version()));
    conditions.insert("quick".to_owned(), json!(quick));

    let file = dir.join(format!("{}.json", unix_seconds()?));
    say(&format!("the readings go to {}", shown(&file)));
    let runs = Runs { client, dir, quick, report: Report::default(), file, conditions };
    Ok(Session { options, named, milena, kafka, runs, calibrations: Vec::new() })
}

fn publish(runs: &Runs, took: Duration) {
    section("results: median [min..max] of the rounds");
    for (key, value) in &runs.conditions {
        print_line(&format!("{key}: {value}"));
    }
    print_line("");
    for line in runs.report.table() {
        print_line(&line);
    }

    print_line("");
    for failure in &runs.report.failures {
        say(&format!("failed: {failure}"));
    }
    say(&format!("took {} s; {}", took.as_secs(), shown(&runs.file)));
}

fn unix_seconds() -> Outcome<u64> {
    Ok(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs())
}

fn shown(file: &Path) -> String {
    file.strip_prefix(workspace()).unwrap_or(file).display().to_string()
}

fn section(title: &str) {
    print_line("");
    print_line(&format!("===== {title}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_every_workload() {
        for name in ids().into_iter().filter_map(|id| id.split('/').next()) {
            assert!(HELP.contains(&format!("`{name}`")), "{name} is missing");
        }
    }

    #[test]
    fn an_unknown_workload_is_refused() {
        let refusal = named(&["produce".to_owned(), "consume".to_owned()]).unwrap_err().to_string();
        assert!(refusal.starts_with("no workload consume; there are produce, produce/16, small-batches"), "{refusal}");
    }

    #[test]
    fn a_set_stands_for_known_workloads() {
        for (set, ids) in SETS {
            assert_eq!(
                named(&[set.to_owned(), "small-batches".to_owned()]).unwrap().join(" "),
                format!("{ids} small-batches")
            );
        }
    }
}
