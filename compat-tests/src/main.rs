//! Compatibility tests: each scenario runs against Milena and against the real Apache Kafka, and what the two
//! answer must be equal, except for what `compat-tests/deviations` names with its reason.

mod addresses;
mod applications;
mod as_one_node;
mod backup;
mod bench;
mod checker;
mod cluster;
mod cluster_faults;
mod compare;
mod context;
mod copiers;
mod crash;
mod crash_groups;
mod daemon;
mod debug_json;
mod deviations;
mod differential;
mod distant;
mod faults;
mod full_cluster;
mod group_upgrade;
mod guides;
mod java;
mod kubernetes;
mod load;
mod logged_errors;
mod mirroring;
mod mixed;
mod moving;
mod oauth;
mod questions;
mod raw;
mod readable;
mod reassignments;
mod recording;
mod runner;
mod scenarios;
mod schemas;
mod share_failover;
mod side_by_side;
mod soak;
mod streams_failover;
mod testbed;
mod tiering;
mod undelete;
mod upgrade;
mod verdict;
mod zookeeper;

use std::{
    error::Error,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::LazyLock,
};

use clap::{Parser, Subcommand};
use rand::{SeedableRng, rngs::SmallRng};

use crate::{
    cluster::{Placement, Tools},
    deviations::Deviations,
    recording::Recordings,
    runner::{Plan, Reference, Shape, Sides},
    verdict::{Counts, check_names},
};

