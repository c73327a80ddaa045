//! `kill -9` while groups consume and transactions are open, again and again, on one data directory.
//!
//! librdkafka's clients live through it as real applications do: an idempotent producer fills the source, groups of both
//! protocols read it, and one group copies it to the sink exactly once. Members leave and come, some of them while the
//! broker is away. Everything that a client does or sees goes into one history, and `checker` judges it: after each
//! round what the history says, after some rounds, when all have come to rest, what the topics hold, too.

mod checker;
mod copier;
mod event;
mod history;
mod member;
pub(crate) mod outsider;
mod source;
pub(crate) mod trace;
mod violation;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::SmallRng};
use rdkafka::{
    ClientConfig,
    error::{KafkaError, RDKafkaErrorCode},
};

use crate::{
    Outcome,
    cluster::{Cluster, Config, Tools},
    context::Context,
    crash::{Plan, Progress},
    print_line,
    raw::route::to_coordinator,
    testbed::records::IN_FLIGHT_TO_KAFKA,
};
use checker::Checker;
use copier::Copier;
use event::{End, Event};
use history::History;
use member::{Group, Protocol, Settings};

const SOURCE: &str = "source";
const SINK: &str = "sink";
/// The topics that the clients need.
pub(crate) const TOPICS: [&str; 2] = [SOURCE, SINK];
/// Of each topic.
pub(crate) const PARTITIONS: i32 = 3;

/// The group that copies, and those that only read.
const COPIERS: Group = Group { name: "copiers", protocol: Protocol::Classic, settings: Settings::Quick };
const READERS: [Group; 2] = [
    Group { name: "readers-classic", protocol: Protocol::Classic, settings: Settings::Quick },
    Group { name: "readers-consumer", protocol: Protocol::Consumer, settings: Settings::Quick },
];
const MEMBERS: usize = 2;

const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
const HEARTBEAT: Duration = Duration::from_millis(500);
/// A session that ends begins a rebalance, which takes the others some heartbeats, and a busy machine some seconds.
const STABLE_WITHIN: Duration = SESSION_TIMEOUT.saturating_add(Duration::from_secs(10));
/// What the brokers need beside their usual settings.
pub(crate) const CONFIG: Config = &[
    // The sessions above, for the protocol that leaves them to the broker.
    ("group.consumer.min.session.timeout.ms", "1000"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    // What the coordinators write is compacted all the time.
    ("log.roll.ms", "2000"),
    ("log.cleaner.backoff.ms", "300"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
];

/// The offset that librdkafka reports for a record whose answer it never got, once a later one has succeeded.
pub(crate) const NO_OFFSET: i64 = -1001;

/// How long something may take that comes about by itself. Long, because a busy machine must not fail a test.
const PATIENCE: Duration = Duration::from_mins(1);
/// The longest time under load before a kill. The clients need about one second of it to find their coordinators again.
const LOAD_MS: u64 = 2000;
/// After so many rounds all come to rest, and the topics are read.
const ROUNDS_TO_REST: u32 = 5;

/// Runs all rounds; true if every promise was kept. Each round counts as a test.
pub(crate) fn run(plan: &Plan, tools: &Tools) -> bool {
    plan.report("crash-groups", "crash of groups and transactions", |passed| rounds(plan, tools, passed))
}

fn rounds(plan: &Plan, tools: &Tools, passed: &mut u32) -> Outcome {
    let mut random = SmallRng::seed_from_u64(plan.seed);
    let mut cluster = plan.kind.create(tools, CONFIG)?;
    cluster.start()?;
    for topic in TOPICS {
        Context::new(&mut *cluster, tools, &mut None).create_topic(topic, PARTITIONS, &[])?;
    }
    let mut world = World::start(&cluster.bootstrap(), &mut random);
    let mut progress = Progress::new("crash-groups", plan);
    let outcome = (1..=plan.rounds).try_for_each(|round| {
        let took = world.load_and_kill(&mut *cluster, &mut random)?;
        let rests = round % ROUNDS_TO_REST == 0 || round == plan.rounds;
        if rests {
            world.come_to_rest(&mut random)?;
        }
        world.check()?;
        *passed += 1;
        progress.after(round, || {
            let (acknowledged, commits, transactions) = world.checker.tally();
            format!(
                "stable after {took:?}; so far {acknowledged} records, {commits} commits, {transactions} transactions"
            )
        });
        Ok(())
    });
    let outcome = outcome.and_then(|()| world.finish());
    if outcome.is_err() && plan.verbose {
        print_line(&cluster.log());
    }
    outcome
}

/// Settings of every client here: it notices soon that a broker is back.
pub(crate) fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("reconnect.backoff.ms", "20")
        .set("reconnect.backoff.max.ms", "200")
        .set("retry.backoff.ms", "20")
        .set("retry.backoff.max.ms", "200");
    config
}

/// Prints an error that a consumer of this group or topic got from a poll. Lost connections are part of every round and
/// are left out.
pub(crate) fn log_poll_error(consumer: &str, error: &KafkaError) {
    let code = error.rdkafka_error_code();
    if !matches!(code, Some(RDKafkaErrorCode::BrokerTransportFailure | RDKafkaErrorCode::AllBrokersDown)) {
        print_line(&format!("    a consumer of {consumer}: {error}"));
    }
}

/// A client in a thread of its own.
struct Client {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Outcome>>,
}

impl Client {
    fn start(run: impl FnOnce(&AtomicBool) -> Outcome + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&stop);
        Self { stop, thread: Some(thread::spawn(move || run(&told))) }
    }

    /// One that ended by itself did so for a reason.
    fn check(&mut self) -> Outcome {
        if !self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            return Ok(());
        }
        self.join()?;
        Err("a client ended before it was told to".into())
    }

    fn tell_to_stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    fn finish(mut self) -> Outcome {
        self.tell_to_stop();
        self.join()
    }

    fn join(&mut self) -> Outcome {
        self.thread.take().map_or(Ok(()), |thread| thread.join().map_err(|_| "a client panicked")?)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.tell_to_stop();
    }
}

