//! `rebalance`: a group of many members over many partitions, to which one more comes and goes.
//!
//! All members live in one thread and say what a consumer would say, but none waits for its next heartbeat: what is left
//! is the broker's part of a rebalance.
//!
//! A rebalance is timed until all members know their partitions. Both brokers have `group.initial.rebalance.delay.ms=0`
//! and `group.consumer.assignment.interval.ms=0`. With 100 members and Milena, most of the measured time is spent in
//! this client thread. The 1,000 partitions stay on the broker while other workloads run.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use kafka_protocol::protocol::Request;
use serde_json::json;

use super::{PATIENCE, classic, consumer, microseconds, timed};
use crate::{
    Outcome, print_line,
    raw::{
        Answer, Connection,
        groups::{Identity, coordinator_of, heartbeat, is_loaded},
    },
};

/// What kind of group, and how large.
#[derive(Args)]
pub(crate) struct Plan {
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    /// How many partitions the topic has.
    #[arg(long)]
    partitions: usize,
    #[arg(long)]
    protocol: Protocol,
    /// The one that comes and goes included.
    #[arg(long)]
    members: usize,
    #[arg(long)]
    seconds: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Protocol {
    /// JoinGroup, SyncGroup, Heartbeat.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848).
    Consumer,
}

/// A group of either protocol. Both return when every member knows its partitions.
pub(crate) trait Group {
    /// One more member joins.
    fn join(&mut self) -> Outcome;
    /// The member that joined last leaves.
    fn leave(&mut self) -> Outcome;
}

/// Lets a member join and leave until the time is over, once at least.
pub(crate) fn run(plan: &Plan) -> Outcome {
    let name = format!("{}-{}-{}", plan.topic, plan.members, std::process::id());
    until_coordinated(&plan.broker, &name)?;
    let connections = (0..plan.members).map(|_| Connection::open(&plan.broker)).collect::<Result<Vec<_>, _>>()?;
    let mut group: Box<dyn Group> = match plan.protocol {
        Protocol::Classic => Box::new(classic::Classic::new(&name, &plan.topic, plan.partitions, connections)),
        Protocol::Consumer => Box::new(consumer::Consumer::new(&name, &plan.topic, plan.partitions, connections)),
    };
    for _ in 1..plan.members {
        group.join()?;
    }
    print_line("ready");
    let (started, time) = (Instant::now(), Duration::from_secs(plan.seconds));
    let (mut joins, mut leaves) = (Vec::new(), Vec::new());
    loop {
        joins.push(timed(|| group.join())?);
        leaves.push(timed(|| group.leave())?);
        if started.elapsed() >= time {
            break;
        }
    }
    let printed = json!({
        "seconds": started.elapsed().as_secs_f64(),
        "latencies_us": microseconds(&joins),
        "leave_latencies_us": microseconds(&leaves),
    });
    print_line(&printed.to_string());

    // The benchmark closes the input when it has read the broker's counters. Members that stayed would expire in a later workload.
    std::io::stdin().read_line(&mut String::new())?;
    (1..plan.members).try_for_each(|_| group.leave())
}

/// Lets every client send a request, then reads all answers: the broker works on them together.
pub(crate) fn ask_all<C, R: Request>(
    version: i16,
    clients: &mut [(Connection, C)],
    mut request: impl FnMut(&mut C) -> R,
) -> Outcome<Vec<R::Response>> {
    for (connection, client) in &mut *clients {
        connection.send(version, &request(client))?;
    }
    clients.iter_mut().map(|(connection, _)| answer_of::<R>(version, connection)).collect()
}

/// The answer to the request that was sent last.
pub(crate) fn answer_of<R: Request>(version: i16, connection: &mut Connection) -> Outcome<R::Response> {
    match connection.receive::<R>(version)? {
        Answer::Response(response, _) => Ok(*response),
        _ => Err(format!("no answer to API key {}", R::KEY).into()),
    }
}

/// The first question about any group creates `__consumer_offsets`.
fn until_coordinated(broker: &str, group: &str) -> Outcome {
    let mut connection = Connection::open(broker)?;
    let nobody = Identity { group: group.to_owned(), ..Identity::default() };
    let started = Instant::now();
    while started.elapsed() < PATIENCE {
        let found = connection.call(3, &coordinator_of(3, group, 0))?.response().ok_or("no coordinator")?;
        let beat = connection.call(0, &heartbeat(0, &nobody))?.response().ok_or("no answer to a heartbeat")?;
        if found.error_code == 0 && is_loaded(&beat) {
            return Ok(());
        }
        sleep(Duration::from_millis(50));
    }
    Err(format!("no coordinator for {group} within {PATIENCE:?}").into())
}
