//! One simulation, from a seed to its end.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::history::History;
use crate::host::{CLIENTS, Host};
use crate::network::{self, Simulated};
use crate::produce::PARTITIONS;
use crate::transactions::Version;
use crate::world::{Crashes, Kind, World};
use crate::{
    administrator, aim, checks, configs, consume, faults, holds, kafka, large, late_pre_votes, offsets, operator,
    outage_sweep, outage_table, past, plain, process, produce, proxy, recreation, share, spanning, store, tiering,
    topics, transactions,
};

/// Messages are delivered, and the process's clock moves, in steps of this length.
pub(crate) const TICK: Duration = Duration::from_millis(2);
/// Things break for so many times the patience of the checks: a minute in a quick world.
const TROUBLE: u32 = 3;
/// After so many more everything works again, and all clients have ended.
const RECOVERY: u32 = 4;
/// The last checks read everything again, also from a slow store.
const LAST_CHECKS: u32 = 4;
const PRODUCERS: u32 = 2;

/// The first panic, in whatever task.
pub(crate) static PANIC: Mutex<Option<String>> = Mutex::new(None);
/// The clients that have not ended.
pub(crate) static AT_WORK: Mutex<Vec<&str>> = Mutex::new(Vec::new());
/// When the last checks have begun, or a share group has last reduced its backlog. `None` until the cluster is whole.
pub(crate) static LAST_PROGRESS: Mutex<Option<Duration>> = Mutex::new(None);

/// What a simulation did.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) simulated: Duration,
    /// How many acknowledged writes the checks have looked for.
    pub(crate) writes: usize,
    pub(crate) atomic_cuts: usize,
    pub(crate) faults: usize,
}

/// Simulates one seed. A process can do this only once, because the broker keeps some of its state in statics.
pub(crate) fn run(seed: u64, world: World) -> Result<Outcome, String> {
    process::simulate(seed);
    tracing::info!("seed {seed}: {world:?}");
    let (patience, world) = (world.patience(), Arc::new(world));
    milena_net::socket::replace(Box::new(Simulated([(CLIENTS, Arc::clone(&world))].into())));
    milena_object_store::replace(Arc::new(store::Simulated));
    let calm_at = patience * TROUBLE + aim::time_alone(&world);
    if world.has(Kind::LateRequests) {
        proxy::run_until(calm_at);
    }
    let cluster = Cluster::new(world, History::of(PRODUCERS as usize), calm_at);
    let mut clients = if cluster.world.has(Kind::OutageTable) {
        Host::start(CLIENTS, outage_table::run(Arc::clone(&cluster), seed))
    } else if cluster.world.has(Kind::WideOutageSweep) {
        Host::start(CLIENTS, outage_sweep::wide::run(Arc::clone(&cluster), seed))
    } else if cluster.world.has(Kind::OutageSweep) {
        Host::start(CLIENTS, outage_sweep::run(Arc::clone(&cluster), seed))
    } else if cluster.world.has(Kind::LatePreVotes) {
        Host::start(CLIENTS, late_pre_votes::run(Arc::clone(&cluster)))
    } else {
        Host::start(CLIENTS, outside(Arc::clone(&cluster)))
    };

    while !clients.has_ended() {
        network::step();
        for machine in &cluster.machines {
            machine.step(TICK);
        }
        clients.step(TICK);
        tiering::observe(&cluster)?;
        process::set_now(process::now() + TICK);

        if let Some(panic) = PANIC.lock().take() {
            return Err(panic);
        }
        let whole_at = *cluster.calm_at.lock() + patience * RECOVERY;
        let deadline = LAST_PROGRESS.lock().map_or(whole_at, |last| last.max(whole_at) + patience * LAST_CHECKS);
        if process::now() > deadline {
            let shortcomings: Vec<_> = (1..=cluster.world.nodes).filter_map(|id| cluster.shortcoming(id)).collect();
            return Err(format!("no recovery after the last fault: {:?} still wait; {shortcomings:?}", AT_WORK.lock()));
        }
    }
    compare_images(&cluster)?;
    let history = cluster.history.lock();
    Ok(Outcome {
        simulated: process::now(),
        writes: history.writes(),
        atomic_cuts: history.atomic_cuts,
        faults: history.faults,
    })
}

