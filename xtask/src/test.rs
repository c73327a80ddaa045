//! `cargo xtask check`, `cargo xtask test` and its parts: what the gates consist of. They never edit a file.

use std::{
    path::{Path, PathBuf},
    process::Command,
    thread::available_parallelism,
};

use crate::{
    built::{Built, COMPAT, EVERYTHING, PLANTED_BUGS},
    gate::{Entry, Gate},
    package,
    shell::{Outcome, cargo, output_of, run, say, workspace},
    side_by_side::{Background, Job},
    tools::{Tools, install_debian_packages},
};

/// Rounds of the crash test in the gate.
const GATE_CRASH_ROUNDS: &str = "50";
/// Rounds of the crash test of groups and transactions in the gate.
const GATE_CRASH_GROUPS_ROUNDS: &str = "25";

/// What the gate leaves out on three nodes, because it takes long: clients of other releases than today's.
/// `compat run --three-nodes` runs them, too.
const NOT_ON_THREE_NODES: &str = "old_clients,java-0,java-1,java-2,java-3,clients/2,clients/3,kafka-python,logstash/3,logstash/4.3.1-,telegraf-to,4.4.0";

/// Seeds of the replication simulator in the gate.
const GATE_SEEDS: u64 = 1_000;

/// Seeds of the simulator of whole nodes in the gate, where it is not optimised.
const GATE_NODE_SEEDS: &str = "10";
/// So many seeds may search for one planted bug. The first few usually find it.
const GATE_NODE_SEEDS_PER_BUG: &str = "60";

/// The broker that everything but unit tests runs on: the one that users install.
const BUILD_BROKER: [&str; 4] = ["build", "--release", "--package", "milena"];
/// The simulator of replication. It is built apart, because its planted bugs would get into the broker. Naming the broker's package
/// makes cargo use the crates of that build.
const BUILD_SIMULATOR: [&str; 6] =
    ["build", "--release", "--package=milena", "--package=milena-sim", "--bin", "simulate"];
/// The broker with the bugs of docs/planted-bugs.md.
const BUILD_BROKER_WITH_BUGS: [&str; 5] =
    ["build", "--workspace", PLANTED_BUGS, "--example", "milena_with_planted_bugs"];

const FORMAT: &str = "format (cargo fmt --all --check)";
const LINTS: &str = "lints (cargo clippy -D warnings)";
const DOCUMENTATION: &str = "documentation of the code (cargo doc -D warnings)";
const TESTS: &str = "build of the tests";

/// The test programs that take longest. They begin first, so that none of them runs alone at the end.
const LONG_TESTS: [&str; 3] = ["broker/console: console", "broker: hostile", "xtask: bench"];

/// Format, lints, the documentation of the code, and the rules of the house.
pub(crate) fn check() -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("format and lints");
    gate.check(FORMAT, &mut format());
    gate.check(LINTS, &mut lints());
    gate.check(DOCUMENTATION, &mut documentation());
    gate.section("house rules");
    for package in packages_with_house_test()? {
        gate.tests(&mut cargo(["test", "--quiet", "-p", &package, "--test", "house"]))?;
    }
    Ok(gate.finish(false))
}

