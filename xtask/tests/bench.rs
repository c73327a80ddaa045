//! `cargo xtask bench` works: a smoke run reads the workloads. No figure is judged.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

use std::{fs, path::Path, process::Command, sync::Mutex};

use serde_json::Value;

/// These run on both brokers.
const WORKLOADS: [&str; 23] = [
    "produce",
    "produce/16",
    "small-batches",
    "small-requests",
    "cached-read",
    "ack-latency",
    "transactions",
    "transactions/10",
    "idle",
    "startup",
    "rebalance/1",
    "rebalance/10",
    "rebalance/100",
    "rebalance/848/1",
    "rebalance/848/10",
    "rebalance/848/100",
    "synced-latency",
    "cold-read",
    "small-records",
    "cold-read-latency",
    "catch-up",
    "tls",
    "tls/fetch",
];
/// These start brokers of their own, and a smoke run leaves Kafka out.
const ON_MILENA_ONLY: &str = "replicated-produce replicated replicated/java replicated-single replicated-idle \
                              replicated-idle/10000 compressed/lz4 compressed/zstd replicated-max-rate";

/// Runs the benchmark. Returns its output, and the rows of its JSON file.
fn smoke_run(options: &[&str]) -> (String, Vec<Value>) {
    // All runs have their brokers in the same folder.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let output = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["bench", "--quick"]).args(options).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));

    let file =
        stdout.lines().rev().find_map(|line| line.split("; ").find(|part| part.starts_with("target/bench/"))).unwrap();
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let report: Value = serde_json::from_slice(&fs::read(workspace.join(file)).unwrap()).unwrap();
    (stdout, report["results"].as_array().unwrap().clone())
}

#[test]
#[ignore = "needs librdkafka"]
fn a_sample_of_the_workloads_is_read_on_milena() {
    let (_, rows) =
        smoke_run(&["--milena-only", "--only", "produce,cached-read,transactions,rebalance/848/1,replicated-single"]);
    for workload in ["produce", "cached-read", "transactions", "rebalance/848/1", "replicated-single"] {
        assert!(rows.iter().any(|row| row["workload"] == workload && row["milena"]["median"].is_f64()), "{workload}");
    }
}

#[test]
#[ignore = "needs librdkafka, kcat, kafka and time"]
fn a_smoke_run_reads_every_workload_on_both_brokers() {
    let (stdout, rows) = smoke_run(&[]);
    for workload in WORKLOADS {
        let has =
            |contender: &str| rows.iter().any(|row| row["workload"] == workload && row[contender]["median"].is_f64());
        assert!(has("milena"), "{workload} on Milena");
        assert!(has("kafka_warm") || has("kafka_fresh"), "{workload} on Kafka");
        assert!(stdout.contains(&format!("| {workload} | ")), "{workload} in the table");
    }
    assert_eq!(rows.iter().filter(|row| row["floor"]["median"].is_f64()).count(), 3);
    for workload in ON_MILENA_ONLY.split(' ') {
        assert!(rows.iter().any(|row| row["workload"] == workload && row["milena"]["median"].is_f64()), "{workload}");
    }
}

#[test]
#[ignore = "needs librdkafka, kafka, root and time"]
fn the_further_workloads_on_three_nodes_are_read_on_both_brokers() {
    let (_, rows) = smoke_run(&["--only", "slow-log-dir,perf-tools,journal,sizing"]);
    for workload in
        ["slow-log-dir/leader", "slow-log-dir/follower", "perf-tools", "perf-tools/synced", "journal", "sizing"]
    {
        let is_read = |row: &Value| ["milena", "kafka_warm"].iter().all(|it| row[it]["median"].is_f64());
        assert!(rows.iter().any(|row| row["workload"] == workload && is_read(row)), "{workload}");
    }
}

#[test]
#[ignore = "needs librdkafka, kafka and time"]
fn a_quick_sweep_runs_every_direction() {
    let mut sweep = Command::new(env!("CARGO_BIN_EXE_xtask"));
    let output = sweep.args(["bench", "--sweep", "--quick", "--milena-only"]).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    for direction in ["producers", "search/zstd", "share-consumers", "keyed/32-cores"] {
        assert!(stdout.contains(&format!("| {direction} | ")), "{direction} in the table");
    }
}
