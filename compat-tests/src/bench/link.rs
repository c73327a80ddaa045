//! `long-link`: how fast a follower catches up over a link with a round trip of 50 ms.
//!
//! `compat-tests/c/long_link.c` delays the IP packets between the nodes, so TCP's window limits the rate as on a real link.

use std::{
    fs,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use milena_test_nodes::free_port;

use super::{
    brokers::Broker,
    dialogue::Dialogue,
    machine, pinned,
    report::{Contender, Metric},
    shell::compile,
    standalone::Trial,
    wire,
    workload::{self, Job},
};
use crate::Outcome;

const ONE_WAY_MS: &str = "25";
/// The two ends of the link, in the range that RFC 2544 reserves for benchmarks.
const NEAR: &str = "198.18.53.1";
const FAR: &str = "198.18.53.2";
/// A reading ends after this time, even if the follower has not caught up.
const READING_MAX: Duration = Duration::from_secs(8);
/// Partitions, and their megabytes together.
const SIZES: [(i32, u64); 2] = [(1, 400), (16, 400)];
/// What an operator of Kafka sets for a long link.
const TUNED: &str = "socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1\nreplica.socket.receive.buffer.bytes=-1\n\
                     replica.fetch.max.bytes=10485760\n";
const FETCHERS: &str = "num.replica.fetchers=4\n";
/// The settings, and an id for each of the last sizes.
const SETTINGS: [(&str, &[&str]); 3] = [
    ("", &["long-link/1", "long-link/16"]),
    (TUNED, &["long-link/1/tuned", "long-link/16/tuned"]),
    (FETCHERS, &["long-link/16/fetchers"]),
];

pub(super) fn run(trial: &mut Trial<'_>) -> Outcome {
    let _relay = start_relay(&trial.runs.dir)?;
    for (settings, ids) in SETTINGS {
        if settings == FETCHERS && trial.contender != Contender::Milena {
            continue;
        }
        let properties = |listeners: &str| Ok(behind_the_link(listeners) + settings);
        let dir = trial.runs.dir.join(format!("{:?}", trial.contender));
        let mut nodes = Broker::start_cluster_with(trial.program, &dir, 3, properties)?;

        for (&id, &(partitions, megabytes)) in ids.iter().zip(&SIZES[SIZES.len() - ids.len()..]) {
            let megabytes = if trial.runs.quick { megabytes / 10 } else { megabytes };
            let round =
                |round| catch_up(trial, &mut nodes, &format!("far-{partitions}-{round}"), partitions, megabytes);
            let rates = (0..trial.rounds).map(round).collect::<Outcome<Vec<_>>>()?;
            trial.record(Metric { workload: id, name: "throughput", unit: "MB/s" }, &rates);
        }
        nodes.into_iter().try_for_each(Broker::kill)?;
    }
    Ok(())
}

/// Starts the relay of all links. They work until the result is dropped.
fn start_relay(dir: &Path) -> Outcome<Dialogue> {
    let mut command = pinned::command(pinned::CLIENT_CORE, &compile("long_link", dir, &[])?);
    let mut relay = Dialogue::start(command.args(["milena-bench", NEAR, FAR, ONE_WAY_MS]))?;
    relay.ask("ready?").map_err(|_| "the relay of the long link has ended; it needs root and /dev/net/tun")?;
    Ok(relay)
}

/// The properties of a node that other brokers reach over the link.
fn behind_the_link(listeners: &str) -> String {
    let port = free_port();
    format!(
        "listeners={listeners},FAR://{NEAR}:{port}\n\
         advertised.listeners={listeners},FAR://{FAR}:{port}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FAR:PLAINTEXT\n\
         inter.broker.listener.name=FAR\n"
    )
}

/// Fills a topic on node 1 while its follower, node 2, is stopped. Returns the MB/s at which the follower then copies it.
fn catch_up(trial: &Trial<'_>, nodes: &mut [Broker], topic: &str, partitions: i32, megabytes: u64) -> Outcome<f64> {
    const BULK: Job = workload::fill(1000, workload::BULK);
    wire::create_topic_on(nodes[0].cluster(), topic, partitions, &[1, 2])?;
    // Kafka's follower needs a moment to begin to fetch.
    sleep(Duration::from_secs(1));
    nodes[1].pause();
    trial.runs.client.run(&nodes[0], topic, partitions, &BULK, megabytes * 1000)?;
    machine::prime_memory(&trial.runs.dir, megabytes * 1_250_000)?;

    let (bytes, started) = (log_bytes(&nodes[0], topic, partitions), Instant::now());
    nodes[1].resume()?;
    while log_bytes(&nodes[1], topic, partitions) < bytes && started.elapsed() < READING_MAX {
        sleep(Duration::from_millis(10));
    }
    let rate = log_bytes(&nodes[1], topic, partitions) as f64 / 1e6 / started.elapsed().as_secs_f64();
    if rate == 0.0 {
        return Err(format!("the follower of {topic} copies nothing").into());
    }

    wire::delete_topic(nodes[0].address(), topic)?;
    Ok(rate)
}

/// No partition outgrows its first segment. A replica may not have created it yet.
fn log_bytes(node: &Broker, topic: &str, partitions: i32) -> u64 {
    let segment = |partition| node.data().join(format!("{topic}-{partition}/00000000000000000000.log"));
    (0..partitions).filter_map(|partition| fs::metadata(segment(partition)).ok()).map(|file| file.len()).sum()
}
