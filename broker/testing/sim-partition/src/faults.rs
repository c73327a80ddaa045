//! Trouble, within what the replication promises to bear.
//!
//! With `min.insync.replicas` = m, records survive m-1 brokers that lost power or were killed and are not in sync again.
//! A `kill -9` loses nothing that was written, but the controller cannot know that: any number of them is borne as long as
//! no power cut is among them. With `flush.messages=1` everything is borne.

use milena_metadata::PartitionRegistration;
use milena_partition_core::Standing;
use milena_protocol::Timestamp;
use milena_storage::{CleanupPolicy, LogPosition};
use rand::Rng;
use rand::seq::SliceRandom;

use crate::broker::{Broker, Stop};
use crate::controller::Controller;
use crate::messages::{Address, Message};
use crate::world::{BROKERS, Event, World};

/// Lets one fault happen.
pub(crate) fn happen(brokers: &mut [Broker], controller: &mut Controller, world: &mut World) {
    if let Some(joining) = joining(brokers, controller)
        && world.random.random_bool(0.5)
    {
        return lose_a_joining_broker(brokers, joining, world);
    }
    if let Some(leader) = overtaken_leader(brokers)
        && world.random.random_bool(0.5)
    {
        return lose_an_overtaken_leader(brokers, leader, world);
    }
    if controller.partition().is_some_and(|it| !it.is_reassigning()) && world.random.random_ratio(1, 25) {
        return take_a_replica_and_give_it_back(brokers, controller, world);
    }
    // Trouble seldom comes alone: often it is the same broker again.
    let index = if world.random.random_bool(0.5) { world.victim } else { world.random.random_range(0..brokers.len()) };
    world.victim = index;
    let until = |world: &mut World, ms_max: i64| -> Timestamp { world.now + world.random.random_range(0..=ms_max) };
    match world.random.random_range(0..22) {
        0..4 => stop(brokers, index, Stop::PowerCut, world),
        4..7 => stop(brokers, index, Stop::Killed, world),
        7 => {
            for index in 0..brokers.len() {
                stop(brokers, index, Stop::PowerCut, world);
            }
        }
        8 => brokers[index].ask_to_stop(),
        9 => brokers.iter_mut().for_each(Broker::ask_to_stop),
        10..12 => {
            // What waits for a broker keeps its order: one that stands still already does not go on earlier.
            brokers[index].paused_until = until(world, 400).max(brokers[index].paused_until);
            world.note(format_args!("broker {} stands still", index + 1));
        }
        12..14 => cut_links(index, world),
        14 => heal(world),
        15 => {
            let until = until(world, 150);
            world.note(format_args!("no controller until {until}"));
            controller.fail_over(until);
        }
        16..18 => {
            controller.elect_preferred(world);
            // What comes next may concern a leader that has only just begun.
            world.victim = controller.partition().map_or(0, |partition| partition.preferred_replica() as usize - 1);
        }
        // Deleted records would hide what compaction does.
        18..20 if world.profile.ages && world.random.random_bool(0.9) => change_policy(world),
        18..20 => delete_records(controller, world),
        _ => reassign(controller, world),
    }
}

fn change_policy(world: &mut World) {
    let policy = CleanupPolicy { delete: world.random.random_bool(0.2), compact: world.random.random_bool(0.8) };
    world.note(format_args!("{policy:?}"));
    world.cleanup_policy = policy;
}

/// The partition moves to other brokers, in another order, or back to where it was.
fn reassign(controller: &mut Controller, world: &mut World) {
    let is_reassigning = controller.partition().is_some_and(PartitionRegistration::is_reassigning);
    if is_reassigning && world.random.random_bool(0.3) {
        return controller.reassign(None, world);
    }
    let mut ids: Vec<i32> = (1..=BROKERS as i32).collect();
    ids.shuffle(&mut world.random);
    ids.truncate(3);
    world.note(format_args!("the replicas are to be on {ids:?}"));
    controller.reassign(Some(ids), world);
}

/// A replica moves away and back. Its broker is down all the while, or is killed when it has just got the replica again.
fn take_a_replica_and_give_it_back(brokers: &mut [Broker], controller: &mut Controller, world: &mut World) {
    let Some(replicas) = controller.partition().map(|partition| partition.replicas.clone()) else { return };
    let id = replicas[world.random.random_range(0..replicas.len())];
    let absence_ms = world.random.random_range(100..1_500);
    if world.random.random_bool(0.5) && crash(brokers, id as usize - 1, Stop::Killed, world) {
        world.after(absence_ms + 20, Event::BrokerStarts(id));
    } else {
        let delay = world.random.random_range(0..20);
        world.after(absence_ms + delay, Event::Killed(id));
    }
    world.note(format_args!("broker {id} loses its replica for {absence_ms} ms"));
    controller.reassign(Some((1..=BROKERS as i32).filter(|other| *other != id).collect()), world);
    world.after(absence_ms, Event::Reassigns(replicas));
}

