//! Three brokers with networks and disks of their own, three or five voters, real clients, and faults that a seed chooses.
//!
//! Each round has a cluster of its own, so that `--seed` runs one again. Clients produce and consume all the while. At the
//! end everything must be whole again, and the checkers of `compat crash` and `compat crash-groups` judge what the clients
//! saw and what is there. Whatever the faults are, no acknowledged record may be missing, doubled or out of order.
//!
//! Compaction, retention and scrubs run in every round. With `--tables`, further clients check what these leave. Without it,
//! large partitions move slowly while the faults strike.
//!
//! Rounds with Kafka brokers keep two records in flight and turn time retention off, to avoid Kafka's own faults.

mod damage;
mod fault;
mod leaders;
mod prepared;
mod progress;
mod quorum;
mod scratch;
mod tables;
mod unclean;

use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use milena_test_nodes::phrases;
use rand::{Rng, SeedableRng, rngs::SmallRng};

use crate::{
    Outcome,
    cluster::{Program, Release, Tools},
    crash_groups,
    faults::loop_disk,
    logged_errors::{LoggedErrors, check_joined_log},
    print_line,
    testbed::{
        FREQUENT_SNAPSHOTS, PAST, changes,
        clients::Clients,
        judge, keep_if_failed,
        large::{self, Large},
        network::Network,
        nodes::{JOINED_NODES, NODES, Nodes, SYNCED, ids, others},
        results,
    },
    verdict::{Counts, needs, needs_namespaces},
};
use damage::Damage;
use fault::Fault;
use progress::Progress;
use scratch::Scratch;
use tables::Tables;

/// How many faults there are in a round.
const FAULTS: std::ops::Range<usize> = 2..4;
const SCRUBS: (&str, &str) = ("log.scrub.interval.ms", "10000");

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// How many rounds, each with the next seed. Twelve, or one if there is a seed.
    #[arg(long)]
    rounds: Option<u32>,
    /// Go on for so many minutes instead, from the seed where the last such run ended.
    #[arg(long, conflicts_with = "rounds")]
    minutes: Option<u64>,
    /// The seed of the first round, as an earlier run printed it.
    #[arg(long)]
    seed: Option<u64>,
    /// With groups and transactions instead of plain producers and consumers.
    #[arg(long)]
    groups: bool,
    /// Also with transactions on topics with compaction and retention, whose replicas must equal a model.
    #[arg(long)]
    tables: bool,
    /// With two log dirs on each broker, and the clients' topics tiered.
    #[arg(long)]
    tiered: bool,
    /// A disk or the store damages something before each fault, and the cluster must heal by itself.
    #[arg(long, conflicts_with = "tables")]
    damage: bool,
    /// Under Kafka's controllers, with one or two Kafka brokers. Each round has an unclean election of a compacted partition.
    #[arg(long, conflicts_with_all = ["tables", "tiered", "damage"])]
    joined: bool,
    /// Only Milena brokers lead, so the round has the full load and time retention. All three brokers run Milena, because after a
    /// fault Kafka's controller can elect any in-sync follower.
    #[arg(long, requires = "joined")]
    milena_leads: bool,
    /// At most so many faults in a round, instead of two or three.
    #[arg(long, default_value_t = FAULTS.end)]
    faults: usize,
    /// Run the round with this seed in this very process. Some clients of a round never end.
    #[arg(long, hide = true)]
    round: Option<u64>,
    /// This process has a network and mounts of its own.
    #[arg(long, hide = true, requires = "round")]
    apart: bool,
}

impl Options {
    /// Beside damage, a fault must leave the other copies alone, and must not need all replicas.
    fn allows(&self, fault: Fault) -> bool {
        match fault {
            Fault::Swap(_) => self.joined && !self.milena_leads,
            // These test Milena's controllers.
            _ if self.joined => fault.voters().is_none() && !matches!(fault, Fault::OldBackup(_)),
            _ => !self.damage || fault.errors().is_empty() && fault.voters().is_none(),
        }
    }
}

/// Runs a program with a network and mounts of its own, which end with it.
const APART: [&str; 3] = ["unshare", "--net", "--mount"];

