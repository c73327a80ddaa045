//! A transaction whose marker is lost ends as its coordinator has decided, or as the operator says. Broker 1 is the
//! coordinator.

use std::fs;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
};
use milena_protocol::control_record::TransactionResult::{self, Abort, Commit};

use super::lost::{FOURTH, four_brokers};
use super::rebuilt::segment_at;
use super::*;

const TRANSACTIONS: &str = "__transaction_state";
/// A marker has the time of the clock. It stays in the segment of its records only if they have that too.
const KEYS: &str =
    "log.message.timestamp.type=LogAppendTime\nbroker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms=500";

/// The two protocols of transactions (KIP-890).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    KeepsEpoch,
    BumpsEpoch,
}

struct Producer {
    transactional_id: TransactionalId,
    protocol: Protocol,
    id: ProducerId,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    fn start(cluster: &Cluster, name: &'static str, protocol: Protocol) -> Self {
        let transactional_id = TransactionalId(StrBytes::from_static_str(name));
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id.clone()))
            .with_transaction_timeout_ms(600_000);
        let response = until("the producer has an id", || {
            let response: InitProducerIdResponse = cluster.call(1, ApiKey::InitProducerId, 2, &request)?;
            (response.error_code == 0).then_some(response)
        });
        Self { transactional_id, protocol, id: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
    }

    /// Writes a record, and returns its offset.
    fn write(&mut self, cluster: &Cluster, value: &str) -> i64 {
        let offset = self.send_until(cluster, value, 0);
        self.sequence += 1;
        offset
    }

    /// Sends a record until the leader responds with this error code. Returns the offset in the response.
    fn send_until(&self, cluster: &Cluster, value: &str, error_code: i16) -> i64 {
        let version = if self.protocol == Protocol::BumpsEpoch { 12 } else { 9 };
        if self.protocol == Protocol::KeepsEpoch {
            self.add_partition(cluster);
        }
        let mut batch = BatchBuilder::new().producer(self.id.0, self.epoch, self.sequence).transactional(true);
        batch.append(1_700_000_000_000, Some(value.as_bytes()), Some(value.as_bytes()), []);
        let request = produce_to(TOPIC, 0, -1, batch.build().unwrap().freeze())
            .with_transactional_id(Some(self.transactional_id.clone()));
        until(&format!("{value} gets the error code {error_code}"), || {
            let leader = cluster.partition()?.leader_id.0;
            let response: ProduceResponse = cluster.call(leader, ApiKey::Produce, version, &request)?;
            let row = &response.responses[0].partition_responses[0];
            (row.error_code == error_code).then_some(row.base_offset)
        })
    }

    fn add_partition(&self, cluster: &Cluster) {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.transactional_id.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        until("the partition is added", || {
            let added: AddPartitionsToTxnResponse = cluster.call(1, ApiKey::AddPartitionsToTxn, 3, &request)?;
            (added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0).then_some(())
        });
    }

    /// Sends EndTxn, and does not wait for the marker.
    fn decide(&mut self, cluster: &Cluster, result: TransactionResult) {
        let version = if self.protocol == Protocol::BumpsEpoch { 5 } else { 3 };
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(result == Commit);
        let response = until("the transaction is decided", || {
            let response: EndTxnResponse = cluster.call(1, ApiKey::EndTxn, version, &request)?;
            (response.error_code == 0).then_some(response)
        });
        if self.protocol == Protocol::BumpsEpoch {
            self.epoch = response.producer_epoch;
            self.sequence = 0;
        }
    }

    /// Ends the transaction, and waits until its marker is written.
    fn end(&mut self, cluster: &Cluster, result: TransactionResult) {
        self.decide(cluster, result);
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![self.transactional_id.clone()]);
        until("the transaction is complete", || {
            let response: DescribeTransactionsResponse = cluster.call(1, ApiKey::DescribeTransactions, 0, &request)?;
            response.transaction_states[0].transaction_state.as_str().starts_with("Complete").then_some(())
        });
    }

    /// A whole transaction of one record.
    fn transact(&mut self, cluster: &Cluster, value: &str, result: TransactionResult) {
        self.write(cluster, value);
        self.end(cluster, result);
    }
}