/// All clients, and what is known of the brokers by them.
pub(crate) struct World {
    bootstrap: String,
    history: History,
    checker: Checker,
    /// All groups that read the source. The first one copies.
    groups: Vec<Group>,
    /// How much of the history was judged.
    checked: usize,
    /// None while all come to rest.
    source: Option<Client>,
    /// Some brokers run Kafka. The producers then avoid what makes Kafka repeat or drop librdkafka's records.
    has_kafka: bool,
    copiers: Vec<Client>,
    readers: Vec<(Group, Client)>,
    outsiders: Vec<Client>,
    /// Members that were told to leave while the broker was away.
    leaving: Vec<Client>,
}

impl World {
    /// Starts all clients.
    pub(crate) fn start(bootstrap: &str, random: &mut SmallRng) -> Self {
        Self::of_groups(bootstrap, vec![COPIERS, READERS[0], READERS[1]], false, random)
    }

    /// Starts all clients on a cluster in which some brokers run Kafka.
    pub(crate) fn start_beside_kafka(bootstrap: &str, random: &mut SmallRng) -> Self {
        Self::of_groups(bootstrap, vec![COPIERS, READERS[0], READERS[1]], true, random)
    }

    /// Starts copiers with librdkafka's default settings, and no other group.
    pub(crate) fn of_default_copiers(bootstrap: &str, random: &mut SmallRng) -> Self {
        Self::of_groups(bootstrap, vec![Group { settings: Settings::Default, ..COPIERS }], false, random)
    }

    fn of_groups(bootstrap: &str, groups: Vec<Group>, has_kafka: bool, random: &mut SmallRng) -> Self {
        let history = History::default();
        let (told, seen) =
            ((bootstrap.to_owned(), history.clone(), groups.clone()), (bootstrap.to_owned(), history.clone()));
        let outsiders = vec![
            Client::start(move |stop| {
                outsider::watch_offsets(&told.0, &told.1, &told.2, stop);
                Ok(())
            }),
            Client::start(move |stop| outsider::watch_sink(&seen.0, &seen.1, stop)),
        ];
        let mut world = Self {
            bootstrap: bootstrap.to_owned(),
            source: None,
            has_kafka,
            checker: Checker::new(STABLE_WITHIN),
            groups,
            checked: 0,
            copiers: Vec::new(),
            readers: Vec::new(),
            outsiders,
            leaving: Vec::new(),
            history,
        };
        world.source = Some(world.new_source(random));
        world.copiers = (0..MEMBERS).map(|index| world.new_copier(index, random)).collect();
        let groups = world.groups[1..].iter().flat_map(|group| [*group; MEMBERS]);
        world.readers = groups.map(|group| (group, world.new_reader(group, random))).collect();
        world
    }

