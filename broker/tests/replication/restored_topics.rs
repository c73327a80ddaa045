//! The broker's side of a restore from a backup, through `milena_client::restore`. The tests make up the saved batches.

use std::collections::BTreeMap;
use std::ops::Range;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceResponse,
};
use milena_client::restore::{self, Append, NewTopic, Seal, State, Target};
use milena_client::{Error, Servers, Settings, addresses};
use milena_protocol::compression::{Codec, Level};
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::legacy::{Magic, MessageSetBuilder};
use milena_protocol::record_batch::{BatchHeader, recompute_crc, set_base_offset};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, PATIENCE, until};
use tokio::runtime::Runtime;
use uuid::Uuid;

use super::{Cluster, TOPIC};
use crate::client::requests::produce_to;
use crate::client::{Client, topic_name};
use crate::support;

/// A process that restores one topic.
struct Tool {
    runtime: Runtime,
    client: milena_client::Client,
    topic: NewTopic,
    topic_id: Uuid,
    /// How long an append waits for disk space or uploads.
    wait_max: Duration,
}

impl Tool {
    fn new(nodes: &Nodes, name: &str, partitions: i32) -> Self {
        let settings = Settings::read(&BTreeMap::new()).unwrap();
        let mut client =
            milena_client::Client::new(settings, addresses(&nodes.bootstrap()).unwrap(), Servers::Brokers, |_| ());
        client.set_operation_timeout(PATIENCE.as_millis() as u64);
        let configs = [("retention.ms".to_owned(), "-1".to_owned())].into();
        let topic = NewTopic {
            name: name.to_owned(),
            restore_id: Uuid::from_u128(7),
            partitions,
            replication_factor: -1,
            configs,
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { runtime, client, topic, topic_id: Uuid::nil(), wait_max: PATIENCE }
    }

    fn with(mut self, key: &str, value: &str) -> Self {
        self.topic.configs.insert(key.to_owned(), value.to_owned());
        self
    }

    fn target(&self) -> Target {
        let NewTopic { name, restore_id, partitions, .. } = self.topic.clone();
        Target { name, topic_id: self.topic_id, restore_id, partitions }
    }

    fn begin(&mut self) -> Result<State, Error> {
        let status =
            self.runtime.block_on(restore::begin(&mut self.client, slice::from_ref(&self.topic)))?.remove(0)?;
        self.topic_id = status.topic_id;
        Ok(status.state)
    }

    /// Aims at a topic without `begin`.
    fn look_up(&mut self) {
        let mut topics = self.runtime.block_on(self.client.topics(Some(&[&self.topic.name]), false)).unwrap();
        self.topic_id = topics.remove(&self.topic.name).unwrap().unwrap().id;
    }

    fn positions(&mut self) -> Vec<Range<i64>> {
        let targets = [self.target()];
        self.runtime.block_on(restore::positions(&mut self.client, &targets)).unwrap().remove(0)
    }

    /// Appends to partition 0.
    fn append(&mut self, start: i64, at: i64, batches: &[Vec<u8>]) -> Result<(), Error> {
        self.send(Append { partition: 0, start, at, records: batches.concat().into() })
    }

    fn seal(&mut self, partition: i32, at: i64, range: Range<i64>) -> Result<(), Error> {
        self.send(Seal { partition, at, range }.into())
    }

    fn send(&mut self, append: Append) -> Result<(), Error> {
        let topics = [(self.target(), vec![append])];
        self.runtime.block_on(restore::append(&mut self.client, &topics, self.wait_max, |_| ()))
    }

    fn finish(&mut self, ends: &[i64]) -> Result<(), Error> {
        let topics = [(self.target(), ends.to_vec())];
        self.runtime.block_on(restore::finish(&mut self.client, &topics))
    }
}

fn lone_node(properties: &str) -> Nodes {
    let mut nodes = support::lone_node(&format!(
        "offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n{properties}"
    ));
    nodes.start(1);
    nodes
}

/// A batch whose records have their offsets as keys and values.
fn batch(builder: BatchBuilder, offsets: Range<i64>) -> Vec<u8> {
    let mut builder = builder.base_offset(offsets.start);
    for offset in offsets.map(|offset| offset.to_string()) {
        builder.append(1_000, Some(offset.as_bytes()), Some(offset.as_bytes()), []);
    }
    builder.build().unwrap().to_vec()
}

fn plain(offsets: Range<i64>) -> Vec<u8> {
    batch(BatchBuilder::new(), offsets)
}

/// Two of these do not fit into the smallest segment.
fn large(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(offset);
    builder.append(1_000, None, Some(&vec![b'x'; 700_000]), []);
    builder.build().unwrap().to_vec()
}

fn in_transaction(producer_id: i64, offsets: Range<i64>) -> Vec<u8> {
    batch(BatchBuilder::new().producer(producer_id, 0, 0).transactional(true), offsets)
}

fn marker(producer_id: i64, result: TransactionResult, offset: i64) -> Vec<u8> {
    let mut marker = EndTransactionMarker { result, coordinator_epoch: 3 }.batch(producer_id, 0, 1_000);
    set_base_offset(&mut marker, offset);
    marker.to_vec()
}

fn old_wrapper(magic: Magic, offsets: Range<i64>) -> Vec<u8> {
    let mut builder = MessageSetBuilder::new(magic).compression(Codec::Gzip);
    for offset in offsets {
        builder.append(offset, 1_000, None, Some(offset.to_string().as_bytes()));
    }
    builder.build().unwrap()
}

/// The batch with another header, and a valid checksum.
fn forged(mut batch: Vec<u8>, change: impl FnOnce(&mut BatchHeader)) -> Vec<u8> {
    let mut header = BatchHeader::parse(&batch).unwrap();
    change(&mut header);
    header.write(&mut batch);
    recompute_crc(&mut batch);
    batch
}

/// The error code and the offset of a record of producer 0 with sequence number 0.
fn produce(nodes: &Nodes, partition: i32) -> (i16, i64) {
    let records = Bytes::from(batch(BatchBuilder::new().producer(0, 0, 0), 0..1));
    let mut client = Client::connect(nodes.address(1));
    client.send(ApiKey::Produce, 9, &produce_to(TOPIC, partition, -1, records));
    let response: ProduceResponse = client.receive(ApiKey::Produce, 9);
    let row = &response.responses[0].partition_responses[0];
    (row.error_code, row.base_offset)
}

/// The error codes of a Fetch and of a ListOffsets for the log start.
fn reads(nodes: &Nodes) -> [i16; 2] {
    let mut client = Client::connect(nodes.address(1));
    let partition = FetchPartition::default().with_fetch_offset(1_000).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
    client.send(ApiKey::Fetch, 12, &FetchRequest::default().with_max_bytes(1 << 20).with_topics(vec![topic]));
    let fetched: FetchResponse = client.receive(ApiKey::Fetch, 12);

    let partitions = vec![ListOffsetsPartition::default().with_timestamp(-2)];
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
    client.send(ApiKey::ListOffsets, 7, &request);
    let listed: ListOffsetsResponse = client.receive(ApiKey::ListOffsets, 7);
    [fetched.responses[0].partitions[0].error_code, listed.topics[0].partitions[0].error_code]
}

/// The first committed values of partition 0.
fn consume(nodes: &Nodes, count: usize) -> String {
    let options = format!("--isolation-level read_committed --max-messages {count} --timeout-ms 60000");
    nodes.run(&format!("console-consumer --topic t --partition 0 --offset earliest {options}"))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(outcome: Result<T, Error>, error: ResponseError, words: &str) {
    let failure = outcome.unwrap_err();
    assert!(failure.is(error) && failure.message.contains(words), "{failure:?}");
}

#[test]
fn a_restored_topic_has_the_saved_offsets_and_forgets_the_old_producers() {
    let mut nodes = lone_node("transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1");
    let mut tool = Tool::new(&nodes, TOPIC, 3).with("max.message.bytes", "100").with("confluent.tier.enable", "true");
    let planned = tool.runtime.block_on(restore::plan(&mut tool.client, slice::from_ref(&tool.topic)));
    let planned = planned.unwrap().remove(0).unwrap();
    assert_eq!((planned.state, &*planned.configs["retention.ms"]), (State::Absent, "-1"));
    assert_eq!(
        (&*planned.configs["cleanup.policy"], &*planned.refused_configs[0].0),
        ("delete", "confluent.tier.enable")
    );
    assert_eq!(nodes.run("topics --list").trim(), "");
    assert_eq!(tool.begin().unwrap(), State::Restoring);

    // The log start is inside the first batch. Producer 1 commits, producer 2 aborts, and producer 3 never decides.
    let saved = [
        old_wrapper(Magic::V1, 100..103),
        batch(BatchBuilder::new().producer(0, 0, 0), 103..104),
        batch(BatchBuilder::new().compression(Codec::Zstd, Level::DEFAULT), 110..112),
        in_transaction(1, 112..113),
        in_transaction(2, 113..114),
        in_transaction(3, 114..115),
        marker(1, TransactionResult::Commit, 115),
        marker(2, TransactionResult::Abort, 116),
    ];
    tool.append(101, 0, &saved[..2]).unwrap();
    assert_eq!(produce(&nodes, 0).0, ResponseError::NotEnoughReplicas.code());
    assert_eq!(reads(&nodes), [ResponseError::OffsetNotAvailable.code(); 2]);
    let findings = nodes.try_run("doctor --min-free-disk 0").stdout;
    assert!(findings.contains("restore-unfinished") && findings.ends_with("\n1 warning.\n"), "{findings}");
    let listed = nodes.try_run("get-offsets --topic t");
    assert!(listed.stderr.contains("until its restore has finished"), "{listed:?}");
    assert!(nodes.try_run("topics --alter --topic t --partitions 4").stdout.contains("is being restored"));

    nodes.kill(1);
    nodes.start(1);
    assert_eq!(reads(&nodes), [ResponseError::OffsetNotAvailable.code(); 2]);
    let mut tool = Tool::new(&nodes, TOPIC, 3);
    assert_eq!(tool.begin().unwrap(), State::Restoring);
    assert_eq!(tool.positions(), [101..104, 0..0, 0..0]);
    assert_fails(tool.append(101, 112, &saved[3..]), ResponseError::OffsetOutOfRange, "Run the restore again");
    assert_fails(tool.seal(0, 117, 101..120), ResponseError::OffsetOutOfRange, "lacks the records up to offset 117");
    for _ in 0..2 {
        tool.append(101, 0, &saved).unwrap();
        tool.seal(0, 117, 101..120).unwrap();
        tool.seal(1, 0, 50..50).unwrap();
        tool.seal(2, 0, 0..0).unwrap();
    }
    assert_fails(tool.finish(&[120, 51, 0]), ResponseError::OffsetOutOfRange, "t-1");
    assert_eq!(tool.begin().unwrap(), State::Restoring);
    for _ in 0..2 {
        tool.finish(&[120, 50, 0]).unwrap();
    }
    assert_fails(tool.finish(&[121, 50, 0]), ResponseError::OffsetOutOfRange, "t-0");
    assert_fails(tool.append(101, 121, &[plain(121..122)]), ResponseError::PolicyViolation, "has finished");

    // The saved batch at offset 103 has the same producer id and sequence number.
    assert_eq!([0, 1, 2].map(|partition| produce(&nodes, partition)), [(0, 121), (0, 50), (0, 0)]);
    nodes.kill(1);
    nodes.start(1);
    assert_eq!(produce(&nodes, 0), (0, 121), "the new producer's state survives");
    assert_eq!(tool.begin().unwrap(), State::Finished);
    assert_eq!(nodes.run("get-offsets --topic t --time earliest"), "t:0:101\nt:1:50\nt:2:0\n");
    assert_eq!(consume(&nodes, 7), "101\n102\n103\n110\n111\n112\n0\n");
}

#[test]
fn a_restore_writes_only_to_its_own_topics_and_needs_create_and_write() {
    let nodes = lone_node(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         allow.everyone.if.no.acl.found=true
         schema.registry.topic=_schemas",
    );
    let source = lone_node("");
    Client::connect(source.address(1)).create_topic("mirrored", 1, &[]);
    let keys = nodes.dir().join("source.properties");
    std::fs::write(&keys, format!("bootstrap.servers={}", source.bootstrap())).unwrap();
    nodes.run(&format!("cluster-mirrors --mirror old --create --mirror-config {}", keys.display()));
    nodes.run("cluster-mirrors --mirror old --start --topics mirrored");
    until("the topic is mirrored", || nodes.run("topics --list").find("mirrored"));
    let mut client = Client::connect(nodes.address(1));
    client.create_topic("ordinary", 1, &[]);
    Tool::new(&nodes, "other", 1).begin().unwrap();

    for name in ["ordinary", "mirrored", "other"] {
        let mut tool = Tool::new(&nodes, name, 1);
        tool.topic.restore_id = Uuid::nil();
        assert_fails(tool.begin(), ResponseError::TopicAlreadyExists, "another name");
        tool.look_up();
        assert_fails(tool.append(0, 0, &[plain(0..1)]), ResponseError::PolicyViolation, "has not created");
        assert_fails(tool.finish(&[0]), ResponseError::PolicyViolation, "has not created");
    }
    assert!(!nodes.run("cluster-mirrors --describe").contains("other"));
    assert_fails(Tool::new(&nodes, "__transaction_state", 1).begin(), ResponseError::InvalidTopicException, "internal");

    // An operator can give up even the protected topic. Its log is not quarantined.
    assert_fails(Tool::new(&nodes, "_schemas", 2).begin(), ResponseError::PolicyViolation, "one partition");
    for is_finished in [false, true] {
        let mut tool = Tool::new(&nodes, "_schemas", 1);
        assert_eq!(tool.begin().unwrap(), State::Restoring);
        tool.append(0, 0, &[plain(0..1)]).unwrap();
        if is_finished {
            tool.finish(&[1]).unwrap();
        }
        assert_eq!(client.delete_topic("_schemas") != 0, is_finished);
    }
    assert!(nodes.run("configs --describe --topic _schemas").contains("cleanup.policy=compact"));
    let mut names = std::fs::read_dir(nodes.log_dir(1)).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().ends_with("-stray")));