/// Runs the rounds; true if all is well. Each round is a process of its own, and counts as a test.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    if let Some(seed) = options.round {
        return Ok(round(seed, options, tools));
    }
    let (mut counts, namespaces) = (Counts::default(), needs_namespaces(&APART[1..]));
    let may_be_apart = namespaces.is_ok();
    if !may_be_apart {
        counts.add("cluster-faults with faults of the network and the disks", &namespaces);
    } else if let mounts @ Err(_) = needs("loop mounts", loop_disk::probe_mount()) {
        counts.add("cluster-faults with faults of the disks", &mounts);
    }
    let seed = options.seed.unwrap_or_else(crate::seed);
    let rounds = options.rounds.unwrap_or(if options.seed.is_some() { 1 } else { 12 });
    let end = options.minutes.map(|minutes| Instant::now() + Duration::from_mins(minutes));
    let mut progress = Progress::new(seed);
    if options.minutes.is_some() && options.seed.is_none() {
        fs::create_dir_all(results())?;
        progress = Progress::resume(results().join(if options.groups { "groups" } else { "records" }), seed)?;
        let Progress { next_seed, passed, failed, .. } = progress;
        print_line(&format!("{passed} rounds passed and {failed} failed so far; the next seed is {next_seed}"));
    }
    let scratch = Scratch::create()?;
    let (last, passed_before, failed_before) =
        (progress.next_seed + u64::from(rounds), progress.passed, progress.failed);
    while end.map_or(progress.next_seed < last, |end| Instant::now() < end) {
        let mut round = Command::new("setpriv");
        round.args(["--pdeathsig", "KILL", "--"]).args(may_be_apart.then_some(APART).into_iter().flatten());
        round.arg(std::env::current_exe()?).args(["cluster-faults", "--round", &progress.next_seed.to_string()]);
        round.args(may_be_apart.then_some("--apart")).args(options.groups.then_some("--groups"));
        round.args(options.tiered.then_some("--tiered")).args(options.damage.then_some("--damage"));
        round.args(options.joined.then_some("--joined")).args(options.milena_leads.then_some("--milena-leads"));
        round.args(options.tables.then_some("--tables")).args(["--faults", &options.faults.to_string()]);
        let ended = round.env("TMPDIR", scratch.path()).status()?;
        progress.note(ended.success())?;
    }
    counts.passed = (progress.passed - passed_before) as usize;
    counts.failed = (progress.failed - failed_before) as usize;
    Ok(counts.finish())
}

/// Runs one round and says how it went.
fn round(seed: u64, options: &Options, tools: &Tools) -> bool {
    let started = Instant::now();
    let mut story = Vec::new();
    let outcome = cluster(seed, options, tools, &mut story);
    let (story, took) = (story.join(", "), started.elapsed().as_secs_f64());
    match &outcome {
        Ok(()) => print_line(&format!("test cluster-faults seed {seed}: {story} ... ok <{took:.3}s>")),
        Err(error) => print_line(&format!("test cluster-faults seed {seed} ... FAILED\n    {story}: {error}")),
    }
    outcome.is_ok()
}

/// One cluster from its first start to its last. `story` is told what happens.
fn cluster(seed: u64, options: &Options, tools: &Tools, story: &mut Vec<String>) -> Outcome {
    let mut random = SmallRng::seed_from_u64(seed);
    // Successive seeds begin with each kind of fault in turn.
    let mut kinds = Fault::kinds(&mut random);
    kinds.retain(|fault| options.allows(*fault));
    let first = kinds[seed as usize % kinds.len()];
    let voters = if options.joined { JOINED_NODES } else { first.voters().unwrap_or(NODES) };
    let network = if options.apart { Network::cuttable(voters) } else { Network::loopback(voters) }?;
    let mut config = [crash_groups::CONFIG, PAST, &[SCRUBS], if options.tables { &[] } else { large::CONFIG }].concat();
    config.extend((random.random() || first == Fault::PowerCut).then_some(SYNCED));
    config.extend((voters > NODES).then_some(FREQUENT_SNAPSHOTS));
    let mut nodes = Nodes::prepare(&network, &Program::milena(tools), &config)?;
    if options.tiered {
        nodes.prepare_tiering()?;
    }
    if options.milena_leads {
        nodes.prepare_joining(Program::kafka(tools, Release::V4_4_0), &[])?;
        story.push("Kafka on the controllers only".to_owned());
    } else if options.joined {
        let one = random.random_range(ids());
        let brokers = if random.random() { &[one][..] } else { &others(one) };
        nodes.prepare_joining(Program::kafka(tools, Release::V4_4_0), brokers)?;
        story.push(format!("Kafka on {brokers:?}"));
    }
    nodes.start_together(&network.nodes().collect::<Vec<_>>())?;
    let clients = if options.groups {
        Clients::groups(&nodes, &mut random)
    } else {
        Clients::records(&nodes, tools, &mut random)
    };
    let outcome = clients.and_then(|clients| {
        for topic in clients.topics().iter().filter(|_| options.tiered) {
            changes::set_for_topic(&nodes, topic, "local.retention.ms", "1000")?;
            changes::set_for_topic(&nodes, topic, "remote.storage.enable", "true")?;
        }
        let tables = options.tables.then(|| Tables::start(&nodes, tools, &mut random)).transpose()?;
        live(&mut nodes, &network, clients, tables, &Round { seed, first, options, tools }, &mut random, story)
    });
    // Runs of different kinds share their seeds, so each kind needs its own folder.
    let kinds = [(options.groups, "-groups"), (options.tables, "-tables"), (options.tiered, "-tiered")];
    let suffix: String = kinds
        .into_iter()
        .chain([(options.damage, "-damage"), (options.joined, "-joined"), (options.milena_leads, "-milena-leads")])
        .filter_map(|(is_on, name)| is_on.then_some(name))
        .collect();
    keep_if_failed(outcome, &mut nodes, &format!("seed-{seed}{suffix}"))
}

