//! `compat copiers`: two exactly-once copiers with librdkafka's default settings, while the partitions of the coordinators
//! move and brokers are killed.
//!
//! Every record must be copied once. A transaction may time out only for a known cause in the client.

use std::{fmt::Write as _, fs, thread, time::Duration};

use clap::Args;
use milena_test_nodes::phrases;
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::SliceRandom as _};

use crate::{
    Outcome,
    cluster::{Program, Tools},
    crash_groups::{self, World, trace},
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        INTERNAL_TOPICS, PARTITIONS, PAST, changes, keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids},
        results,
    },
};

const REASSIGNMENTS_PER_KILL: u32 = 5;
/// A copier that stands still for so long has outlasted its transaction's timeout.
const STALL: Duration = trace::TRANSACTION_TIMEOUT.saturating_add(Duration::from_secs(5));

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// Each one moves all partitions of both internal topics. A broker is killed during every fifth.
    #[arg(long, default_value_t = 10)]
    reassignments: u32,
    /// A killed broker stays down for so long at most. Beyond two seconds, librdkafka's transactions often time out.
    #[arg(long, default_value_t = 2_000)]
    down_ms: u64,
    /// The seed that an earlier run printed.
    #[arg(long)]
    seed: Option<u64>,
}

/// True if every record is copied once, and every timeout is explained.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    let seed = options.seed.unwrap_or_else(crate::seed);
    side_by_side::run("copiers", &[(&format!("seed {seed}"), ())], None, |_, ()| {
        let network = Network::loopback(NODES)?;
        let mut nodes = Nodes::start(&network, Program::milena(tools), PAST)?;
        let outcome = live(&mut nodes, options, seed);
        keep_if_failed(outcome, &mut nodes, &format!("copiers-{seed}"))
    })
}

fn live(nodes: &mut Nodes<'_>, options: &Options, seed: u64) -> Outcome {
    let Options { reassignments, down_ms, .. } = *options;
    let random = &mut SmallRng::seed_from_u64(seed);
    crash_groups::TOPICS.iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS))?;
    let mut world = World::of_default_copiers(&nodes.bootstrap(), random);
    let mut timeouts = Timeouts { seed, count: 0 };
    until_all_copy(nodes, &mut world, &mut timeouts)?;
    nodes.until_whole(&INTERNAL_TOPICS)?;

    let mut replicas = ids().collect::<Vec<_>>();
    for number in 1..=reassignments {
        // Two replicas and three in turn, so that each reassignment removes a replica or copies one.
        replicas.shuffle(random);
        let target = &replicas[number as usize % 2..];
        changes::assign(nodes, &INTERNAL_TOPICS, target)?;
        if number.is_multiple_of(REASSIGNMENTS_PER_KILL) {
            let killed = random.random_range(ids());
            nodes.kill(killed)?;
            thread::sleep(Duration::from_millis(random.random_range(0..=down_ms)));
            nodes.start_together(&[killed])?;
        }
        changes::until_assigned(nodes, &INTERNAL_TOPICS, target)?;
        changes::elect_preferred(nodes)?;
        until_all_copy(nodes, &mut world, &mut timeouts)?;
        if number.is_multiple_of(50) {
            print_line(&format!("{number} reassignments; {} transactions have timed out", timeouts.count));
        }
    }

    world.come_to_rest(random)?;
    timeouts.explain(&world)?;
    let timeouts = timeouts.count;
    let (records, transactions) = world.acknowledged();
    world.finish()?;
    let kills = reassignments / REASSIGNMENTS_PER_KILL;
    print_line(&format!(
        "{reassignments} reassignments, {kills} kills, {records} records, {transactions} transactions, {timeouts} timed out"
    ));

    let aborted: usize = ids().map(|id| nodes.node(id).log().matches(phrases::TRANSACTION_TIMED_OUT).count()).sum();
    if aborted > timeouts {
        return Err(format!("the brokers saw {aborted} timeouts, the copiers only {timeouts}").into());
    }
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

/// Waits for both copiers. The known cause holds a producer until one of its connections closes, so brokers are restarted once its
/// transaction has timed out.
fn until_all_copy(nodes: &mut Nodes<'_>, world: &mut World, timeouts: &mut Timeouts) -> Outcome {
    if world.all_copy_within(STALL)? {
        return timeouts.explain(world);
    }

    let before = timeouts.count;
    for id in ids() {
        nodes.stop(id)?;
        nodes.start_together(&[id])?;
        nodes.until_whole(&crash_groups::TOPICS)?;
        let goes_on = world.all_copy_within(STALL / 2)?;
        timeouts.explain(world)?;
        if goes_on && timeouts.count > before {
            return Ok(());
        }
    }
    Err("a copier has stood still, and no timeout explains it".into())
}

/// The transactions that have timed out.
struct Timeouts {
    seed: u64,
    count: usize,
}

impl Timeouts {
    /// Keeps the client's log of each new one, and prints its cause. An unknown cause is an error.
    fn explain(&mut self, world: &World) -> Outcome {
        for lines in world.take_timeouts() {
            self.count += 1;
            let mut text = String::new();
            for (time, line) in &lines {
                writeln!(text, "{:.3} {line}", time.as_secs_f64())?;
            }
            fs::create_dir_all(results())?;
            let file = results().join(format!("copiers-{}-timeout-{}.log", self.seed, self.count));
            fs::write(&file, text)?;

            if !trace::waited_for_a_dead_coordinator(&lines) {
                return Err(format!("a transaction has timed out for an unknown cause: {}", file.display()).into());
            }
            print_line(&format!("timed out while librdkafka waited for a dead coordinator: {}", file.display()));
        }
        Ok(())
    }
}