/// Errors here are for a person to read.
pub(crate) type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// Milena beside Apache Kafka.
#[derive(Parser)]
#[command(name = "compat", arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run scenarios on Milena and compare with what is recorded of Apache Kafka.
    Run {
        /// Only those with this in their names (`*` for anything, commas between several).
        #[arg(long)]
        only: Option<String>,
        /// Not those with this in their names.
        #[arg(long)]
        skip: Option<String>,
        /// Compare with an Apache Kafka that runs beside Milena, not with the recording.
        #[arg(long)]
        live: bool,
        /// Milena as a cluster of three nodes with three replicas, for those scenarios that are not about one node.
        #[arg(long, conflicts_with_all = ["kafka_only", "kafka_twice"])]
        three_nodes: bool,
        /// Milena as a broker under a controller of Apache Kafka.
        #[arg(long, conflicts_with_all = ["kafka_only", "kafka_twice", "three_nodes"])]
        joined: bool,
        /// Milena's command line tools in the place of Kafka's, in the scenarios about tools.
        #[arg(long)]
        own_tools: bool,
        /// Only on Apache Kafka; nothing is compared.
        #[arg(long, conflicts_with_all = ["milena_only", "live"])]
        kafka_only: bool,
        /// Only on Milena; nothing is compared.
        #[arg(long, conflicts_with = "live")]
        milena_only: bool,
        /// Apache Kafka beside Apache Kafka: what differs then needs a normalising line.
        #[arg(long, conflicts_with_all = ["milena_only", "kafka_only", "live"])]
        kafka_twice: bool,
        /// Print what was seen.
        #[arg(long)]
        show: bool,
        /// Show all differences, however many.
        #[arg(long)]
        all: bool,
        /// Print the brokers' logs after a failure.
        #[arg(long)]
        log: bool,
        /// How many scenarios run side by side.
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// Run scenarios on Apache Kafka, keep its answers in `compat-tests/recorded` and show what has changed there.
    Record {
        /// Only those with this in their names (`*` for anything, commas between several).
        #[arg(long)]
        only: Option<String>,
        /// Only those whose recording `compat run` would refuse: new ones and changed ones.
        #[arg(long)]
        outdated: bool,
        /// How many scenarios run side by side.
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
    /// Send the same random requests to Milena and to a live Apache Kafka, and compare the answers.
    Differential(differential::Options),
    /// Compare the addresses that Milena and a live Apache Kafka bind and connect to, for each spelling of a host.
    Addresses {
        /// The JVM option of the case that this process runs, in namespaces of its own.
        #[arg(long, hide = true)]
        apart: Option<String>,
    },
    /// Kill the broker under load, again and again; nothing acknowledged may be lost.
    Crash(crash::Options),
    /// Kill the broker while groups consume and transactions are open; every promise to them must be kept.
    CrashGroups(crash::Options),
    /// Three nodes whose processes and connections break under load; nothing acknowledged may be lost.
    ClusterFaults(cluster_faults::Options),
    /// Three nodes with slow networks and disks keep their controller, and survive a kill.
    Distant(distant::Options),
    /// Large partitions move between distant nodes, through restarts and elections; no replica may lack a record.
    Reassignments(reassignments::Options),
    /// Java share consumers keep their promises through the kill of each coordinator and of the partition's leader.
    ShareFailover(share_failover::Options),
    /// Waves of topics, groups and producers come and expire on three nodes; no record may be wrong, and nothing may grow.
    Soak(soak::Options),
    /// Two exactly-once copiers with librdkafka's defaults, while the internal topics move and brokers are killed.
    Copiers(copiers::Options),
    /// A Streams application in a streams group gives exact results through the kill of its coordinator and of an instance.
    StreamsFailover,
    /// Groups of Java, librdkafka and franz-go change to the protocol of KIP-848 member by member, through a kill.
    GroupUpgrade {
        /// Only the groups with this in their names (commas between several).
        #[arg(long)]
        only: Option<String>,
    },
    /// The librdkafka members of `group-upgrade`, which starts them itself.
    #[command(hide = true)]
    GroupMembers { bootstrap: String },
    /// Tiered storage on three nodes with an object store, through kills, a store that stands still, and a new disk.
    Tiering(tiering::Options),
    /// The disks of three nodes fill together; each cure of `docs/operations.md` must make room.
    FullCluster {
        /// Only the cures with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// Roll a cluster under load from an earlier binary to the present one, and back.
    Upgrade(upgrade::Options),
    /// Run a cluster of two builds under load, and let each node change between them.
    Mixed(mixed::Options),
    /// How long clients wait when one of three nodes fails, with Milena and with Apache Kafka.
    Failover(bench::failover::Options),
    /// How long three nodes need to create many partitions, and to lead them again after a kill.
    ManyPartitions {
        /// Thousands of partitions.
        #[arg(default_value_t = 10)]
        thousands: u32,
    },
    /// Disk trouble on the real disk: failing system calls, a full disk, power cuts, damaged files.
    Faults {
        /// Only those with this in their names (`*` for anything, commas between several).
        #[arg(long)]
        only: Option<String>,
        /// The seed that an earlier run printed.
        #[arg(long)]
        seed: Option<u64>,
        /// Rounds of those that go round and round.
        #[arg(long, default_value_t = 5)]
        rounds: u32,
        /// Print the broker's log after a failure.
        #[arg(long)]
        log: bool,
    },
    /// Nodes with files of the ZooKeeper era form one cluster through a real Apache ZooKeeper.
    Zookeeper {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// The Helm chart on a real control plane, with a stand-in for the kubelet.
    Kubernetes(kubernetes::Options),
    /// Milena adopts the directories of a real Apache Kafka, and releases them to it again.
    Moving(moving::Options),
    /// Milena brokers serve beside Apache Kafka's brokers, under its controllers.
    Joining {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// The guide to joining, word for word, while Java and librdkafka clients run.
    JoiningGuide {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// The clients of `joining-guide`, which starts them itself.
    #[command(hide = true)]
    GuideClients { bootstrap: String },
    /// Milena follows a running Apache Kafka or Milena with equal offsets, and takes over its clients.
    Mirroring(mirroring::Options),
    /// `milena backup` saves a running Apache Kafka or Milena in an object store, and restores its points.
    Backup {
        /// Only the cases with this in their names (commas between several).
        #[arg(long)]
        only: Option<String>,
    },
    /// Topics that are deleted under load come back on three nodes, and a group continues without a gap.
    Undelete {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// The schema registry with real clients, under kills, and on the topic of another registry.
    Schemas(schemas::Options),
    /// Keycloak's groups allow and deny real clients, and Milena accepts no token that Strimzi's handler refuses.
    Oauth {
        /// Only the cases with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// Flink, Debezium, Spring Kafka and the OpenTelemetry Collector lose no record through the kill of a node.
    Applications {
        /// Only the applications with this in their names.
        #[arg(long)]
        only: Option<String>,
    },
    /// Run the commands of the pages in `docs/guides`, and compare what they print with the pages.
    Guides {
        /// Only the pages with this in their names. The page `kubernetes` runs only with exactly that name.
        #[arg(long)]
        only: Option<String>,
        /// Also the slow guides, such as those that need Telegraf or a running Kafka.
        #[arg(long)]
        all: bool,
    },
    /// What Milena costs beside Apache Kafka. `cargo xtask bench` builds the broker first.
    Bench(bench::Options),
    /// How the cost of a unit of work grows with the load's size. `cargo xtask bench --sweep` builds the broker first.
    Sweep(bench::sweep::Options),
    /// Generates the charts and the results of docs/performance.md.
    Charts {
        /// JSON files of `bench`, which replace docs/performance/run.json. If several have a workload, the last one wins. To
        /// keep the other workloads, name run.json first. Without any file, the command uses run.json.
        files: Vec<PathBuf>,
    },
    /// The client of `cargo xtask bench` for transactions.
    Transactions(bench::load::transactions::Plan),
    /// The client of `cargo xtask bench` for rebalances.
    Rebalances(bench::load::rebalances::Plan),
    /// Name all scenarios.
    List,
}

fn main() -> ExitCode {
    match run(Arguments::parse().task) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_line(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn run(task: Task) -> Outcome<bool> {
    let tools = Tools::find();
    match task {
        Task::Run {
            only,
            skip,
            live,
            three_nodes,
            joined,
            own_tools,
            kafka_only,
            milena_only,
            kafka_twice,
            show,
            all,
            log,
            jobs,
        } => {
            let sides = match (kafka_only, milena_only, kafka_twice, live) {
                (true, ..) => Sides::KafkaOnly,
                (_, true, ..) => Sides::MilenaOnly,
                (_, _, true, _) => Sides::KafkaTwice,
                (.., true) => Sides::Live,
                _ => Sides::Recorded,
            };
            let usual_jobs = if matches!(sides, Sides::Recorded | Sides::MilenaOnly) { 4 } else { 1 };
            let shown_differences = if all { usize::MAX } else { 30 };
            let jobs = jobs.unwrap_or(usual_jobs);
            let shape = match (three_nodes, joined) {
                (true, _) => Shape::ThreeNodes,
                (_, true) => Shape::Joined,
                _ => Shape::OneNode,
            };
            let plan = Plan { only, skip, sides, shape, own_tools, show, shown_differences, log, jobs };
            let mut scenarios = scenarios::all();
            check_names(plan.skip.as_deref(), scenarios.iter().map(|scenario| scenario.name))?;
            scenarios.retain(|scenario| !three_nodes || scenario.on_three_nodes != Placement::OneNode);
            let uses_tools = |name: &str| name.starts_with("cli/") || name.starts_with("disk/dump-log");
            scenarios.retain(|scenario| !own_tools || uses_tools(scenario.name));
            check_names(plan.only.as_deref(), scenarios.iter().map(|scenario| scenario.name))?;
            Ok(runner::run(&plan, &tools, &scenarios, &reference()?))
        }
        Task::Record { only, outdated, jobs } => {
            let reference = reference()?;
            let mut scenarios = scenarios::all();
            check_names(only.as_deref(), scenarios.iter().map(|scenario| scenario.name))?;
            if outdated {
                scenarios.retain(|scenario| !reference.recordings.is_current(scenario, &reference.deviations));
                if scenarios.is_empty() {
                    print_line("no recording is outdated");
                    return Ok(true);
                }
            }
            let plan = Plan {
                only,
                skip: None,
                sides: Sides::Record,
                shape: Shape::OneNode,
                own_tools: false,
                show: false,
                shown_differences: usize::MAX,
                log: false,
                jobs,
            };
            Ok(runner::run(&plan, &tools, &scenarios, &reference))
        }
        Task::Differential(options) => differential::run(&options, &tools),
        Task::Addresses { apart } => addresses::run(&tools, apart.as_deref()),
        Task::Crash(options) => Ok(crash::run(&options.plan(), &tools)),
        Task::CrashGroups(options) => Ok(crash_groups::run(&options.plan(), &tools)),
        Task::ClusterFaults(options) => cluster_faults::run(&options, &tools),
        Task::ShareFailover(options) => Ok(share_failover::run(&options, &tools)),
        Task::Soak(options) => Ok(soak::run(&options, &tools)),
        Task::Copiers(options) => Ok(copiers::run(&options, &tools)),
        Task::StreamsFailover => Ok(streams_failover::run(&tools)),
        Task::GroupUpgrade { only } => group_upgrade::run(&tools, only.as_deref()),
        Task::GroupMembers { bootstrap } => group_upgrade::librdkafka::run(&bootstrap).map(|()| true),
        Task::Tiering(options) => Ok(tiering::run(&options, &tools)),
        Task::FullCluster { only } => Ok(full_cluster::run(&tools, only.as_deref())),
        Task::Reassignments(options) => Ok(reassignments::run(&options, &tools)),
        Task::Distant(options) => Ok(distant::run(&options, &tools)),
        Task::Upgrade(options) => Ok(upgrade::run(&options, &tools)),
        Task::Mixed(options) => Ok(mixed::run(&options, &tools)),
        Task::Failover(options) => bench::failover::run(&options, &tools).map(|()| true),
        Task::ManyPartitions { thousands } => bench::failover::many::run(thousands, &tools).map(|()| true),
        Task::Faults { only, seed, rounds, log } => {
            let seed = seed.unwrap_or_else(self::seed);
            check_names(only.as_deref(), faults::names())?;
            Ok(faults::run(&faults::Plan { only, seed, rounds, log }, &tools))
        }
        Task::Zookeeper { only } => zookeeper::run(&tools, only.as_deref()),
        Task::Kubernetes(options) => kubernetes::run(&options, &tools),
        Task::Moving(options) => moving::run(&options, &tools),
        Task::Joining { only } => Ok(moving::joining::run(&tools, only.as_deref())),
        Task::JoiningGuide { only } => Ok(moving::joining::guide::run(&tools, only.as_deref())),
        Task::GuideClients { bootstrap } => moving::joining::guide::run_clients(&tools, bootstrap).map(|()| true),
        Task::Mirroring(options) => Ok(mirroring::run(&options, &tools)),
        Task::Backup { only } => Ok(backup::run(&tools, only.as_deref())),
        Task::Undelete { only } => Ok(undelete::run(&tools, only.as_deref())),
        Task::Schemas(options) => schemas::run(&options, &tools),
        Task::Oauth { only } => Ok(oauth::run(&tools, only.as_deref())),
        Task::Applications { only } => Ok(applications::run(&tools, only.as_deref())),
        Task::Guides { only, .. } if only.as_deref() == Some("kubernetes") => kubernetes::run_guide(&tools),
        Task::Guides { only, all } => Ok(guides::run(&tools, only.as_deref(), all)),
        Task::Bench(options) => bench::run(&options),
        Task::Sweep(options) => bench::sweep::run(&options, &tools),
        Task::Charts { files } => bench::page::run(&files).map(|()| true),
        Task::Transactions(plan) => bench::load::transactions::run(&plan).map(|()| true),
        Task::Rebalances(plan) => bench::load::rebalances::run(&plan).map(|()| true),
        Task::List => {
            for name in scenarios::all().iter().map(|scenario| scenario.name).chain(faults::names()) {
                print_line(name);
            }
            Ok(true)
        }
    }
}

/// What answers are compared with, from this source tree.
fn reference() -> Outcome<Reference> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("deviations");
    let deviations = Deviations::parse(&std::fs::read_to_string(file)?)?;
    Ok(Reference { deviations, recordings: Recordings::open()? })
}

/// Runs a program to its end. The error contains its standard error.
pub(crate) fn run_command(command: &mut Command) -> Outcome {
    let output = command.output().map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()).into())
}

/// Prints the last line of a suite, as `cargo test` does. Returns whether no test failed.
pub(crate) fn print_result(passed: usize, failed: usize) -> bool {
    Counts { passed, failed, skipped: 0 }.finish()
}

/// The seed of a suite that is given none: the one in `MILENA_SEED`, or a new one.
pub(crate) fn seed() -> u64 {
    static SEED: LazyLock<u64> = LazyLock::new(|| {
        let named = std::env::var("MILENA_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = named.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        print_line(&format!("MILENA_SEED={seed}"));
        seed
    });
    *SEED
}

/// Random numbers that follow from [`seed`].
pub(crate) fn seeded() -> SmallRng {
    SmallRng::seed_from_u64(seed())
}

/// One line of output.
#[expect(clippy::print_stdout, reason = "a test runner's output is its standard output")]
pub(crate) fn print_line(line: &str) {
    println!("{line}");
}
