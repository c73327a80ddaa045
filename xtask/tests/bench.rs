//! `cargo xtask bench` works: a smoke run reads the workloads. No figure is judged.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

const WORKLOADS: [&str; 20] = [
    "W1",
    "W1/16",
    "W3",
    "W4",
    "W6",
    "W8",
    "W14",
    "W14/10",
    "W17",
    "W18",
    "W22/1",
    "W22/10",
    "W22/100",
    "W22/848/1",
    "W22/848/10",
    "W22/848/100",
    "W24",
    "W43",
    "W44",
    "W47",
];
/// These start brokers of their own, and a smoke run leaves Kafka out.
const ON_MILENA_ONLY: &str = "W20 W-TLS W-TLS/fetch W40 W40/java W41 W42 W42/10000 W45/lz4 W45/zstd W46";

#[test]
#[ignore = "needs `MILENA_BIN`, a JVM and Apache Kafka: part of the full run"]
fn a_smoke_run_reads_every_workload_on_both_brokers() {
    let output = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["bench", "--quick"]).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));

    let file =
        stdout.lines().rev().find_map(|line| line.split("; ").find(|part| part.starts_with("target/bench/"))).unwrap();
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let report: Value = serde_json::from_slice(&fs::read(workspace.join(file)).unwrap()).unwrap();
    let rows = report["results"].as_array().unwrap();
    for workload in WORKLOADS {
        let has =
            |contender: &str| rows.iter().any(|row| row["workload"] == workload && row[contender]["median"].is_f64());
        assert!(has("milena"), "{workload} on Milena");
        assert!(has("kafka_warm") || has("kafka_fresh"), "{workload} on Kafka");
        assert!(stdout.contains(&format!("| {workload} | ")), "{workload} in the table");
    }
    for workload in ON_MILENA_ONLY.split(' ') {
        assert!(rows.iter().any(|row| row["workload"] == workload && row["milena"]["median"].is_f64()), "{workload}");
    }
}

#[test]
fn an_unknown_workload_is_refused_before_anything_is_built() {
    let output = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["bench", "--only", "W1,W2"]).output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains("no workload W2; there are W1, W1/16, W3"));
}
