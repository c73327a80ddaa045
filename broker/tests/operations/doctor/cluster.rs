//! Faults of a cluster of three nodes.

use std::{collections::BTreeMap, fs, time::Duration};

use milena_client::{TopicPartition, groups, timestamp};
use milena_test_nodes::{Nodes, Voters, until};
use tokio::time::timeout;

use super::{assert_evidence, block_on, client, cure, finding, ids, run_line, until_diagnosis, until_findings};

const UNCONFIRMED_READS: &str = "unconfirmed.leader.reads.enable=true";

/// Commits an offset, which also creates `__consumer_offsets`.
pub(crate) fn commit(nodes: &Nodes, group: &str, topic: &str, offset: i64) {
    let offsets = BTreeMap::from([(TopicPartition::new(topic, 0), offset)]);
    let mut client = client(&nodes.bootstrap());
    let committed = client.operation("commit", async |client| groups::commit(client, group, &offsets).await);
    block_on(committed).expect("the offset is committed");
}

#[test]
fn a_healthy_cluster_has_no_finding_and_each_dead_node_adds_some() {
    let mut nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic orders --partitions 3");
    commit(&nodes, "billing", "orders", 0);

    let healthy = until_findings(&format!("{} --topic orders --group billing", nodes.bootstrap()), &[]);
    let all = "connection addresses permissions brokers quorum partitions configs groups keys disks transactions \
        offsets certificates refusals aside health store progress growth";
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
    assert_evidence(&diagnosis, "partitions-under-replicated", "orders-0 has out-of-sync replicas [3]");
    assert_eq!(finding(&diagnosis, "partitions-offline").evidence, ["single-0 has replicas [3]"]);
    assert_eq!(finding(&diagnosis, "partitions-under-min-isr").evidence.len(), 1);
    for id in ["partitions-offline", "partitions-under-min-isr", "partitions-under-replicated", "voter-down"] {
        cure(&finding(&diagnosis, id).commands);
    }

    // The function that the console calls reports the same finding.
    let report = block_on(milena_doctor::examine(&mut client(&nodes.address(1))));
    assert!(report.findings.iter().any(|finding| finding.id == "partitions-offline"), "{report:#?}");

    nodes.kill(2);
    let diagnosis = until_diagnosis(&nodes.address(1), |diagnosis| ids(diagnosis).contains(&"quorum-lost"));
    assert!(finding(&diagnosis, "quorum-lost").consequence.contains(UNCONFIRMED_READS));

    // Broker 1 leads `pair` alone, and refuses its end offset once its lease has ended.
    let end = BTreeMap::from([(TopicPartition::new("pair", 0), timestamp::LATEST)]);
    until("the broker refuses a read", || {
        _ = block_on(async { timeout(Duration::from_secs(1), client(&nodes.address(1)).offsets(&end)).await });
        nodes.log(1).contains(UNCONFIRMED_READS).then_some(())
    });
    let diagnosis = until_diagnosis(&nodes.address(1), |diagnosis| ids(diagnosis).contains(&"reads-refused"));
    assert!(finding(&diagnosis, "reads-refused").cure.contains(UNCONFIRMED_READS));
}

#[test]
fn the_command_gives_a_missing_disk_up() {
    let mut nodes = Nodes::started(3, "");
    nodes.run("topics --create --topic orders --replica-assignment 1:2 --config min.insync.replicas=1");
    nodes.stop(2);
    nodes.stop(1);
    fs::remove_dir_all(nodes.log_dir(1)).expect("the disk is there");
    nodes.start_all();

    let servers = nodes.bootstrap();
    let diagnosis = until_findings(&servers, &["log-dir-missing", "partitions-offline"]);
    assert_evidence(&diagnosis, "log-dir-missing", "broker 1 cannot find the log dir of orders-0");
    let [command] = &finding(&diagnosis, "log-dir-missing").commands[..] else { panic!("one command was expected") };

    // The command only shows its plan, and names the options that carry it out.
    let plan = run_line(command);
    assert_eq!(plan.code, Some(1), "{plan:?}");
    let (_, options) = plan.stdout.split_once("repeat this command with: ").expect("the plan says how to go on");
    cure(&[format!("{command} {}", options.trim())]);
    until_findings(&servers, &[]);
}

#[test]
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

    nodes.run("topics --create --topic __transaction_state --replica-assignment 1:3 --config min.insync.replicas=1");
    cure(&until_findings(&servers, &["internal-topic-two-replicas"]).report.findings[0].commands);
    nodes.run("configs --alter --topic __transaction_state --add-config min.insync.replicas=2");
    until_findings(&servers, &[]);

    nodes.run("topics --create --topic eastern --replica-assignment 1:2 --config min.insync.replicas=1");
    let diagnosis = until_findings(&servers, &["replicas-in-one-rack"]);
    assert_evidence(&diagnosis, "replicas-in-one-rack", "eastern-0 has replicas [1, 2], all in rack east");
    // The disk of the test machine may be nearly full.
    cure(&[format!("{} --yes --keep-free 0", diagnosis.report.findings[0].commands[0])]);
    until_findings(&servers, &[]);
}
