//! Coordinators that wait for replicas or for other brokers. Broker 1 is the coordinator.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    EndTxnRequest, EndTxnResponse, GroupId, InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest,
    ListTransactionsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
    TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use milena_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

use super::*;

const TRANSACTIONS: &str = "__transaction_state";
/// A follower that stands still stays in sync.
const PATIENT: &str = "broker.session.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n";

fn transactional_id(number: i32) -> TransactionalId {
    StrBytes::from_string(number.to_string()).into()
}

impl Cluster {
    fn init_producer(&self, number: i32) -> InitProducerIdResponse {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id(number)))
            .with_transaction_timeout_ms(600_000);
        self.call(1, ApiKey::InitProducerId, 2, &request).unwrap()
    }

    /// Starts a producer, and returns the request that commits its first transaction.
    fn start_producer(&self, number: i32) -> EndTxnRequest {
        let producer =
            until("the coordinator is loaded", || Some(self.init_producer(number)).filter(|it| it.error_code == 0));
        EndTxnRequest::default()
            .with_transactional_id(transactional_id(number))
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_committed(true)
    }

    /// Begins a transaction on the topic's partition, and returns the request that commits it.
    fn begin_transaction(&self, number: i32) -> EndTxnRequest {
        let commit = self.start_producer(number);
        self.add_partition(&commit);
        commit
    }

    /// Adds the topic's partition to the transaction that `end` will end.
    fn add_partition(&self, end: &EndTxnRequest) {
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(end.transactional_id.clone())
            .with_v3_and_below_producer_id(end.producer_id)
            .with_v3_and_below_producer_epoch(end.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        until("the partition is added", || {
            let added: AddPartitionsToTxnResponse = self.call(1, ApiKey::AddPartitionsToTxn, 3, &request)?;
            (added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code == 0).then_some(())
        });
    }

    fn end_transaction(&self, request: &EndTxnRequest) {
        assert_eq!(self.call::<_, EndTxnResponse>(1, ApiKey::EndTxn, 3, request).unwrap().error_code, 0);
    }

    fn list_transactions(&self) -> ListTransactionsResponse {
        self.call(1, ApiKey::ListTransactions, 0, &ListTransactionsRequest::default()).unwrap()
    }
}

/// Each group of a request had its own timeout, one after the other. Transactions could not be shown at all.
#[test]
fn requests_about_many_groups_and_transactions_are_answered_while_a_replica_is_silent() {
    // Their timeouts together are far longer than the client's patience.
    const GROUPS: usize = 400;
    let cluster = Cluster::start_with(&format!("{PATIENT}offsets.commit.timeout.ms=1000\n"));
    for topic in ["__consumer_offsets", TRANSACTIONS, TOPIC] {
        cluster.create_partitions(topic, 1, &[1, 2]);
    }
    let groups: Vec<GroupId> = (0..GROUPS).map(|number| StrBytes::from_string(number.to_string()).into()).collect();
    let row = OffsetCommitRequestPartition::default();
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![row]);
    let request = OffsetCommitRequest::default().with_group_id(groups[0].clone()).with_topics(vec![topic]);
    let commit = || {
        let answer: OffsetCommitResponse = cluster.call(1, ApiKey::OffsetCommit, 8, &request).unwrap();
        answer.topics[0].partitions[0].error_code
    };
    until("both coordinators serve", || (commit() == 0 && cluster.init_producer(0).error_code == 0).then_some(()));

    cluster.signal_all("STOP", &[2]);
    let not_available = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!([commit(), cluster.init_producer(0).error_code], [not_available; 2]);
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id(0)]);
    let described: DescribeTransactionsResponse = cluster.call(1, ApiKey::DescribeTransactions, 0, &request).unwrap();
    assert_eq!(described.transaction_states[0].error_code, 0);
    assert_eq!(cluster.list_transactions().transaction_states.len(), 1);

    let rows = groups.iter().map(|group| OffsetFetchRequestGroup::default().with_group_id(group.clone()));
    let request = OffsetFetchRequest::default().with_require_stable(true).with_groups(rows.collect());
    let fetched: OffsetFetchResponse = cluster.call(1, ApiKey::OffsetFetch, 8, &request).unwrap();
    assert!(fetched.groups.iter().map(|row| &row.group_id).eq(&groups));
    let request = DeleteGroupsRequest::default().with_groups_names(groups);
    let deleted: DeleteGroupsResponse = cluster.call(1, ApiKey::DeleteGroups, 2, &request).unwrap();
    assert_eq!(deleted.results.iter().filter(|row| row.error_code == not_available).count(), GROUPS);
}

