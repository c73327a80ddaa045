//! Faults that one node can have: disks, transactions and offsets.

use std::{fs, io::Write as _};

use jiff::Timestamp;
use kafka_protocol::{
    messages::{
        ProduceRequest, ProduceResponse, RequestHeader,
        produce_request::{PartitionProduceData, TopicProduceData},
    },
    protocol::{Decodable as _, Encodable as _},
};
use milena_client::{addresses, text, topic_name};
use milena_net::Connector;
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, PATIENCE, Voters};

use super::{assert_evidence, block_on, cluster::commit, cure, doctor, finding, ids, until_diagnosis, until_findings};
use crate::small_disk::SmallDisk;

/// An old version, because in the newest ones the broker tells the coordinator about the transaction (KIP-890).
const PRODUCE_VERSION: i16 = 8;

/// Appends a record of this age. With a producer id, it opens a transaction that no coordinator knows.
pub(crate) fn produce(nodes: &Nodes, topic: &str, producer_id: Option<i64>, age_minutes: i64) {
    let mut batch = BatchBuilder::new();
    if let Some(id) = producer_id {
        batch = batch.producer(id, 0, 0).transactional(true);
    }
    batch.append(Timestamp::now().as_millisecond() - age_minutes * 60_000, None, Some(b"order"), []);
    assert_eq!(send(nodes, topic, batch, producer_id.is_some()), 0);
}

/// Returns the error code of a Produce request with this batch.
pub(crate) fn send(nodes: &Nodes, topic: &str, batch: BatchBuilder, is_transactional: bool) -> i16 {
    let partition = PartitionProduceData::default().with_records(Some(batch.build().expect("a batch").freeze()));
    let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![partition]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_transactional_id(is_transactional.then(|| text("lost").into()))
        .with_topic_data(vec![topic]);

    let mut frame = Vec::new();
    RequestHeader::default().with_request_api_version(PRODUCE_VERSION).encode(&mut frame, 1).expect("a header");
    request.encode(&mut frame, PRODUCE_VERSION).expect("a request");
    let address = addresses(&nodes.address(1)).expect("an address").remove(0);
    let answer = block_on(async {
        Connector::default().open(&address.host, address.port).await?.call(&frame, 1 << 20, PATIENCE).await
    });

    let answer = ProduceResponse::decode(&mut answer.expect("an answer").slice(4..), PRODUCE_VERSION);
    answer.expect("a Produce answer").responses[0].partition_responses[0].error_code
}

#[test]
fn a_hanging_transaction_is_found_and_its_command_aborts_it() {
    let nodes = Nodes::started(1, "transaction.partition.verification.enable=false");
    nodes.run("topics --create --topic orders");
    produce(&nodes, "orders", Some(7), 1);
    until_findings(&nodes.bootstrap(), &[]);

    produce(&nodes, "orders", Some(8), 20);
    let diagnosis = until_findings(&nodes.bootstrap(), &["transaction-hanging"]);
    assert_evidence(&diagnosis, "transaction-hanging", "orders-0: open since offset 1, producer 8");

    cure(&diagnosis.report.findings[0].commands);
    until_findings(&nodes.bootstrap(), &[]);
}

#[test]
fn an_offset_below_the_log_start_is_found_and_its_command_resets_it() {
    let nodes = Nodes::started(1, "");
    nodes.run("topics --create --topic orders");
    for _ in 0..3 {
        produce(&nodes, "orders", None, 0);
    }
    commit(&nodes, "too slow", "orders", 1);
    commit(&nodes, "in-time", "orders", 2);

    let file = nodes.dir().join("delete.json");
    fs::write(&file, r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 2}]}"#).unwrap();
    nodes.run(&format!("delete-records --offset-json-file {}", file.display()));
    let diagnosis = until_findings(&nodes.bootstrap(), &["offsets-deleted"]);
    assert_eq!(
        diagnosis.report.findings[0].evidence,
        ["group too slow has committed offset 1 in orders-0, but the partition's log starts at 2"]
    );

    cure(&diagnosis.report.findings[0].commands);
    until_findings(&nodes.bootstrap(), &[]);
}

#[test]
fn internal_topics_that_need_more_brokers_are_found() {
    let nodes = Nodes::started(
        1,
        "offsets.topic.replication.factor=3\ntransaction.state.log.replication.factor=2\ndefault.replication.factor=3",
    );
    let diagnosis =
        until_findings(&nodes.bootstrap(), &["groups-impossible", "topics-impossible", "transactions-impossible"]);
    assert_evidence(&diagnosis, "groups-impossible", "offsets.topic.replication.factor=3");
}

