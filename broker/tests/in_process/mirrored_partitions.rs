//! A mirrored partition: whom it refuses, its cut-over, and its log start. The source never answers, so the tests append for it.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, DeleteRecordsRequest, DeleteRecordsResponse,
    ProduceResponse, TransactionalId,
};
use milena::Broker;
use milena::replica::partition::{AccessError, Acks, AppendFailure, Partition, PartitionError};
use milena_metadata::UNASSIGNED_DIRECTORY;
use milena_metadata::mirror::{
    ChangeMirror, Finding, MirrorChange, MirrorConfig, MirrorState, PartitionReport, SourceTopic,
};
use milena_protocol::record_batch::{set_base_offset, set_leader_epoch};
use milena_protocol::records::BatchBuilder;
use milena_replica::mirroring::{follow_source_start, start_mirror_at};
use milena_storage::AppendOrigin;
use milena_test_nodes::Nodes;
use uuid::Uuid;

use crate::client::requests::produce_to;
use crate::client::{Client, PATIENCE, text, topic_name};
use crate::support::{lone_node, start, until_true};

const POLICY_VIOLATION: i16 = 44;
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// A broker whose topic `t` follows the mirror `old`.
struct Mirrored {
    broker: Broker,
    nodes: Nodes,
    _source: TcpListener,
}

impl Mirrored {
    async fn start(properties: &str, configs: &[(&str, &str)]) -> Self {
        let (nodes, source) = (lone_node(properties), TcpListener::bind("127.0.0.1:0").unwrap());
        let config = MirrorConfig([("bootstrap.servers".to_owned(), source.local_addr().unwrap().to_string())].into());
        let this = Self { broker: start(&nodes, 1).await.unwrap(), nodes, _source: source };
        this.change(MirrorChange::Create { config, source_cluster_id: "source".into() }).await;

        let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let topic = SourceTopic { name: "t".into(), source_topic_id: Uuid::nil(), partitions: 1, configs, joins: None };
        this.change(MirrorChange::Follow(vec![topic])).await;
        // No later change of the partition's metadata then interrupts a test.
        let directories = || this.broker.node().replicas.registration(&this.partition()).unwrap().directories.clone();
        until_true("the controller knows the log dir", async || !directories().contains(&UNASSIGNED_DIRECTORY)).await;
        this
    }

    async fn change(&self, change: MirrorChange) {
        let change = ChangeMirror { mirror: "old".into(), change };
        let outcome = Box::pin(self.broker.node().submit(change, PATIENCE)).await.unwrap();
        assert_eq!((outcome.error, outcome.refused), (None, Vec::new()));
    }

    async fn set_state(&self, state: MirrorState) {
        self.change(MirrorChange::SetState { topics: vec![self.partition().topic_id], state, rules: Vec::new() }).await;
    }

    fn partition(&self) -> Arc<Partition> {
        let node = self.broker.node();
        node.replicas.get(node.image().topics.by_name("t").unwrap().id, 0).unwrap()
    }

    fn connect(&self) -> Client {
        Client::connect(self.broker.addresses()[0])
    }

    /// Sends one record of producer 0. Each has a connection of its own.
    fn produce(&self, sequence: i32) -> PartitionProduceResponse {
        let mut client = self.connect();
        client.send(ApiKey::Produce, 9, &produce_to("t", 0, -1, batch(0, sequence, 1).freeze()));
        let mut response: ProduceResponse = client.receive(ApiKey::Produce, 9);
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// The error codes of AddPartitionsToTxn and of DeleteRecords.
    fn other_writes(&self) -> [i16; 2] {
        let mut client = self.connect();
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name("t")).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text("id")))
            .with_v3_and_below_topics(vec![topic]);
        client.send(ApiKey::AddPartitionsToTxn, 3, &request);
        let added: AddPartitionsToTxnResponse = client.receive(ApiKey::AddPartitionsToTxn, 3);

        let partitions = vec![DeleteRecordsPartition::default().with_offset(1)];
        let topic = DeleteRecordsTopic::default().with_name(topic_name("t")).with_partitions(partitions);
        client.send(ApiKey::DeleteRecords, 2, &DeleteRecordsRequest::default().with_topics(vec![topic]));
        let deleted: DeleteRecordsResponse = client.receive(ApiKey::DeleteRecords, 2);
        let added = &added.results_by_topic_v3_and_below[0].results_by_partition[0];
        [added.partition_error_code, deleted.topics[0].partitions[0].error_code]
    }
}

/// A batch of producer 0, which both clusters have.
fn batch(base_offset: i64, sequence: i32, records: usize) -> BytesMut {
    let mut builder = BatchBuilder::new().producer(0, 0, sequence);
    for _ in 0..records {
        builder.append(jiff::Timestamp::now().as_millisecond(), None, Some(b"value"), []);
    }
    let mut batch = builder.build().unwrap();
    set_base_offset(&mut batch, base_offset);
    batch
}

