//! W35: what the metrics and the console cost. Kafka has neither.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use milena_test_nodes::free_port;

use super::{brokers::Program, growth::Growth, measure, wire};
use crate::Outcome;

const SCRAPES: u32 = 10;
/// With `all` a page includes the cells that a browser loads afterwards.
const PAGES: [(&str, &str); 5] = [
    ("overview", "/?all"),
    ("list of topics", "/topics?all"),
    ("one topic", "/topic?name=orders-0&all"),
    ("list of groups", "/groups?all"),
    ("brokers", "/brokers?all"),
];

pub(super) fn run(growth: &mut Growth<'_>) -> Outcome {
    if matches!(growth.program, Program::Kafka { .. }) {
        return Ok(());
    }
    let [metrics, console] = [free_port(), free_port()].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut nodes = growth.start(1)?;
    nodes[0].terminate()?;
    nodes[0].start_again(
        growth.program,
        &format!("metrics.listener=http://{metrics}\nconsole.listener=http://{console}\n"),
    )?;

    sleep(Duration::from_secs(6));
    get(metrics, "/metrics")?;
    get(console, "/?all")?;
    let footprint = measure::footprint_of(nodes[0].pid())?;
    growth.record("idle, after a scrape and a page", "MB resident", &[("W35", vec![footprint.resident_megabytes])]);
    growth.record("idle, after a scrape and a page", "MB anonymous", &[("W35", vec![footprint.anonymous_megabytes])]);

    for index in 0..10 {
        wire::create_topic(nodes[0].cluster(), &format!("orders-{index}"), 1000, &[])?;
    }
    growth.runs.client.step(&nodes[0], "commit", "orders-0", 1000)?;
    let scrape = || (0..SCRAPES).try_for_each(|_| get(metrics, "/metrics")).map(|()| f64::from(SCRAPES) / 1e3);
    let rounds = growth.cpu_per_unit(&nodes, scrape)?;
    growth.record("broker CPU, with gzip", "ms/scrape", &[("W35", rounds)]);

    for (name, path) in PAGES {
        let time = |_| {
            let started = Instant::now();
            get(console, path).map(|()| started.elapsed().as_secs_f64() * 1e3)
        };
        let rounds = (0..growth.rounds).map(time).collect::<Outcome<_>>()?;
        growth.record(name, "ms/page", &[("W35", rounds)]);
    }
    nodes.remove(0).kill()
}

fn get(address: SocketAddr, path: &str) -> Outcome {
    let (mut stream, mut answer) = (TcpStream::connect(address)?, Vec::new());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n")?;
    stream.read_to_end(&mut answer)?;
    if answer.starts_with(b"HTTP/1.1 200") { Ok(()) } else { Err(format!("{path} was refused").into()) }
}
