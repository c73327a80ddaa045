//! A model of a Kafka Streams application. It checks the properties of [`crate::model`], and also that no process has
//! two copies of a task, that standbys are complete, and that a compacted log yields the same group.

mod thread;

use kafka_protocol::ResponseError;

use super::*;
use crate::group::GroupShard;
use crate::group::modern::STATIC_LEAVE_EPOCH;
use crate::model::{Disconnected, Network, Schedule, enumerate, sample};
use Event::{Close, Compact, Kill, Partitions, Restart, Rounds, Stall, Standbys, Start, Wait};
use thread::{StreamThread, Task};

/// The partitions of the repartition topic "moved".
const MOVED_PARTITIONS: i32 = 3;
/// The time of a round while the group converges.
const CALM_ROUND_MS: Millis = 15_000;
/// The rounds in which the group must converge. They outlast two sessions, but not a rebalance timeout.
const CALM_ROUNDS: usize = 18;
/// The rounds for which a converged group is watched.
const WATCHED_ROUNDS: usize = 2;

/// Something that happens to the application. A number names a slot.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// Each thread takes this many turns.
    Rounds(usize),
    Start(usize),
    Close(usize),
    Restart(usize),
    Kill(usize),
    /// The thread's poll timer expires. It leaves while it still runs its tasks, and joins again with the same id.
    Stall(usize),
    /// The source topic and its changelog grow, or are created again. With no partitions, they are deleted.
    Partitions(i32),
    Standbys(i32),
    Wait(Millis),
    /// The coordinator reloads from a compacted log.
    Compact,
}

#[derive(Clone, Copy, Debug)]
enum Membership {
    Dynamic,
    Static,
}

/// The place of a thread in a process. Each start brings a new member id.
struct Slot {
    process: &'static str,
    membership: Membership,
    thread: Option<StreamThread>,
    /// The coordinator has removed the thread since its last join.
    is_removed: bool,
    /// The thread was killed, or one of its requests has failed.
    may_linger: bool,
    /// An earlier thread may still hold the instance id, or take it with a late join.
    has_rival: bool,
    /// The failovers that the thread has noticed.
    failovers: usize,
}

struct Application {
    network: Network<GroupShard>,
    topology: Topology,
    slots: Vec<Slot>,
    partitions: i32,
    /// The events that the schedule may add before each turn.
    surprises: Vec<Event>,
    starts: usize,
}

