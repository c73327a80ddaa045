//! `kill -9` under load, again and again, on one data directory: what was acknowledged must be there afterwards.
//!
//! Producers with `acks=1` and `acks=all`, idempotent and not, keep several batches in flight. After each kill the
//! broker starts again on the same files and everything is read back. What must hold of the records is `checker`'s; and no
//! producer id is given twice, and a topic whose creation was acknowledged exists. Milena has two log dirs, and partitions move between them all the time.

mod moves;

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use kafka_protocol::messages::MetadataRequest;
use rand::{Rng, SeedableRng, rngs::SmallRng};

use crate::{
    Outcome,
    cluster::{Cluster, Kind, Release, Tools},
    context::Context,
    load::{self, Ended, Finish, From, Load},
    print_line, print_result,
    raw::Connection,
};

use moves::{Moves, TWO_LOG_DIRS};

const PARTITIONS: i32 = 3;
const TOPIC: &str = "crash";
/// The longest time under load before the kill.
const LOAD_MS: u64 = 150;

/// What to do.
pub(crate) struct Plan {
    pub(crate) rounds: u32,
    pub(crate) seed: u64,
    pub(crate) kind: Kind,
    /// Print what each round did.
    pub(crate) verbose: bool,
}

impl Plan {
    /// Runs `rounds`, which counts the rounds that pass, and reports each round as a test of `suite`.
    pub(crate) fn report(&self, suite: &str, title: &str, rounds: impl FnOnce(&mut u32) -> Outcome) -> bool {
        print_line(&format!("\nrunning {} tests\n{title}: seed {}", self.rounds, self.seed));
        let mut passed = 0;
        let outcome = rounds(&mut passed);
        if let Err(error) = &outcome {
            print_line(&format!("test {suite} round {} ... FAILED\n    seed {}: {error}", passed + 1, self.seed));
        }
        print_result(passed as usize, usize::from(outcome.is_err()))
    }
}

/// What the command line says of it.
#[derive(Args)]
pub(crate) struct Options {
    #[arg(long, default_value_t = 100)]
    rounds: u32,
    /// The seed that an earlier run printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Kill Apache Kafka instead of Milena.
    #[arg(long)]
    kafka_only: bool,
    /// Print what each round did, and the broker's log after a failure.
    #[arg(long)]
    verbose: bool,
}

impl Options {
    /// With a seed of its own if none is given.
    pub(crate) fn plan(&self) -> Plan {
        let kind = if self.kafka_only { Kind::Kafka(Release::V4_4_0) } else { Kind::Milena };
        let seed = self.seed.unwrap_or_else(crate::seed);
        Plan { rounds: self.rounds, seed, kind, verbose: self.verbose }
    }
}

/// Runs all rounds; true if nothing was lost. Each round counts as a test.
pub(crate) fn run(plan: &Plan, tools: &Tools) -> bool {
    plan.report("crash", "crash", |passed| rounds(plan, tools, passed))
}

fn rounds(plan: &Plan, tools: &Tools, passed: &mut u32) -> Outcome {
    let mut random = SmallRng::seed_from_u64(plan.seed);
    let moves = plan.kind == Kind::Milena;
    let mut cluster = plan.kind.create(tools, if moves { TWO_LOG_DIRS } else { &[] })?;
    cluster.start()?;
    let mut nothing = None;
    Context::new(&mut *cluster, tools, &mut nothing).create_topic(
        TOPIC,
        PARTITIONS,
        &[("segment.bytes", "1048576")],
    )?;
    let mut world = World::new(&mut random, moves);
    let mut progress = Progress::new("crash", plan);
    let outcome: Outcome = (1..=plan.rounds).try_for_each(|round| {
        world.load_and_kill(&mut *cluster, tools, &mut random)?;
        cluster.start()?;
        Context::new(&mut *cluster, tools, &mut nothing).until_ready(TOPIC, PARTITIONS)?;
        let from = if round == plan.rounds { From::TheStart } else { From::ALittleBefore };
        let checked = world.check(&*cluster, from);
        checked.map_err(|error| format!("{error}\n    in {}", cluster.data_dir().display()))?;
        *passed += 1;
        progress.after(round, || format!("{} batches acknowledged so far", world.acknowledged()));
        Ok(())
    });
    if outcome.is_err() && plan.verbose {
        print_line(&cluster.log());
    }
    outcome?;

    // A broker that answers nothing would lose nothing.
    if world.acknowledged() == 0 {
        return Err("no batch was ever acknowledged".into());
    }
    if plan.rounds >= 20 && world.moves.is_some_and(|moves| moves.count() == 0) {
        return Err("no partition ever moved".into());
    }
    Ok(())
}