/// One node with a compacted topic, whose recovery point follows each write.
fn single_replica() -> Cluster {
    let keys = "log.cleanup.policy=compact\nlog.flush.interval.messages=1\nlog.flush.offset.checkpoint.interval.ms=20";
    let mut cluster = Cluster(support::lone_node(&format!("{KEYS}\n{keys}")));
    cluster.start(1);
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_partitions(TOPIC, 1, &[1]);
    cluster
}

/// Commits the offsets 0 and 1, and gives up their corrupt marker after `kill -9`.
fn lose_commit_marker(cluster: &mut Cluster, producer: &mut Producer) {
    producer.write(cluster, "first");
    producer.transact(cluster, "second", Commit);
    let checkpoint = cluster.log_dir(1).join("recovery-point-offset-checkpoint");
    until("the marker is durable", || fs::read_to_string(&checkpoint).ok()?.contains("\nt 0 3\n").then_some(()));
    cluster.kill(1);

    let segment = segment_at(cluster, 1, 0);
    let mut bytes = fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&segment, bytes).unwrap();
    cluster.start(1);
    cluster.until_planned("Way out: keep the log of broker 1");
    recover_until_leads(cluster, 1);
}

fn two_replicas() -> Cluster {
    let cluster = four_brokers(KEYS);
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_partitions(TOPIC, 1, &[FOURTH, 3]);
    cluster.until_in_sync(&[3, FOURTH]);
    cluster
}

/// Elects broker 3, which lacks all that `meanwhile` writes.
fn lose_tail(cluster: &mut Cluster, meanwhile: impl FnOnce(&Cluster)) {
    cluster.stop(3);
    cluster.until_in_sync(&[FOURTH]);
    meanwhile(cluster);
    cluster.stop(FOURTH);
    cluster.start(3);
    cluster.until_planned("Way out: elect broker 3.");
    recover_until_leads(cluster, 3);
}

fn recover_until_leads(cluster: &Cluster, id: i32) {
    until("the partition has its leader", || {
        cluster.try_run("recover-partitions --yes");
        cluster.partition().filter(|it| it.leader_id == id)
    });
}

/// Runs the command that the plan prints to commit or abort the transaction at this offset.
fn follow_plan(cluster: &Cluster, action: &str, first_offset: i64) {
    let end = format!("--start-offset {first_offset}");
    let command = until("the plan names the transaction", || {
        let plan = cluster.try_run("recover-partitions").stdout;
        let mut commands = plan.lines().filter_map(|line| line.trim().strip_prefix("milena "));
        commands.find(|it| it.contains(&format!(" {action} ")) && it.ends_with(&end)).map(str::to_owned)
    });
    cluster.run(&command.replace("--bootstrap-server HOST:PORT", ""));
}

/// Checks all that a `read_committed` consumer gets.
fn check_committed(cluster: &Cluster, expected: &[&str]) {
    cluster.put("end", Some("end"));
    let values = cluster.run(&format!(
        "console-consumer --topic {TOPIC} --partition 0 --offset earliest --isolation-level read_committed \
         --max-messages {} --timeout-ms 60000",
        expected.len() + 1
    ));
    assert_eq!(values.lines().collect::<Vec<_>>(), [expected, &["end"]].concat());
    cluster.until_run("recover-partitions");
}

/// Consumers got nothing, and the producer's next abort removed the committed records.
#[test]
fn a_corrupt_commit_marker_is_written_again() {
    let mut cluster = single_replica();
    let mut producer = Producer::start(&cluster, "new", Protocol::BumpsEpoch);
    lose_commit_marker(&mut cluster, &mut producer);

    producer.transact(&cluster, "aborted", Abort);
    producer.transact(&cluster, "later", Commit);
    check_committed(&cluster, &["first", "second", "later"]);
}

