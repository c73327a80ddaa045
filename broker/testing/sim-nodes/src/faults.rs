//! What breaks, and when. Each fault is a task that ends with its repair.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena_storage::disk::Crash;
use rand::seq::IndexedRandom;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::files::{CONTROLLER_PORT, PORT};
use crate::trouble::{Lasting, Trouble};
use crate::world::{Kind, up_to};
use crate::{aim, network};

/// A kind that stands here twice is twice as frequent.
const KINDS: [Kind; 17] = [
    Kind::Kill,
    Kind::Kill,
    Kind::PowerCut,
    Kind::Stop,
    Kind::Stop,
    Kind::Cut,
    Kind::Cut,
    Kind::Cut,
    Kind::Jitter,
    Kind::Clock,
    Kind::HangingDisk,
    Kind::RefusingPort,
    Kind::RefusingPort,
    Kind::FailingNames,
    Kind::Outage,
    Kind::PausedProcess,
    Kind::PausedProcess,
];
/// Longer than `broker.session.timeout.ms`, so that some nodes are given up and others are not.
const USUAL_LENGTH_MAX: Duration = Duration::from_secs(15);
const SHORT_LENGTH_MAX: Duration = Duration::from_millis(300);
const CLOCK_ERROR_MS_MAX: i64 = 3_600_000;

/// Tells the operator that all nodes have gone down.
pub(crate) static OUTAGE: Notify = Notify::const_new();

/// Breaks one thing after the other until the trouble is over. Returns the number of faults when all are repaired.
pub(crate) async fn run(cluster: Arc<Cluster>) -> usize {
    // Most seeds let the cluster form first, so that it has something to lose.
    let waits = rand::random_ratio(3, 4);
    while waits && cluster.history.lock().batches.is_empty() && !cluster.trouble_left().is_zero() {
        sleep(LOOK_AGAIN).await;
    }
    let (random, aimed) = tokio::join!(at_random(&cluster, aim::time_alone(&cluster.world)), aim::run(&cluster));
    random + aimed
}

/// The same without waiting for the first records, and with random faults to the end.
pub(crate) async fn run_at_once(cluster: Arc<Cluster>) -> usize {
    let (random, aimed) = tokio::join!(at_random(&cluster, Duration::ZERO), aim::run(&cluster));
    random + aimed
}

/// These faults end so much `earlier` than the trouble.
async fn at_random(cluster: &Cluster, earlier: Duration) -> usize {
    let time_left = || cluster.trouble_left().saturating_sub(earlier);
    let kinds: Vec<Kind> = KINDS.into_iter().filter(|kind| cluster.world.has(*kind)).collect();
    let (mut faults, mut count) = (JoinSet::new(), 0);
    loop {
        while faults.len() >= cluster.world.faults_max {
            faults.join_next().await;
        }
        sleep(up_to(cluster.world.pause_max).min(time_left())).await;
        if time_left().is_zero() {
            faults.join_all().await;
            return count;
        }
        let Some(&kind) = kinds.choose(&mut rand::rng()) else { continue };

        let targets = if kind == Kind::Outage { (1..=cluster.world.nodes).collect() } else { vec![target(cluster)] };
        for id in targets {
            let troubles = begin(cluster, kind, id);
            let length = length(cluster, kind).min(time_left());
            faults.spawn(async move {
                sleep(length).await;
                drop(troubles);
            });
        }
        count += 1;
        if kind == Kind::Outage {
            OUTAGE.notify_waiters();
        }
    }
}

/// Cuts a node off for longer than its session, at a moment that a client chooses. Returns whether it does: only once, and only in
/// a world with cuts.
pub(crate) fn isolate_once(cluster: &Cluster, id: i32) -> bool {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    if !cluster.world.has(Kind::Cut) || IS_DONE.swap(true, Ordering::Relaxed) {
        return false;
    }

    let others = (1..=cluster.world.nodes).filter(|other| *other != id);
    let lost = others.flat_map(|other| [Trouble::Lost(id, other), Trouble::Lost(other, id)]);
    let troubles: Vec<Lasting> = lost.map(Trouble::begin).collect();
    let length = USUAL_LENGTH_MAX.min(cluster.trouble_left());
    tokio::spawn(async move {
        sleep(length).await;
        drop(troubles);
    });
    true
}

/// Any node, but the active controller more often than the others.
fn target(cluster: &Cluster) -> i32 {
    let controller = cluster.controller().filter(|_| rand::random_ratio(1, 4));
    controller.unwrap_or_else(|| rand::random_range(1..=cluster.world.nodes))
}

/// Some faults are over before a node notices them, and some outlast the patience of the checks.
pub(crate) fn length(cluster: &Cluster, kind: Kind) -> Duration {
    match rand::random_range(0..10) {
        0 | 1 => up_to(SHORT_LENGTH_MAX),
        // After an outage, the others then stop waiting for this node.
        2 => cluster.world.patience() + up_to(USUAL_LENGTH_MAX),
        3 if kind != Kind::Outage => cluster.world.patience() + up_to(USUAL_LENGTH_MAX),
        4..=6 => up_to(USUAL_LENGTH_MAX / 3),
        _ => up_to(USUAL_LENGTH_MAX),
    }
}

/// Breaks a node. Dropping the result repairs it.
pub(crate) fn begin(cluster: &Cluster, kind: Kind, id: i32) -> Vec<Lasting> {
    let (world, machine) = (&cluster.world, cluster.machine(id));
    tracing::info!("FAULT {kind:?} of node {}", machine.host);
    match kind {
        Kind::PowerCut | Kind::Outage if world.may_lose_power(id) => {
            let troubles = vec![Trouble::Down(id).begin(), Trouble::Off(id).begin()];
            cluster.cut_power(id);
            troubles
        }
        Kind::Kill | Kind::PowerCut | Kind::Outage if world.may_crash(id) => {
            machine.crash(Crash::Process);
            vec![Trouble::Down(id).begin()]
        }
        Kind::Stop | Kind::Kill | Kind::PowerCut | Kind::Outage => {
            machine.terminate();
            vec![Trouble::Down(id).begin()]
        }
        Kind::PausedProcess => vec![Trouble::Paused(id).begin()],
        Kind::Cut => cut(id, world.nodes),
        Kind::Jitter => vec![Trouble::Jitter(id).begin()],
        Kind::Clock => {
            machine.set_clock_error(rand::random_range(-CLOCK_ERROR_MS_MAX..CLOCK_ERROR_MS_MAX));
            Vec::new()
        }
        Kind::HangingDisk => vec![Trouble::Hanging(id).begin()],
        Kind::RefusingPort => {
            let port = if rand::random_ratio(1, 3) { PORT } else { CONTROLLER_PORT };
            network::reset(id, port);
            vec![Trouble::Refusing(id, port).begin()]
        }
        Kind::FailingNames => vec![Trouble::Nameless(id).begin()],
        _ => unreachable!("{kind:?} is not among the faults"),
    }
}

/// Cuts a node off from all others, or from one in one or both directions.
fn cut(id: i32, nodes: i32) -> Vec<Lasting> {
    let other = (id - 1 + rand::random_range(1..nodes)) % nodes + 1;
    let directions = match rand::random_range(0..3) {
        0 => vec![(id, other)],
        1 => vec![(id, other), (other, id)],
        _ => (1..=nodes).filter(|other| *other != id).flat_map(|other| [(id, other), (other, id)]).collect(),
    };
    let trouble = if rand::random() { Trouble::Held } else { Trouble::Lost };
    directions.into_iter().map(|(from, to)| trouble(from, to).begin()).collect()
}
