//! `cargo xtask test --all`: the gate, and then what takes too long for every commit. It runs each night and before a release.

use std::{
    path::Path,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{
    built::{Built, PLANTED_BUGS, compiler},
    gate::{Entry, Gate},
    parts::{UPGRADES_FROM, container_tests, dist_broker, earlier_broker, simulator},
    shell::{Outcome, cargo, say},
    test::{compat_command, job, lints_and_documentation, nothing_may_be_skipped, run_gate, test_jobs},
    tools::Tools,
};

/// Longer runs of the gate's samples, with new seeds: arguments of `compat`.
const CLUSTERS: [&str; 15] = [
    "run",
    "run --own-tools",
    "guides",
    "run --three-nodes",
    "zookeeper",
    "moving --all",
    "moving --planted",
    "cluster-faults --rounds 24",
    "cluster-faults --groups --rounds 12",
    "cluster-faults --tables --rounds 4",
    "soak --minutes 5",
    "tiering --all",
    "copiers --reassignments 40",
    "share-failover --rounds 3",
    "distant --seconds 120",
];
/// Not beside [`CLUSTERS`], as in the gate.
const DISKS: [&str; 5] =
    ["faults --rounds 10", "planted", "full-cluster", "crash-groups --rounds 50", "crash --rounds 100"];
/// The simulators, and how many new seeds each gets.
const SIMULATIONS: [(&str, u64); 2] = [("simulate", 5_000), ("simulate-nodes", 100)];

pub(crate) fn run() -> Outcome<bool> {
    let mut gate = Gate::default();
    if let Some(built) = run_gate(&mut gate)? {
        other_builds(&mut gate)?;
        gate.section("the build for the package and the image");
        let dist = dist_broker()?;
        release(&mut gate, &built, &dist)?;
        long_runs(&mut gate, &built, &dist)?;
    }
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// The code that the gate does not compile.
fn other_builds(gate: &mut Gate) -> Outcome {
    gate.section("documentation and fuzz targets");
    lints_and_documentation(gate);
    gate.tests(cargo(["test", "--workspace", PLANTED_BUGS, "--doc", "--no-fail-fast"]).envs([compiler()]))?;
    let mut lints = cargo(["clippy", "--package=milena-container-tests", "--all-features", "--", "-D", "warnings"]);
    gate.check("lints of the tests with Testcontainers", &mut lints);
    let fuzz = ["build", "--locked", "--manifest-path=broker/fuzz/Cargo.toml", "--all-features"];
    gate.check("build of broker/fuzz", cargo(fuzz).arg("--target-dir=target/fuzz"));
    Ok(())
}

/// What users get: the image, the package, the way from earlier releases, and Kafka's behaviour.
fn release(gate: &mut Gate, built: &Built, dist: &Path) -> Outcome {
    gate.section("the image and the package");
    gate.tests(&mut container_tests(dist)?)?;

    gate.section("rolling upgrades");
    for commit in UPGRADES_FROM {
        let earlier = earlier_broker(commit)?;
        gate.tests(compat_command(&built.program("compat")?, dist, ["upgrade", "--from"]).arg(earlier))?;
    }

    gate.section("Apache Kafka's own tests");
    let mut kafka_tests = Command::new(built.program("xtask")?);
    gate.check("Apache Kafka's own tests", kafka_tests.arg("kafka-tests").env("MILENA_BIN", dist));
    Ok(())
}

fn long_runs(gate: &mut Gate, built: &Built, dist: &Path) -> Outcome {
    Tools::at_default().install_older_kafkas()?;
    let compat = built.program("compat")?;
    let jobs =
        |list: &[&str]| list.iter().map(|words| job(words, compat_command(&compat, dist, words.split(' ')))).collect();
    gate.section("all unit and property tests, with new seeds");
    gate.tests_side_by_side(test_jobs(built, Some(dist), &[], None), 3, Entry::Program);
    gate.section("long runs on clusters");
    gate.tests_side_by_side(jobs(&CLUSTERS), 2, Entry::Test);
    gate.section("long runs with crashes and disk trouble");
    gate.tests_side_by_side(jobs(&DISKS), 3, Entry::Test);

    gate.section("long simulations");
    let seed = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    say(&format!("the first seed is {seed}"));
    for (program, seeds) in SIMULATIONS {
        gate.tests(&mut simulator(program, seeds, seed)?)?;
    }
    Ok(())
}