/// A line after every ten rounds, or after each.
pub(crate) struct Progress {
    name: &'static str,
    rounds: u32,
    every: u32,
    /// The last round that a line told of, and when.
    told: (u32, Instant),
}

impl Progress {
    pub(crate) fn new(name: &'static str, plan: &Plan) -> Self {
        let every = if plan.verbose { 1 } else { 10 };
        Self { name, rounds: plan.rounds, every, told: (0, Instant::now()) }
    }

    /// Says what there is to say after a round if a line is due, and how long the rounds since the last one took.
    pub(crate) fn after(&mut self, round: u32, what: impl FnOnce() -> String) {
        if round.is_multiple_of(self.every) || round == self.rounds {
            let (first, took) = (self.told.0 + 1, self.told.1.elapsed().as_secs_f64());
            print_line(&format!("{}: rounds {first} to {round}: {} <{took:.3}s>", self.name, what()));
            self.told = (round, Instant::now());
        }
    }
}

/// What the outside knows of the broker.
struct World {
    load: Load,
    producer_ids: BTreeSet<i64>,
    topics: BTreeSet<String>,
    moves: Option<Moves>,
}

impl World {
    fn new(random: &mut SmallRng, moves: bool) -> Self {
        let load = Load::new(TOPIC, PARTITIONS, &load::KINDS, 400, random);
        let moves = moves.then(|| Moves::new(TOPIC, PARTITIONS));
        Self { load, producer_ids: BTreeSet::new(), topics: BTreeSet::new(), moves }
    }

    fn acknowledged(&self) -> usize {
        self.load.checker.batches_acknowledged()
    }

    fn load_and_kill(&mut self, cluster: &mut dyn Cluster, tools: &Tools, random: &mut SmallRng) -> Outcome {
        let bootstrap = cluster.bootstrap();
        for _ in 0..self.load.producers() {
            let id = load::fresh_producer_id(&bootstrap)?;
            if !self.producer_ids.insert(id) {
                return Err(format!("the producer id {id} was given twice").into());
            }
        }
        let topic = format!("crash-topic-{}", self.topics.len());
        Context::new(cluster, tools, &mut None).create_topic(&topic, 1, &[])?;
        self.topics.insert(topic);
        let under_load = Duration::from_millis(random.random_range(5..LOAD_MS));
        let running = self.load.start(&bootstrap)?;
        match &self.moves {
            Some(moves) => moves.ask(cluster, under_load, random)?,
            None => thread::sleep(under_load),
        }
        cluster.kill()?;
        let ends = self.load.finish(running, Finish::Wait)?;
        match ends.iter().find(|ended| **ended != Ended::Closed) {
            Some(ended) => Err(format!("a producer stopped before the kill: {ended:?}").into()),
            None => Ok(()),
        }
    }

    /// Reads what is new (everything, the last time) and checks all promises.
    fn check(&mut self, cluster: &dyn Cluster, from: From) -> Outcome {
        let bootstrap = cluster.bootstrap();
        if let Some(moves) = &mut self.moves {
            moves.look(cluster)?;
        }
        self.load.send_again(&bootstrap)?;
        self.load.check(&bootstrap, from)?;
        let request = MetadataRequest::default().with_topics(None);
        let response = Connection::open(&bootstrap)?.call(9, &request)?.response().ok_or("no Metadata")?;
        let present: BTreeSet<String> =
            response.topics.iter().filter_map(|topic| topic.name.as_ref()).map(|name| name.to_string()).collect();
        match self.topics.difference(&present).next() {
            Some(lost) => Err(format!("the topic {lost} is gone").into()),
            None => Ok(()),
        }
    }
}