#[test]
fn the_topic_of_share_groups_is_missed_only_if_there_is_one() {
    let nodes = Nodes::started(1, "share.coordinator.state.topic.replication.factor=3");
    nodes.run("topics --create --topic jobs");
    until_findings(&nodes.bootstrap(), &[]);

    let diagnosis = milena_test_nodes::until("the group exists", || {
        nodes.run("console-share-consumer --topic jobs --timeout-ms 300");
        Some(doctor(&nodes.bootstrap(), "")).filter(|diagnosis| ids(diagnosis).contains(&"share-groups-impossible"))
    });
    assert_evidence(&diagnosis, "share-groups-impossible", "share.coordinator.state.topic.replication.factor=3");
}

#[test]
fn a_failed_log_dir_is_found() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let second = nodes.dir().join("second");
    nodes.set(1, &format!("log.dirs={},{}", nodes.log_dir(1).display(), second.display()));
    nodes.start_all();

    fs::rename(&second, nodes.dir().join("lost")).unwrap();
    fs::write(&second, "").unwrap();
    nodes.run("topics --create --topic orders --partitions 2");

    let diagnosis = until_diagnosis(&nodes.bootstrap(), |diagnosis| ids(diagnosis).contains(&"log-dir-offline"));
    assert_eq!(finding(&diagnosis, "log-dir-offline").evidence.len(), 1);
    assert_evidence(&diagnosis, "log-dir-offline", &format!("{} on broker 1", second.display()));
}

#[test]
#[ignore = "needs root"]
fn a_filling_disk_is_a_warning_and_then_an_error() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let disk = SmallDisk::mount(nodes.dir().join("small"));
    let (metadata, data) = (nodes.log_dir(1), disk.0.join("data"));
    nodes.set(1, &format!("metadata.log.dir={}\nlog.dirs={}", metadata.display(), data.display()));
    nodes.start_all();
    nodes.run("topics --create --topic orders");
    let words = format!("{} --min-free-disk 10", nodes.bootstrap());
    until_findings(&words, &[]);

    let mut ballast = fs::File::create(disk.0.join("ballast")).unwrap();
    ballast.write_all(&vec![0; 59 << 20]).unwrap();
    let diagnosis = until_findings(&words, &["disk-nearly-full"]);
    assert_evidence(&diagnosis, "disk-nearly-full", "of 64.0 MiB free; the largest topic is orders");
    assert_eq!(diagnosis.report.findings[0].commands, [""; 0], "a lower retention would not free this disk");

    assert!(ballast.write_all(&vec![0; 6 << 20]).is_err());
    assert_eq!(until_findings(&words, &["disk-full"]).exit_code(), 1);
}

/// Starts a node whose partitions are on a tmpfs with these options.
fn on_tmpfs(options: &str) -> (SmallDisk, Nodes) {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let disk = SmallDisk::mount_as(nodes.dir().join("volume"), "tmpfs", options);
    nodes.set(1, &format!("metadata.log.dir={}\nlog.dirs={}/data", nodes.log_dir(1).display(), disk.0.display()));
    nodes.start_all();
    (disk, nodes)
}

/// The size was negative, so the doctor skipped its check.
#[test]
#[ignore = "needs root"]
fn a_volume_of_eight_exbibytes_has_the_largest_size() {
    let (_disk, nodes) = on_tmpfs("size=8e");
    let log_dirs = block_on(milena_client::brokers::log_dirs(&mut super::client(&nodes.bootstrap()), 1)).unwrap();
    assert_eq!(log_dirs[0].total_bytes, i64::MAX);
}

/// The doctor advised to start the running broker, and the log asked for disk space on an empty volume.
#[test]
#[ignore = "needs root"]
fn a_volume_without_inodes_is_named_as_the_reason() {
    let (_disk, nodes) = on_tmpfs("size=1g,nr_inodes=40");
    nodes.run("topics --create --topic orders --partitions 12");

    let diagnosis = until_findings(&nodes.bootstrap(), &["partitions-offline", "replica-not-opened"]);
    assert_evidence(&diagnosis, "partitions-offline", "has replicas [1], and broker 1 is running");
    assert_evidence(&diagnosis, "replica-not-opened", "no free inodes");
    assert!(nodes.log(1).contains("no free inodes"));

    nodes.run("topics --delete --topic orders");
    until_findings(&nodes.bootstrap(), &[]);
}
