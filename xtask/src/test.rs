//! `cargo xtask check` and `cargo xtask test`: what the gates consist of. They never edit a file.
//!
//! The gate compiles the workspace twice, as programs and as tests, both times with assertions and with clippy as the compiler.
//! The second build takes the CPU time that the tests of the programs leave.

use std::{fs, path::Path, process::Command};

use crate::{
    built::{Built, PROGRAMS, TESTS},
    gate::{Entry, Gate},
    kafka_diff::MILENA_FACTS,
    shell::{Outcome, cargo, output_of, say, workspace},
    side_by_side::{Background, Job},
    tools::{Tools, install_debian_packages},
};

/// The samples of the tests with real processes: names, and arguments of `compat`. The longest of a list come first.
/// Their seeds are fixed; `--all` draws new ones.
const CLUSTERS: [(&str, &str); 15] = [
    ("three distant nodes", "distant --seconds 10"),
    ("three nodes that break", "cluster-faults --seed 1 --rounds 4 --faults 1"),
    ("compacted and tiered topics on nodes that break", "cluster-faults --tables --tiered --seed 1 --faults 1"),
    ("large partitions that move through restarts and elections", "reassignments --rounds 4"),
    ("guides", "guides"),
    ("tiered storage with an S3 server", "tiering --seed 1"),
    ("an upgrade of the Helm chart under load", "kubernetes"),
    ("from Apache Kafka and back", "moving"),
    ("a mirror of Apache Kafka, and its cut-over", "mirroring"),
    ("meetings in ZooKeeper", "zookeeper --only id-twice,file-with-replicas,killed-while-forming,secured,local-roster"),
    ("copiers while the internal topics move", "copiers --seed 1 --reassignments 4"),
    ("two waves of the soak", "soak"),
    ("Streams in a streams group on a node that is killed", "streams-failover"),
    ("share consumers on nodes that are killed", "share-failover"),
    ("the schema registry with a client, and under kills", "schemas"),
];
/// Not beside [`CLUSTERS`]: their copies of the mounts would keep a disk that has lost its power.
const DISKS: [(&str, &str); 5] = [
    ("disk trouble", "faults --seed 1 --rounds 2"),
    ("planted bugs", "planted"),
    ("cures for three full disks", "full-cluster --only retention.bytes,enlarge"),
    ("kill -9 of groups and transactions", "crash-groups --seed 1 --rounds 5"),
    ("kill -9 under load", "crash --seed 1 --rounds 15"),
];

/// What the gate leaves out on three nodes: clients of other releases than today's, and programs that take long to start.
/// Milena's tools stand in for Kafka's there.
const NOT_ON_THREE_NODES: &str = "old_clients,java-0,java-1,java-2,java-3,clients/2,clients/3,kafka-python,logstash,telegraf,4.3.1,\
    kafkajs,cli/,streams/word-count,connect/standalone";

/// The gate leaves out the tests whose names contain this.
const NIGHTLY: &str = "nightly_";

/// The samples of the simulators: names, programs and arguments. A search for a planted bug ends at the seed that finds it.
const SIMULATIONS: [(&str, &str, &str); 6] = [
    ("simulated replication", "simulate", "--seeds 100"),
    ("simulated replication with planted bugs", "simulate", "--seeds 1000 --planted all"),
    ("simulated nodes", "simulate-nodes", "--seeds 5"),
    ("simulated nodes with planted bugs", "simulate-nodes", "--seeds 60 --planted"),
    ("simulated mirrors", "simulate-nodes", "--mirror --seeds 1 --only kill,cut,compaction,pauses,old-formats"),
    ("simulated mirrors with planted bugs", "simulate-nodes", "--mirror --seeds 5 --planted"),
];

const FORMAT: &str = "format (cargo fmt --all --check)";
const LINTS: &str = "lints (clippy)";
const BUILD_OF_PROGRAMS: &str = "build of the programs";
const BUILD_OF_TESTS: &str = "build of the tests";
pub(crate) const REST_OF_COMPUTATIONS: &str = "the rest of the simulations and of the lints";

/// The test programs that take longest. They begin first, so that none of them runs alone at the end.
const LONG_TESTS: [&str; 5] =
    ["broker: binary", "broker: hostile", "broker/console: console", "broker/storage: storage", "broker: in_process"];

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