    let mut revoked = Tool::new(&nodes, "written", 1);
    revoked.begin().unwrap();
    for acl in [
        "--operation Create --operation Write --topic both",
        "--operation Create --operation Describe --topic created",
        "--operation Write --topic written",
        "--operation ClusterAction --cluster",
    ] {
        nodes.run(&format!("acls --add --allow-principal User:ANONYMOUS {acl}"));
    }
    let denied = ResponseError::TopicAuthorizationFailed;
    assert_fails(Tool::new(&nodes, "created", 1).begin(), denied, "Create and Write");
    assert_fails(revoked.append(0, 0, &[plain(0..1)]), denied, "Create and Write");
    let mut tool = Tool::new(&nodes, "both", 1);
    tool.begin().unwrap();
    tool.append(0, 0, &[plain(0..1)]).unwrap();
    tool.finish(&[1]).unwrap();

    let log = nodes.log(1);
    let count = |words: [&str; 2]| log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count();
    let actions = ["BeginRestore", "AppendRestore", "FinishRestore"];
    assert_eq!(actions.map(|action| count([action, "\"both\""])), [1, 0, 1], "{log}");
    assert_eq!(count(["AppendRestore", "\"written\""]), 1);
}

#[test]
fn each_topic_of_a_request_has_its_own_permissions_outcome_and_audit_lines() {
    let mut nodes = support::lone_node(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         allow.everyone.if.no.acl.found=true",
    );
    let log_dirs = format!("log.dirs={0}/first,{0}/second", nodes.dir().display());
    nodes.set(1, &log_dirs);
    nodes.start(1);
    Client::connect(nodes.address(1)).create_topic("t50", 1, &[]);
    nodes.run("acls --add --allow-principal User:ANONYMOUS --operation Create --topic t70");

    // These topics need two requests.
    let Tool { runtime, mut client, topic, .. } = Tool::new(&nodes, TOPIC, 1);
    let topics: Vec<_> = (0..103).map(|number| NewTopic { name: format!("t{number}"), ..topic.clone() }).collect();
    let outcomes = runtime.block_on(restore::begin(&mut client, &topics)).unwrap();
    let (mut appends, mut ends) = (Vec::new(), Vec::new());
    for ((number, NewTopic { name, restore_id, .. }), outcome) in (0_i64..).zip(topics).zip(outcomes) {
        match number {
            50 => assert_fails(outcome, ResponseError::TopicAlreadyExists, "'t50'"),
            70 => assert_fails(outcome, ResponseError::TopicAuthorizationFailed, "topic t70"),
            _ => {
                let target = Target { name, topic_id: outcome.unwrap().topic_id, restore_id, partitions: 1 };
                let append = Append { partition: 0, start: 0, at: 0, records: plain(0..number + 1).into() };
                appends.push((target.clone(), vec![append]));
                ends.push((target, vec![number + 1]));
            }
        }
    }
    runtime.block_on(restore::append(&mut client, &appends, PATIENCE, |_| ())).unwrap();

    let disks = runtime.block_on(restore::disks(&mut client)).unwrap().remove(&1).unwrap();
    assert_eq!((disks.len(), disks[0].logs.len()), (1, 101), "both log dirs are on one disk");
    ends[100].1[0] += 1;
    assert_fails(runtime.block_on(restore::finish(&mut client, &ends)), ResponseError::OffsetOutOfRange, "t102-0");
    assert_eq!(runtime.block_on(client.unfinished_restores()).unwrap().len(), 101);
    ends[100].1[0] -= 1;
    runtime.block_on(restore::finish(&mut client, &ends)).unwrap();
    assert_eq!(nodes.run("get-offsets --topic t102"), "t102:0:103\n");
    assert!(runtime.block_on(client.unfinished_restores()).unwrap().is_empty());

    let log = nodes.log(1);
    let lines = |action: &str, word: &str| log.lines().filter(|it| it.contains(action) && it.contains(word)).count();
    assert_eq!([lines("BeginRestore", "restore_id"), lines("FinishRestore", "restore_id")], [103, 101], "{log}");
    assert_eq!(lines("BeginRestore", "TOPIC_AUTHORIZATION_FAILED"), 1, "{log}");

    nodes.run("acls --add --allow-principal User:other --operation Describe --cluster");
    let denied = runtime.block_on(restore::disks(&mut client));
    assert_fails(denied, ResponseError::ClusterAuthorizationFailed, "Describe on the cluster");
}