/// What needs nothing but a Rust toolchain.
pub(crate) fn test_fast() -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("build");
    match Built::build(&EVERYTHING) {
        Ok(built) => unit_tests(&mut gate, &built, Ignored::Skipped)?,
        Err(_) => gate.fail(TESTS),
    }
    say("not part of --fast: format, lints, compatibility and crash tests");
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// Everything.
pub(crate) fn test() -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("tools and builds");
    install_debian_packages()?;
    gate.check(FORMAT, &mut format());
    let mut tools = Command::new(std::env::current_exe()?);
    tools.arg("tools");
    let jobs = vec![
        job("build of the broker", cargo(BUILD_BROKER)),
        job("tools", tools),
        job(TESTS, Built::command(&EVERYTHING)),
        job("build of the simulator", cargo(BUILD_SIMULATOR)),
    ];
    let mut built = Built::default();
    // Downloads wait for others, and cargo for the one crate that all others need.
    gate.checks_side_by_side(jobs, 3, |name, line| name != TESTS || !built.read(line));
    let Some(compat) = built.program("compat").ok().filter(|_| broker().exists()) else {
        say("without the builds there is nothing to test");
        return Ok(gate.finish(nothing_may_be_skipped()));
    };
    let compat = |arguments: &[&str]| compat_command(&compat, arguments);

    unit_tests(&mut gate, &built, Ignored::Included)?;
    let mut nodes = Command::new(built.program("simulate-nodes")?);
    nodes.args(["--seeds", GATE_NODE_SEEDS]);
    let mut planted = Command::new(workspace().join("target/debug/examples/simulate_nodes_with_planted_bugs"));
    planted.args(["--planted", "--seeds", GATE_NODE_SEEDS_PER_BUG]);
    let mut java_lints = Command::new(std::env::current_exe()?);
    java_lints.args(["kafka-tests", "--lint"]);
    // These only compute, and the tests below often wait.
    let background = Background::start(vec![
        job(LINTS, lints()),
        job(DOCUMENTATION, documentation()),
        job("licences and duplicates of dependencies (cargo deny)", dependencies()),
        job("lints of compat-tests/kafka-tests (javac -Xlint:all -Werror)", java_lints),
        job("simulated replication", simulate_command(GATE_SEEDS, 0, None)),
        job("simulated replication with planted bugs", simulate_command(GATE_SEEDS, 0, Some("all"))),
        job("simulated nodes", nodes),
        job("simulated nodes with planted bugs", planted),
    ]);
    gate.section("compatibility tests: the answers of Apache Kafka");
    gate.tests(&mut compat(&["run"]))?;
    gate.section("compatibility tests: Milena's command line tools print what Kafka's do");
    gate.tests(&mut compat(&["run", "--own-tools"]))?;
    gate.section("compatibility tests on three nodes");
    gate.tests(&mut compat(&["run", "--three-nodes", "--skip", NOT_ON_THREE_NODES]))?;
    gate.section("three nodes that break, the image, the package, ZooKeeper and the guides");
    // Not beside the disk trouble: their copies of the mounts would keep a disk that has lost its power.
    let jobs = vec![
        job("three nodes that break", compat(&["cluster-faults"])),
        job("compacted tables on nodes that break", compat(&["cluster-faults", "--tables", "--seed", "1"])),
        job("the image and the package", container_tests(&built, &broker())?),
        job("from Apache Kafka and back", compat(&["moving"])),
        job("meetings in ZooKeeper", compat(&["zookeeper"])),
        job("guides", compat(&["guides"])),
        job("tiered storage with an S3 server", compat(&["tiering"])),
        job("two waves of the soak", compat(&["soak"])),
        job("copiers while the internal topics move", compat(&["copiers"])),
        job("Streams in a streams group on a node that is killed", compat(&["streams-failover"])),
        job("share consumers on nodes that are killed", compat(&["share-failover"])),
        job("three distant nodes", compat(&["distant", "--seconds", "10"])),
    ];
    gate.tests_side_by_side(jobs, 2, Entry::Test);
    gate.section("crashes, disk trouble and planted bugs");
    let jobs = vec![
        job("disk trouble", compat(&["faults"])),
        job("kill -9 of groups and transactions", compat(&["crash-groups", "--rounds", GATE_CRASH_GROUPS_ROUNDS])),
        job("planted bugs", compat(&["planted"])),
        job("cures for three full disks", compat(&["full-cluster"])),
        job("kill -9 under load", compat(&["crash", "--rounds", GATE_CRASH_ROUNDS])),
    ];
    // The first one needs a core, the next two mostly wait.
    gate.tests_side_by_side(jobs, 3, Entry::Test);
    gate.section("the rest of the lints and simulations");
    gate.join(background);
    Ok(gate.finish(nothing_may_be_skipped()))
}

/// Records what Apache Kafka answers to the scenarios, or to some of them.
pub(crate) fn record(only: Option<&str>, outdated: bool) -> Outcome<bool> {
    let mut arguments = vec!["record"];
    arguments.extend(option("--only", only).chain(outdated.then_some("--outdated")));
    compat_alone(&arguments)
}

/// Builds the Debian package.
pub(crate) fn package(binary: Option<PathBuf>) -> Outcome<bool> {
    if binary.is_none() {
        run(&mut cargo(BUILD_BROKER))?;
    }
    package::build(&binary.unwrap_or_else(broker)).map(|_| true)
}

/// The tests of the image and of the package, or some of them.
pub(crate) fn containers(only: Option<&str>) -> Outcome<bool> {
    run(&mut cargo(BUILD_BROKER))?;
    containers_alone(&broker(), only)
}