/// Clippy without the planted bugs, and `cargo doc`.
pub(crate) fn lints_and_documentation() -> [Job; 2] {
    // With the examples, third-party crates have the features under which clippy has checked them already.
    let mut doc = cargo(["doc", "--workspace", "--lib", "--bins", "--examples", "--no-deps", "--keep-going"]);
    doc.env("RUSTDOCFLAGS", "-D warnings");
    [
        job(LINTS, cargo(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])),
        job("documentation of the code (cargo doc -D warnings)", doc),
    ]
}

/// What needs nothing but a Rust toolchain.
pub(crate) fn test_fast() -> bool {
    let mut gate = Gate::default();
    gate.section("build");
    match Built::build(&TESTS) {
        Ok(built) => unit_tests(&mut gate, &built, None),
        Err(_) => gate.fail(BUILD_OF_TESTS),
    }
    say("not part of --fast: format, lints, compatibility and crash tests");
    gate.finish(nothing_may_be_skipped())
}

/// The gate.
pub(crate) fn test() -> Outcome<bool> {
    let mut gate = Gate::default();
    if let Some(mut built) = tools_and_programs(&mut gate)? {
        let computations = run_gate(&mut gate, &mut built)?;
        unit_tests(&mut gate, &built, Some(&built.program("milena")?));
        gate.section(REST_OF_COMPUTATIONS);
        gate.join(computations, |_, _| true);
    }
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// Runs the sections of the gate between the first build and the unit tests, and adds the test programs to `built`.
/// Returns the simulations and the lints, which go on beside the unit tests.
pub(crate) fn run_gate(gate: &mut Gate, built: &mut Built) -> Outcome<Background> {
    let (broker, runner) = (built.program("milena")?, built.program("compat")?);
    let compat = |arguments: &str| compat_command(&runner, &broker, arguments.split(' '));
    let jobs = |list: &[(&str, &str)]| list.iter().map(|(name, arguments)| job(name, compat(arguments))).collect();

    // It only computes, and the tests below often wait.
    let background = Background::start(vec![job(BUILD_OF_TESTS, Built::command(&TESTS))]);
    gate.section("compatibility tests: the answers of Apache Kafka");
    gate.tests(&mut compat("run"))?;
    gate.section("compatibility tests: Milena's command line tools print what Kafka's do");
    gate.tests(&mut compat("run --own-tools"))?;
    gate.section("compatibility tests on three nodes");
    gate.tests(&mut compat("run --three-nodes --own-tools"))?;
    gate.tests(&mut compat(&format!("run --three-nodes --skip {NOT_ON_THREE_NODES}")))?;
    gate.section("three nodes that break, ZooKeeper and the guides");
    gate.tests_side_by_side(jobs(&CLUSTERS), 3, Entry::Test);
    gate.section("crashes, disk trouble and planted bugs");
    gate.tests_side_by_side(jobs(&DISKS), 3, Entry::Test);

    let computations = Background::start(computations(built)?);
    gate.section("the rest of the build of the tests");
    gate.join(background, |_, line| !built.read(line));
    gate.count(LINTS, !built.has_warnings());
    Ok(computations)
}

/// The first section of the gate. Returns its programs; `None` if they could not be built.
pub(crate) fn tools_and_programs(gate: &mut Gate) -> Outcome<Option<Built>> {
    gate.section("tools and programs");
    install_debian_packages()?;
    gate.check(FORMAT, &mut format());
    gate.check("format of broker/fuzz", format().current_dir(workspace().join("broker/fuzz")));
    gate.check("lints of the shell scripts (shellcheck)", &mut shellcheck()?);
    let mut lock_file = cargo(["update", "--quiet", "--workspace", "--locked"]);
    gate.check("lock file of broker/fuzz", lock_file.current_dir(workspace().join("broker/fuzz")));
    gate.count("a user's build has no planted bug", !has_planted_bugs()?);

    let mut tools = Command::new(std::env::current_exe()?);
    tools.arg("tools");
    let mut built = Built::default();
    // Downloads wait for others, and cargo for the one crate that all others need.
    let jobs = vec![job("tools", tools), job(BUILD_OF_PROGRAMS, Built::command(&PROGRAMS))];
    if !gate.checks_side_by_side(jobs, 2, |name, line| name != BUILD_OF_PROGRAMS || !built.read(line)) {
        say("without the tools and the programs there is nothing to test");
        return Ok(None);
    }
    Ok(Some(built))
}

fn computations(built: &Built) -> Outcome<Vec<Job>> {
    let mut java_lints = Command::new(built.program("xtask")?);
    java_lints.args(["kafka-tests", "--lint"]);
    let mut schema_lints = Command::new(built.program("xtask")?);
    schema_lints.args(["schemas", "--lint"]);
    let mut kafka_diff = Command::new(built.program("xtask")?);
    kafka_diff.args(["kafka-diff", "--milena-facts"]).arg(built.program(MILENA_FACTS)?);
    // Advisories are left out: they need a database from the network, and change without a commit.
    let mut deny = Command::new(Tools::at_default().cargo_deny());
    deny.args(["--locked", "--workspace", "--all-features", "check", "bans", "licenses", "sources"]);

    let mut jobs = vec![
        job("licences and duplicates of dependencies (cargo deny)", deny),
        job("lints of compat-tests/kafka-tests (javac -Xlint:all -Werror)", java_lints),
        job("lints of the programs that test schemas (ruff, mypy, javac, tsc, go vet)", schema_lints),
        job("every difference from Kafka's definitions has a reason (cargo xtask kafka-diff)", kafka_diff),
    ];
    for (name, program, arguments) in SIMULATIONS {
        let mut command = Command::new(built.program(program)?);
        command.args(arguments.split(' '));
        jobs.push(job(name, command));
    }
    Ok(jobs)
}

/// With a broker, also the tests that need more than a Rust toolchain.
fn unit_tests(gate: &mut Gate, built: &Built, broker: Option<&Path>) {
    gate.section("unit, property and recovery tests");
    gate.tests_side_by_side(test_jobs(built, broker, &["--skip", NIGHTLY], Some("1")), 3, Entry::Program);
}

/// A job for each test program. Without a seed, property tests draw their own.
pub(crate) fn test_jobs(built: &Built, broker: Option<&Path>, arguments: &[&str], seed: Option<&str>) -> Vec<Job> {
    let mut programs = built.test_programs();
    programs.sort_by_key(|program| !LONG_TESTS.contains(&program.name.as_str()));
    let jobs = programs.into_iter().map(|program| {
        let mut command = Command::new(program.path);
        command.args(arguments).current_dir(&program.dir).env("CARGO_MANIFEST_DIR", &program.dir);
        command.envs(seed.map(|seed| ("PROPTEST_RNG_SEED", seed)));
        // Its tests mostly wait for their nodes. With one thread for each core, it would end long after all others.
        if program.name == LONG_TESTS[0] {
            command.arg("--test-threads=4");
        }
        if let Some(broker) = broker {
            command.arg("--include-ignored").env("MILENA_BIN", broker).env("MILENA_TOOLS", Tools::at_default().dir());
        }
        job(&program.name, command)
    });
    jobs.collect()
}

/// The command that runs `compat` on this broker.
pub(crate) fn compat_command<'a>(
    compat: &Path,
    broker: &Path,
    arguments: impl IntoIterator<Item = &'a str>,
) -> Command {
    let mut command = Command::new(compat);
    command.args(arguments).current_dir(workspace());
    command.env("MILENA_TOOLS", Tools::at_default().dir()).env("MILENA_BIN", broker);
    command
}

