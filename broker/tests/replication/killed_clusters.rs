//! Killed clusters of earlier builds start with one node missing. `tests/data/killed-clusters` says what is in them.

use std::fs;

use super::*;
use crate::client::requests::one_record;
use crate::support::until_equal;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/killed-clusters");

/// Starts the cluster of an archive, and checks what every archive has. The node `late` joins after the migration.
fn open(archive: &str, late: i32) -> Cluster {
    let properties = fs::read_to_string(format!("{DATA}/server.properties")).unwrap();
    let mut cluster = Cluster::configure(&properties);
    let archive = format!("{DATA}/{archive}.tar.gz");
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(cluster.dir()).status().unwrap().success());

    let early = || (1..=3).filter(|id| *id != late);
    early().for_each(|id| cluster.launch(id));
    early().for_each(|id| cluster.until_started(id));
    assert_eq!(Client::connect(cluster.address(late % 3 + 1)).milena_version(), 9);
    cluster.start(late);

    check_records(&cluster);
    check_transactions(&cluster);
    until_shows(&cluster, "configs --describe --topic orders", "max.message.bytes=50000");
    until_shows(&cluster, "configs --describe --entity-type brokers --entity-default", "log.cleaner.threads=2");
    until_shows(&cluster, "acls --list --topic orders", "User:shop, host=*, operation=READ, permissionType=ALLOW");
    until_shows(&cluster, "acls --list --topic payments", "Group:interns, host=*, operation=READ, permissionType=DENY");

    until_equal(&String::new(), || cluster.run("topics --describe --under-replicated-partitions"));
    cluster.until_run("verify");
    for id in 1..=3 {
        assert_eq!(Client::connect(cluster.address(id)).milena_version(), 9);
        assert!(!cluster.log(id).contains(" ERROR "));
    }
    cluster
}

fn check_records(cluster: &Cluster) {
    until_response(cluster, "orders", b"third", 0);
    for id in 1..=3 {
        until_serves(cluster, id, "orders", &[(0, "first"), (1, "second"), (2, "third")]);
        until_serves(cluster, id, "table", &[(2, "new"), (3, "last"), (4, "newest")]);
    }
}

fn check_transactions(cluster: &Cluster) {
    // The open transaction may have timed out already.
    cluster.until_run("transactions forceTerminateTransaction --transactionalId writer");
    until_response(cluster, "payments", b"third", 0);

    let all = ["first-committed", "first-aborted", "second-committed", "second-aborted", "open", "third"];
    check_consumed(cluster, "payments", "read_uncommitted", &all);
    check_consumed(cluster, "payments", "read_committed", &["first-committed", "second-committed", "third"]);
    until_shows(cluster, "consumer-groups --describe --group billing", "billing orders 0 2 ");
}

fn check_backup(cluster: &Cluster) {
    until_response(cluster, "restored", b"third", 0);
    check_consumed(cluster, "restored", "read_committed", &["first-committed", "third"]);

    let store = cluster.dir().join("store.properties");
    fs::write(&store, format!("rsm.config.dir={}", cluster.dir().join("store").display())).unwrap();
    let mut restore = support::milena();
    restore.args(["backup", "--store"]).arg(store).args(["restore", "--topics", "orders", "--as", "again"]);
    let ran = milena_test_nodes::run(restore.args(["--bootstrap-server", &cluster.bootstrap()]));
    assert_eq!(ran.code, Some(0), "{ran:?}");
    check_consumed(cluster, "again", "read_committed", &["first"]);
}

/// Sends a record to each broker until one responds with this error code.
fn until_response(cluster: &Cluster, topic: &str, value: &[u8], error_code: i16) {
    let request = produce_to(topic, 0, -1, one_record(value));
    until(&format!("a record for {topic} gets the error code {error_code}"), || {
        let responses = (1..=3).filter_map(|id| cluster.call::<_, ProduceResponse>(id, ApiKey::Produce, 9, &request));
        responses.map(|response| response.responses[0].partition_responses[0].error_code).find(|it| *it == error_code)
    });
}

fn until_serves(cluster: &Cluster, id: i32, topic: &str, expected: &[(i64, &str)]) {
    until(&format!("broker {id} serves {expected:?} of {topic}"), || {
        let records = cluster.served(id, topic)?.ok()?;
        expected.iter().all(|(offset, value)| records.contains(&(*offset, (*value).to_owned()))).then_some(())
    });
}

fn check_consumed(cluster: &Cluster, topic: &str, isolation_level: &str, expected: &[&str]) {
    let values = cluster.run(&format!(
        "console-consumer --topic {topic} --partition 0 --offset earliest --isolation-level {isolation_level} \
         --max-messages {} --timeout-ms 120000",
        expected.len()
    ));
    assert_eq!(values.lines().collect::<Vec<_>>(), expected);
}

fn until_shows(cluster: &Cluster, command: &str, expected: &str) {
    until(&format!("{command} shows {expected}"), || {
        let words = cluster.try_run(command).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        words.contains(expected).then_some(())
    });
}

#[test]
fn a_killed_cluster_of_format_2_opens_whole() {
    open("format-2", 1);
}

#[test]
fn a_killed_cluster_of_format_3_opens_whole() {
    open("format-3", 3);
}

#[test]
fn a_killed_cluster_of_format_4_opens_whole() {
    open("format-4", 2);
}

#[test]
fn a_killed_cluster_of_release_0_9_opens_whole() {
    check_backup(&open("0.9.0", 1));
}

#[test]
fn a_killed_cluster_of_format_7_opens_whole() {
    let cluster = open("format-7", 2);
    check_backup(&cluster);
    until_response(&cluster, "validated", b"\0\0\0\0\x02\0", ResponseError::InvalidRecord.code());
    until_response(&cluster, "validated", b"\0\0\0\0\x01\0", 0);
}
