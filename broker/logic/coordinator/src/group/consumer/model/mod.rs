//! The model of classic groups, consumer groups, and the migration between them. [`crate::model`] has its properties.
//!
//! Each case starts a rebalance in a small group. One fault of the network or one [`Event`] then happens at every step
//! of that rebalance in turn. Random runs have more members and more faults.

mod classic_client;
mod consumer_client;
mod holding;
mod world;

use classic_client::COOPERATIVE;
use world::World;

use crate::group::settings::MigrationPolicy;
use crate::model::{Schedule, enumerate, sample};
use Event::{Crash, Grow, Pause, Recreate, Start, Stop, Subscribe};
use Protocol::{Classic, Consumer};

const SESSION_TIMEOUT_MS: i32 = 8_000;
const REBALANCE_TIMEOUT_MS: i32 = 12_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    /// With the client's assignors. It is cooperative if all of them are.
    Classic(&'static [&'static str]),
    Consumer,
}

const EAGER: Protocol = Classic(&["range"]);
const STICKY: Protocol = Classic(&[COOPERATIVE]);
/// Java's default.
const EITHER: Protocol = Classic(&["range", COOPERATIVE]);

/// A consumer of the new protocol subscribes by the regular expression, if there is one.
#[derive(Clone, Copy, Debug)]
struct Subscription {
    topics: &'static [&'static str],
    regex: &'static str,
}

const SUBSCRIPTIONS: [Subscription; 4] = [
    Subscription { topics: &["a"], regex: "" },
    Subscription { topics: &["a", "b"], regex: "" },
    Subscription { topics: &["a"], regex: "a.*" },
    Subscription { topics: &["missing"], regex: "missing.*" },
];

/// What applications and operators do. The numbers are those of instances, and of [`SUBSCRIPTIONS`].
#[derive(Clone, Copy, Debug)]
enum Event {
    /// Closes the instance's client if it has one, and starts a new one.
    Start(usize, Protocol),
    Stop(usize),
    Crash(usize),
    /// The process stands still for longer than its session.
    Pause(usize),
    Subscribe(usize, usize),
    Grow,
    /// The topic is deleted, and created again with one partition less.
    Recreate,
}

#[derive(Clone, Copy)]
struct Case<'a> {
    policy: MigrationPolicy,
    partitions: i32,
    instances: usize,
    static_members: &'a [usize],
    subscription: usize,
    /// The members of the settled group with which the run begins.
    members: &'a [Protocol],
    /// These events happen first, one in each round.
    script: &'a [Event],
    /// The schedule chooses from these events.
    events: &'a [Event],
    /// The rounds in which faults can happen.
    rounds: usize,
}

const SMALL: Case<'_> = Case {
    policy: MigrationPolicy::Bidirectional,
    partitions: 2,
    instances: 3,
    static_members: &[],
    subscription: 0,
    members: &[],
    script: &[],
    events: &[Grow, Recreate, Stop(0), Crash(0), Pause(1), Subscribe(0, 1)],
    rounds: 8,
};

impl Case<'_> {
    fn run(&self, schedule: &mut Schedule) {
        let mut world = World::new(schedule, self);
        for round in 0..self.rounds {
            if let Some(event) = self.script.get(round) {
                world.happen(schedule, *event);
            }
            world.round(schedule, self.events);
        }
        world.converge(schedule);
        world.check_stays_settled(schedule);
    }

    fn enumerate(&self) {
        enumerate(1, |schedule| self.run(schedule));
    }

    /// The schedule also starts, stops and pauses any of four instances, and changes their subscriptions.
    fn sample(&self, protocols: &[Protocol]) {
        let mut events = vec![Grow, Recreate];
        for index in 0..4 {
            events.extend(protocols.iter().flat_map(|protocol| [Start(index, *protocol); 3]));
            events.extend([Stop(index), Crash(index), Pause(index)]);
            events.extend((0..SUBSCRIPTIONS.len()).map(|subscription| Subscribe(index, subscription)));
        }
        let case = Case { partitions: 4, instances: 4, static_members: &[1, 3], events: &events, rounds: 50, ..*self };
        sample(24, |schedule| case.run(schedule));
    }
}

#[test]
fn a_cooperative_group_rebalances_and_upgrades_at_any_step() {
    let events = &[Start(2, Consumer), Start(1, Consumer), Grow, Crash(0)];
    Case { members: &[STICKY], script: &[Start(1, STICKY)], events, rounds: 11, ..SMALL }.enumerate();
}

#[test]
fn a_group_upgrades_after_its_rebalance_has_begun_again() {
    let script = &[Start(1, STICKY), Subscribe(0, 0), Start(2, STICKY)];
    Case { instances: 4, members: &[STICKY], script, events: &[Start(3, Consumer)], rounds: 6, ..SMALL }.enumerate();
}

#[test]
fn a_group_with_different_assignors_upgrades_at_any_step() {
    let events = &[Start(2, Consumer)];
    Case { members: &[EITHER], script: &[Start(1, STICKY)], events, ..SMALL }.enumerate();
}

#[test]
fn a_static_member_returns_during_a_rebalance() {
    let (script, events) = (&[Start(2, EAGER), Start(0, EAGER)], &[Grow, Start(1, Consumer)]);
    Case { static_members: &[0, 1], members: &[EAGER, EAGER], script, events, ..SMALL }.enumerate();
}

#[test]
fn a_static_member_returns_with_either_protocol() {
    for (from, to) in [(EAGER, EAGER), (EAGER, Consumer), (Consumer, EAGER)] {
        let (members, script) = (&[from, EAGER], &[Stop(0), Start(0, to)]);
        Case { static_members: &[0], members, script, rounds: 3, ..SMALL }.enumerate();
    }
}

#[test]
fn a_static_consumer_joins_and_returns() {
    let script = &[Start(1, Consumer), Start(0, Consumer)];
    Case { static_members: &[0, 1], members: &[Consumer], script, ..SMALL }.enumerate();
}

#[test]
fn a_consumer_changes_its_pattern() {
    Case { subscription: 2, members: &[Consumer, Consumer], script: &[Subscribe(1, 3)], rounds: 2, ..SMALL }
        .enumerate();
}

#[test]
fn a_mixed_group_rebalances_and_downgrades_at_any_step() {
    let events = &[Stop(1), Pause(1), Grow];
    Case { members: &[STICKY], script: &[Start(1, Consumer)], events, ..SMALL }.enumerate();
}

#[test]
fn the_last_consumer_leaves() {
    for policy in [MigrationPolicy::Bidirectional, MigrationPolicy::Upgrade] {
        Case { policy, members: &[STICKY, Consumer], script: &[Stop(1)], rounds: 5, ..SMALL }.enumerate();
    }
}

#[test]
fn random_faults_in_classic_groups() {
    Case { members: &[EITHER, EITHER], ..SMALL }.sample(&[EITHER, STICKY]);
}

#[test]
fn random_faults_in_consumer_groups() {
    Case { members: &[Consumer, Consumer], ..SMALL }.sample(&[Consumer]);
}

#[test]
fn random_faults_in_migrating_groups() {
    Case { members: &[STICKY, STICKY], ..SMALL }.sample(&[STICKY, Consumer]);
    Case { members: &[STICKY, EITHER], ..SMALL }.sample(&[EITHER, STICKY, Consumer]);
    Case { policy: MigrationPolicy::Upgrade, members: &[EAGER, EAGER], ..SMALL }.sample(&[EAGER, Consumer]);
}
