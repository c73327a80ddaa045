//! Clients that do what clients do, in any order, while time passes and the coordinator moves.
//!
//! What must hold: a partition has one owner in a generation, nobody waits for ever, a group of clients that behave is stable again
//! in bounded time, the generation in which a client is assigned never goes back (one that was only announced may be forgotten with the
//! coordinator), and what a replay gives is what the group last wrote.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::super::Group;
use super::super::record::GroupRecord;
use super::super::settings::GroupSettings;
use super::super::test_support::{Groups, Member};
use super::ClassicGroup;
use crate::shard::{Millis, Outcome, Ticket};

const CLIENTS: usize = 6;
const PARTITIONS: u8 = 7;
/// The rebalance timeout of all clients, and the initial delay that may come on top.
const WAIT_MS_MAX: Millis = 60_000 + 3_000;
/// Zombies in their sessions, one rebalance that waits for them, and one that does not.
const CALM_SECONDS: usize = 100;

#[derive(Clone, Debug)]
enum Step {
    /// A client does what is next for it.
    Act(usize),
    /// A client sends its request a second time, on a new connection.
    Repeat(usize),
    /// A client stops in order.
    Leave(usize),
    /// A client forgets everything, and the group does not hear of it.
    Crash(usize),
    Wait(Millis),
    /// The coordinator moves.
    Reload,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..CLIENTS).prop_map(Step::Act),
        1 => (0..CLIENTS).prop_map(Step::Repeat),
        1 => (0..CLIENTS).prop_map(Step::Leave),
        1 => (0..CLIENTS).prop_map(Step::Crash),
        4 => (0..4_000_i64).prop_map(Step::Wait),
        1 => (0..70_000_i64).prop_map(Step::Wait),
        1 => Just(Step::Reload),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Out,
    Joins(Ticket),
    Syncs(Ticket),
    In,
}

struct Client {
    member: Member,
    phase: Phase,
    /// What it has, and in which generation.
    owned: Option<(i32, Vec<u8>)>,
}

struct World {
    groups: Groups,
    clients: Vec<Client>,
    /// Who was given a partition in a generation.
    owners: BTreeMap<(i32, u8), String>,
    has_moved: bool,
}

