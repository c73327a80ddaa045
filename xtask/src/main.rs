//! Everything that is run around the build: the gate and the other parts of the tests, their tools, and the release.

mod alone;
mod architecture;
mod arm64;
mod bench;
mod built;
mod definitions;
mod fuzz;
mod gate;
mod kafka_diff;
mod kafka_tests;
mod mutants;
mod package;
mod parts;
mod pgo;
mod planted;
mod release;
mod search;
mod setup;
mod shell;
mod side_by_side;
mod site;
mod tally;
mod test;
mod times;
mod tools;
mod unit_tests;

use std::{path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand};

use crate::tools::{Tool, Tools};

/// Tasks of the Milena workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// What Milena costs beside Apache Kafka: a table, and JSON in `target/bench`.
    #[command(disable_help_flag = true)]
    Bench {
        /// `--help` shows them. `--sweep` runs the sweep of growth instead.
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        options: Vec<String>,
    },
    /// Generates the charts and the results of docs/performance.md.
    Charts {
        /// JSON files of `bench`, which replace docs/performance/run.json. If several have a workload, the last one wins. To
        /// keep the other workloads, name run.json first. Without any file, the command uses run.json.
        files: Vec<PathBuf>,
    },
    /// Format, lints, the documentation of the code, and house rules.
    Check,
    /// Builds the manual as a site in `target/site`, and checks its links; installs mdBook first.
    Site,
    /// The gate, which every change must pass before a merge. Installs what it needs first, and lists what could not run.
    Test {
        /// Only `cargo test`, which needs Rust and a C compiler.
        #[arg(long)]
        fast: bool,
        /// All parts, one after the other. Takes many hours.
        #[arg(long, conflicts_with = "fast")]
        all: bool,
    },
    /// Runs parts of the tests, and writes their results to `target/results`.
    Part(parts::Options),
    /// Searches for faults with new seeds, in the simulators and on real nodes. Keeps each failure in `target/search`.
    Search(search::Options),
    /// Installs tools of the tests, and does nothing else.
    Tools {
        /// Without any, all but those of a release, the containers, the emulators, the old Kafkas and franz-go.
        names: Vec<Tool>,
    },
    /// Installs the emulators of Google's and Azure's stores, for `compat tiering --store`.
    Emulators,
    /// Builds the Debian package in `target/package`.
    Package {
        /// Takes this binary instead of building one.
        #[arg(long)]
        binary: Option<PathBuf>,
        /// Makes the package of a release for this architecture. Without it, the package fits this machine.
        #[arg(long)]
        architecture: Option<architecture::Architecture>,
    },
    /// Makes everything that a release publishes in `target/artifacts`; installs its compilers first.
    Release(release::Options),
    /// Tests the build for arm64 in an emulator: golden files, scenarios, and a cluster of both architectures.
    Arm64(release::Binaries),
    /// Tests the image, the Debian package and their guides in containers. Needs root.
    Containers {
        /// Only the tests with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// Tests the binary that `cargo install --git` builds from the last commit.
        #[arg(long)]
        from_git: bool,
    },
    /// Makes `protocol/src/definitions/table.txt` anew from the message JSON inside Kafka's jars.
    Definitions,
    /// Compares the definitions of two releases of Apache Kafka with each other and with Milena's; installs their jars first.
    KafkaDiff(kafka_diff::Options),
    /// Records anew what Apache Kafka answers to the compatibility scenarios, and shows what has changed.
    Record {
        /// Only those with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// Only those that are new or have changed.
        #[arg(long)]
        outdated: bool,
    },
    /// Runs Apache Kafka's own integration tests against Milena, or against the binary in `MILENA_BIN`. Needs root.
    KafkaTests(kafka_tests::Options),
    /// Disk trouble on the real disk: failing system calls, a full disk, power cuts, damaged files.
    Faults {
        /// Only those with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// The seed that an earlier run printed.
        #[arg(long)]
        seed: Option<u64>,
        /// Rounds of those that go round and round.
        #[arg(long, default_value_t = 5)]
        rounds: u32,
    },
    /// Whether the tests notice the bugs of xtask/planted-bugs.txt.
    Planted {
        /// Only the bugs with this in their names (commas between several).
        #[arg(long)]
        only: Option<String>,
    },
    /// Simulates the replication of a partition: four brokers, the controller and clients in one loop, decided by a seed.
    Simulate {
        /// Runs this many seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// Begins with this seed.
        #[arg(long, default_value_t = 0)]
        seed: u64,
        /// Runs `cargo xtask planted` for this bug, or for `all` bugs of this simulator. That search chooses its own seeds.
        #[arg(long)]
        planted: Option<String>,
    },
    /// Simulates whole nodes and their clients: crashes, power cuts, a bad network, wrong clocks, decided by a seed.
    SimulateNodes(alone::NodeSimulation),
    /// Runs the fuzz targets, or one of them; installs cargo-fuzz first. `frame_dispatch` and `segment_recovery` are the
    /// large ones.
    Fuzz {
        /// Which one; all without it.
        target: Option<String>,
        /// How long each is run.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// Three nodes whose processes and connections break under load.
    ClusterFaults {
        /// With groups and transactions instead of plain producers and consumers.
        #[arg(long)]
        groups: bool,
        /// With two log dirs on each broker, and tiered topics.
        #[arg(long)]
        tiered: bool,
        /// How long; a dozen rounds without it.
        #[arg(long)]
        minutes: Option<u64>,
        /// Runs the round of this seed again, or begins with it.
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Rolls a cluster under load from the binary of an earlier commit to the present one, and back.
    Upgrade {
        /// The earlier commit. The default is the newest one that the part `upgrades` uses.
        #[arg(long, default_value = alone::UPGRADES_FROM[0])]
        from: String,
    },
    /// Moves clusters from Apache Kafka 2.8 to 4.4 to Milena and back; installs these Kafkas first.
    Moving {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// Checks that the cases notice the planted bugs of a move.
        #[arg(long)]
        planted: bool,
    },
    /// Mirrors Apache Kafka 2.8 to 4.4 and Milena, and moves their clients; installs these Kafkas and franz-go first.
    Mirroring {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// Checks that the cases notice the planted bugs of a mirror.
        #[arg(long)]
        planted: bool,
    },
    /// Tests the schema registry with real clients, kills and a takeover; installs these clients first.
    Schemas {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
        /// Only lints the programs of these tests, as the gate does.
        #[arg(long, conflicts_with = "only")]
        lint: bool,
    },
    /// Whether the unit tests notice each change that cargo-mutants makes to the partition core and the elections.
    Mutants {
        /// Only the mutants that earlier runs have not caught.
        #[arg(long)]
        survivors: bool,
    },
    /// Three nodes with round trips and syncs of 300 ms keep their controller, and survive a kill.
    Distant {
        /// How long they must keep it.
        #[arg(long, default_value_t = 600)]
        seconds: u64,
    },
    /// Waves of topics, groups and producers come and expire on three nodes; no record may be wrong, and nothing may grow.
    Soak {
        /// How long new waves begin.
        #[arg(long, default_value_t = 60)]
        minutes: u64,
    },
    /// The kill -9 test, for any number of rounds.
    Crash {
        /// That of groups and transactions instead of that of plain producers.
        #[arg(long)]
        groups: bool,
        #[arg(long, default_value_t = 100)]
        rounds: u32,
        /// The seed that an earlier run printed.
        #[arg(long)]
        seed: Option<u64>,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().task {
        Task::Bench { options } => bench::run(&options),
        Task::Charts { files } => bench::charts(&files),
        Task::Check => test::check(),
        Task::Site => site::build().map(|()| true),
        Task::Test { fast: true, .. } => test::test_fast(),
        Task::Test { all: true, .. } => parts::run_all(),
        Task::Test { .. } => parts::run_gate(),
        Task::Part(options) => parts::run_chosen(&options),
        Task::Search(options) => search::run(&options),
        Task::Tools { names } if names.is_empty() => Tools::install(&Tool::usual()).map(|_| true),
        Task::Tools { names } => Tools::install(&names).map(|_| true),
        Task::Package { binary, architecture } => alone::package(binary, architecture),
        Task::Release(options) => release::run_task(&options),
        Task::Arm64(binaries) => arm64::run_task(&binaries),
        Task::Emulators => Tools::install(&[Tool::Emulators]).map(|_| true),
        Task::Containers { only, from_git: false } => alone::containers(only.as_deref()),
        Task::Containers { only, from_git: true } => alone::containers_from_git(only.as_deref()),
        Task::Definitions => definitions::run(&shell::workspace(), &Tools::at_default()).map(|()| true),
        Task::KafkaDiff(options) => kafka_diff::run(&options),
        Task::Record { only, outdated } => alone::record(only.as_deref(), outdated),
        Task::KafkaTests(options) => kafka_tests::run_selected(&options),
        Task::Faults { only, seed, rounds } => alone::faults(only.as_deref(), seed, rounds),
        Task::Planted { only } => planted::alone("", only.as_deref()),
        Task::Simulate { planted: Some(bug), .. } => planted::alone("simulate ", (bug != "all").then_some(&bug)),
        Task::Simulate { seeds, seed, .. } => alone::simulate(seeds, seed),
        Task::SimulateNodes(options) => alone::simulate_nodes(&options),
        Task::Fuzz { target, seconds } => fuzz::run_targets(target.as_deref(), seconds),
        Task::ClusterFaults { groups, tiered, minutes, seed } => alone::cluster_faults(groups, tiered, minutes, seed),
        Task::Upgrade { from } => alone::upgrade(&from),
        Task::Moving { only, planted: true } => planted::alone("compat moving", only.as_deref()),
        Task::Moving { only, .. } => alone::moving(only.as_deref()),
        Task::Mirroring { only, planted: true } => planted::alone("compat mirroring", only.as_deref()),
        Task::Mirroring { only, .. } => alone::mirroring(only.as_deref()),
        Task::Schemas { lint: true, .. } => Tools::install(&[Tool::Kafka, Tool::SchemaClients, Tool::Linters])
            .and_then(|it| it.lint_schema_programs())
            .map(|()| true),
        Task::Schemas { only, lint: false } => alone::schemas(only.as_deref()),
        Task::Mutants { survivors } => mutants::run_all(survivors),
        Task::Soak { minutes } => alone::soak(minutes),
        Task::Distant { seconds } => alone::distant(seconds),
        Task::Crash { groups, rounds, seed } => alone::crash(groups, rounds, seed),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            shell::say(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}
