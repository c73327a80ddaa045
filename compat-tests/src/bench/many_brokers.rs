//! W54 and W55: what the number of brokers costs. Three controllers and all brokers share both cores, with the default settings.

use std::{
    collections::BTreeSet,
    sync::Arc,
    thread::sleep,
    time::{Duration, Instant},
};

use kafka_protocol::messages::{CreateTopicsRequest, create_topics_request::CreatableTopic};
use milena_controller::{
    VoterAddress,
    stand_in::{Heard, StandIn},
};
use milena_test_nodes::phrases;
use milena_test_nodes::{free_port, try_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{runtime::Runtime, task::JoinHandle};

use super::{PATIENCE, brokers::Broker, growth::Growth, measure, pinned, report::Contender, usage::Usage, wire};
use crate::{Outcome, raw::topic_name};

const FIRST_BROKER: i32 = 101;
/// The partitions of W54 for each broker. Each has three replicas.
const PARTITIONS_PER_BROKER: i32 = 100;
const STAND_INS: i32 = 500;
const PARTITIONS_PER_STAND_IN: i32 = 400;
/// The partitions of the topics that fill W55, and of the one whose creation is measured.
const LARGE_TOPIC: i32 = 2_000;
const USUAL_TOPIC: i32 = 100;
const SETTLE: Duration = Duration::from_secs(8);
/// Every periodic task of an idle node runs in this time.
const IDLE_WINDOW: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(5);

fn start_controllers(growth: &Growth<'_>) -> Outcome<(Vec<VoterAddress>, Vec<Broker>)> {
    let voters = [1, 2, 3].map(|node_id| VoterAddress { node_id, host: "127.0.0.1".to_owned(), port: free_port() });
    let controllers = launch(growth, 1..4, &voters)?;
    Ok((voters.into(), controllers))
}

fn launch(growth: &Growth<'_>, ids: std::ops::Range<i32>, voters: &[VoterAddress]) -> Outcome<Vec<Broker>> {
    ids.map(|id| Broker::launch_role(growth.program, &growth.runs.dir.join("Milena"), id, voters)).collect()
}

fn pause(growth: &Growth<'_>, time: Duration) {
    sleep(if growth.runs.quick { time / 50 } else { time });
}

/// W54
pub(super) fn idle(growth: &mut Growth<'_>) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let mut figures: [Vec<(&'static str, Vec<f64>)>; 4] = Default::default();
    for (id, count) in [("W54/6", 6), ("W54/60", if growth.runs.quick { 7 } else { 60 })] {
        let (voters, controllers) = start_controllers(growth)?;
        let brokers = launch(growth, FIRST_BROKER..FIRST_BROKER + count, &voters)?;
        let addresses: Vec<_> = brokers.iter().map(Broker::address).collect();
        let is_whole = |address| wire::brokers_known(address).is_ok_and(|known| known == brokers.len());
        until("all brokers run", || addresses.iter().copied().all(is_whole))?;
        for topic in 0..count / 3 {
            wire::create_replicated_topic(&addresses, &format!("idle-{topic}"), 3 * PARTITIONS_PER_BROKER, 3)?;
        }
        pause(growth, SETTLE);

        let mut rounds = Vec::new();
        for _ in 0..growth.rounds {
            let before = (Usage::of_nodes(&brokers)?, Usage::of_nodes(&controllers)?);
            pause(growth, IDLE_WINDOW);
            let (brokers, controllers, count) = (before.0.spent()?, before.1.spent()?, f64::from(count));
            let values = [
                brokers.percent_of_a_core() / count,
                brokers.voluntary_switches / brokers.seconds / count,
                controllers.percent_of_a_core(),
                controllers.voluntary_switches / controllers.seconds,
            ];
            rounds.push(values);
        }
        for (index, figure) in figures.iter_mut().enumerate() {
            figure.push((id, rounds.iter().map(|values| values[index]).collect()));
        }
        controllers.into_iter().chain(brokers).try_for_each(Broker::kill)?;
    }

    let names = [
        ("CPU of one broker", "% of a core"),
        ("wake-ups of one broker", "per second"),
        ("CPU of the controllers", "% of a core"),
        ("wake-ups of the controllers", "per second"),
    ];
    names.into_iter().zip(figures).for_each(|((name, unit), sizes)| growth.record(name, unit, &sizes));
    Ok(())
}

/// The stand-ins of W55, on one thread of this process.
struct Crowd {
    runtime: Runtime,
    members: Vec<Arc<StandIn>>,
    /// The first ones of `members` run.
    running: Vec<JoinHandle<()>>,
}

impl Crowd {
    fn new(count: i32, voters: &[VoterAddress]) -> Outcome<Self> {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        pinned::move_threads(std::process::id(), pinned::BOTH_CORES)?;
        let port = free_port();
        let members = (0..count).map(|index| StandIn::new(FIRST_BROKER + index, port, voters.to_vec())).collect();
        Ok(Self { runtime, members, running: Vec::new() })
    }

