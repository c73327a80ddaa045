//! Tests the commands that move replicas against real nodes.

mod refusals;
mod scaling;

use std::{collections::BTreeMap, process::Stdio};

use milena_client::{Client, Servers, Settings, addresses};
use milena_test_nodes::{Nodes, Process, until};

/// Turns off the disk reserve, because the disk of the test machine may be nearly full.
const ANY_DISK: &str = "--keep-free 0";

fn client(bootstrap: &str) -> Client {
    Client::new(Settings::read(&BTreeMap::new()).unwrap(), addresses(bootstrap).unwrap(), Servers::Brokers, |_| ())
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// A partition as Metadata shows it.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    leader: i32,
    replicas: Vec<i32>,
    in_sync: usize,
}

/// Returns the running brokers and all partitions, as one node sees them.
fn metadata(nodes: &Nodes, asked: i32) -> (Vec<i32>, Vec<Row>) {
    let mut answer = block_on(client(&nodes.address(asked)).metadata(None)).unwrap();
    answer.topics.sort_by(|one, other| one.name.cmp(&other.name));
    let rows = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|row| Row {
        leader: row.leader_id.0,
        replicas: row.replica_nodes.iter().map(|id| id.0).collect(),
        in_sync: row.isr_nodes.len(),
    });

    let mut brokers: Vec<i32> = answer.brokers.iter().map(|broker| broker.node_id.0).collect();
    brokers.sort_unstable();
    (brokers, rows.collect())
}

/// Waits until each of these brokers lists exactly these brokers, and their partitions pass a check.
#[track_caller]
fn until_all_see(nodes: &Nodes, brokers: &[i32], check: impl Fn(&[Row]) -> bool) {
    for id in brokers {
        until(&format!("broker {id} shows the expected cluster"), || {
            let (listed, rows) = metadata(nodes, *id);
            (listed == brokers && check(&rows)).then_some(())
        });
    }
}

fn are_in_sync(rows: &[Row]) -> bool {
    rows.iter().all(|row| row.in_sync == row.replicas.len())
}

/// A command in the background. Dropping it kills it.
struct Background(Process);

impl Background {
    fn start(nodes: &Nodes, words: &str) -> Self {
        Self(Process::spawn(words, nodes.command(words).stdin(Stdio::piped())))
    }

    fn succeeds(mut self) {
        assert_eq!(self.0.until_ended(), Some(0));
    }
}