/// A former coordinator tried for ever. Its marker could reach a partition that had forgotten the later coordinator's epoch.
#[test]
fn a_broker_writes_no_markers_once_it_is_not_the_coordinator() {
    let mut cluster = Cluster::start();
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    let commit = cluster.begin_transaction(0);
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    cluster.end_transaction(&commit);

    let request =
        DeleteTopicsRequest::default().with_topic_names(vec![topic_name(TRANSACTIONS)]).with_timeout_ms(60_000);
    until("the coordinator ends", || {
        cluster.call::<_, DeleteTopicsResponse>(1, ApiKey::DeleteTopics, 5, &request)?;
        cluster.list_transactions().transaction_states.is_empty().then_some(())
    });
    cluster.launch(2);
    cluster.until_in_sync(&[1, 2]);
    // Longer than the pause between two attempts.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(cluster.produce("first"), 0);
}

/// The transactions began at the successor. The frozen coordinator knew none of them, and responded INVALID_TXN_STATE.
#[test]
fn a_frozen_coordinator_gives_no_fatal_error_for_a_transaction_of_its_successor() {
    use ResponseError::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let cluster = Cluster::start_with("broker.session.timeout.ms=6000\n");
    cluster.create_partitions(TRANSACTIONS, 1, &[1, 2, 3]);
    cluster.create_topic(&[2, 3]);
    cluster.until_in_sync(&[2, 3]);
    // Version 5 commits an empty transaction. Version 3 writes nothing, so it needs the proof of leadership.
    let mut producers = [5, 3].map(|version: i16| {
        let mut client = Client::connect(cluster.address(1));
        client.send(ApiKey::Metadata, 12, &about_the_topic());
        let _: MetadataResponse = client.receive(ApiKey::Metadata, 12);
        (version, cluster.start_producer(version.into()), client)
    });

    cluster.signal(1, "STOP");
    let metadata = MetadataRequest::default().with_topics(None);
    until("the coordinator has a successor", || {
        let topics = cluster.call::<_, MetadataResponse>(2, ApiKey::Metadata, 12, &metadata)?.topics;
        topics.iter().flat_map(|topic| &topic.partitions).all(|partition| partition.leader_id.0 > 1).then_some(())
    });
    for (version, commit, client) in &mut producers {
        let batch = BatchBuilder::new().producer(commit.producer_id.0, commit.producer_epoch, 0).transactional(true);
        let request = produce_request(batch, -1, "record").with_transactional_id(Some(commit.transactional_id.clone()));
        until("the write adds its partition", || {
            let is_written = |id| {
                let response: Option<ProduceResponse> = cluster.call(id, ApiKey::Produce, 12, &request);
                response.is_some_and(|response| response.responses[0].partition_responses[0].error_code == 0)
            };
            [2, 3].into_iter().any(is_written).then_some(())
        });
        client.send(ApiKey::EndTxn, *version, &*commit);
    }
    cluster.signal(1, "CONT");

    for (version, commit, mut client) in producers {
        let error = ResponseError::try_from_code(client.receive::<EndTxnResponse>(ApiKey::EndTxn, version).error_code);
        let is_retriable = matches!(error, Some(NotCoordinator | CoordinatorNotAvailable | CoordinatorLoadInProgress));
        assert!(is_retriable, "version {version}: {error:?}");
        until("the successor commits", || {
            let commit_at = |id| cluster.call::<_, EndTxnResponse>(id, ApiKey::EndTxn, version, &commit);
            (1..=3).filter_map(commit_at).any(|response| response.error_code == 0).then_some(())
        });
    }
}

/// Each marker under way took a connection to the leader, and kept it.
#[test]
fn the_markers_of_many_transactions_share_a_few_connections() {
    let cluster = Cluster::start_with(PATIENT);
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_topic(&[2, 3]);
    cluster.until_in_sync(&[2, 3]);
    let commits: Vec<_> = (0..60).map(|number| cluster.begin_transaction(number)).collect();
    let descriptors = || std::fs::read_dir(format!("/proc/{}/fd", cluster.pid(1))).unwrap().count();
    let before = descriptors();

    cluster.signal_all("STOP", &[3]);
    for commit in &commits {
        cluster.end_transaction(commit);
    }
    cluster.signal_all("CONT", &[3]);
    until("all are complete", || {
        let listed = cluster.list_transactions().transaction_states;
        (listed.iter().filter(|it| it.transaction_state.as_str() == "CompleteCommit").count() == commits.len())
            .then_some(())
    });
    until("few connections stay", || (descriptors() < before + 20).then_some(()));
}