fn refusal<T: std::fmt::Debug>(result: Result<T, AppendFailure>) -> AccessError {
    match result {
        Err(AppendFailure::Partition(PartitionError::Refused(refusal))) => refusal,
        other => panic!("no refusal: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_refused_until_the_stop_and_then_go_on_in_order() {
    let mut mirrored = Box::pin(Mirrored::start("", &[])).await;
    let partition = mirrored.partition();
    let (leader_epoch, now) = (partition.leader_epoch().unwrap(), mirrored.broker.node().now());
    let copy = |at| partition.append_mirrored(leader_epoch, at, batch(at, at as i32, 1), now);
    assert_eq!(copy(0).await.unwrap(), 1);

    let refused = mirrored.produce(0);
    assert_eq!(refused.error_code, POLICY_VIOLATION);
    assert!(refused.error_message.unwrap().contains("mirror old"));
    assert_eq!(mirrored.other_writes(), [POLICY_VIOLATION; 2]);
    assert_eq!(
        refusal(partition.append(batch(0, 0, 1), AppendOrigin::PLAIN_MARKER, Acks::All, now).await),
        AccessError::Mirrored
    );

    mirrored.set_state(MirrorState::Paused).await;
    assert_eq!(refusal(copy(1).await), AccessError::NotCopying);
    mirrored.set_state(MirrorState::Mirroring).await;
    mirrored.set_state(MirrorState::Stopping).await;
    assert_eq!(copy(1).await.unwrap(), 2);
    assert_eq!(mirrored.produce(0).error_code, NOT_ENOUGH_REPLICAS);
    assert_eq!(mirrored.other_writes(), [ResponseError::CoordinatorLoadInProgress.code(), POLICY_VIOLATION]);

    mirrored.set_state(MirrorState::Ending).await;
    assert_eq!(partition.end_mirror(leader_epoch).await.unwrap(), Some(2));
    assert_eq!(refusal(copy(2).await), AccessError::NotCopying);
    let finding = Finding::Ended(2, None);
    let reports = vec![PartitionReport { topic_id: partition.topic_id, partition_id: 0, leader_epoch, finding }];
    let (broker_id, broker_epoch) = (mirrored.broker.node().id, mirrored.broker.node().broker_epoch);
    mirrored.change(MirrorChange::Report { broker_id, broker_epoch, reports }).await;

    // The second batch was under way when the first was refused.
    let answers = [1, 0].map(|sequence| mirrored.produce(sequence)).map(|row| (row.error_code, row.base_offset));
    assert_eq!(answers, [(NOT_ENOUGH_REPLICAS, -1), (0, 2)]);

    // The source's second batch has the same producer and sequence number as the next one.
    drop(partition);
    mirrored.broker.shutdown().await;
    mirrored.broker = start(&mirrored.nodes, 1).await.unwrap();
    assert_eq!([1, 0].map(|sequence| mirrored.produce(sequence).base_offset), [3, 2]);
    mirrored.broker.shutdown().await;
}

/// A former leader had copied more than the replica that ended a forced cut-over, and was elected again. It kept the source's
/// producers, so it refused the first batch of a client with the same id, or took it for a duplicate.
#[tokio::test(flavor = "multi_thread")]
async fn an_elected_replica_drops_the_sources_records_beyond_the_stop_offset() {
    let mut mirrored = Box::pin(Mirrored::start("", &[])).await;
    let leader_epoch = mirrored.partition().leader_epoch().unwrap();
    mirrored.set_state(MirrorState::Forced).await;
    until_true("the mirror stops", async || mirrored.partition().check_writable().is_ok()).await;
    mirrored.broker.shutdown().await;

    // This makes the log that of the former leader.
    let (dir, mut uncommitted) = (mirrored.nodes.log_dir(1).join("t-0"), batch(0, 0, 3));
    set_leader_epoch(&mut uncommitted, leader_epoch);
    fs::write(dir.join("00000000000000000000.log"), uncommitted).unwrap();
    fs::remove_file(dir.join("leader-epoch-checkpoint")).unwrap();

    mirrored.broker = start(&mirrored.nodes, 1).await.unwrap();
    until_true("the replica leads", async || mirrored.partition().leader_epoch().is_some()).await;
    let first = mirrored.produce(0);
    assert_eq!((first.error_code, first.base_offset), (0, 0));
    mirrored.broker.shutdown().await;

    // A client's record stays, also if the replica does not know that it is committed.
    fs::remove_file(mirrored.nodes.log_dir(1).join("replication-offset-checkpoint")).unwrap();
    mirrored.broker = start(&mirrored.nodes, 1).await.unwrap();
    assert_eq!(mirrored.produce(1).base_offset, 1);
    mirrored.broker.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_begins_with_the_sources_first_batch_and_follows_its_start() {
    let store = tempfile::tempdir().unwrap();
    let tiering = format!("remote.log.storage.system.enable=true\nrsm.config.dir={}", store.path().display());
    for (properties, is_tiered) in [("", "false"), (tiering.as_str(), "true")] {
        let mirrored = Box::pin(Mirrored::start(properties, &[("remote.storage.enable", is_tiered)])).await;
        let (node, partition) = (mirrored.broker.node(), mirrored.partition());
        let (leader_epoch, now) = (partition.leader_epoch().unwrap(), node.now());
        let bounds = || (partition.log_start_offset(), partition.high_watermark());

        start_mirror_at(node, &partition, leader_epoch, 100, now).await.unwrap();
        assert_eq!((bounds(), partition.reader().latest_epoch()), ((100, 100), Some(leader_epoch)));
        partition.append_mirrored(leader_epoch, 100, batch(100, 0, 10), now).await.unwrap();
        start_mirror_at(node, &partition, leader_epoch, 200, now).await.unwrap_err();

        follow_source_start(node, &partition, leader_epoch, 105).await.unwrap();
        assert_eq!(bounds(), (105, 110));
        assert!(partition.last_batch().await.unwrap().is_some());
        mirrored.set_state(MirrorState::Paused).await;
        follow_source_start(node, &partition, leader_epoch, 106).await.unwrap_err();
        mirrored.set_state(MirrorState::Mirroring).await;
        follow_source_start(node, &partition, leader_epoch, 500).await.unwrap();
        assert_eq!((bounds(), partition.last_batch().await.unwrap()), ((110, 110), None));
        mirrored.broker.shutdown().await;
    }
}
