//! `compat bench`, which `cargo xtask bench` starts with a broker: what Milena costs beside Apache Kafka on this machine.
//!
//! One broker on core 1, librdkafka's own client on core 0. What is compared is the broker's CPU time per gigabyte or per
//! request, not megabytes per second: on one core the client is full before a good broker is. First a JVM is started
//! for every workload (fresh), then one is warmed up and both brokers take turns, A B B A, the one that waits being
//! stopped. Each round begins with a calibration, and rounds on a disturbed machine are dropped. `docs/benchmark.md`
//! tells more.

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
mod growth;
mod link;
pub(crate) mod load;
mod machine;
mod many_brokers;
mod measure;
mod mirroring;
mod monitoring;
mod names;
pub(crate) mod page;
mod pauses;
mod perf_tools;
mod pinned;
mod report;
mod runs;
mod scrubbing;
mod session;
mod share_group;
mod shell;
mod slow_disk;
mod slow_log_dir;
mod spread;
mod steady;
mod still;
mod syncs;
mod tiering;
mod usage;
mod validation;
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
use names::with_names;
use report::Report;
use runs::Runs;
use session::Session;
use shell::{say, workspace};

const REFERENCE: Release = Release::V4_4_0;
const IDLE_ID: &str = "W17";
const START_ID: &str = "W18";

/// The name and the workloads of each set.
const SETS: [(&str, &str); 6] = [
    (
        "whole-page",
        "W1 W1/16 W3 W4 W6 W8 W14 W14/10 W17 W18 W19 W20 W22/1 W22/10 W22/100 W22/848/1 W22/848/10 W22/848/100 W24 W-TLS W-TLS/fetch \
         W30 W31 W32 W33 W34 W35 W36 W40 W40/java W41 W41/java W42 W42/10000 W43 W43/unverified W44 W45/lz4 W45/zstd W46 W47 W48 \
         W50 W51 W52 W53 W54 W55 W60 W61 W62 W63 W70 W71 W72 W73 W80 W81 W90 W91 W92 W93 W94 W95 W96",
    ),
    ("page", "W1 W4 W6 W8 W14 W17 W18 W40 W40/java W41 W41/java W42 W42/10000 W43 W44 W45/lz4 W45/zstd W46 W47"),
    ("growth", "W50 W51 W52 W53 W54 W55"),
    ("tiering", "W60 W61 W62 W63"),
    ("mirroring", "W70 W71 W72 W73"),
    ("W-TLS", "W-TLS W-TLS/fetch"),
];

/// Only a broker that hangs takes longer for anything. On a busy machine a JVM starts for a minute, and Kafka makes or
/// deletes a thousand logs for another two, also before it stops.
const PATIENCE: Duration = Duration::from_mins(10);

/// What to measure.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these workloads (`produce,cold-read`) or sets (`whole-page`, `page`, `growth`, `tiering`, `mirroring`).
    /// docs/benchmark.md lists the workloads, their old codes, and those that run without this option.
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

    /// The performance page has fewer rounds of the long workloads in which no Kafka broker takes part.
    fn rounds_of(&self, id: &str) -> u32 {
        match report::numbers_in(id).first() {
            Some(30..=35 | 50..=63) if self.is_for_page() => self.rounds().min(3),
            Some(90..=93 | 95) if self.is_for_page() => self.rounds().min(2),
            Some(70..=73) if self.is_for_page() => 1,
            _ => self.rounds(),
        }
    }

    /// Whether Kafka runs only where the performance pages show it.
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
    ids.chain(growth::ALL.map(|(id, ..)| id)).collect()
}

/// The ids of the workloads that `--only` selects. It accepts names, codes and sets.
fn named(only: &[String]) -> Outcome<Vec<&'static str>> {
    let (ids, mut selected) = (ids(), Vec::new());
    let matches = |id: &str, word: &str| id == word || with_names(id) == word;
    for item in only {
        let members = SETS.iter().find(|set| matches(set.0, item)).map_or(item.as_str(), |set| set.1);
        for word in members.split(' ') {
            let unknown = || format!("no workload {word}; there are {}", with_names(&ids.join(", ")));
            selected.push(*ids.iter().find(|id| matches(id, word)).ok_or_else(unknown)?);
        }
    }
    Ok(selected)
}

fn prepare<'a>(options: &'a Options, named: Vec<&'a str>) -> Outcome<Session<'a>> {
    let (dir, quick) = (workspace().join("target/bench"), options.quick);
    fs::create_dir_all(&dir)?;
    let client = Client::build(&dir, quick)?;
    // A smoke run ends before the optimising compiler pays.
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
    print_line(&format!("===== {}", with_names(title)));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_workload_has_one_unique_name() {
        let codes: BTreeSet<_> = ids().into_iter().filter_map(|id| id.split('/').next()).collect();
        assert_eq!(codes, names::WORKLOADS.iter().map(|it| it.1).collect::<BTreeSet<_>>());

        let unique: BTreeSet<_> = names::WORKLOADS.iter().map(|it| it.0).collect();
        assert_eq!([unique.len(), names::WORKLOADS.len()], [codes.len(); 2]);
        assert!(SETS.iter().all(|set| !unique.contains(set.0)), "a set hides a workload");
    }

    #[test]
    fn a_name_and_its_code_select_the_same_workloads() {
        for id in ids() {
            let expected = if id == "W-TLS" { vec![id, "W-TLS/fetch"] } else { vec![id] };
            assert_eq!(named(&[id.to_owned()]).unwrap(), expected);
            assert_eq!(named(&[with_names(id)]).unwrap(), expected);
        }
        assert_eq!(named(&["cold-read/unverified".to_owned(), "W43".to_owned()]).unwrap(), ["W43/unverified", "W43"]);
    }

    #[test]
    fn an_unknown_workload_is_refused() {
        let refusal = named(&["W1".to_owned(), "W2".to_owned()]).unwrap_err().to_string();
        assert!(refusal.starts_with("no workload W2; there are produce, produce/16, small-batches"), "{refusal}");
    }

    #[test]
    fn a_set_stands_for_known_workloads() {
        for (set, ids) in SETS {
            assert_eq!(named(&[set.to_owned(), "W3".to_owned()]).unwrap().join(" "), format!("{ids} W3"));
        }
    }
}
