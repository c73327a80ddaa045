//! Faults of a cluster of three nodes.

use std::collections::BTreeMap;

use milena_client::{TopicPartition, groups};
use milena_test_nodes::{Nodes, Voters};

use crate::{assert_evidence, block_on, client, cure, finding, ids, until_diagnosis, until_findings};

/// Commits an offset, which also creates `__consumer_offsets`.
pub(crate) fn commit(nodes: &Nodes, group: &str, topic: &str, offset: i64) {
    let offsets = BTreeMap::from([(TopicPartition::new(topic, 0), offset)]);
    let mut client = client(&nodes.bootstrap());
    let committed = client.operation("commit", async |client| groups::commit(client, group, &offsets).await);
    block_on(committed).expect("the offset is committed");
}

#[test]
#[ignore = "needs MILENA_BIN"]
fn a_healthy_cluster_has_no_finding_and_each_dead_node_adds_some() {
    let mut nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic orders --partitions 3");
    commit(&nodes, "billing", "orders", 0);

    let healthy = until_findings(&format!("{} --topic orders --group billing", nodes.bootstrap()), &[]);
    let all = "connection addresses permissions brokers quorum partitions configs groups keys disks transactions \
        offsets certificates refusals aside health store";
    assert_eq!((healthy.report.checked.join(" "), healthy.exit_code()), (all.to_owned(), 0));

    nodes.run("topics --create --topic single --replica-assignment 3");
    nodes.run("topics --create --topic pair --replica-assignment 1:3");
    nodes.kill(3);
    let expected = [
        "broker-down",
        "min-isr-all",
        "partitions-offline",
        "partitions-under-min-isr",
        "partitions-under-replicated",
        "topic-one-replica",
        "voter-down",
    ];
    let diagnosis = until_findings(&nodes.address(1), &expected);
    assert_eq!(diagnosis.exit_code(), 1);
    assert_evidence(&diagnosis, "broker-down", "broker 3 is fenced; replicas on it: 8");
    assert_evidence(&diagnosis, "voter-down", "voter 3");
    assert_evidence(&diagnosis, "partitions-under-replicated", "orders-0 is behind on 3");
    assert_eq!(finding(&diagnosis, "partitions-offline").evidence, ["single-0 has replicas on 3"]);
    assert_eq!(finding(&diagnosis, "partitions-under-min-isr").evidence.len(), 1);
    for id in ["partitions-offline", "partitions-under-min-isr", "partitions-under-replicated", "voter-down"] {
        cure(&finding(&diagnosis, id).commands);
    }

    // The function that the console calls reports the same finding.
    let report = block_on(milena_doctor::examine(&mut client(&nodes.address(1))));
    assert!(report.findings.iter().any(|finding| finding.id == "partitions-offline"), "{report:#?}");

    nodes.kill(2);
    until_diagnosis(&nodes.address(1), |diagnosis| ids(diagnosis).contains(&"quorum-lost"));
}

#[test]
#[ignore = "needs MILENA_BIN"]
fn the_commands_cure_risky_replicas_and_configs() {
    let mut nodes = Nodes::new(3, Voters::Fixed);
    nodes.set_all("offsets.topic.replication.factor=1\nbroker.rack=east");
    nodes.set(3, "broker.rack=west");
    nodes.start_all();

    nodes.run("topics --create --topic loose --config min.insync.replicas=1");
    nodes.run("topics --create --topic strict --config min.insync.replicas=3");
    nodes.run("topics --create --topic single --replication-factor 1");
    nodes.run("topics --create --topic pair --replica-assignment 1:3");
    nodes.run("topics --create --topic slow --config leader.replication.throttled.replicas=0:1");
    nodes.run("configs --alter --broker 2 --add-config leader.replication.throttled.rate=1000000");
    nodes.run("configs --alter --broker-defaults --add-config follower.replication.throttled.rate=1000000");
    commit(&nodes, "billing", "loose", 0);

    let expected =
        ["internal-topic-one-replica", "min-isr-all", "min-isr-one", "throttle-forgotten", "topic-one-replica"];
    let servers = nodes.bootstrap();
    for finding in until_findings(&servers, &expected).report.findings {
        cure(&finding.commands);
    }
    until_findings(&servers, &[]);

    nodes.run("topics --create --topic eastern --replica-assignment 1:2 --config min.insync.replicas=1");
    let diagnosis = until_findings(&servers, &["replicas-in-one-rack"]);
    assert_evidence(&diagnosis, "replicas-in-one-rack", "eastern-0 is on 1, 2, all in rack east");
    // The disk of the test machine may be nearly full.
    cure(&[format!("{} --yes --keep-free 0", diagnosis.report.findings[0].commands[0])]);
    until_findings(&servers, &[]);
}
