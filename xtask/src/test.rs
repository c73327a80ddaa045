//! `cargo xtask check` and `cargo xtask test`: what the gate consists of. It never edits a file.
//!
//! The gate compiles the workspace twice, as programs and as tests, both times with assertions and with clippy as the compiler.
//! The second build takes the CPU time that the tests of the programs leave.

use std::{fs, path::Path, process::Command};

use crate::{
    built::TESTS,
    gate::{Entry, Gate},
    setup::Setup,
    shell::{Outcome, cargo, files_in_git, output_of, say, workspace},
    side_by_side::{Background, Job, job},
    tools::{
        Tool::{
            self, CargoDeny, Curl, Faults, Kafka, KafkaTests, Kcat, Librdkafka, Linters, Root, SchemaClients,
            Shellcheck, Shm,
        },
        Tools,
    },
    unit_tests::{self, Choice},
};

pub(crate) const TOOLS: &[Tool] =
    &[Librdkafka, Kcat, Curl, Faults, Shellcheck, Root, Shm, Kafka, KafkaTests, CargoDeny, SchemaClients, Linters];

/// A command line of one of our programs, and the tools without which it is skipped. A suite that lacks root says so itself.
type Line = (&'static str, &'static [Tool]);

/// The part `clients` has these scenarios. They need other clients than today's of Java and librdkafka, or start a Kafka, a worker or many clusters.
const OTHER_CLIENTS: &str = "old_clients,java-0,java-1,java-2,java-3,clients/2,clients/3,4.3.1,kafka-python,logstash,shippers/,telegraf,\
    kafkajs,secured/librdkafka,share_clients/librdkafka,streams/word-count,connect/,disk/*-of-*kafka,clients-during-moves,\
    first_requests/java";

const CLUSTERS: [Line; 3] = [
    ("compat cluster-faults --rounds 1 --faults 1", &[Librdkafka, Kafka]),
    ("compat guides", &[Librdkafka, Kafka, Kcat, Curl]),
    ("compat reassignments --rounds 4", &[Librdkafka]),
];
/// Not beside [`CLUSTERS`]: their copies of the mounts would keep a disk that has lost its power.
const DISKS: [Line; 4] = [
    ("compat faults --rounds 2", &[Librdkafka]),
    ("compat full-cluster --only retention.bytes,enlarge", &[Librdkafka]),
    ("compat crash-groups --rounds 5", &[Librdkafka]),
    ("compat crash --rounds 15", &[Librdkafka]),
];

/// These only compute.
const COMPUTATIONS: [Line; 11] = [
    ("xtask kafka-tests --lint", &[KafkaTests]),
    ("xtask schemas --lint", &[Kafka, SchemaClients, Linters]),
    ("simulate --seeds 100", &[]),
    ("simulate-nodes --seeds 1", &[]),
    ("simulate-nodes --seeds 1 --seed 11 --only damage,kill,stop,cut,tiering,compaction,reassignments", &[]),
    ("simulate-nodes --seeds 1 --seed 109 --only outage-sweep", &[]),
    ("simulate-nodes --seeds 1 --seed 135 --only outage-sweep", &[]),
    ("simulate-nodes --seeds 1 --seed 26 --only wide-outage-sweep", &[]),
    ("simulate-nodes --seeds 1 --seed 44 --only wide-outage-sweep", &[]),
    ("simulate-nodes --joined --seeds 1 --only kafka-sessions,kill,stop,cut,empty-disk", &[]),
    ("simulate-nodes --mirror --seeds 1 --only standby,kill,cut", &[]),
];

const FORMAT: &str = "format (cargo fmt --all --check)";
const LINTS: &str = "lints (clippy)";

/// Format, lints, the documentation of the code, and the rules of the house.
pub(crate) fn check() -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("format and lints");
    gate.check(FORMAT, &mut format());
    for mut job in lints_and_documentation() {
        gate.check(&job.name, &mut job.command);
    }
    gate.section("house rules");
    for package in packages_with_house_test()? {
        gate.tests(&mut cargo(["test", "--quiet", "-p", &package, "--test", "house"]))?;
    }
    Ok(gate.finish(false))
}

/// Clippy and `cargo doc`.
pub(crate) fn lints_and_documentation() -> [Job; 3] {
    // With the examples, third-party crates have the features under which clippy has checked them already.
    let mut doc = cargo(["doc", "--workspace", "--lib", "--bins", "--examples", "--no-deps", "--keep-going"]);
    doc.env("RUSTDOCFLAGS", "-D warnings");
    [
        job(LINTS, cargo(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])),
        job("lints of the slow tests", cargo(["clippy", "--workspace", "--test=*", "--", "-D", "warnings"])),
        job("documentation of the code (cargo doc -D warnings)", doc),
    ]
}