    fn new_source(&self, random: &mut SmallRng) -> Client {
        let in_flight = if self.has_kafka { IN_FLIGHT_TO_KAFKA } else { source::IN_FLIGHT };
        let (bootstrap, history, mut random) = self.for_a_client(random);
        Client::start(move |stop| source::produce(&bootstrap, in_flight, &history, &mut random, stop))
    }

    fn new_copier(&self, index: usize, random: &mut SmallRng) -> Client {
        let (bootstrap, history, random) = self.for_a_client(random);
        let (group, transactional_id, flushes) = (self.groups[0], format!("copier-{index}"), self.has_kafka);
        Client::start(move |stop| {
            Copier::start(&bootstrap, &history, group, transactional_id, flushes, random)?.copy(stop)
        })
    }

    fn new_reader(&self, group: Group, random: &mut SmallRng) -> Client {
        let (bootstrap, history, mut random) = self.for_a_client(random);
        Client::start(move |stop| {
            member::read_and_commit(member::join(&bootstrap, &history, group)?, &mut random, stop)
        })
    }

    fn for_a_client(&self, random: &mut SmallRng) -> (String, History, SmallRng) {
        (self.bootstrap.clone(), self.history.clone(), SmallRng::from_rng(random))
    }

    /// One round; how long the slowest group took to be stable again.
    fn load_and_kill(&mut self, cluster: &mut dyn Cluster, random: &mut SmallRng) -> Outcome<Duration> {
        if random.random_range(0..4) == 0 {
            self.replace_somebody(random)?;
        }
        thread::sleep(Duration::from_millis(random.random_range(5..LOAD_MS)));
        cluster.kill()?;
        if random.random_range(0..12) == 0 {
            // Its farewell is not heard: the session has to end.
            let gone = self.replace_a_reader(random);
            gone.tell_to_stop();
            self.leaving.push(gone);
            thread::sleep(Duration::from_millis(200));
        }
        cluster.start()?;
        self.until_stable()
    }

    /// A member leaves its group, and another one comes.
    pub(crate) fn replace_somebody(&mut self, random: &mut SmallRng) -> Outcome {
        if random.random() { self.replace_a_copier(random) } else { self.replace_a_reader(random).finish() }
    }

    /// Waits for all groups; how long it took.
    pub(crate) fn until_stable(&self) -> Outcome<Duration> {
        let restarted = Instant::now();
        let mut waiting = self.groups.clone();
        while !waiting.is_empty() {
            let mut unstable = Vec::new();
            for group in waiting {
                let after = restarted.elapsed();
                match outsider::check_stable(&self.bootstrap, group, MEMBERS) {
                    Ok(()) => self.history.record(Event::Stable { group: group.name, after }),
                    Err(state) if after > PATIENCE => {
                        return Err(format!("not stable after {after:?}: {state}").into());
                    }
                    Err(_) => unstable.push(group),
                }
            }
            waiting = unstable;
            thread::sleep(Duration::from_millis(10));
        }
        Ok(restarted.elapsed())
    }

