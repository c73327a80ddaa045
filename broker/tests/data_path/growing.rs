//! A lone node or a cluster of an earlier version becomes a cluster of three whose partitions have three replicas.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kafka_protocol::messages::{
    ApiKey, DescribeTransactionsRequest, DescribeTransactionsResponse, MetadataRequest, MetadataResponse,
    ProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, Voters, until};

use super::earlier::{read, try_committed, unpack};
use crate::client::Client;
use crate::client::requests::produce_to;
use crate::support;

/// `cluster.id` of the archives.
const CLUSTER_ID: &str = "0BXHpiDUQTS3B55TadFKMg";

/// Configures three nodes. Format version 1 had no use for either way to name the voters.
fn three_nodes(voters: Voters) -> Nodes {
    let nothing_expires = "offsets.retention.minutes=2147483647
                           transaction.remove.expired.transaction.cleanup.interval.ms=2147483647";
    let mut nodes = support::nodes(3, voters, nothing_expires);
    if voters == Voters::Changeable {
        nodes.set_all("controller.quorum.auto.join.enable=true");
    }
    nodes
}

/// Stops a node as a service manager does, and waits until it is back and has caught up.
fn restart(nodes: &mut Nodes, id: i32) {
    assert_eq!(nodes.stop(id), Some(143), "as a JVM");
    nodes.launch(id);
    ask_at(&[nodes.address(id)], "it has caught up", |client| is_whole(&metadata(client)?).then_some(()));
}

/// Asks every running node in turn until one has the answer.
fn ask<T>(nodes: &Nodes, what: &str, question: impl Fn(&mut Client) -> Option<T>) -> T {
    ask_at(&addresses(nodes), what, question)
}

fn addresses(nodes: &Nodes) -> Vec<String> {
    nodes.running().into_iter().map(|id| nodes.address(id)).collect()
}

fn until_brokers(nodes: &Nodes, count: usize) {
    ask(nodes, "the brokers are there", |client| (metadata(client)?.brokers.len() == count).then_some(()));
}

fn metadata(client: &mut Client) -> Option<MetadataResponse> {
    client.try_to_send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None)).ok()?;
    client.try_to_receive(ApiKey::Metadata, 12).ok()
}

/// Asks the nodes at these addresses in turn until one has the answer.
fn ask_at<T>(addresses: &[String], what: &str, question: impl Fn(&mut Client) -> Option<T>) -> T {
    until(what, || addresses.iter().find_map(|address| question(&mut Client::try_to_connect(address).ok()?)))
}

/// Whether three brokers live and every partition has three replicas in sync.
fn is_whole(metadata: &MetadataResponse) -> bool {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    metadata.brokers.len() == 3
        && partitions.map(|row| (row.replica_nodes.len(), row.isr_nodes.len())).all(|counts| counts == (3, 3))
}

/// Writes one record after the other to a partition until `stop`. Returns their offsets and values.
fn write(addresses: &[String], stop: &AtomicBool) -> Vec<(i64, String)> {
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("during the restarts {}", written.len());
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000, Some(b"key"), Some(value.as_bytes()), []);
        let request = produce_to("codec-none", 0, -1, batch.build().unwrap().freeze()).with_timeout_ms(5_000);
        let offset = ask_at(addresses, "a record is acknowledged", |client| {
            client.try_to_send(ApiKey::Produce, 9, &request).ok()?;
            let response: ProduceResponse = client.try_to_receive(ApiKey::Produce, 9).ok()?;
            let row = &response.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        });
        written.push((offset, value));
    }
    written
}

fn voters(client: &mut Client) -> Option<usize> {
    Some(client.describe_quorum()?.topics.first()?.partitions.first()?.current_voters.len())
}

#[test]
fn one_node_of_format_1_becomes_three_with_three_replicas() {
    grow(Voters::Fixed, "killed");
}

#[test]
fn one_node_of_format_1_becomes_three_controllers_that_the_metadata_log_names() {
    grow(Voters::Changeable, "clean");
}

#[test]
fn a_cluster_of_the_release_before_replication_gets_three_replicas() {
    let mut nodes = three_nodes(Voters::Fixed);
    for id in 1..=3 {
        unpack(&format!("before-replication/node-{id}"), &nodes.log_dir(id));
        nodes.launch(id);
    }
    replicate(nodes);
}

fn grow(voters: Voters, archive: &str) {
    let mut nodes = three_nodes(voters);
    unpack(&format!("format-1/{archive}"), &nodes.log_dir(1));
    nodes.launch(1);
    until_brokers(&nodes, 1);
    for id in [2, 3] {
        if voters == Voters::Changeable {
            nodes.format(id, CLUSTER_ID, &["--no-initial-controllers"]);
        }
        nodes.launch(id);
    }
    replicate(nodes);
}

fn replicate(mut nodes: Nodes) {
    until_brokers(&nodes, 3);
    ask(&nodes, "all vote", |client| (voters(client)? == 3).then_some(()));

    let said = nodes.run("replicate --replication-factor 3");
    assert!(said.ends_with("every partition has at least 3 replicas\n"), "{said}");

    let topics = ask(&nodes, "metadata", metadata).topics;
    let names: BTreeSet<&str> = topics.iter().filter_map(|topic| topic.name.as_deref()).map(|name| &**name).collect();
    assert!(names.is_superset(&["__consumer_offsets", "__transaction_state", "codec-none"].into()), "{names:?}");
    ask(&nodes, "all are in sync", |client| is_whole(&metadata(client)?).then_some(()));

    let (stop, addresses) = (AtomicBool::new(false), addresses(&nodes));
    let written = thread::scope(|scope| {
        let writer = scope.spawn(|| write(&addresses, &stop));
        let restarted = catch_unwind(AssertUnwindSafe(|| (1..=3).for_each(|id| restart(&mut nodes, id))));
        stop.store(true, Ordering::Relaxed);
        restarted.unwrap();
        writer.join().unwrap()
    });

    nodes.kill(1);
    let end = written.last().unwrap().0;
    // A new leader shows its newest records once the others have told it that they have them.
    let rows = ask(&nodes, "another leader", |client| {
        let (rows, _) = read(client, "codec-none", 0, 0).ok()?;
        (rows.last()?.0 >= end).then_some(rows)
    });
    for (offset, value) in written {
        assert_eq!(rows[offset as usize], (offset, "key".to_owned(), Some(value)));
    }
    let committed = ask(&nodes, "another coordinator", |client| try_committed(client, "readers"));
    assert_eq!(committed[0], ("codec-none".to_owned(), 0, 5, "five".to_owned()));
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![StrBytes::from("writer").into()]);
    let transaction = ask(&nodes, "a coordinator of the old transactions", |client| {
        client.try_to_send(ApiKey::DescribeTransactions, 0, &request).ok()?;
        let mut answer: DescribeTransactionsResponse = client.try_to_receive(ApiKey::DescribeTransactions, 0).ok()?;
        answer.transaction_states.pop().filter(|row| row.error_code == 0)
    });
    assert_eq!(&*transaction.transaction_state, "CompleteCommit");
}