/// The same with the binary of `cargo install --git`. Third-party crates are taken from the last release build.
pub(crate) fn containers_from_git(only: Option<&str>) -> Outcome<bool> {
    let (repository, root) = (format!("file://{}", workspace().display()), workspace().join("target/installed"));
    let mut install = cargo(["install", "--locked", "--git", &repository, "milena", "--root"]);
    // Not in our target directory: cargo would take any earlier build there for that of this commit.
    run(install.arg(&root).env_remove("CARGO_TARGET_DIR"))?;
    containers_alone(&root.join("bin/milena"), only)
}

fn containers_alone(binary: &Path, only: Option<&str>) -> Outcome<bool> {
    Tools::install()?;
    let mut gate = Gate::default();
    gate.section("the image and the package");
    let built = Built::build(&["build", "--workspace", "--bin", "containers"])?;
    gate.tests(container_tests(&built, binary)?.args(option("--only", only)))?;
    Ok(gate.finish(true))
}

/// Builds the package, and returns the command that tests it and the image.
fn container_tests(built: &Built, binary: &Path) -> Outcome<Command> {
    let mut command = compat_command(&built.program("containers")?, &[]);
    command.env("MILENA_BIN", binary).arg("--package").arg(package::build(binary)?);
    Ok(command)
}

/// Any number of rounds of a crash test.
pub(crate) fn crash(groups: bool, rounds: u32, seed: Option<u64>) -> Outcome<bool> {
    let (rounds, seed) = (rounds.to_string(), seed.map(|seed| seed.to_string()));
    let mut arguments = vec![if groups { "crash-groups" } else { "crash" }, "--rounds", &rounds];
    arguments.extend(option("--seed", seed.as_deref()));
    compat_alone(&arguments)
}

/// Three nodes whose processes and connections break.
pub(crate) fn cluster_faults(groups: bool, minutes: Option<u64>, seed: Option<u64>) -> Outcome<bool> {
    let (minutes, seed) = (minutes.map(|minutes| minutes.to_string()), seed.map(|seed| seed.to_string()));
    let mut arguments = vec!["cluster-faults"];
    arguments.extend(groups.then_some("--groups"));
    arguments.extend(option("--minutes", minutes.as_deref()).chain(option("--seed", seed.as_deref())));
    compat_alone(&arguments)
}

/// Builds the binary of an earlier commit, and rolls a cluster from it to the present one.
pub(crate) fn upgrade(commit: &str) -> Outcome<bool> {
    let dir = workspace().join("target/earlier").join(commit);
    let archive = dir.with_extension("tar");
    std::fs::create_dir_all(&dir)?;
    run(Command::new("git").current_dir(workspace()).args(["archive", "--output"]).arg(&archive).arg(commit))?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&dir))?;

    // Not optimised, and not in our target directory: cargo would take a build there for that of this commit.
    run(cargo(["build", "--locked", "--package", "milena"]).current_dir(&dir).env_remove("CARGO_TARGET_DIR"))?;
    compat_alone(&["upgrade", "--from", &dir.join("target/debug/milena").to_string_lossy()])
}

/// All moves from real Apache Kafkas and back, or some of them.
pub(crate) fn moving(only: Option<&str>, is_planted: bool) -> Outcome<bool> {
    Tools::install()?.install_older_kafkas()?;
    if is_planted {
        run(&mut cargo(BUILD_BROKER_WITH_BUGS))?;
    }
    let mut arguments = vec!["moving", if is_planted { "--planted" } else { "--all" }];
    arguments.extend(option("--only", only));
    compat_alone(&arguments)
}

/// Three nodes with slow networks and disks.
pub(crate) fn distant(seconds: u64) -> Outcome<bool> {
    compat_alone(&["distant", "--seconds", &seconds.to_string()])
}

/// Three nodes under waves that come and expire.
pub(crate) fn soak(minutes: u64) -> Outcome<bool> {
    compat_alone(&["soak", "--minutes", &minutes.to_string()])
}

/// Disk trouble, or some of it.
pub(crate) fn faults(only: Option<&str>, seed: Option<u64>, rounds: u32) -> Outcome<bool> {
    let (rounds, seed) = (rounds.to_string(), seed.map(|seed| seed.to_string()));
    let mut arguments = vec!["faults", "--rounds", &rounds];
    arguments.extend(option("--only", only).chain(option("--seed", seed.as_deref())));
    compat_alone(&arguments)
}

/// Whether the suite notices the planted bugs, or some of them.
pub(crate) fn planted(only: Option<&str>) -> Outcome<bool> {
    run(&mut cargo(BUILD_BROKER_WITH_BUGS))?;
    let mut arguments = vec!["planted"];
    arguments.extend(option("--only", only));
    compat_alone(&arguments)
}