    /// Waits until every copier has ended its present transaction and reads on, and a transaction has been committed.
    /// False if that takes longer than `time`.
    pub(crate) fn all_copy_within(&mut self, time: Duration) -> Outcome<bool> {
        let (since, give_up) = (self.history.len(), Instant::now() + time);
        loop {
            self.check()?;
            let events = self.history.since(since);
            let reading = events.iter().filter_map(|event| match event {
                Event::Read { group, member, .. } if *group == COPIERS.name => Some(member),
                _ => None,
            });
            let reading = reading.collect::<BTreeSet<_>>().len();
            if reading == MEMBERS && events.iter().any(|event| matches!(event, Event::Ended { end: End::Commit, .. })) {
                return Ok(true);
            }
            if Instant::now() > give_up {
                return Ok(false);
            }
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// The producers' logs of the transactions that have timed out since the last call.
    pub(crate) fn take_timeouts(&self) -> Vec<trace::Lines> {
        std::mem::take(&mut self.history.timeouts())
    }

    fn replace_a_copier(&mut self, random: &mut SmallRng) -> Outcome {
        let index = random.random_range(0..self.copiers.len());
        self.copiers.remove(index).finish()?;
        let successor = self.new_copier(index, random);
        self.copiers.insert(index, successor);
        Ok(())
    }

    /// Answers the member that is to leave.
    fn replace_a_reader(&mut self, random: &mut SmallRng) -> Client {
        let index = random.random_range(0..self.readers.len());
        let successor = self.new_reader(self.readers[index].0, random);
        std::mem::replace(&mut self.readers[index].1, successor)
    }

    /// Judges what the history says by now.
    pub(crate) fn check(&mut self) -> Outcome {
        let readers = self.readers.iter_mut().map(|(_, client)| client);
        let clients = self.copiers.iter_mut().chain(readers).chain(&mut self.outsiders).chain(&mut self.source);
        clients.into_iter().try_for_each(Client::check)?;
        let events = self.history.since(self.checked);
        self.checked += events.len();
        Ok(self.checker.replay(&events)?)
    }

    /// Waits until every group has read everything and no transaction is open, and judges what is there.
    pub(crate) fn come_to_rest(&mut self, random: &mut SmallRng) -> Outcome {
        self.source.take().map_or(Ok(()), Client::finish)?;
        for gone in self.leaving.drain(..) {
            gone.finish()?;
        }
        let (mut since, mut before) = (Instant::now(), String::new());
        // While partitions and groups move between brokers, some questions have no answer.
        while let Some(unfinished) = self.unfinished().unwrap_or_else(|error| Some(error.to_string())) {
            self.check()?;
            if unfinished != before {
                (since, before) = (Instant::now(), unfinished);
            } else if since.elapsed() > PATIENCE {
                return Err(format!("nothing has moved for {PATIENCE:?}: {unfinished}").into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        let found = outsider::read_at_rest(&self.bootstrap)?;
        self.check()?;
        self.checker.check_at_rest(&found)?;
        self.source = Some(self.new_source(random));
        Ok(())
    }

    /// What is still to be done when nothing new comes.
    fn unfinished(&self) -> Outcome<Option<String>> {
        let ends = outsider::ends(&self.bootstrap, SOURCE, 0)?;
        for group in &self.groups {
            let committed = outsider::committed(&mut to_coordinator(&self.bootstrap, group.name)?, group.name)?;
            let is_done = |partition: usize, end: i64| {
                end == 0 || committed.iter().any(|next| next.partition == partition as i32 && next.offset == end)
            };
            if !ends.iter().enumerate().all(|(partition, end)| is_done(partition, *end)) {
                return Ok(Some(format!("group {} has committed {committed:?} of {ends:?}", group.name)));
            }
        }
        let (all, stable) = (outsider::ends(&self.bootstrap, SINK, 0)?, outsider::ends(&self.bootstrap, SINK, 1)?);
        Ok((all != stable).then(|| format!("the sink ends at {all:?}, for read_committed at {stable:?}")))
    }

    /// How many records and transactions were acknowledged.
    pub(crate) fn acknowledged(&self) -> (usize, usize) {
        let (records, _, transactions) = self.checker.tally();
        (records, transactions)
    }

    /// Stops all clients; each has to end well.
    pub(crate) fn finish(self) -> Outcome {
        if self.checker.tally().0 == 0 || self.checker.tally().2 == 0 {
            return Err("nothing was ever acknowledged".into());
        }
        let readers = self.readers.into_iter().map(|(_, client)| client);
        let clients: Vec<Client> =
            self.copiers.into_iter().chain(readers).chain(self.outsiders).chain(self.source).collect();
        clients.iter().for_each(Client::tell_to_stop);
        clients.into_iter().try_for_each(Client::finish)
    }
}