    /// Starts all that do not run, and waits until they are unfenced and have the whole metadata log.
    fn start(&mut self) -> Outcome {
        let stopped = self.members[self.running.len()..].iter();
        self.running.extend(stopped.map(|member| self.runtime.spawn(Arc::clone(member).run())));
        // Each new task resets its state first.
        self.runtime.block_on(self.runtime.spawn(tokio::task::yield_now()))?;
        until("all stand-ins are unfenced", || self.heard().all(|heard| heard.is_unfenced))?;
        self.until_all_have(self.entries())
    }

    /// Ends all but the first ones, as a kill would.
    fn keep(&mut self, count: usize) {
        let ended = self.running.split_off(count);
        ended.iter().for_each(JoinHandle::abort);
        for task in ended {
            _ = self.runtime.block_on(task);
        }
    }

    fn heard(&self) -> impl Iterator<Item = Heard> {
        self.members[..self.running.len()].iter().map(|member| member.heard())
    }

    /// The length of the longest metadata log.
    fn entries(&self) -> u64 {
        self.heard().map(|heard| heard.entries).max().unwrap_or(0)
    }

    fn until_all_have(&self, entries: u64) -> Outcome {
        until("all stand-ins have the metadata", || self.heard().all(|heard| heard.entries >= entries))
    }

    /// Returns when all stand-ins have the topic.
    fn create_topic(&self, name: &str, partitions: i32) -> Outcome {
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(partitions);
        let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(3)]);
        let entries = self.entries();
        match self.runtime.block_on(self.members[0].call((7, request))).map(|answer| answer.topics[0].error_code) {
            Some(0) => self.until_all_have(entries + 1),
            code => Err(format!("cannot create topic {name}: error code {code:?}").into()),
        }
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        // If this fails, later workloads still run, but their figures vary more.
        let _ = pinned::move_threads(std::process::id(), pinned::CLIENT_CORE);
    }
}

/// W55
pub(super) fn controllers_alone(growth: &mut Growth<'_>) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    let count = if growth.runs.quick { STAND_INS / 25 } else { STAND_INS };
    let (voters, controllers) = start_controllers(growth)?;
    let mut crowd = Crowd::new(count, &voters)?;
    let record = |growth: &mut Growth<'_>, name, unit, value| growth.record(name, unit, &[("W55", vec![value])]);

    record(growth, "all join a new cluster", "s", timed(|| crowd.start())?);
    let first_term = crowd.heard().map(|heard| heard.first_term).min().unwrap_or(0);
    let mut topics = 0..count * PARTITIONS_PER_STAND_IN / LARGE_TOPIC;
    let fill = || topics.try_for_each(|index| crowd.create_topic(&format!("large-{index}"), LARGE_TOPIC));
    record(growth, "all partitions are created", "s", timed(fill)?);
    pause(growth, SETTLE);

    let mut fenced = BTreeSet::new();
    for round in 0..growth.rounds {
        let usage = Usage::of_nodes(&controllers)?;
        pause(growth, IDLE_WINDOW);
        record(growth, "CPU of the controllers", "% of a core", usage.spent()?.percent_of_a_core());
        let created = timed(|| crowd.create_topic(&format!("usual-{round}"), USUAL_TOPIC))?;
        record(growth, "all have a new topic", "s", created);

        // Each round kills another one, because a stand-in gets no partition back.
        let entries = crowd.entries();
        let kill = || {
            crowd.keep(crowd.running.len() - 1);
            crowd.until_all_have(entries + 1)
        };
        record(growth, "all know of a death", "s", timed(kill)?);
        fenced.insert(FIRST_BROKER + crowd.running.len() as i32);
    }
    let wrongly_fenced = fenced_brokers(&controllers)?.difference(&fenced).count();

    crowd.keep(0);
    until("all stand-ins are fenced", || fenced_brokers(&controllers).is_ok_and(|all| all.len() == count as usize))?;
    record(growth, "all return at once", "s", timed(|| crowd.start())?);

    let peaks = controllers.iter().map(|node| measure::peak_megabytes_of(node.pid())).collect::<Outcome<Vec<_>>>()?;
    record(growth, "peak memory of a controller", "MB resident", peaks.into_iter().fold(0.0, f64::max));
    record(growth, "new terms of the quorum", "count", (crowd.members[0].heard().term - first_term) as f64);
    record(growth, "living brokers that were fenced", "count", wrongly_fenced as f64);
    drop(crowd);
    controllers.into_iter().try_for_each(Broker::kill)
}

/// The ids of the brokers that a controller has decided to fence.
fn fenced_brokers(controllers: &[Broker]) -> Outcome<BTreeSet<i32>> {
    let logs = controllers.iter().map(Broker::log).collect::<Outcome<String>>()?;
    Ok(logs.split(phrases::FENCING).skip(1).filter_map(|rest| rest.split(' ').next()?.parse().ok()).collect())
}

fn timed(work: impl FnOnce() -> Outcome) -> Outcome<f64> {
    let started = Instant::now();
    work().map(|()| started.elapsed().as_secs_f64())
}

fn until(what: &str, mut holds: impl FnMut() -> bool) -> Outcome {
    Ok(try_until(PATIENCE, LOOK_AGAIN, || holds().then_some(()).ok_or_else(|| format!("it is not so that {what}")))?)
}
