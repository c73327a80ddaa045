//! The commands that run one suite alone, usually for longer than the gate does.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    architecture::Architecture,
    built::{Built, PROGRAMS},
    gate::Gate,
    package,
    release::licences,
    setup::with_broker,
    shell::{Outcome, cargo, empty_dir, run, workspace},
    tools::{Tool, Tools},
};

/// The tests roll a cluster from these commits, and back. The newest comes first, and the last one is the oldest build
/// that supports a rolling upgrade.
pub(crate) const UPGRADES_FROM: &[&str] = &["e045076f"];

/// What the tests of the image and of the package need.
pub(crate) const FOR_CONTAINERS: &[Tool] = &[Tool::Kcat, Tool::Kafka, Tool::Kafka3, Tool::Clients, Tool::Containers];

/// Builds `dist` with this machine's own tools and without a training. Returns the binary's path.
pub(crate) fn dist_broker() -> Outcome<PathBuf> {
    run(&mut cargo(["build", "--locked", "--profile=dist", "--package=milena"]))?;
    Ok(workspace().join("target/dist/milena"))
}

/// The binary in `MILENA_BIN`, or the test build with its assertions.
pub(crate) fn tested_broker() -> Outcome<PathBuf> {
    match env::var_os("MILENA_BIN") {
        Some(path) => Ok(fs::canonicalize(path)?),
        None => Built::build(&PROGRAMS)?.program("milena"),
    }
}

/// Records what Apache Kafka answers to the scenarios, or to some of them.
pub(crate) fn record(only: Option<&str>, outdated: bool) -> Outcome<bool> {
    let mut arguments = vec!["record"];
    arguments.extend(option("--only", only).chain(outdated.then_some("--outdated")));
    compat_alone(&arguments)
}

/// Builds the Debian package. With an architecture it is that of a release, which needs more tools.
pub(crate) fn package(binary: Option<PathBuf>, architecture: Option<Architecture>) -> Outcome<bool> {
    let Some(architecture) = architecture else {
        return own_package(&binary.map_or_else(dist_broker, Ok)?).map(|_| true);
    };
    Tools::at_default().install_for_release()?;
    let binary = architecture.broker("dist", binary.as_deref())?;
    let dir = empty_dir(workspace().join("target/package"))?;
    package::build(&binary, Some(&licences::collect(&dir)?), &dir).map(|_| true)
}

fn own_package(binary: &Path) -> Outcome<PathBuf> {
    if !Architecture::of(binary)?.is_native() {
        return Err(format!("{} is not for this machine: add --architecture", binary.display()).into());
    }
    package::build(binary, None, &empty_dir(workspace().join("target/package"))?)
}

/// The tests of the image and of the package, or some of them.
pub(crate) fn containers(only: Option<&str>) -> Outcome<bool> {
    containers_alone(&dist_broker()?, only)
}

/// The same with the binary of `cargo install --git`.
pub(crate) fn containers_from_git(only: Option<&str>) -> Outcome<bool> {
    let (repository, root) = (format!("file://{}", workspace().display()), workspace().join("target/installed"));
    let mut install = cargo(["install", "--locked", "--git", &repository, "milena", "--root"]);
    // Not in our target directory: cargo would take any earlier build there for that of this commit.
    run(install.arg(&root).env_remove("CARGO_TARGET_DIR"))?;
    containers_alone(&root.join("bin/milena"), only)
}

fn containers_alone(binary: &Path, only: Option<&str>) -> Outcome<bool> {
    Tools::install(FOR_CONTAINERS)?;
    let mut gate = Gate::default();
    gate.section("the image and the package");
    gate.tests(container_tests(binary, None)?.args(option("--only", only)))?;
    Ok(gate.finish(true))
}

/// Returns the command that tests the image and the package, and the files of a release if there are any. Without them, it
/// builds the package first.
pub(crate) fn container_tests(binary: &Path, artifacts: Option<&Path>) -> Outcome<Command> {
    let built = Built::build(&["build", "--package=milena-container-tests", "--features=testcontainers"])?;
    let mut command = with_broker(&built.program("containers")?, binary);
    let package = match artifacts {
        Some(artifacts) => {
            command.arg("--release").arg(artifacts);
            artifacts.join(package::file_name(Architecture::of(binary)?))
        }
        None => own_package(binary)?,
    };
    command.arg("--package").arg(package);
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
pub(crate) fn cluster_faults(groups: bool, tiered: bool, minutes: Option<u64>, seed: Option<u64>) -> Outcome<bool> {
    let (minutes, seed) = (minutes.map(|minutes| minutes.to_string()), seed.map(|seed| seed.to_string()));
    let mut arguments = vec!["cluster-faults"];
    arguments.extend(groups.then_some("--groups").into_iter().chain(tiered.then_some("--tiered")));
    arguments.extend(option("--minutes", minutes.as_deref()).chain(option("--seed", seed.as_deref())));
    compat_alone(&arguments)
}

/// Rolls a cluster from an earlier commit to the present one.
pub(crate) fn upgrade(commit: &str) -> Outcome<bool> {
    compat_alone(&["upgrade", "--from", &earlier_broker(commit)?.to_string_lossy()])
}

/// Builds the binary of an earlier commit without optimisation, and returns its path.
fn earlier_broker(commit: &str) -> Outcome<PathBuf> {
    let (mut build, binary) = earlier_build(commit)?;
    run(&mut build).map(|()| binary)
}

/// Unpacks an earlier commit. Returns the command that builds its binary, and the path of that.
pub(crate) fn earlier_build(commit: &str) -> Outcome<(Command, PathBuf)> {
    let dir = workspace().join("target/earlier").join(commit);
    let archive = dir.with_extension("tar");
    fs::create_dir_all(&dir)?;
    run(Command::new("git").current_dir(workspace()).args(["archive", "--output"]).arg(&archive).arg(commit))?;
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&dir))?;

    let mut build = cargo(["build", "--locked", "--package=milena", "--manifest-path"]);
    // Not in our target directory: cargo would take a build there for that of this commit.
    build.arg(dir.join("Cargo.toml")).arg("--target-dir").arg(dir.join("target"));
    let slow_to_optimise = ["kafka-protocol", "milena-protocol", "tokio"];
    build.args(slow_to_optimise.map(|package| format!("--config=profile.dev.package.{package}.opt-level=0")));
    Ok((build, dir.join("target/debug/milena")))
}