/// `cargo test`, with a count at its end.
pub(crate) fn test_fast() -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("cargo test");
    gate.tests(&mut cargo(["test", "--no-fail-fast"]))?;
    say("not part of --fast: format, lints, the tests that need tools, scenarios and crashes");
    Ok(gate.finish(false))
}

/// The quick checks of the gate.
pub(crate) fn lints(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    let fuzz = workspace().join("broker/testing/fuzz");
    gate.check(FORMAT, &mut format());
    gate.check("format of broker/testing/fuzz", format().current_dir(&fuzz));
    gate.check(
        "lock file of broker/testing/fuzz",
        cargo(["update", "--quiet", "--workspace", "--locked"]).current_dir(&fuzz),
    );

    // Advisories are left out: they need a database from the network, and change without a commit.
    let mut deny = Command::new(Tools::at_default().cargo_deny());
    deny.args(["--locked", "--workspace", "--all-features", "check", "bans", "licenses", "sources"])
        .current_dir(workspace());
    for (tool, mut command) in [(Shellcheck, shellcheck()?), (CargoDeny, deny)] {
        match setup.missing.among(&[tool]) {
            Some(reason) => gate.skip(&tool.name(), &reason),
            None => gate.check(&tool.name(), &mut command),
        }
    }
    Ok(())
}

/// The tests of the gate.
pub(crate) fn run(gate: &mut Gate, setup: &mut Setup) -> Outcome {
    // It only computes, and the tests below often wait.
    let build = Background::start(TESTS.map(|arguments| job("build of the tests", setup.build(&arguments))).into());
    scenarios(gate, setup)?;

    for (title, lines) in
        [("three nodes that break, and the guides", &CLUSTERS[..]), ("crashes and disk trouble", &DISKS)]
    {
        gate.section(title);
        let jobs = possible(gate, setup, lines)?;
        gate.tests_side_by_side(jobs, 3, Entry::Test);
    }

    let computations = Background::start(possible(gate, setup, &COMPUTATIONS)?);
    gate.section("the rest of the build of the tests");
    gate.join(build, |_, line| !setup.built.read(line));
    gate.count(LINTS, !setup.built.has_warnings());
    gate.section("unit, property and recovery tests");
    let outcome = unit_tests::run(gate, setup, Choice::WithTools);
    gate.section("the rest of the simulations and of the lints");
    gate.join(computations, |_, _| true);
    outcome
}

fn scenarios(gate: &mut Gate, setup: &Setup) -> Outcome {
    let mut skipped = OTHER_CLIENTS.to_owned();
    if let Some(reason) = setup.missing.among(&[Kcat]) {
        gate.skip("the scenarios with kcat", &reason);
        skipped.push_str(",kcat");
    }
    // On three nodes, Milena's tools stand in for Kafka's.
    let [on_one, on_three] =
        [format!("compat run --skip {skipped}"), format!("compat run --three-nodes --skip {skipped},cli/")];
    let lines = [&on_one, "compat run --own-tools", "compat run --three-nodes --own-tools", &on_three];
    for mut job in possible(gate, setup, &lines.map(|line| (line, [Librdkafka, Kafka].as_slice())))? {
        gate.tests(&mut job.command)?;
    }
    Ok(())
}

/// The jobs of those lines that have their tools. The others count as skipped.
fn possible(gate: &mut Gate, setup: &Setup, lines: &[(&str, &[Tool])]) -> Outcome<Vec<Job>> {
    let mut jobs = Vec::new();
    for (line, needs) in lines {
        match setup.missing.among(needs) {
            Some(reason) => gate.skip(line.split(" --skip").next().unwrap_or(line), &reason),
            None => jobs.push(setup.job(line)?),
        }
    }
    Ok(jobs)
}

fn format() -> Command {
    cargo(["fmt", "--all", "--check"])
}

/// Checks each file in git that has a name with `.sh`, or a first line that names a shell.
fn shellcheck() -> Outcome<Command> {
    let names_shell =
        |line: &str| line.starts_with("#!") && line.split([' ', '/']).any(|word| ["sh", "bash"].contains(&word));
    let scripts = files_in_git()?.into_iter().filter(|file| {
        Path::new(file).extension().is_some_and(|extension| extension == "sh")
            || fs::read_to_string(workspace().join(file)).is_ok_and(|text| text.lines().next().is_some_and(names_shell))
    });
    let mut command = Command::new("shellcheck");
    command.args(scripts).current_dir(workspace());
    Ok(command)
}

fn packages_with_house_test() -> Outcome<Vec<String>> {
    let metadata =
        output_of(&mut cargo(["metadata", "--no-deps", "--format-version", "1"])).ok_or("no cargo metadata")?;
    let metadata: serde_json::Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata names no packages")?;
    Ok(packages
        .iter()
        .filter(|package| {
            let manifest = package["manifest_path"].as_str().unwrap_or_default();
            Path::new(manifest).with_file_name("tests").join("house.rs").is_file()
        })
        .filter_map(|package| package["name"].as_str().map(str::to_owned))
        .collect())
}