impl Application {
    /// It reads "in" into a store.
    fn new(slots: &[(&'static str, Membership)]) -> Self {
        let slot = |&(process, membership)| Slot {
            process,
            membership,
            thread: None,
            is_removed: false,
            may_linger: false,
            has_rival: false,
            failovers: 0,
        };
        Self {
            network: Network::new(groups(&[]), effect),
            topology: Thread::new("", "").topology,
            slots: slots.iter().map(slot).collect(),
            partitions: 0,
            surprises: Vec::new(),
            starts: 0,
        }
    }

    /// Runs `setup` without faults and `events` with them. Then only heartbeats flow.
    fn run(mut self, schedule: &mut Schedule, setup: &[Event], events: &[Event]) {
        schedule.calmly(|schedule| setup.iter().for_each(|event| self.happen(schedule, *event)));
        for event in events {
            self.happen(schedule, *event);
        }
        schedule.calmly(|schedule| self.converge(schedule));
    }

    fn happen(&mut self, schedule: &mut Schedule, event: Event) {
        schedule.trace(|| format!("{event:?}"));
        let groups = &mut self.network.coordinator;
        match event {
            Rounds(rounds) => (0..rounds).for_each(|_| self.round(schedule, 300)),
            Start(at) => self.start(at),
            Close(at) => {
                self.leave(schedule, at);
                self.slots[at].thread = None;
            }
            Restart(at) => {
                self.happen(schedule, Close(at));
                self.start(at);
            }
            Kill(at) => {
                self.slots[at].may_linger |= self.slots[at].thread.take().is_some();
                self.network.disconnect(at);
            }
            Stall(at) => self.leave(schedule, at),
            Partitions(partitions) => {
                self.partitions = partitions;
                let topics = [("moved", MOVED_PARTITIONS), ("in", partitions), ("log", partitions)];
                groups.set_topics(if partitions == 0 { &[] } else { &topics });
            }
            Standbys(standbys) => groups.settings.group_streams_num_standby_replicas.value = standbys,
            Wait(time_ms) => groups.advance(time_ms),
            Compact => {
                let facts = group(groups).map(StreamsGroup::facts);
                groups.compact();
                groups.reload();
                assert_eq!(group(groups).map(StreamsGroup::facts), facts);
                self.network.failovers += 1;
            }
        }
        self.check_one_owner();
    }

    fn start(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        if slot.thread.is_none() {
            self.starts += 1;
            let instance = matches!(slot.membership, Membership::Static).then(|| at.to_string().into());
            let id = format!("{at}-{}", self.starts).into();
            slot.thread = Some(StreamThread::new(id, slot.process.into(), instance));
            slot.has_rival = slot.may_linger;
        }
    }

    fn leave(&mut self, schedule: &mut Schedule, at: usize) {
        let slot = &mut self.slots[at];
        let Some(thread) = &mut slot.thread else { return };
        self.network.send(schedule, at, wrap(thread.leave()));
        slot.may_linger |= !matches!(self.network.receive(schedule, at), Some(Ok(_)));
        self.network.disconnect(at);
    }

    fn round(&mut self, schedule: &mut Schedule, time_ms: Millis) {
        self.network.coordinator.advance(time_ms);
        for at in 0..self.slots.len() {
            if let Some(event) = schedule.fault(&self.surprises) {
                self.happen(schedule, event);
            }
            self.turn(schedule, at);
            self.check_one_owner();
        }
    }

    /// A thread runs its callbacks, and sends a heartbeat unless it still waits for a response.
    fn turn(&mut self, schedule: &mut Schedule, at: usize) {
        let slot = &mut self.slots[at];
        let Some(thread) = &mut slot.thread else { return };
        thread.work();
        if !self.network.is_waiting(at) {
            // A client finds a new coordinator only after a failed request.
            if std::mem::replace(&mut slot.failovers, self.network.failovers) != self.network.failovers {
                thread.on_failure();
            }
            slot.is_removed &= !thread.is_joining();
            self.network.send(schedule, at, wrap(thread.heartbeat(&self.topology)));
        }

        let response = match self.network.receive(schedule, at) {
            None => return,
            Some(Err(Disconnected)) => {
                slot.may_linger = true;
                return thread.on_failure();
            }
            Some(Ok(GroupReply::StreamsGroupHeartbeat(response, _))) => response,
            Some(Ok(other)) => panic!("{other:?}"),
        };
        if let Err(error) = thread.on_response(&response) {
            let is_justified = match error {
                ResponseError::UnreleasedInstanceId | ResponseError::FencedInstanceId => slot.has_rival,
                ResponseError::GroupIdNotFound => slot.is_removed,
                _ => false,
            };
            assert!(is_justified, "no needless death: {} got {error:?}: {:?}", thread.id, response.error_message);
            slot.thread = None;
            self.start(at);
        }
    }

    fn check_one_owner(&mut self) {
        let group = group(&self.network.coordinator);
        let (mut active, mut of_processes) = (BTreeSet::new(), BTreeSet::new());
        for slot in &mut self.slots {
            let Some(thread) = &slot.thread else { continue };
            let current = group.and_then(|group| group.current.get(&thread.id));
            slot.is_removed |= current.is_none_or(|current| current.member_epoch == STATIC_LEAVE_EPOCH);
            if slot.is_removed || thread.may_be_misreported {
                continue;
            }
            for task in &thread.running.active {
                assert!(active.insert(task), "one owner: {task:?} is active twice");
            }
            for task in thread.running.active.iter().chain(&thread.running.standby) {
                assert!(of_processes.insert((slot.process, task)), "one owner: {} has {task:?} twice", slot.process);
            }
        }
    }

    fn converge(&mut self, schedule: &mut Schedule) {
        let (mut converged_rounds, mut fault) = (0, None);
        for _ in 0..CALM_ROUNDS {
            self.round(schedule, CALM_ROUND_MS);
            fault = self.check_an_owner().err();
            converged_rounds = if fault.is_none() { converged_rounds + 1 } else { 0 };
            if converged_rounds == WATCHED_ROUNDS {
                return;
            }
        }
        panic!("an owner: {}", fault.as_deref().unwrap_or("the group does not stay as it is"));
    }

    /// The threads run exactly the tasks that exist, with all standbys, and in even shares.
    fn check_an_owner(&self) -> Result<(), String> {
        let threads: Vec<_> = self.slots.iter().filter_map(|slot| slot.thread.as_ref()).collect();
        if threads.is_empty() {
            return Ok(());
        }

        let groups = &self.network.coordinator;
        let counts = self.topology.subtopologies.iter().zip([self.partitions, MOVED_PARTITIONS]);
        let tasks = counts.flat_map(|(part, count)| (0..count).map(|index| (Arc::clone(&part.subtopology_id), index)));
        let tasks: Vec<Task> = tasks.collect();
        let mut active: Vec<Task> = threads.iter().flat_map(|thread| thread.running.active.iter().cloned()).collect();
        active.sort();

        let processes: BTreeSet<_> = threads.iter().map(|thread| &thread.process).collect();
        let copies = (groups.settings.group_streams_num_standby_replicas.value as usize).min(processes.len() - 1);
        let standbys: usize = threads.iter().map(|thread| thread.running.standby.len()).sum();
        let share_max = tasks.len().div_ceil(threads.len()) + 1;
        if active == tasks
            && standbys == copies * self.partitions as usize
            && threads.iter().all(|thread| thread.running.active.len() <= share_max)
            && state(groups) == "Stable"
        {
            return Ok(());
        }
        let running: Vec<_> = threads.iter().map(|thread| (&thread.id, &thread.running)).collect();
        Err(format!("the group is {}, and its threads run {running:?}", state(groups)))
    }
}

fn wrap(request: StreamsGroupHeartbeatRequest) -> GroupRequest {
    GroupRequest::StreamsGroupHeartbeat { client: client("client", 1), request: Box::new(request) }
}

/// The group's records. A reload ends the initial delay, so a repeated request may then compute the first assignment.
fn effect(groups: &Groups, _: &GroupRequest) -> Option<String> {
    let group = group(groups)?;
    let has_delay = groups.settings.group_streams_initial_rebalance_delay_ms > 0;
    (!has_delay || group.epoch.epoch == group.target_epoch.assignment_epoch).then(|| group.facts())
}

/// Runs three processes and two partitions with every single fault.
fn check_small(membership: Membership, setup: &[Event], events: &[Event]) {
    let setup = [&[Partitions(2)], setup].concat();
    let slots = ["p", "q", "r"].map(|process| (process, membership));
    enumerate(1, |schedule| Application::new(&slots).run(schedule, &setup, events));
}

#[test]
fn dynamic_members_join_under_any_single_fault() {
    check_small(Membership::Dynamic, &[], &[Start(0), Rounds(2), Start(1), Rounds(5)]);
}

#[test]
fn static_members_join_under_any_single_fault() {
    check_small(Membership::Static, &[], &[Start(0), Rounds(1), Start(1), Rounds(2)]);
}

#[test]
fn a_static_member_restarts_during_a_revocation_under_any_single_fault() {
    check_small(Membership::Static, &[Start(0), Rounds(2), Start(1), Rounds(1)], &[Rounds(1), Restart(0), Rounds(2)]);
}

#[test]
fn a_member_replaces_another_among_standbys_under_any_single_fault() {
    let setup = [Standbys(1), Start(0), Start(1), Rounds(5)];
    check_small(Membership::Dynamic, &setup, &[Close(0), Rounds(1), Start(2), Rounds(3)]);
}

#[test]
fn a_topic_shrinks_and_grows_under_any_single_fault() {
    let events = [Partitions(1), Rounds(2), Partitions(3), Rounds(2)];
    check_small(Membership::Dynamic, &[Start(0), Start(1), Rounds(5)], &events);
}

#[test]
fn a_larger_application_survives_random_faults() {
    use Membership::{Dynamic, Static};

    let events = [
        [Start(0), Rounds(1), Start(2), Start(4), Rounds(4)],
        [Standbys(1), Start(1), Start(3), Restart(2), Rounds(5)],
        [Close(0), Partitions(4), Rounds(2), Start(0), Rounds(3)],
    ];
    sample(48, |schedule| {
        let slots = [("p", Dynamic), ("p", Dynamic), ("q", Static), ("q", Static), ("r", Dynamic)];
        let mut application = Application::new(&slots);
        application.topology.subtopologies = vec![
            part("0", &["in"], &[], &["moved"], &["log"]),
            part("1", &[], &[("moved", MOVED_PARTITIONS)], &[], &[]),
        ];
        let settings = &mut application.network.coordinator.settings;
        settings.streams.assignment_interval_ms.value = 500;
        settings.group_streams_initial_rebalance_delay_ms = 300;

        let surprises = &mut application.surprises;
        surprises.extend((0..slots.len()).flat_map(|at| [Start(at), Close(at), Restart(at), Kill(at), Stall(at)]));
        surprises.extend([Partitions(0), Partitions(2), Partitions(6), Standbys(0), Standbys(2)]);
        surprises.extend([Wait(1_000), Wait(30_000), Wait(50_000), Compact, Compact]);
        let events = [events.as_flattened(), &[Partitions(5)]].concat();
        application.run(schedule, &[Partitions(5)], &events);
    });
}