impl World {
    /// Two of the clients are static members, two speak old versions.
    fn new() -> Self {
        let client = |index: usize| {
            let member = Member::new("group", &["topic"]).with_version([9, 3, 9, 5, 9, 0][index]);
            let member = if matches!(index, 2 | 3) { member.with_instance_id(&index.to_string()) } else { member };
            Client { member, phase: Phase::Out, owned: None }
        };
        let groups = Groups::new(GroupSettings::default());
        Self { groups, clients: (0..CLIENTS).map(client).collect(), owners: BTreeMap::new(), has_moved: false }
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Act(index) => self.act(index),
            Step::Repeat(index) => self.repeat(index),
            Step::Leave(index) => {
                if !self.clients[index].member.id.is_empty() {
                    let member = self.clients[index].member.clone();
                    self.groups.leave(&member);
                }
                self.forget(index);
            }
            Step::Crash(index) => self.forget(index),
            Step::Wait(time_ms) => self.groups.advance(time_ms),
            Step::Reload => self.reload(),
        }
        let now = self.groups.now;
        for (ticket, submitted_at) in &self.groups.parked {
            assert!(now - submitted_at <= WAIT_MS_MAX, "request {ticket} has waited since {submitted_at}, it is {now}");
        }
    }

    fn forget(&mut self, index: usize) {
        let client = &mut self.clients[index];
        (client.member.id, client.phase, client.owned) = (String::new(), Phase::Out, None);
    }

    fn act(&mut self, index: usize) {
        let Client { member, phase, .. } = &mut self.clients[index];
        let error_code = match *phase {
            Phase::Out => {
                *phase = Phase::Joins(self.groups.submit(member.join()));
                0
            }
            Phase::Joins(ticket) => match self.groups.take_join(ticket) {
                Some(response) if response.error_code == 0 => {
                    member.joined(&response);
                    let members: Vec<_> = response.members.iter().map(|member| member.member_id.to_string()).collect();
                    let parts = round_robin(&members);
                    let parts: Vec<_> = parts.iter().map(|(id, part)| (id.as_str(), &part[..])).collect();
                    let assignment = if response.skip_assignment { &[] } else { &parts[..] };
                    self.clients[index].phase = Phase::Syncs(self.groups.submit(member.sync(assignment)));
                    return;
                }
                Some(response) => {
                    if response.error_code == 79 {
                        member.id = response.member_id.to_string();
                    }
                    response.error_code
                }
                None => self.unless_parked(ticket),
            },
            Phase::Syncs(ticket) => match self.groups.take_sync(ticket) {
                Some(response) if response.error_code == 0 => {
                    self.own(index, response.assignment.to_vec());
                    return;
                }
                Some(response) => response.error_code,
                None => self.unless_parked(ticket),
            },
            Phase::In => self.groups.heartbeat(member).error_code,
        };
        let client = &mut self.clients[index];
        match error_code {
            0 => {}
            // Joins again: under the same id, and with what it was given as long as it may be that it keeps it.
            22 | 27 | 79 | NO_CONNECTION => client.phase = Phase::Out,
            25 => self.forget(index),
            // The coordinator moved before it wrote which id replaced the static member's old one: as with Kafka, a restart helps.
            82 if self.has_moved => self.forget(index),
            other => panic!("client {index} got error {other}"),
        }
    }

    /// The connection of a request breaks when the coordinator moves.
    fn unless_parked(&self, ticket: Ticket) -> i16 {
        if self.groups.parked.contains_key(&ticket.id) { 0 } else { NO_CONNECTION }
    }

    fn repeat(&mut self, index: usize) {
        let Client { member, phase, .. } = &mut self.clients[index];
        match phase {
            Phase::Joins(ticket) if !member.id.is_empty() => *ticket = self.groups.submit(member.join()),
            Phase::Syncs(ticket) if !member.leads => *ticket = self.groups.submit(member.sync(&[])),
            _ => {}
        }
    }

    fn own(&mut self, index: usize, partitions: Vec<u8>) {
        let client = &mut self.clients[index];
        let generation = client.member.generation;
        let owner = client.member.instance_id.clone().unwrap_or_else(|| client.member.id.clone());
        for partition in &partitions {
            let known = self.owners.entry((generation, *partition)).or_insert_with(|| owner.clone());
            assert_eq!(*known, owner, "partition {partition} has two owners in generation {generation}");
        }
        if let Some((before, _)) = &client.owned {
            assert!(*before <= generation, "generation {generation} after {before}");
        }
        client.owned = Some((generation, partitions));
        client.phase = Phase::In;
    }

    fn reload(&mut self) {
        let live = self.settled_record();
        self.groups.reload();
        self.has_moved = true;
        if live.is_some() {
            assert_eq!(self.settled_record(), live);
        }
    }

    /// The group as it would be written, if it is in a state that is.
    fn settled_record(&self) -> Option<GroupRecord> {
        let Some(Group::Classic(group)) = self.groups.shard.groups.get("group") else { return None };
        let mut outcome = Outcome::default();
        ClassicGroup::clone(group).write(&mut outcome);
        let mut record = outcome.records.remove(0);
        if let GroupRecord::GroupMetadata { value: Some(value), .. } = &mut record {
            value.current_state_timestamp = 0;
        }
        matches!(group.state_name(), "Empty" | "Stable").then_some(record)
    }

    /// Everybody behaves, until all have work of one generation.
    fn calm_down(&mut self) {
        for _ in 0..CALM_SECONDS {
            if self.is_stable() {
                return;
            }
            for index in 0..CLIENTS {
                self.take(&Step::Act(index));
            }
            self.take(&Step::Wait(1_000));
        }
        let owned: Vec<_> = self.clients.iter().map(|client| &client.owned).collect();
        panic!("no peace after {CALM_SECONDS} s: {owned:?}");
    }

    fn is_stable(&self) -> bool {
        let owned: Vec<_> = self.clients.iter().filter_map(|client| client.owned.as_ref()).collect();
        let generations: BTreeSet<_> = owned.iter().map(|(generation, _)| generation).collect();
        let mut partitions: Vec<u8> = owned.iter().flat_map(|(_, partitions)| partitions).copied().collect();
        partitions.sort_unstable();
        generations.len() == 1
            && partitions == (0..PARTITIONS).collect::<Vec<_>>()
            && self.clients.iter().all(|client| client.phase == Phase::In)
    }
}

/// What a client sees when its coordinator is gone: no error code of Kafka.
const NO_CONNECTION: i16 = i16::MAX;

fn round_robin(members: &[String]) -> Vec<(String, Vec<u8>)> {
    let part = |(index, id): (usize, &String)| {
        (id.clone(), (0..PARTITIONS).filter(|partition| usize::from(*partition) % members.len() == index).collect())
    };
    members.iter().enumerate().map(part).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn whatever_clients_do_the_group_comes_to_rest_with_one_owner_for_each_partition(
        steps in prop::collection::vec(step(), 1..200)
    ) {
        let mut world = World::new();
        for step in &steps {
            world.take(step);
        }
        world.calm_down();
    }
}
