//! `cargo xtask test --all`: the gate, and then what takes too long for every commit. It runs each night and before a release.

use std::{
    path::PathBuf,
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use crate::{
    architecture::Architecture,
    arm64,
    built::{Built, PLANTED_BUGS, compiler},
    gate::{Entry, Gate},
    parts::{UPGRADES_FROM, container_tests, earlier_broker, earlier_build},
    pgo, release,
    shell::{Outcome, cargo},
    side_by_side::{Background, Job},
    test::{
        REST_OF_COMPUTATIONS, compat_command, job, lints_and_documentation, nothing_may_be_skipped, run_gate,
        test_jobs, tools_and_programs,
    },
    tools::Tools,
};

/// Longer runs of the gate's samples, with new seeds: arguments of `compat`. The longest come first.
const CLUSTERS: [&str; 20] = [
    "moving --all",
    "mirroring --all",
    "kubernetes --all",
    "cluster-faults --rounds 4",
    "cluster-faults --tiered --rounds 4",
    "cluster-faults --tables --rounds 2",
    "tiering --all",
    "tiering --all --store azure",
    "tiering --all --store gcs",
    "run --three-nodes",
    "cluster-faults --groups --rounds 4",
    "moving --planted",
    "mirroring --planted",
    "schemas --all",
    "zookeeper",
    "reassignments",
    "soak --minutes 3",
    "distant --seconds 30",
    "copiers --reassignments 12",
    "share-failover --rounds 3",
];
/// Not beside [`CLUSTERS`], as in the gate.
const DISKS: [&str; 4] = ["faults --rounds 5", "full-cluster", "crash-groups --rounds 25", "crash --rounds 50"];
/// The simulators, and the arguments that say how many new seeds each gets.
const SIMULATIONS: [(&str, &str); 3] =
    [("simulate", "--seeds 1000"), ("simulate-nodes", "--seeds 40"), ("simulate-nodes", "--mirror --seeds 20")];

pub(crate) fn run() -> Outcome<bool> {
    let mut gate = Gate::default();
    if let Some(mut built) = tools_and_programs(&mut gate)? {
        // First, because new seeds are the likeliest to find a fault.
        simulate_new_seeds(&mut gate, &built)?;
        // They run for half an hour, and mostly wait.
        let kafka_tests = Background::with_usual_priority(vec![kafka_tests(&built)?]);
        let computations = run_gate(&mut gate, &mut built)?;
        // Before the builds: the benchmark's test calls cargo, and would wait for their lock.
        gate.section("all unit and property tests, with new seeds");
        gate.tests_side_by_side(test_jobs(&built, Some(&built.program("milena")?), &[], None), 3, Entry::Program);
        gate.section(REST_OF_COMPUTATIONS);
        gate.join(computations, |_, _| true);

        let builds = Background::start(other_builds()?);
        long_runs(&mut gate, &built)?;
        // Before the training of the release, which takes both cores from all other programs.
        gate.section("the rest of Apache Kafka's own tests");
        gate.join(kafka_tests, |_, _| true);
        gate.section("the rest of the build of the release, the documentation and the other builds");
        // The link for amd64 uses only one core, so the other builds continue beside it.
        let amd64 = Architecture::Amd64.broker("dist", None);
        gate.join(builds, |_, _| true);
        let binaries = [amd64?, Architecture::Arm64.broker("dist", None)?];
        test_release(&mut gate, &built, &binaries)?;
        // Last, because emulated nodes are slow enough without other tests beside them.
        arm64::run(&mut gate, &built.program("compat")?, &binaries)?;
    }
    Ok(gate.finish(nothing_may_be_skipped()))
}

fn simulate_new_seeds(gate: &mut Gate, built: &Built) -> Outcome {
    let seed = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().to_string();
    let mut runs = Vec::new();
    for (program, arguments) in SIMULATIONS {
        let mut command = Command::new(built.program(program)?);
        command.args(arguments.split(' ')).args(["--seed", &seed]);
        runs.push(job(&format!("{program} {arguments} from the seed {seed}"), command));
    }
    gate.section("simulations with new seeds");
    gate.tests_side_by_side(runs, 3, Entry::Test);
    Ok(())
}

fn kafka_tests(built: &Built) -> Outcome<Job> {
    // Here, because the gate's lint of the Java code would download the same jars at the same time.
    Tools::at_default().install_kafka_tests()?;
    let mut command = Command::new(built.program("xtask")?);
    command.arg("kafka-tests").env("MILENA_BIN", built.program("milena")?);
    Ok(job("Apache Kafka's own tests", command))
}

/// The code that the gate does not compile.
fn other_builds() -> Outcome<Vec<Job>> {
    Tools::at_default().install_for_release()?;
    let mut jobs = vec![
        job("build for amd64 with counters", pgo::instrumented_build(Architecture::Amd64)?),
        job("build of the release for arm64", Architecture::Arm64.broker_build("dist", &[])?),
        job("build of the tests for arm64", arm64::tests_build()?),
    ];
    jobs.extend(lints_and_documentation());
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
    Ok(jobs)
}

/// They run on the test build, whose assertions notice more than a client does.
fn long_runs(gate: &mut Gate, built: &Built) -> Outcome {
    Tools::at_default().install_older_kafkas()?;
    Tools::at_default().install_emulators()?;
    Tools::at_default().install_franz_go()?;
    let (compat, broker) = (built.program("compat")?, built.program("milena")?);
    let jobs = |list: &[&str]| -> Vec<Job> {
        list.iter().map(|words| job(words, compat_command(&compat, &broker, words.split(' ')))).collect()
    };

    gate.section("long runs on clusters");
    gate.tests_side_by_side(jobs(&CLUSTERS), 3, Entry::Test);
    gate.section("long runs with crashes and disk trouble");
    gate.tests_side_by_side(jobs(&DISKS), 3, Entry::Test);
    Ok(())
}

/// What users get: the files of the release, and the way from earlier releases.
fn test_release(gate: &mut Gate, built: &Built, binaries: &[PathBuf; 2]) -> Outcome {
    gate.section("the release: its files, upgrades and guides");
    release::check_workflows(gate);
    let (artifacts, dist) = (release::make(binaries)?, &binaries[0]);
    let compat = built.program("compat")?;
    let mut jobs = vec![job("the files of the release", container_tests(dist, Some(&artifacts))?)];
    for commit in UPGRADES_FROM {
        let mut upgrade = compat_command(&compat, dist, ["upgrade", "--from"]);
        upgrade.arg(earlier_broker(commit)?);
        jobs.push(job(&format!("rolling upgrade from {commit}"), upgrade));
    }
    jobs.push(job("guides", compat_command(&compat, dist, ["guides", "--all"])));

    gate.tests_side_by_side(jobs, 2, Entry::Program);
    Ok(())
}