#[test]
fn a_later_abort_does_not_decide_a_transaction_with_a_corrupt_marker() {
    let mut cluster = single_replica();
    let mut producer = Producer::start(&cluster, "old", Protocol::KeepsEpoch);
    lose_commit_marker(&mut cluster, &mut producer);

    producer.send_until(&cluster, "rejected", ResponseError::NotEnoughReplicas.code());
    producer.decide(&cluster, Abort);
    cluster.restart(1);
    cluster.until_printed(1, "the coordinator cannot prove its result");
    follow_plan(&cluster, "commit", 0);

    producer.transact(&cluster, "later", Commit);
    check_committed(&cluster, &["first", "second", "later"]);
}

/// Consumers waited, and the producer's next commit made the aborted record visible.
#[test]
fn after_an_election_provable_transactions_end_as_decided_or_go_on() {
    let mut cluster = two_replicas();
    let [mut aborted, mut committed, mut open] =
        ["aborted", "committed", "open"].map(|name| Producer::start(&cluster, name, Protocol::BumpsEpoch));
    aborted.write(&cluster, "aborted");
    committed.write(&cluster, "committed");
    open.write(&cluster, "open");
    lose_tail(&mut cluster, |cluster| {
        aborted.end(cluster, Abort);
        committed.end(cluster, Commit);
    });

    aborted.transact(&cluster, "later", Commit);
    open.transact(&cluster, "still open", Commit);
    check_committed(&cluster, &["committed", "open", "later", "still open"]);
}

/// The coordinator's last result for both producers is a commit, but not that of the transaction in the log.
#[test]
fn after_an_election_a_later_commit_does_not_decide_an_aborted_transaction() {
    let mut cluster = two_replicas();
    let mut producers = [("old", Protocol::KeepsEpoch), ("new", Protocol::BumpsEpoch)]
        .map(|(name, protocol)| Producer::start(&cluster, name, protocol));
    let first_offsets = producers.each_mut().map(|producer| producer.write(&cluster, "aborted"));
    lose_tail(&mut cluster, |cluster| {
        for producer in &mut producers {
            producer.end(cluster, Abort);
        }
        producers[1].transact(cluster, "lost", Commit);
    });

    for producer in &producers {
        producer.send_until(&cluster, "rejected", ResponseError::NotEnoughReplicas.code());
    }
    producers[0].decide(&cluster, Commit);
    for first_offset in first_offsets {
        follow_plan(&cluster, "abort", first_offset);
    }

    for producer in &mut producers {
        producer.transact(&cluster, "later", Commit);
    }
    check_committed(&cluster, &["later", "later"]);
}

/// The coordinator retried the marker of the producer's next transaction, and the next leader epoch accepted it.
#[test]
fn a_hold_after_a_power_cut_survives_a_restart() {
    const MARKER_BYTES: usize = 78;
    let keys = format!("{KEYS}\nreplica.high.watermark.checkpoint.interval.ms=3600000");
    let mut cluster = Cluster(support::lone_node(&keys));
    cluster.start(1);
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_partitions(TOPIC, 1, &[1]);
    let mut producer = Producer::start(&cluster, "old", Protocol::KeepsEpoch);
    producer.transact(&cluster, "first", Commit);
    producer.transact(&cluster, "second", Commit);
    cluster.kill(1);

    let segment = segment_at(&cluster, 1, 0);
    let bytes = fs::read(&segment).unwrap();
    fs::write(&segment, &bytes[..bytes.len() - MARKER_BYTES]).unwrap();
    cluster.start(1);
    cluster.until_printed(1, "the coordinator cannot prove its result");

    producer.send_until(&cluster, "rejected", ResponseError::NotEnoughReplicas.code());
    producer.end(&cluster, Abort);
    cluster.restart(1);
    follow_plan(&cluster, "commit", 2);

    producer.transact(&cluster, "later", Commit);
    check_committed(&cluster, &["first", "second", "later"]);
}

/// The coordinator cannot tell this transaction from the producer's previous one, but nothing is lost.
#[test]
fn an_open_transaction_of_an_older_client_goes_on_after_a_crash() {
    let mut cluster = single_replica();
    let mut producer = Producer::start(&cluster, "old", Protocol::KeepsEpoch);
    producer.transact(&cluster, "aborted", Abort);
    producer.write(&cluster, "before");
    cluster.kill(1);
    cluster.start(1);

    producer.transact(&cluster, "after", Commit);
    check_committed(&cluster, &["before", "after"]);
}
