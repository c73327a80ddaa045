//! A simulation of two clusters: one mirrors the other, and then takes its place.
//!
//! The source's clients write while both clusters break. The copy catches up, and an operator cuts over while they break again.
//! A forced cut-over comes earlier. Then new clients write to the copy, while it breaks once more. Some seeds play the life of a
//! [`standby`] instead.
//!
//! The clients' host is at the site of the copy. Whatever concerns the source runs [`at`] its site.
//!
//! This mode omits the fault kind `large-partitions`, faults that lose records, and most faults that need an operator.
//! In the log, the source cluster's nodes are numbered from 11, and the target cluster's from 21.

mod commands;
mod groups;
mod ledger;
mod observer;
mod operator;
mod pair;
mod source;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use self::operator::Operator;
use self::pair::Pair;
pub(crate) use self::source::AGING;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::History;
use crate::host::{self, COPY, Host, SOURCE, at};
use crate::network::{self, Simulated};
use crate::simulation::{Clients, Outcome, PANIC, TICK, compare_images};
use crate::transactions::Version;
use crate::world::{Choice, Kind, World, up_to};
use crate::{administrator, checks, consume, faults, process, produce, recreation, store, transactions};

/// These kinds lose acknowledged records, or have clients and accidents that concern only one cluster.
const LEFT_OUT: [Kind; 14] = [
    Kind::UnsyncedPowerCuts,
    Kind::LostLogs,
    Kind::Restores,
    Kind::Voters,
    Kind::Policies,
    Kind::Throttles,
    Kind::WideTransactions,
    Kind::ShareGroups,
    Kind::LargePartitions,
    Kind::WrongMounts,
    Kind::RemovedFiles,
    Kind::MovedPartitions,
    Kind::OlderCopies,
    Kind::StoreAccidents,
];
/// Of each cluster.
const PRODUCERS: u32 = 2;
const VERSIONS: [Version; 2] = [Version::KeepsEpoch, Version::BumpsEpoch];
/// The number of the first transaction after the cut-over.
const FIRST_TRANSACTION: u32 = 1_000_000;
/// The observer looks at the copy after so many ticks.
const LOOK_TICKS: u32 = 25;
/// Between two cuts of the link between the clusters.
const LINK_PAUSE_MAX: Duration = Duration::from_secs(20);

/// Simulates one seed. A process can do this only once.
pub(crate) fn run(seed: u64, choice: &Choice) -> Result<Outcome, String> {
    process::simulate(seed);
    let (source, copy) = draw(seed, choice);
    tracing::info!("seed {seed}: the source {source:?}, the copy {copy:?}");
    let worlds = [(SOURCE, Arc::new(source)), (COPY, Arc::new(copy))];
    milena_net::socket::replace(Box::new(Simulated(worlds.clone().into())));
    milena_object_store::replace(Arc::new(store::Simulated));
    let [source, copy] = worlds.map(|(site, world)| {
        host::within(site, || Cluster::new(world, History::of(PRODUCERS as usize), Duration::ZERO))
    });

    let pair = Pair::new(source, copy);
    let mut clients = Host::start(COPY, Box::pin(outside(Arc::clone(&pair))));
    simulate(&pair, &mut clients).map_err(|violation| format!("{violation}\n{}", pair.report()))?;

    let (source, copy) = (pair.source.history.lock(), pair.copy.history.lock());
    let writes = source.writes().max(copy.writes());
    if writes == 0 && pair.has(Kind::Standby) {
        return Err("no record of the standby's application was checked".to_owned());
    }
    Ok(Outcome { simulated: process::now(), writes, atomic_cuts: 0, faults: source.faults + copy.faults })
}

/// The worlds of the source and the copy. That of the source decides the kinds that need both.
fn draw(seed: u64, choice: &Choice) -> (World, World) {
    let mut choice = choice.clone();
    choice.without.extend(LEFT_OUT);
    // A mirror relies on the clocks to tell whether tombstones have expired, and these live only for seconds.
    if World::draw(seed, &choice).has(Kind::Compaction) {
        choice.without.push(Kind::Clock);
    }
    let has_standby = World::draw(seed, &choice).has(Kind::Standby);
    choice.without.extend(has_standby.then_some(Kind::Tiering));
    let source = World::draw(seed, &choice);

    // The observer would take corrupt bytes for a wrong copy.
    choice.without.push(Kind::Damage);
    let copy = World::draw(seed ^ (1 << 62), &choice);
    (source, if has_standby { copy.with(Kind::Compaction) } else { copy })
}