/// Simulates the replication of a partition.
pub(crate) fn simulate(seeds: u64, seed: u64, planted: Option<&str>) -> Outcome<bool> {
    run(&mut cargo(BUILD_SIMULATOR))?;
    Ok(run(&mut simulate_command(seeds, seed, planted)).is_ok())
}

/// Simulates whole nodes.
pub(crate) fn simulate_nodes(
    seeds: u64,
    seed: u64,
    is_logged: bool,
    only: Option<&str>,
    without: Option<&str>,
) -> Outcome<bool> {
    run(&mut cargo(["build", "--release", "--package", "milena-sim-nodes"]))?;
    let mut command = Command::new(workspace().join("target/release/simulate-nodes"));
    command.args(["--seeds", &seeds.to_string(), "--seed", &seed.to_string()]);
    command.args(option("--only", only)).args(option("--without", without));
    command.args(is_logged.then_some(["--one", "--log"]).into_iter().flatten());
    Ok(run(&mut command).is_ok())
}

fn simulate_command(seeds: u64, seed: u64, planted: Option<&str>) -> Command {
    let mut command = Command::new(workspace().join("target/release/simulate"));
    command.args(["--seeds", &seeds.to_string(), "--seed", &seed.to_string()]);
    command.args(option("--planted", planted)).current_dir(workspace());
    command
}

/// Builds what one command of the compatibility runner needs, and runs it.
fn compat_alone(arguments: &[&str]) -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("build");
    run(&mut cargo(BUILD_BROKER))?;
    let compat = Built::build(&COMPAT)?.program("compat")?;
    gate.section(&arguments.join(" "));
    gate.tests(&mut compat_command(&compat, arguments))?;
    Ok(gate.finish(false))
}

fn compat_command(compat: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(compat);
    command.args(arguments).current_dir(workspace());
    command.env("MILENA_TOOLS", Tools::at_default().dir()).env("MILENA_BIN", broker());
    command
}

/// Builds the broker, and returns its path.
pub(crate) fn built_broker() -> Outcome<PathBuf> {
    run(&mut cargo(BUILD_BROKER))?;
    Ok(broker())
}

/// What [`BUILD_BROKER`] builds.
fn broker() -> PathBuf {
    workspace().join("target/release/milena")
}

/// What happens to tests that need more than a Rust toolchain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ignored {
    Included,
    Skipped,
}

fn unit_tests(gate: &mut Gate, built: &Built, ignored: Ignored) -> Outcome {
    gate.section("unit, property and recovery tests");
    let mut programs = built.test_programs();
    programs.sort_by_key(|program| !LONG_TESTS.contains(&program.name.as_str()));
    let mut jobs: Vec<Job> = programs
        .into_iter()
        .map(|program| {
            let mut command = Command::new(program.path);
            command.current_dir(&program.dir).env("CARGO_MANIFEST_DIR", &program.dir);
            if ignored == Ignored::Included {
                command.arg("--include-ignored").env("MILENA_BIN", broker());
                command.env("MILENA_TOOLS", Tools::at_default().dir());
            }
            job(&program.name, command)
        })
        .collect();
    jobs.push(job(
        "examples in the documentation",
        cargo(["test", "--workspace", PLANTED_BUGS, "--doc", "--no-fail-fast"]),
    ));
    gate.tests_side_by_side(jobs, available_parallelism()?.get(), Entry::Program);
    Ok(())
}

fn format() -> Command {
    cargo(["fmt", "--all", "--check"])
}

fn lints() -> Command {
    cargo(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])
}

fn documentation() -> Command {
    // With the examples, third-party crates have the features under which clippy has checked them already.
    let mut command = cargo(["doc", "--workspace", "--lib", "--bins", "--examples", "--no-deps", "--keep-going"]);
    command.env("RUSTDOCFLAGS", "-D warnings");
    command
}

/// Advisories are left out: they need a database from the network, and change without a commit.
fn dependencies() -> Command {
    let mut command = Command::new(Tools::at_default().cargo_deny());
    command.args(["--locked", "--workspace", "check", "bans", "licenses", "sources"]).current_dir(workspace());
    command
}

fn nothing_may_be_skipped() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

fn job(name: &str, command: Command) -> Job {
    Job { name: name.to_owned(), command }
}

fn option<'a>(name: &'a str, value: Option<&'a str>) -> impl Iterator<Item = &'a str> {
    value.map(|value| [name, value]).into_iter().flatten()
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