/// A restore wrote as fast as it could. The uploads, local retention and the removal of files ran only at their intervals.
#[test]
fn a_tiered_topic_leaves_the_disk_during_its_restore_which_waits_for_the_uploads() {
    let mut nodes = support::lone_node(
        "remote.log.storage.system.enable=true
         remote.log.manager.task.interval.ms=3600000
         remote.log.manager.task.retry.backoff.max.ms=500
         log.initial.task.delay.ms=3600000
         log.segment.delete.delay.ms=3600000",
    );
    let [store, away] = ["store", "away"].map(|name| nodes.dir().join(name));
    nodes.set(1, &format!("rsm.config.dir={}", store.display()));
    nodes.start(1);
    let tool = Tool::new(&nodes, TOPIC, 1).with("remote.storage.enable", "true");
    let mut tool = tool.with("segment.bytes", "1048576").with("local.retention.bytes", "1");
    tool.begin().unwrap();

    // These segments cannot be uploaded before the marker arrives, so they must not delay it.
    tool.wait_max = Duration::ZERO;
    tool.append(0, 0, &[in_transaction(1, 0..1)]).unwrap();
    for offset in 1..5 {
        tool.append(0, offset, &[large(offset)]).unwrap();
    }
    tool.append(0, 5, &[marker(1, TransactionResult::Commit, 5)]).unwrap();
    tool.wait_max = PATIENCE;
    tool.append(0, 6, &[large(6)]).unwrap();
    until("only the active segment is on the disk", || {
        let files = std::fs::read_dir(nodes.log_dir(1).join("t-0")).unwrap().flatten();
        (files.filter(|file| file.file_name().to_string_lossy().contains(".log")).count() == 1).then_some(())
    });

    // An empty directory stands for a store that is not mounted.
    std::fs::rename(&store, &away).unwrap();
    std::fs::create_dir(&store).unwrap();
    tool.wait_max = Duration::ZERO;
    let mut outcomes = (7..12).map(|offset| (offset, tool.append(0, offset, &[large(offset)])));
    let (delayed, outcome) = outcomes.find(|(_, outcome)| outcome.is_err()).unwrap();
    assert_fails(outcome, ResponseError::ThrottlingQuotaExceeded, "segments to remote storage");
    assert_eq!(tool.positions()[0], 0..delayed);

    std::fs::rename(&away, &store).unwrap();
    tool.wait_max = PATIENCE;
    tool.append(0, delayed, &[large(delayed)]).unwrap();
    tool.finish(&[delayed + 1]).unwrap();
    assert_eq!(consume(&nodes, 1), "0\n");
}

