//! Brokers change their program one at a time, under living clients with open transactions.

use std::{fs, thread, time::Duration};

use rand::{Rng as _, seq::IndexedRandom as _};

use super::{KAFKA, MILENA, active_controller, balance, begin, replicas, tool, until_values, write};
use crate::{
    Outcome,
    cluster::Release,
    moving::{
        site::{
            Side::{self, Kafka, Milena},
            Site,
        },
        trips::{Trip, kafka_does_not_start},
    },
    print_line, seeded,
    zookeeper::setup::{require, until},
};

/// Longer than a broker's session.
const FREEZE: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    /// The broker stops, and returns as the other program.
    Swap,
    /// The same after a kill.
    KillAndSwap,
    KillController,
    FreezeController,
}

/// Starts the other program on a broker that has stopped.
fn start_other(site: &mut Site, id: usize, before: Side) -> Outcome {
    if before == Milena {
        // The controller may still count a killed broker's new replicas as in sync.
        until(|| site.beside(id, "release --dry-run", 0))?;
        site.release(&[id], "release")?;
    }
    site.start(if before == Milena { Kafka } else { Milena }, &[id])
}

fn swap(trip: &mut Trip<'_>, id: usize, stopped: impl FnOnce(&mut Site) -> Outcome) -> Outcome {
    let before = trip.site.side(id).ok_or("not running")?;
    trip.change(&format!("of broker {id} from {before:?}"), |trip| {
        trip.site.beside(id, if before == Kafka { "adopt --dry-run" } else { "release --dry-run" }, 0)?;
        trip.site.stop(&[id])?;
        stopped(trip.site)?;
        start_other(trip.site, id, before)?;
        balance(trip.site)
    })
}

/// Adds a broker, replaces all, goes back, replaces all again, and moves the controller.
pub(super) fn there_and_back(site: &mut Site) -> Outcome {
    begin(site)?;
    let mut trip = Trip::on_running(site, Kafka)?;
    if trip.site.layout.release == Release::V4_4_0 {
        trip.add_share_groups()?;
    }

    for id in [2, 3] {
        swap(&mut trip, id, |_| Ok(()))?;
    }
    swap(&mut trip, 4, |site| kafka_does_not_start(site, &[4]))?;
    for id in [3, 2, 2, 3, 4] {
        swap(&mut trip, id, |_| Ok(()))?;
    }
    replicas::until_equal(trip.site)?;

    trip.switch(Milena, |site, all| {
        all.iter().try_for_each(|id| site.node(*id).add_settings("adoption.join=false\n"))?;
        all.iter().try_for_each(|id| site.beside(*id, "adopt --dry-run", 0))?;
        site.stop(all)
    })?;
    trip.finish()
}

/// One fault after the other, in a cluster with both programs. The seed chooses them.
pub(super) fn faults(site: &mut Site) -> Outcome {
    strike(site, 20)
}

pub(super) fn few_faults(site: &mut Site) -> Outcome {
    strike(site, 6)
}

fn strike(site: &mut Site, rounds: usize) -> Outcome {
    use Fault::{Freeze, FreezeController, Kill, KillAndSwap, KillController, Swap};
    begin(site)?;
    let (mut trip, mut random) = (Trip::on_running(site, Kafka)?, seeded());

    for round in 1..=rounds {
        let fault = *[Kill, Freeze, Swap, KillAndSwap, KillController, FreezeController]
            .choose(&mut random)
            .ok_or("no fault")?;
        let mut brokers = trip.site.running_brokers();
        if matches!(fault, Swap | KillAndSwap) {
            // Both programs stay in the cluster.
            let all = brokers.clone();
            brokers.retain(|id| all.iter().any(|other| other != id && trip.site.side(*other) == trip.site.side(*id)));
        }
        let id = match fault {
            KillController | FreezeController => active_controller(trip.site)?,
            _ => brokers[random.random_range(0..brokers.len())],
        };
        let side = trip.site.side(id).ok_or("not running")?;
        let what = format!("round {round}: {fault:?} of node {id}, a {side:?}");
        print_line(&what);
        trip.change(&what, |trip| cause(trip.site, fault, id, side).and_then(|()| balance(trip.site)))?;
    }

    let Trip { site, clients, .. } = trip;
    clients.finish()?;
    replicas::until_equal(site)
}

fn cause(site: &mut Site, fault: Fault, id: usize, side: Side) -> Outcome {
    if side == Milena {
        site.require_no_errors(id)?;
    }
    match fault {
        Fault::Kill | Fault::KillController => site.kill(&[id]).and_then(|()| site.start(side, &[id])),
        Fault::Swap => site.stop(&[id]).and_then(|()| start_other(site, id, side)),
        Fault::KillAndSwap => site.kill(&[id]).and_then(|()| start_other(site, id, side)),
        Fault::Freeze | Fault::FreezeController => {
            site.node(id).freeze()?;
            thread::sleep(FREEZE);
            site.node(id).thaw()
        }
    }
}

/// An operator forgets `adoption.join`, copies a running broker's id, runs `milena guard`, and decommissions the broker.
pub(super) fn mistakes(site: &mut Site) -> Outcome {
    let says = |said: String, words: &str| require(said.contains(words), &format!("{words:?} in {said}"));
    let dry_run = |site: &Site| site.said_beside(MILENA, "adopt --dry-run", 1);
    let dir = site.node(MILENA).data_dir();
    site.format()?;
    site.start(Kafka, &[1, KAFKA])?;

    fs::remove_dir_all(&dir)?;
    site.node(MILENA).add_settings("adoption.join=false\n")?;
    says(dry_run(site)?, "set adoption.join=true")?;
    site.launch(Milena, &[MILENA])?;
    until(|| says(site.said(MILENA), "this broker needs adoption.join=true"))?;
    // The controller logged an error for each attempt to connect, about 30 in a second.
    let errors = |site: &Site| {
        thread::sleep(Duration::from_secs(3));
        site.said(1).matches(" ERROR ").count()
    };
    let (before, after) = (errors(site), errors(site));
    require(before == after, &format!("no further errors of Kafka's controller, but {before} became {after}"))?;
    site.kill(&[MILENA])?;
    site.node(MILENA).add_settings("adoption.join=true\n")?;
    says(dry_run(site)?, "give it empty log dirs")?;

    fs::remove_dir_all(&dir)?;
    site.node(MILENA).add_settings(&format!("node.id={KAFKA}\n"))?;
    says(dry_run(site)?, "Give a new broker a new node.id")?;
    site.node(MILENA).add_settings(&format!("node.id={MILENA}\n"))?;
    site.start(Milena, &[MILENA])?;
    says(tool(site, "guard").err().ok_or("a guard was added")?.to_string(), "Milena brokers are joined")?;

    tool(site, &format!("topics --create --topic trial --replica-assignment {MILENA}"))?;
    write(site, MILENA, "trial", "-1", "first\n")?;
    tool(site, &format!("decommission {MILENA} --yes"))?;
    site.kill(&[MILENA])?;
    until_values(site, "trial", &["first"])
}