/// Somebody deletes records from the start of the log.
pub(crate) fn delete_records(controller: &Controller, world: &mut World) {
    let Some(partition) = controller.partition().filter(|partition| partition.has_leader()) else { return };
    let connection = world.next_connection();
    world.send(Address::Consumer, Address::Broker(partition.leader), connection, Message::DeleteRecords);
}

/// A leader, and a broker that it has asked the controller to take into the in-sync set.
fn joining(brokers: &[Broker], controller: &Controller) -> Option<(i32, i32)> {
    let isr = &controller.partition()?.isr;
    brokers.iter().find_map(|broker| {
        let maximal = broker.process.as_ref()?.core.maximal_in_sync();
        Some((broker.id, maximal.into_iter().find(|id| !isr.contains(id))?))
    })
}

/// A broker loses power and is back before the controller hears that it has caught up (KIP-903).
fn lose_a_joining_broker(brokers: &mut [Broker], (leader, joining): (i32, i32), world: &mut World) {
    if !crash(brokers, joining as usize - 1, Stop::PowerCut, world) {
        return;
    }
    world.soon(5, Event::BrokerStarts(joining));
    world.note(format_args!("broker {leader} does not reach the controller"));
    world.network.cut(Address::Broker(leader), Address::Controller);
    let delay = world.random.random_range(40..120);
    world.after(delay, Event::Heals);
}

/// A new leader whose log is shorter than that of a replica which has not heard of it yet.
fn overtaken_leader(brokers: &[Broker]) -> Option<usize> {
    let cores = || brokers.iter().filter_map(|broker| Some((broker.id, &broker.process.as_ref()?.core)));
    let (id, _) = cores().find(|(_, leader)| {
        let published = leader.published();
        let is_longer = |log: LogPosition| {
            log.last_epoch < published.leader_epoch && log.log_end_offset > published.epoch_start_offset + 1
        };
        published.standing == Standing::Led && cores().any(|(_, other)| is_longer(other.log()))
    })?;
    Some(id as usize - 1)
}

/// It stays away until the longer log leads, and the records that it lacks are deleted.
fn lose_an_overtaken_leader(brokers: &mut [Broker], index: usize, world: &mut World) {
    if crash(brokers, index, Stop::Killed, world) {
        world.after(600, Event::BrokerStarts(brokers[index].id));
        for delay in [200, 300, 400, 500] {
            world.after(delay, Event::DeletesRecords);
        }
    }
}

/// A broker crashes and is back after a while.
pub(crate) fn stop(brokers: &mut [Broker], index: usize, stop: Stop, world: &mut World) {
    if crash(brokers, index, stop, world) {
        world.soon(world.profile.absence_ms_max, Event::BrokerStarts(brokers[index].id));
    }
}

/// Answers whether it has happened: some would be more than the promise bears.
fn crash(brokers: &mut [Broker], index: usize, stop: Stop, world: &mut World) -> bool {
    if brokers[index].process.is_none() || !is_borne(brokers, index, stop, world) {
        return false;
    }
    let broker = &mut brokers[index];
    world.note(format_args!("broker {} stops: {stop:?}", broker.id));
    broker.crash(stop, world);
    broker.is_out_since = broker.is_out_since.max(Some(stop));
    broker.has_lost_records |= stop == Stop::PowerCut && !world.profile.flushes_each_message;
    true
}

/// Whether the promise covers another stop of this kind.
fn is_borne(brokers: &[Broker], index: usize, stop: Stop, world: &World) -> bool {
    if world.profile.flushes_each_message {
        return true;
    }
    let after = |(other, broker): (usize, &Broker)| match broker.is_out_since {
        before if other == index => before.max(Some(stop)),
        before => before,
    };
    let out: Vec<Stop> = brokers.iter().enumerate().filter_map(after).collect();
    let is_power_lost = out.contains(&Stop::PowerCut);
    !is_power_lost || out.len() < world.profile.min_in_sync_replicas as usize
}

fn cut_links(index: usize, world: &mut World) {
    let one = Address::Broker(index as i32 + 1);
    let other = match world.random.random_range(0..=BROKERS as i32) {
        0 => Address::Controller,
        other => Address::Broker(other),
    };
    let directions = world.random.random_range(1..4);
    world.note(format_args!("link {one:?} {other:?} is cut: {directions}"));
    if directions & 1 != 0 {
        world.network.cut(one, other);
    }
    if directions & 2 != 0 {
        world.network.cut(other, one);
    }
}

/// All links work again.
pub(crate) fn heal(world: &mut World) {
    world.note(format_args!("the network is whole"));
    for envelope in world.network.heal() {
        world.after(0, Event::Arrives(envelope));
    }
}
