//! `cargo xtask test --all`: the gate, and then what takes too long for every commit. It runs each night and before a release.

use std::{
    path::Path,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{
    built::{Built, PLANTED_BUGS, compiler},
    gate::{Entry, Gate},
    parts::{UPGRADES_FROM, container_tests, dist_broker, earlier_broker, earlier_build},
    shell::{Outcome, cargo},
    side_by_side::{Background, Job},
    test::{compat_command, job, lints_and_documentation, nothing_may_be_skipped, run_gate, test_jobs},
    tools::Tools,
};

/// Longer runs of the gate's samples, with new seeds: arguments of `compat`. The longest come first.
const CLUSTERS: [&str; 13] = [
    "moving --all",
    "cluster-faults --rounds 4",
    "cluster-faults --tiered --rounds 4",
    "cluster-faults --tables --rounds 2",
    "tiering --all",
    "run --three-nodes",
    "cluster-faults --groups --rounds 4",
    "moving --planted",
    "zookeeper",
    "soak --minutes 3",
    "distant --seconds 30",
    "copiers --reassignments 12",
    "share-failover --rounds 2",
];
/// Not beside [`CLUSTERS`], as in the gate.
const DISKS: [&str; 4] = ["faults --rounds 5", "full-cluster", "crash-groups --rounds 25", "crash --rounds 50"];
/// The simulators, and how many new seeds each gets.
const SIMULATIONS: [(&str, u64); 2] = [("simulate", 1_000), ("simulate-nodes", 40)];

pub(crate) fn run() -> Outcome<bool> {
    let mut gate = Gate::default();
    if let Some(built) = run_gate(&mut gate)? {
        // Before the builds: the benchmark's test calls cargo, and would wait for their lock.
        gate.section("all unit and property tests, with new seeds");
        gate.tests_side_by_side(test_jobs(&built, Some(&built.program("milena")?), &[], None), 3, Entry::Program);
        let background = Background::start(computations(&built)?);
        gate.section("the build of the release");
        let dist = dist_broker()?;
        long_runs(&mut gate, &built, &dist)?;
        release(&mut gate, &built, &dist)?;
        gate.section("the rest of the long simulations, the documentation and the other builds");
        gate.join(background, |_, _| true);
    }
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// The long simulations, and the code that the gate does not compile.
fn computations(built: &Built) -> Outcome<Vec<Job>> {
    let seed = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().to_string();
    let mut jobs = Vec::from(lints_and_documentation());
    for commit in UPGRADES_FROM {
        jobs.push(job(&format!("build of {commit}"), earlier_build(commit)?.0));
    }

    let mut examples = cargo(["test", "--workspace", PLANTED_BUGS, "--doc", "--no-fail-fast"]);
    examples.envs([compiler()]);
    let lints = cargo(["clippy", "--package=milena-container-tests", "--all-features", "--", "-D", "warnings"]);
    let mut fuzz = cargo(["build", "--locked", "--manifest-path=broker/fuzz/Cargo.toml", "--all-features"]);
    fuzz.arg("--target-dir=target/fuzz");
    jobs.extend([
        job("examples in comments", examples),
        job("lints of the tests with Testcontainers", lints),
        job("build of broker/fuzz", fuzz),
    ]);
    for (program, seeds) in SIMULATIONS {
        let mut command = Command::new(built.program(program)?);
        command.args(["--seeds", &seeds.to_string(), "--seed", &seed]);
        jobs.push(job(&format!("{program} from the seed {seed}"), command));
    }
    Ok(jobs)
}

/// Our own tests run on the test build, whose assertions notice more than a client does.
fn long_runs(gate: &mut Gate, built: &Built, dist: &Path) -> Outcome {
    Tools::at_default().install_older_kafkas()?;
    let (compat, broker) = (built.program("compat")?, built.program("milena")?);
    let jobs = |list: &[&str]| -> Vec<Job> {
        list.iter().map(|words| job(words, compat_command(&compat, &broker, words.split(' ')))).collect()
    };
    let mut kafka_tests = Command::new(built.program("xtask")?);
    kafka_tests.arg("kafka-tests").env("MILENA_BIN", dist);

    gate.section("Apache Kafka's own tests, and long runs on clusters");
    let mut on_clusters = vec![job("Apache Kafka's own tests", kafka_tests)];
    on_clusters.extend(jobs(&CLUSTERS));
    gate.tests_side_by_side(on_clusters, 4, Entry::Test);
    gate.section("long runs with crashes and disk trouble");
    gate.tests_side_by_side(jobs(&DISKS), 3, Entry::Test);
    Ok(())
}

/// What users get: the image, the package, and the way from earlier releases.
fn release(gate: &mut Gate, built: &Built, dist: &Path) -> Outcome {
    gate.section("the release: image, package, upgrades and guides");
    let compat = built.program("compat")?;
    let mut jobs = vec![job("the image and the package", container_tests(dist)?)];
    for commit in UPGRADES_FROM {
        let mut upgrade = compat_command(&compat, dist, ["upgrade", "--from"]);
        upgrade.arg(earlier_broker(commit)?);
        jobs.push(job(&format!("rolling upgrade from {commit}"), upgrade));
    }
    jobs.push(job("guides", compat_command(&compat, dist, ["guides"])));

    gate.tests_side_by_side(jobs, 2, Entry::Program);
    Ok(())
}