fn simulate(pair: &Pair, clients: &mut Host) -> Result<(), String> {
    for tick in (0..LOOK_TICKS).cycle() {
        if clients.has_ended() {
            break;
        }
        network::step();
        for machine in pair.source.machines.iter().chain(&pair.copy.machines) {
            machine.step(TICK);
        }
        // Before a fault can end a leader.
        pair.ledger.lock().read_leaders();
        if tick == 0 {
            pair.look()?;
        }
        clients.step(TICK);
        process::set_now(process::now() + TICK);

        if let Some(panic) = PANIC.lock().take() {
            return Err(panic);
        }
    }
    compare_images(&pair.copy)
}

/// Everything outside of the nodes.
async fn outside(pair: Arc<Pair>) {
    if pair.has(Kind::Standby) {
        return Box::pin(standby::live(pair)).await;
    }
    let copy = || Arc::clone(&pair.copy);
    if pair.source.world.has(Kind::Tiering) || pair.copy.world.has(Kind::Tiering) {
        tokio::spawn(store::run(copy()));
    }
    pair.until_whole().await;
    pair.begin("the source gets its topics");
    at(SOURCE, source::prepare(&pair)).await;

    let mut operator = Operator::new(&pair);
    tokio::spawn(checks::stored::run(copy()));
    tokio::spawn(checks::offsets::run(copy()));
    for (_, cluster) in pair.sites() {
        tokio::spawn(checks::promises::run(Arc::clone(cluster)));
    }
    tokio::spawn(commands::watch_lag(Arc::clone(&pair)));
    tokio::spawn(groups::watch(Arc::clone(&pair)));
    if pair.has(Kind::UncleanElections) {
        operator.commands.start().await;
        at(SOURCE, source::diverge(&pair, &mut operator.commands)).await;
    }
    Box::pin(copy_in_trouble(&pair, &mut operator)).await;

    let first_offset = pair.source.history.lock().first_offset;
    pair.copy.history.lock().first_offset = first_offset;
    pair.copy.history.lock().first_transaction = FIRST_TRANSACTION;
    let mut clients = Clients::default();
    clients.start("new producers", Box::pin(write_to_copy(Arc::clone(&pair))));
    if !pair.has(Kind::ForcedStop) {
        Box::pin(cut_over_in_trouble(&pair, &mut operator)).await;
    }
    Box::pin(use_copy_in_trouble(&pair, &mut operator, clients)).await;
    Box::pin(check_copy(&pair)).await;
}

/// Returns when the source's clients have ended, and both clusters are whole.
async fn copy_in_trouble(pair: &Arc<Pair>, operator: &mut Operator) {
    pair.begin("the source's clients write");
    let source = || Arc::clone(&pair.source);
    let (mut troubles, mut clients) = (break_both(pair, pair.patience() * 3 / 2), Clients::default());
    for (site, cluster) in pair.sites() {
        clients.start("operator", at(site, crate::operator::run(Arc::clone(cluster))));
        reassign(&mut clients, site, cluster);
    }
    for id in 0..PRODUCERS {
        clients.start("producer", at(SOURCE, produce::run(id, source())));
    }
    for version in VERSIONS {
        clients.start("transactions", at(SOURCE, transactions::run(source(), version)));
    }
    clients.start("group", at(SOURCE, groups::commit(Arc::clone(pair))));
    clients.start("deletions", at(SOURCE, source::age(source())));
    if pair.has(Kind::Recreations) {
        clients.start("recreations", at(SOURCE, recreation::run(source())));
    }

    Box::pin(operator.tend()).await;
    pair.begin("the source's clients end");
    pair.end_trouble();
    troubles.finish().await;
    pair.set_calm(true);
    clients.finish().await;
    pair.until_whole().await;
    pair.set_calm(false);
}

async fn cut_over_in_trouble(pair: &Arc<Pair>, operator: &mut Operator) {
    Box::pin(operator.catch_up()).await;
    pair.begin("every replica of the copy has the source's last values");
    pair.copy.history.lock().inherit(&pair.source.history.lock());
    Box::pin(checks::equal::check(&pair.copy)).await;

    let mut troubles = break_both(pair, pair.patience());
    Box::pin(operator.cut_over()).await;
    Box::pin(groups::until_equal(pair)).await;
    pair.end_trouble();
    troubles.finish().await;
}

