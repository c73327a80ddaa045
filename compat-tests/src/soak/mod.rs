//! `compat soak`: three nodes with short expiries, under waves of topics, groups, producers and transactional ids.
//!
//! In each wave partitions move and one node restarts. The other two nodes run from the beginning to the end. Every record
//! is checked. Once a wave has expired, each node must use no more than it did before.

mod chart;
mod team;
mod usage;

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use clap::Args;
use kafka_protocol::messages::{ListGroupsRequest, ListTransactionsRequest};
use rand::{SeedableRng, rngs::SmallRng};

use crate::{
    Outcome,
    cluster::{Program, Tools},
    logged_errors::LoggedErrors,
    print_line, side_by_side,
    testbed::{
        INTERNAL_TOPICS, PARTITIONS, changes, keep_if_failed,
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, until},
        results,
    },
};
use team::{EVENTS, TABLE, Team};
use usage::Usage;

/// Teams that work at once.
const TEAMS: usize = 4;
const RESTARTED: NodeId = 3;
/// From this wave on all caches are warm. Later waves are compared with it too, so that a slow growth is found.
const WARM_WAVE: usize = 5;

const SHORT_EXPIRIES: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "500"),
    ("log.roll.ms", "2000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.cleaner.delete.retention.ms", "2000"),
    ("log.cleaner.min.cleanable.ratio", "0.01"),
    ("delete.topic.retention.ms", "0"),
    ("offsets.retention.check.interval.ms", "1000"),
    ("producer.id.expiration.ms", "10000"),
    ("producer.id.expiration.check.interval.ms", "1000"),
    ("transactional.id.expiration.ms", "10000"),
    ("transaction.remove.expired.transaction.cleanup.interval.ms", "1000"),
    ("metadata.log.max.record.bytes.between.snapshots", "65536"),
];

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// Waves begin for so long. There are two at least.
    #[arg(long, default_value_t = 0)]
    minutes: u64,
}

/// True if no record is wrong and nothing grows.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    side_by_side::run("soak", &[("waves come and expire", ())], None, |_, ()| {
        let network = Network::loopback(NODES)?;
        let mut nodes = Nodes::start(&network, Program::milena(tools), SHORT_EXPIRIES)?;
        keep_if_failed(live(&mut nodes, Duration::from_mins(options.minutes)), &mut nodes, "soak")
    })
}

fn live(nodes: &mut Nodes<'_>, time: Duration) -> Outcome {
    for (topic, key, value) in [(EVENTS, "retention.ms", "3000"), (TABLE, "cleanup.policy", "compact")] {
        nodes.create_topic_with(topic, PARTITIONS, &[(key, value)])?;
    }
    fs::create_dir_all(results())?;
    let (end, chart) = (Instant::now() + time, results().join("soak.svg"));

    let mut waves: Vec<Vec<Usage>> = Vec::new();
    while waves.len() < 2 || Instant::now() < end {
        let number = waves.len() + 1;
        let records = wave(nodes, number)?;
        let used = until("the nodes use no more than before", || {
            let used = ids().map(|id| Usage::of(nodes, id)).collect::<Outcome<Vec<_>>>()?;
            for before in waves.last().into_iter().chain(waves.get(WARM_WAVE - 1)) {
                used.iter().zip(before).try_for_each(|(used, before)| used.is_within_margin_of(before))?;
            }
            Ok(used)
        })?;
        print_line(&format!("wave {number}: {records} records; node 1 uses {}", used[0]));
        waves.push(used);
        fs::write(&chart, chart::svg(&waves))?;
    }
    print_line(&format!("drawn in {}", chart.display()));
    ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
}

/// Returns once all that the wave has brought is gone, and says how many records were committed.
fn wave(nodes: &mut Nodes<'_>, number: usize) -> Outcome<usize> {
    let teams: Vec<_> = (0..TEAMS).map(|team| Team::new(&nodes.bootstrap(), &format!("{number}-{team}"))).collect();
    let topics: Vec<&str> = teams.iter().map(Team::topic).collect();
    topics.iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS))?;

    let records = thread::scope(|scope| -> Outcome<usize> {
        let working: Vec<_> =
            teams.iter().map(|team| scope.spawn(|| team.work().map_err(|error| error.to_string()))).collect();
        let mut moved = [&topics[..], &[EVENTS, TABLE]].concat();
        // The first wave creates these.
        moved.extend(INTERNAL_TOPICS.into_iter().filter(|_| number > 1));
        changes::move_partitions(nodes, &moved, &mut SmallRng::seed_from_u64(number as u64))?;
        nodes.until_whole(&moved)?;
        if number.is_multiple_of(2) { nodes.kill(RESTARTED) } else { nodes.stop(RESTARTED) }?;
        nodes.start_together(&[RESTARTED])?;
        nodes.until_whole(&moved)?;
        working.into_iter().map(|team| Ok(team.join().map_err(|_| "a team has panicked")??)).sum()
    })?;

    topics.iter().try_for_each(|topic| changes::delete_topic(nodes, topic))?;
    ids().try_for_each(|id| until("groups and transactional ids expire", || has_no_clients(nodes, id)))?;
    Ok(records)
}

fn has_no_clients(nodes: &Nodes<'_>, id: NodeId) -> Outcome {
    let groups = nodes.ask(id, 4, &ListGroupsRequest::default())?;
    let transactions = nodes.ask(id, 0, &ListTransactionsRequest::default())?;
    let are_loaded = groups.error_code == 0 && transactions.error_code == 0;
    if are_loaded && groups.groups.is_empty() && transactions.transaction_states.is_empty() {
        return Ok(());
    }
    Err(format!("node {id} has {groups:?} and {transactions:?}").into())
}