#[test]
fn invalid_batches_are_refused_and_odd_ones_survive_compaction_and_a_restart() {
    let mut nodes = lone_node("log.cleaner.backoff.ms=20");
    let mut tool = Tool::new(&nodes, TOPIC, 1).with("cleanup.policy", "compact").with("min.cleanable.dirty.ratio", "0");
    tool.begin().unwrap();

    let commit = || marker(1, TransactionResult::Commit, 0);
    let mut corrupt = plain(0..1);
    corrupt[30] ^= 1;
    for invalid in [
        plain(i64::MAX - 1..i64::MAX),
        plain(-1..1),
        [plain(0..2), plain(1..2)].concat(),
        [plain(0..1), vec![0; 5]].concat(),
        corrupt,
        forged(plain(0..2), |header| header.records_count = 1),
        forged(plain(0..2), |header| header.records_count = -1),
        forged(plain(0..2), |header| (header.records_count, header.last_offset_delta) = (i32::MAX, i32::MAX)),
        forged(plain(0..2), |header| header.last_offset_delta = i32::MAX),
        forged(plain(0..2), |header| header.last_offset_delta = i32::MIN),
        forged(plain(0..1), |header| header.attributes = header.attributes.with_control(true)),
        forged(commit(), |header| header.producer_id = -1),
        forged(commit(), |header| header.attributes = header.attributes.with_codec(Codec::Gzip)),
        old_wrapper(Magic::V0, -3..1),
    ] {
        assert_fails(tool.append(0, 0, &[invalid]), ResponseError::InvalidRecord, "t-0");
    }
    assert_fails(tool.seal(0, 0, 0..i64::MAX), ResponseError::InvalidRecord, "t-0");
    assert_eq!(tool.positions(), vec![0..0; 1]);

    let (wide, last) = (1_i64 << 31, (1_i64 << 61) - 2);
    let extreme = |header: &mut BatchHeader| {
        (header.producer_id, header.producer_epoch, header.base_sequence) = (i64::MAX, i16::MIN, i32::MIN);
        (header.base_timestamp, header.max_timestamp) = (i64::MAX, i64::MIN);
    };
    let odd = [
        forged(plain(wide..wide + 2), extreme),
        forged(plain(wide + 2..wide + 3), |header| header.max_timestamp = i64::MAX),
        marker(i64::MAX, TransactionResult::Abort, wide + 3),
        forged(plain(wide + 9..wide + 10), |header| header.last_offset_delta = (1 << 30) - 1),
        forged(in_transaction(5, 3 * wide..3 * wide + 1), |header| header.producer_id = -2),
        forged(in_transaction(6, 9 * wide..9 * wide + 1), |header| header.producer_epoch = i16::MAX),
        plain(last - 1..last),
    ];
    tool.append(0, 0, &odd).unwrap();
    tool.finish(&[last]).unwrap();
    nodes.until_printed(1, "cleaned log t-0");
    nodes.kill(1);
    nodes.start(1);
    assert_eq!(produce(&nodes, 0), (0, last + 1));
    assert!(consume(&nodes, 7).ends_with(&format!("{}\n0\n", last - 1)));
    assert!(!nodes.log(1).contains("ERROR"), "{}", nodes.log(1));
}