/// What decides the course of a round.
#[derive(Clone, Copy)]
struct Round<'a> {
    seed: u64,
    first: Fault,
    options: &'a Options,
    tools: &'a Tools,
}

fn live(
    nodes: &mut Nodes<'_>,
    network: &Network,
    mut clients: Clients,
    mut tables: Option<Tables>,
    &Round { seed, first, options, tools }: &Round<'_>,
    random: &mut SmallRng,
    story: &mut Vec<String>,
) -> Outcome {
    let mut first = first.is_possible(nodes, network).then_some(first);
    let mut errors = LoggedErrors::default();
    // The tables have a throttle of their own.
    let large = tables.is_none().then(|| Large::create(nodes)).transpose()?;
    if options.damage {
        errors.declare(damage::ERRORS);
        if options.tiered {
            changes::set_for_topic(nodes, large::PLAIN, "remote.storage.enable", "true")?;
        }
    }
    if options.joined {
        story.push(unclean::strike(nodes, random)?);
    }
    for nth in 0..random.random_range(FAULTS).min(options.faults) {
        thread::sleep(Duration::from_millis(random.random_range(0..1_000)));
        let fault = first
            .take()
            .unwrap_or_else(|| Fault::choose(random, |it| it.is_possible(nodes, network) && options.allows(it)));
        story.extend(changes::make(nodes, clients.topics(), random)?.map(str::to_owned));
        if let Some(tables) = &mut tables {
            story.push(tables.operate(nodes, random)?);
        }
        // Most come before all has recovered from the one before.
        let waits = fault.needs_whole() || random.random_range(0..3) == 0;
        if waits {
            tables.iter_mut().try_for_each(|tables| tables.until_whole(nodes))?;
            nodes.until_whole(clients.all_topics())?;
        }
        if large.is_some() && (waits || nth == 0) {
            large::until_whole(nodes)?;
            large::throttle(nodes)?;
            if !fault.needs_whole() {
                changes::move_partitions(nodes, &large::TOPICS, random)?;
                story.push("move large partitions slowly".to_owned());
            }
        }
        let turn = seed as usize + nth;
        let damage = options.damage.then(|| Damage::strike(nodes, clients.topics(), turn, random)).transpose()?;
        story.extend(damage.iter().map(Damage::to_string).chain([fault.to_string()]));
        errors.declare(fault.errors());
        fault.strike(nodes, network, clients.topics(), random)?;
        if options.milena_leads && nodes.has_kafka_broker() {
            return Err("a broker runs Kafka and can become a leader, although only Milena may lead".into());
        }
        if let Some(damage) = damage {
            large::until_whole(nodes)?;
            damage.until_healed(nodes, tools)?;
        }
        clients.change(random)?;
    }
    story.extend(tables.map(|tables| tables.finish(nodes)).transpose()?);
    if let Some(large) = large {
        large::until_whole(nodes)?;
        large.check(nodes, &ids().collect::<Vec<_>>())?;
    }
    story.push(judge(nodes, clients, random)?);

    network.nodes().try_for_each(|id| {
        let log = nodes.node(id).log();
        if options.joined {
            check_joined_log(&log)?;
        }
        if let Some(line) = log.lines().find(|line| line.contains("LogCleaningException")) {
            return Err(format!("Kafka on node {id} cannot compact a log: {line}").into());
        }
        // No other fault damages a file, whatever errors it may cause.
        match log.lines().find(|line| !options.damage && line.contains("] ERROR ") && line.contains(phrases::CORRUPT)) {
            Some(line) => Err(format!("node {id} calls a log corrupt: {line}").into()),
            None => errors.check(&log),
        }
    })
}