/// All moves from real Apache Kafkas and back, or some of them.
pub(crate) fn moving(only: Option<&str>) -> Outcome<bool> {
    Tools::install(&[Tool::Librdkafka, Tool::Kafka, Tool::Kafka3, Tool::OldKafkas])?;
    let mut arguments = vec!["moving", "--all"];
    arguments.extend(option("--only", only));
    compat_alone(&arguments)
}

/// All cases of mirrors, or some of them.
pub(crate) fn mirroring(only: Option<&str>) -> Outcome<bool> {
    Tools::install(&[Tool::Librdkafka, Tool::Curl, Tool::Kafka, Tool::Kafka3, Tool::OldKafkas, Tool::FranzGo])?;
    let mut arguments = vec!["mirroring", "--all"];
    arguments.extend(option("--only", only));
    compat_alone(&arguments)
}

/// All cases of the schema registry, or some of them.
pub(crate) fn schemas(only: Option<&str>) -> Outcome<bool> {
    Tools::install(&[Tool::Librdkafka, Tool::Kafka, Tool::SchemaClients, Tool::FranzGo])?;
    let mut arguments = vec!["schemas", "--all"];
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

/// Simulates the replication of a partition.
pub(crate) fn simulate(seeds: u64, seed: u64) -> Outcome<bool> {
    Ok(run(&mut simulator("simulate", seeds, seed)?).is_ok())
}

/// The options of `cargo xtask simulate-nodes`.
#[derive(clap::Args)]
pub(crate) struct NodeSimulation {
    /// Runs this many seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Begins with this seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Shows what nodes and clients log in one seed.
    #[arg(long)]
    log: bool,
    /// Gives each seed exactly these kinds of trouble, such as `kill,slow-network`.
    #[arg(long)]
    only: Option<String>,
    /// Leaves these kinds of trouble out.
    #[arg(long)]
    without: Option<String>,
    /// Simulates two clusters, of which the second mirrors the first.
    #[arg(long)]
    mirror: bool,
    /// Lets the brokers join a model of Kafka's controllers.
    #[arg(long)]
    joined: bool,
    /// With `--only wide-outage-sweep`: runs only the case with this number.
    #[arg(long)]
    case: Option<String>,
}

/// Simulates whole nodes.
pub(crate) fn simulate_nodes(options: &NodeSimulation) -> Outcome<bool> {
    let mut command = simulator("simulate-nodes", options.seeds, options.seed)?;
    command.args(option("--only", options.only.as_deref())).args(option("--without", options.without.as_deref()));
    command.args(options.mirror.then_some("--mirror")).args(options.joined.then_some("--joined"));
    command.args(option("--case", options.case.as_deref()));
    command.args(options.log.then_some(["--one", "--log"]).into_iter().flatten());
    Ok(run(&mut command).is_ok())
}

/// Builds a simulator with optimisation and assertions, and returns its command.
fn simulator(program: &str, seeds: u64, seed: u64) -> Outcome<Command> {
    let both = ["--package=milena-sim-partition", "--package=milena-sim-nodes"];
    run(cargo(["build", "--profile=checked", "--bin", program]).args(both))?;
    let mut command = Command::new(workspace().join("target/checked").join(program));
    command.args(["--seeds", &seeds.to_string(), "--seed", &seed.to_string()]).current_dir(workspace());
    Ok(command)
}

/// Builds what one command of the compatibility runner needs, and runs it.
fn compat_alone(arguments: &[&str]) -> Outcome<bool> {
    let mut gate = Gate::default();
    gate.section("build");
    let compat = Built::build(&PROGRAMS)?.program("compat")?;
    gate.section(&arguments.join(" "));
    gate.tests(with_broker(&compat, &tested_broker()?).args(arguments))?;
    Ok(gate.finish(false))
}

fn option<'a>(name: &'a str, value: Option<&'a str>) -> impl Iterator<Item = &'a str> {
    value.map(|value| [name, value]).into_iter().flatten()
}