/// librdkafka used the sequence of an aborted batch again. The leader acknowledged the new record without writing it, and the
/// transaction committed without it.
#[test]
fn the_sequence_of_an_aborted_batch_acknowledges_no_new_record() {
    let cluster = Cluster::start();
    cluster.create_partitions(TRANSACTIONS, 1, &[1]);
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    let abort = cluster.begin_transaction(0).with_committed(false);
    let send = |value| {
        let batch = BatchBuilder::new().producer(abort.producer_id.0, abort.producer_epoch, 0);
        let request =
            produce_request(batch.transactional(true), -1, value).with_transactional_id(Some(transactional_id(0)));
        let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request).unwrap();
        let row = &answer.responses[0].partition_responses[0];
        ResponseError::try_from_code(row.error_code).map_or(Ok(row.base_offset), Err)
    };
    assert_eq!([send("aborted"), send("aborted")], [Ok(0); 2]);

    cluster.end_transaction(&abort);
    cluster.add_partition(&abort);
    assert_eq!(send("new"), Err(ResponseError::OutOfOrderSequenceNumber));
}

/// Aborts a transaction in the first partition of `topic` on broker 1, as the coordinator on another broker does.
fn numbered_abort(cluster: &Cluster, topic: &'static str, end: &EndTxnRequest, number: i64) -> WriteTxnMarkersRequest {
    let all = MetadataRequest::default().with_topics(None);
    let topics = cluster.call::<_, MetadataResponse>(1, ApiKey::Metadata, 12, &all).unwrap().topics;
    let found = topics.iter().find(|found| found.name == Some(topic_name(topic))).unwrap();
    let (topic_id, leader_epochs) = (found.topic_id, vec![found.partitions[0].leader_epoch]);
    let marker = WritableTxnMarker {
        producer_id: end.producer_id.0,
        producer_epoch: end.producer_epoch,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes: vec![0],
            topic_id,
            leader_epochs,
        }],
        transaction_number: number,
        ..WritableTxnMarker::default()
    };
    WriteTxnMarkersRequest { markers: vec![marker] }
}

fn write_marker(cluster: &Cluster, request: &WriteTxnMarkersRequest) -> Option<ResponseError> {
    let response: WriteTxnMarkersResponse = cluster.call(1, ApiKey::WriteTxnMarkers, 2, request).unwrap();
    ResponseError::try_from_code(response.markers[0].topics[0].partitions[0].error_code)
}

#[test]
fn a_duplicate_marker_succeeds_only_when_the_first_is_replicated() {
    let cluster = Cluster::start_with(PATIENT);
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    let abort = numbered_abort(&cluster, TOPIC, &EndTxnRequest::default(), 5);

    cluster.signal_all("STOP", &[2]);
    std::thread::scope(|scope| {
        for copy in [(); 2].map(|()| scope.spawn(|| write_marker(&cluster, &abort))) {
            assert_eq!(copy.join().unwrap(), Some(ResponseError::RequestTimedOut));
        }
    });
    cluster.signal_all("CONT", &[2]);
    assert_eq!(write_marker(&cluster, &abort), None);
    assert_eq!(cluster.produce("after one marker"), 1);
}

/// A proxy delivered an abort marker after its retry, and that marker aborted a part of the next transaction.
#[test]
fn a_late_marker_leaves_the_offsets_of_the_next_transaction() {
    const OFFSETS: &str = "__consumer_offsets";
    let cluster = Cluster::start();
    for topic in [OFFSETS, TRANSACTIONS, TOPIC] {
        cluster.create_partitions(topic, 1, &[1, 2]);
    }
    let (commit, group) = (cluster.begin_transaction(0), GroupId("group".into()));
    let abort = |topic, number| numbered_abort(&cluster, topic, &commit, number);
    until("the first abort is written", || write_marker(&cluster, &abort(OFFSETS, 5)).is_none().then_some(()));

    let offset = TxnOffsetCommitRequestPartition::default().with_committed_offset(7);
    let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![offset]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(transactional_id(0))
        .with_group_id(group.clone())
        .with_producer_id(commit.producer_id)
        .with_producer_epoch(commit.producer_epoch)
        .with_topics(vec![topic]);
    let pending: TxnOffsetCommitResponse = cluster.call(1, ApiKey::TxnOffsetCommit, 5, &request).unwrap();
    assert_eq!(pending.topics[0].partitions[0].error_code, 0);

    assert_eq!([5, 4].map(|number| write_marker(&cluster, &abort(OFFSETS, number))), [None; 2]);
    for topic in [OFFSETS, TOPIC] {
        let mut misdirected = [abort(topic, 6), abort(topic, 6)];
        misdirected[0].markers[0].topics[0].leader_epochs[0] -= 1;
        misdirected[1].markers[0].topics[0].topic_id = uuid::Uuid::from_u128(7);
        assert_eq!(misdirected.map(|it| write_marker(&cluster, &it)), [Some(ResponseError::NotLeaderOrFollower); 2]);
    }

    cluster.end_transaction(&commit);
    let request = OffsetFetchRequest::default().with_group_id(group).with_topics(None);
    until("the offset is committed", || {
        let fetched: OffsetFetchResponse = cluster.call(1, ApiKey::OffsetFetch, 7, &request)?;
        (fetched.topics.first()?.partitions[0].committed_offset == 7).then_some(())
    });
}
