//! W53: how fast a follower of Milena catches up over a link with a round trip of 50 ms.
//!
//! A proxy delays the bytes between the nodes. It acknowledges them at once, so TCP's window does not limit the rate: this shows
//! only what the size and the number of Fetch requests allow.

use std::{
    fs,
    io::{self, Write as _},
    net::{TcpListener, TcpStream},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use milena_test_nodes::free_port;

use super::{
    brokers::Broker,
    growth::Growth,
    machine,
    report::Contender,
    wire,
    workload::{self, Job},
};
use crate::{Outcome, testbed::proxy};

const ROUND_TRIP: Duration = Duration::from_millis(50);
/// Only a follower that hangs takes longer.
const PATIENCE: Duration = Duration::from_mins(1);
/// Partitions, and their megabytes together.
const SIZES: [(i32, u64); 2] = [(1, 400), (16, 400)];
const SETTINGS: [(&str, [&str; 2]); 2] =
    [("", ["W53/1", "W53/16"]), ("num.replica.fetchers=4\n", ["W53/1/fetchers", "W53/16/fetchers"])];

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    if growth.contender != Contender::Milena {
        return Ok(());
    }
    for (settings, ids) in SETTINGS {
        let properties = |listeners: &str| Ok(Link::start()?.properties(listeners) + settings);
        let mut nodes = Broker::start_cluster_with(growth.program, &growth.runs.dir.join("Milena"), 3, properties)?;

        for (id, (partitions, megabytes)) in ids.into_iter().zip(SIZES) {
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

/// A proxy, and the free port to which it leads.
pub(super) struct Link {
    near: String,
    far: String,
}

impl Link {
    pub(super) fn start() -> Outcome<Self> {
        let near = format!("127.0.0.1:{}", free_port());
        Ok(Self { far: proxy::start(near.clone(), ROUND_TRIP)?, near })
    }

    /// The MB/s at which a new link carries so many megabytes, if the sender waits for no answer.
    pub(super) fn capacity(megabytes: u32) -> Outcome<f64> {
        let link = Self::start()?;
        let listener = TcpListener::bind(&link.near)?;
        let receiver = TcpStream::connect(&link.far)?;
        let (mut sender, megabyte) = (listener.accept()?.0, vec![0_u8; 1_000_000]);

        let started = Instant::now();
        thread::spawn(move || (0..megabytes).try_for_each(|_| sender.write_all(&megabyte)));
        let bytes = io::copy(&mut io::BufReader::with_capacity(1 << 20, receiver), &mut io::sink())?;
        Ok(bytes as f64 / 1e6 / started.elapsed().as_secs_f64())
    }

    /// The address of the proxy.
    pub(super) fn far(&self) -> &str {
        &self.far
    }

    /// The properties of a node that other brokers reach through the proxy.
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
    nodes[1].pause();
    growth.runs.client.run(&nodes[0], topic, partitions, &BULK, megabytes * 1000)?;
    machine::prime_memory(&growth.runs.dir, megabytes * 1_250_000)?;

    let (bytes, started) = (log_bytes(&nodes[0], topic, partitions), Instant::now());
    nodes[1].resume()?;
    while log_bytes(&nodes[1], topic, partitions) < bytes {
        if started.elapsed() > PATIENCE {
            return Err(format!("the follower of {topic} does not catch up").into());
        }
        sleep(Duration::from_millis(10));
    }
    let rate = bytes as f64 / 1e6 / started.elapsed().as_secs_f64();

    wire::delete_topic(nodes[0].address(), topic)?;
    Ok(rate)
}

/// No partition outgrows its first segment. A replica may not have created it yet.
fn log_bytes(node: &Broker, topic: &str, partitions: i32) -> u64 {
    let segment = |partition| node.data().join(format!("{topic}-{partition}/00000000000000000000.log"));
    (0..partitions).filter_map(|partition| fs::metadata(segment(partition)).ok()).map(|file| file.len()).sum()
}