/// Kafka stores such a batch. If a restore refused it, one producer could make every point useless.
#[test]
fn a_batch_above_the_decompression_limit_is_restored() {
    let nodes = lone_node("");
    let mut tool = Tool::new(&nodes, TOPIC, 1);
    tool.begin().unwrap();
    let mut large = BatchBuilder::new().compression(Codec::Zstd, Level::DEFAULT);
    large.append(0, None, Some(&vec![0; 101 << 20]), []);
    tool.append(0, 0, &[large.build().unwrap().to_vec(), plain(1..2)]).unwrap();
    tool.finish(&[2]).unwrap();
    assert_eq!(produce(&nodes, 0), (0, 2));
}

#[test]
fn two_processes_restore_a_topic_while_its_leader_is_killed() {
    let mut cluster = Cluster::start_with("default.replication.factor=3\nmin.insync.replicas=2");
    let saved: Vec<_> = (0..60).map(|index| plain(500 + 3 * index..502 + 3 * index)).collect();
    let [mut first, mut second] = [(); 2].map(|()| Tool::new(&cluster, TOPIC, 1));
    first.begin().unwrap();
    first.append(500, 0, &saved[..10]).unwrap();
    second.begin().unwrap();

    // The leader dies with batches that a follower lacks.
    let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
    // The tools ask node 1 for metadata, so it must not stall.
    let stalled = if leader == 2 { 3 } else { 2 };
    let segment = cluster.log_of(leader, 0).join(format!("{:020}.log", 500));
    let size = std::fs::metadata(&segment).unwrap().len();
    cluster.signal(stalled, "STOP");
    std::thread::scope(|scope| {
        for (tool, count) in [(&mut first, 7), (&mut second, 4)] {
            let saved = &saved;
            scope.spawn(move || {
                for (index, batches) in (10..).step_by(count).zip(saved[10..].chunks(count)) {
                    tool.append(500, 499 + 3 * index, batches).unwrap();
                }
            });
        }
        until("the leader appends", || (std::fs::metadata(&segment).unwrap().len() > size).then_some(()));
        cluster.kill(leader);
        cluster.signal(stalled, "CONT");
    });
    std::thread::scope(|scope| {
        for tool in [&mut first, &mut second] {
            scope.spawn(|| tool.finish(&[679]).unwrap());
        }
    });

    let leader = until("a leader is known", || Some(cluster.partition()?.leader_id.0).filter(|id| *id != leader));
    let restored = Client::connect(cluster.address(leader)).batches(TOPIC, 500);
    let checksums: Vec<_> =
        restored.iter().map(|(offset, batch)| (*offset, BatchHeader::parse(batch).unwrap().crc)).collect();
    let headers = saved.iter().map(|batch| BatchHeader::parse(batch).unwrap());
    assert_eq!(checksums, headers.map(|header| (header.base_offset, header.crc)).collect::<Vec<_>>());
    assert_eq!(cluster.produce("new"), 679);
}
