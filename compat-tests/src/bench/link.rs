//! W53: how fast a follower catches up over a link with a round trip of 50 ms.
//!
//! `compat-tests/c/long_link.c` delays the IP packets between the nodes, so TCP's window limits the rate as on a real link.

use std::{
    fs,
    io::{self, Write as _},
    net::{TcpListener, TcpStream},
    path::Path,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use milena_test_nodes::free_port;

use super::{
    brokers::Broker,
    dialogue::Dialogue,
    growth::Growth,
    machine, pinned,
    report::Contender,
    shell::compile,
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
pub(super) const TUNED: &str = "socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1\nreplica.socket.receive.buffer.bytes=-1\n\
                     replica.fetch.max.bytes=10485760\n";
const FETCHERS: &str = "num.replica.fetchers=4\n";
/// The settings, and an id for each of the last sizes.
const SETTINGS: [(&str, &[&str]); 3] =
    [("", &["W53/1", "W53/16"]), (TUNED, &["W53/1/tuned", "W53/16/tuned"]), (FETCHERS, &["W53/16/fetchers"])];

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    let _relay = start_relay(&growth.runs.dir)?;
    for (settings, ids) in SETTINGS {
        if settings == FETCHERS && growth.contender != Contender::Milena {
            continue;
        }
        let properties = |listeners: &str| Ok(Link::new().properties(listeners) + settings);
        let dir = growth.runs.dir.join(format!("{:?}", growth.contender));
        let mut nodes = Broker::start_cluster_with(growth.program, &dir, 3, properties)?;

        for (&id, &(partitions, megabytes)) in ids.iter().zip(&SIZES[SIZES.len() - ids.len()..]) {
            let megabytes = if growth.runs.quick { megabytes / 10 } else { megabytes };
            let round =
                |round| catch_up(growth, &mut nodes, &format!("far-{partitions}-{round}"), partitions, megabytes);
            let rates = (0..growth.rounds).map(round).collect::<Outcome<_>>()?;
            growth.record("throughput", "MB/s", &[(id, rates)]);
        }
        nodes.into_iter().try_for_each(Broker::kill)?;
    }
    Ok(())
}

/// Starts the relay of all links. They work until the result is dropped.
pub(super) fn start_relay(dir: &Path) -> Outcome<Dialogue> {
    let mut command = pinned::command(pinned::CLIENT_CORE, &compile("long_link", dir, &[])?);
    let mut relay = Dialogue::start(command.args(["milena-bench", NEAR, FAR, ONE_WAY_MS]))?;
    relay.ask("ready?").map_err(|_| "the relay of the long link has ended; it needs root and /dev/net/tun")?;
    Ok(relay)
}

/// A free port, with its address at each end of the relay.
pub(super) struct Link {
    near: String,
    far: String,
}

impl Link {
    pub(super) fn new() -> Self {
        let port = free_port();
        Self { near: format!("{NEAR}:{port}"), far: format!("{FAR}:{port}") }
    }

    /// The MB/s at which a new link carries so many megabytes, if the sender waits for no answer.
    pub(super) fn capacity(megabytes: u32) -> Outcome<f64> {
        let link = Self::new();
        let listener = TcpListener::bind(&link.near)?;
        let receiver = TcpStream::connect(&link.far)?;
        let (mut sender, megabyte) = (listener.accept()?.0, vec![0_u8; 1_000_000]);

        let started = Instant::now();
        thread::spawn(move || (0..megabytes).try_for_each(|_| sender.write_all(&megabyte)));
        let bytes = io::copy(&mut io::BufReader::with_capacity(1 << 20, receiver), &mut io::sink())?;
        Ok(bytes as f64 / 1e6 / started.elapsed().as_secs_f64())
    }

    /// The address behind the delay.
    pub(super) fn far(&self) -> &str {
        &self.far
    }

    /// The properties of a node that other brokers reach over the link.
    pub(super) fn properties(&self, listeners: &str) -> String {
        let Self { near, far } = self;
        format!(
            "listeners={listeners},FAR://{near}\n\
             advertised.listeners={listeners},FAR://{far}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FAR:PLAINTEXT\n\
             inter.broker.listener.name=FAR\n"
        )
    }
}

/// Fills a topic on node 1 while its follower, node 2, is stopped. Returns the MB/s at which the follower then copies it.
fn catch_up(growth: &Growth<'_>, nodes: &mut [Broker], topic: &str, partitions: i32, megabytes: u64) -> Outcome<f64> {
    const BULK: Job = workload::fill(1000, workload::BULK);
    wire::create_topic_on(nodes[0].cluster(), topic, partitions, &[1, 2])?;
    // Kafka's follower needs a moment to begin to fetch.
    sleep(Duration::from_secs(1));
    nodes[1].pause();
    growth.runs.client.run(&nodes[0], topic, partitions, &BULK, megabytes * 1000)?;
    machine::prime_memory(&growth.runs.dir, megabytes * 1_250_000)?;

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
