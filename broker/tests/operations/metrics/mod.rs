//! The metrics and health checks of real nodes.

mod alerts;
mod backup;
mod counters;
mod health;
mod java;
mod mirrors;
mod prometheus;
mod shares;

use std::collections::BTreeMap;
use std::fs::{self, File};

use milena_test_nodes::{Nodes, free_port, run, until};

/// Gives every node a port for its metrics, and returns the addresses by node id.
fn open_ports(nodes: &mut Nodes) -> BTreeMap<i32, String> {
    let ids = nodes.ids();
    let open = |id| {
        let address = format!("127.0.0.1:{}", free_port());
        nodes.set(id, &format!("metrics.listener=http://{address}"));
        (id, address)
    };
    ids.into_iter().map(open).collect()
}

/// Returns the status and the body of a response, or `None` if the request fails.
fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).proxy(None).build().new_agent();
    let mut response = agent.get(format!("http://{address}{path}")).call().ok()?;
    Some((response.status().as_u16(), response.body_mut().read_to_string().ok()?))
}

/// Returns the value of each series, by name and labels.
fn scrape(address: &str) -> BTreeMap<String, f64> {
    let (_, text) = get(address, "/metrics").expect("the port is open");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let series = lines.clone().filter_map(|line| line.rsplit_once(' '));
    let series: BTreeMap<_, _> =
        series.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect();
    assert_eq!(series.len(), lines.count(), "no series is there twice: {text}");
    series
}

/// Sends `count` records of 100 bytes.
fn produce(nodes: &Nodes, topic: &str, count: usize) {
    let file = nodes.dir().join("input");
    fs::write(&file, format!("{}\n", "x".repeat(100)).repeat(count)).expect("the input is written");
    run(nodes.command(&format!("console-producer --topic {topic}")).stdin(File::open(file).expect("the input")));
}

/// Waits until a health check has this status and reason.
#[track_caller]
fn until_says(address: &str, path: &str, status: u16, reason: &str) {
    let says = || get(address, path).filter(|answer| answer.0 == status && answer.1.contains(reason));
    until(&format!("{path} says {status} {reason}"), says);
}