/// Returns when the new clients have ended, and both clusters are whole.
async fn use_copy_in_trouble(pair: &Arc<Pair>, operator: &mut Operator, mut clients: Clients) {
    pair.begin("new clients write to the copy");
    let copy = &pair.copy;
    let mut troubles = Clients::default();
    break_one(&mut troubles, COPY, copy, pair.patience() / 2);
    reassign(&mut clients, COPY, copy);
    if rand::random() {
        operator.delete_mirror().await;
    }
    troubles.finish().await;

    // Every world has one restart and one election.
    pair.until_whole().await;
    let leader = copy.image().and_then(|image| Some(image.topics.partition(produce::TOPIC, 0)?.leader));
    drop(copy.stop(leader.unwrap_or(1).max(1)).await);
    pair.until_whole().await;

    pair.begin("the new clients end");
    pair.set_calm(true);
    clients.finish().await;
    pair.until_whole().await;
}

/// The idempotent producers have the ids of the source's producers. They begin as soon as they are told to try again.
async fn write_to_copy(pair: Arc<Pair>) {
    let (mut clients, copy) = (Clients::default(), || Arc::clone(&pair.copy));
    pair.until_cut_over(produce::TOPIC).await;
    let producer_ids = pair.ledger.lock().producer_ids(produce::TOPIC);
    for (id, producer_id) in (PRODUCERS..).zip(producer_ids) {
        let client = produce::client(pair.copy.world.brokers);
        clients.start("producer", produce::write(id, copy(), client, (producer_id, 0)));
    }
    clients.start("consumer", consume::run(copy()));

    pair.until_cut_over(transactions::TOPIC).await;
    for version in VERSIONS {
        clients.start("transactions", transactions::run(copy(), version));
    }
    clients.finish().await;
}

async fn check_copy(pair: &Pair) {
    pair.begin("the last checks");
    checks::served::check(&pair.copy).await;
    checks::stored::check(&pair.copy);
    for (_, cluster) in pair.sites() {
        checks::replicas::check(cluster).await;
    }
    if !pair.has(Kind::ForcedStop) {
        return checks::equal::check(&pair.copy).await;
    }

    // Each partition has the first of the transactions that a producer of the source has committed, and no others.
    let first_offset = pair.copy.history.lock().first_offset;
    let at_source: Vec<u32> = pair.source.history.lock().committed.iter().filter_map(|it| it.0.parse().ok()).collect();
    let mut client = Client::new(pair.copy.world.brokers, transactions::TOPIC);
    for partition in 0..transactions::PARTITIONS {
        let here = transactions::committed(&mut client, partition, first_offset).await;
        for version in VERSIONS {
            let is_wanted = |number: &u32| *number < FIRST_TRANSACTION && number % 2 == version as u32;
            let here: Vec<u32> = here.iter().copied().filter(is_wanted).collect();
            let there: Vec<u32> = at_source.iter().copied().filter(is_wanted).collect();
            assert!(there.starts_with(&here), "partition {partition} has committed {here:?}, and the source {there:?}");
        }
    }
}

/// Breaks both clusters, and the link between them, for this long.
fn break_both(pair: &Arc<Pair>, length: Duration) -> Clients {
    let mut troubles = Clients::default();
    for (site, cluster) in pair.sites() {
        break_one(&mut troubles, site, cluster, length);
    }
    if pair.has(Kind::Cut) {
        troubles.start("link", cut_link(Arc::clone(pair)));
    }
    troubles
}

fn break_one(troubles: &mut Clients, site: i32, cluster: &Arc<Cluster>, length: Duration) {
    *cluster.calm_at.lock() = process::now() + length;
    let cluster = Arc::clone(cluster);
    let faults = async move {
        let count = faults::run_at_once(Arc::clone(&cluster)).await;
        cluster.history.lock().faults += count;
    };
    troubles.start("faults", at(site, faults));
}

async fn cut_link(pair: Arc<Pair>) {
    loop {
        sleep(up_to(LINK_PAUSE_MAX).min(pair.source.trouble_left())).await;
        if pair.source.trouble_left().is_zero() {
            return;
        }
        let _lost = pair.sever();
        sleep(faults::length(&pair.source, Kind::Cut).min(pair.source.trouble_left())).await;
    }
}

fn reassign(clients: &mut Clients, site: i32, cluster: &Arc<Cluster>) {
    if cluster.world.has(Kind::Reassignments) {
        clients.start("administrator", at(site, administrator::run(Arc::clone(cluster))));
    }
    if cluster.world.has(Kind::LogDirMoves) {
        clients.start("log dirs", at(site, administrator::move_between_log_dirs(Arc::clone(cluster))));
    }
}