fn format() -> Command {
    cargo(["fmt", "--all", "--check"])
}

/// Checks each file in git that has a name with `.sh`, or a first line that names a shell.
fn shellcheck() -> Outcome<Command> {
    let files =
        output_of(Command::new("git").args(["ls-files", "-z"]).current_dir(workspace())).ok_or("no git ls-files")?;
    let names_shell =
        |line: &str| line.starts_with("#!") && line.split([' ', '/']).any(|word| ["sh", "bash"].contains(&word));
    let scripts = files.split('\0').filter(|file| {
        Path::new(file).extension().is_some_and(|extension| extension == "sh")
            || fs::read_to_string(workspace().join(file)).is_ok_and(|text| text.lines().next().is_some_and(names_shell))
    });
    let mut command = Command::new("shellcheck");
    command.args(scripts).current_dir(workspace());
    Ok(command)
}

/// Whether `cargo build` would give a crate of the broker the feature `planted-bugs`.
fn has_planted_bugs() -> Outcome<bool> {
    let features = output_of(&mut cargo(["tree", "--package=milena", "--edges=normal", "--format={f}"]));
    Ok(features.ok_or("no cargo tree")?.contains("planted-bugs"))
}

pub(crate) fn nothing_may_be_skipped() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

pub(crate) fn job(name: &str, command: Command) -> Job {
    Job { name: name.to_owned(), command }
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