/// Everything outside of the nodes. It ends when all clients have ended and the cluster is whole.
async fn outside(cluster: Arc<Cluster>) {
    let world = &cluster.world;
    let shared = || Arc::clone(&cluster);
    let is_strict = world.is_strict();
    if world.is_joined() {
        tokio::spawn(kafka::run(shared()));
    }
    if is_strict && world.has(Kind::OldLogs) {
        past::prepare(&cluster).await;
    }
    tokio::spawn(checks::stored::run(shared()));
    tokio::spawn(checks::offsets::run(shared()));
    tokio::spawn(checks::progress::run(shared()));
    tokio::spawn(checks::deposed::run(shared()));
    tokio::spawn(checks::promises::run(shared()));

    let mut clients = Clients::default();
    clients.start("operator", operator::run(shared()));
    if !world.has(Kind::Restores) {
        clients.start("topics", topics::run(shared()));
    }
    (0..PARTITIONS).for_each(|partition| clients.start("acks=1", plain::to_leader(shared(), partition)));
    if is_strict {
        tokio::spawn(checks::scrubs::run(shared()));
        (0..PRODUCERS).for_each(|id| clients.start("producer", produce::run(id, shared())));
        clients.start("consumer", consume::run(shared()));
        clients.start("group", offsets::run(shared()));
        for version in [Version::KeepsEpoch, Version::BumpsEpoch] {
            clients.start("transactions", transactions::run(shared(), version));
        }
        if world.has(Kind::Holds) {
            clients.start("holds", holds::run(shared()));
        }
        if world.has(Kind::Reassignments) {
            clients.start("administrator", administrator::run(shared()));
        }
        if world.has(Kind::Policies) {
            clients.start("policies", configs::change_policies(shared()));
        }
        if world.has(Kind::Throttles) {
            clients.start("throttles", configs::change_throttles(shared()));
        }
        if world.has(Kind::Recreations) {
            clients.start("recreations", recreation::run(shared()));
        }
        if world.has(Kind::LateRequests) {
            clients.start("deletions", recreation::by_name(shared()));
        }
        if world.has(Kind::LateRequests) && world.has(Kind::ShareGroups) {
            clients.start("resets", share::resets::run(shared()));
        }
        if world.has(Kind::LargePartitions) {
            tokio::spawn(checks::replicas::run(shared()));
            for topic in large::TOPICS {
                clients.start("large partition", large::run(shared(), topic));
            }
        }
    } else {
        // The other clients rely on every acknowledgement.
        (0..PARTITIONS).for_each(|partition| clients.start("acks=all", plain::to_all(shared(), partition)));
        // A transaction whose marker is lost may stay open until the operator ends it.
        if world.crashes != Crashes::Unsynced {
            clients.start("transactions", spanning::run(shared()));
            tokio::spawn(operator::advice::abort_held_transactions(shared()));
        }
    }

    if world.has(Kind::LogDirMoves) {
        clients.start("log dirs", administrator::move_between_log_dirs(shared()));
    }
    if world.has(Kind::Tiering) {
        tokio::spawn(store::run(shared()));
        tiering::topics(world).for_each(|topic| clients.start("tiering", tiering::switch_on(shared(), topic)));
        if world.has(Kind::RemovedFiles) {
            tokio::spawn(operator::advice::give_up_unfinished_uploads(shared()));
        }
    }
    let share_groups = (is_strict && world.has(Kind::ShareGroups)).then(|| share::Groups::start(&cluster));

    let faults = faults::run(shared()).await;
    tracing::info!("all faults are over");
    cluster.history.lock().calm(faults);
    clients.finish().await;
    for id in 1..=world.nodes {
        cluster.until_whole(id).await;
    }
    *LAST_PROGRESS.lock() = Some(process::now());
    if let Some(groups) = share_groups {
        clients.start("share groups", groups.finish());
        clients.0.join_next().await;
    }
    checks::served::check(&cluster).await;
    if world.has(Kind::Tiering) {
        clients.start("uploads", tiering::until_tiered(shared()));
        clients.0.join_next().await;
    }
    checks::stored::check(&cluster);
    checks::replicas::check(&cluster).await;
    if is_strict {
        checks::equal::check(&cluster).await;
    }
    if world.has(Kind::Compaction) {
        checks::offsets::check_retention(&cluster).await;
    }
    // Segments that were removed by hand may have had the last copy of their records.
    if is_strict && world.has(Kind::Scrubs) && !world.has(Kind::RemovedFiles) {
        AT_WORK.lock().push("scrubs");
        checks::scrubs::until_verified(&cluster, || *LAST_PROGRESS.lock() = Some(process::now())).await;
    }
}

/// The tasks for which a simulation waits.
#[derive(Default)]
pub(crate) struct Clients(JoinSet<()>);

impl Clients {
    pub(crate) async fn finish(&mut self) {
        while self.0.join_next().await.is_some() {}
    }

    pub(crate) fn start(&mut self, name: &'static str, client: impl Future<Output = ()> + Send + 'static) {
        AT_WORK.lock().push(name);
        self.0.spawn(async move {
            client.await;
            let mut at_work = AT_WORK.lock();
            let index = at_work.iter().position(|other| *other == name).expect("it has started");
            at_work.remove(index);
        });
    }
}

/// The metadata of all nodes is the same at the same offset.
pub(crate) fn compare_images(cluster: &Cluster) -> Result<(), String> {
    let images: Vec<_> = cluster.nodes().map(|node| node.image()).collect();
    for (index, image) in images.iter().enumerate() {
        if let Some(other) = images[..index].iter().find(|other| other.offset == image.offset && *other != image) {
            return Err(format!("at offset {} there are two images: {other:?} and {image:?}", image.offset));
        }
    }
    Ok(())
}
