//! Reads from a broker that may have a successor. Broker 1 leads the topic and coordinates the group.

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, InitProducerIdRequest,
    InitProducerIdResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};

use super::*;

const SESSION: Duration = Duration::from_secs(6);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

fn group() -> GroupId {
    StrBytes::from_static_str("group").into()
}

fn list_offsets(timestamp: i64) -> ListOffsetsRequest {
    let row = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![row]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

fn offset_fetch() -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_group_id(group()).with_topics(None)
}

fn listed(answer: &ListOffsetsResponse) -> Result<i64, ResponseError> {
    let row = &answer.topics[0].partitions[0];
    ResponseError::try_from_code(row.error_code).map_or(Ok(row.offset), Err)
}

fn fetched(answer: &OffsetFetchResponse) -> Result<i64, ResponseError> {
    ResponseError::try_from_code(answer.error_code)
        .map_or_else(|| Ok(answer.topics[0].partitions[0].committed_offset), Err)
}

impl Cluster {
    /// So many voters. The topic has one record, and the group has committed the offset 1.
    fn with_group(nodes: i32, replicas: &[i32]) -> Self {
        let keys = format!("broker.session.timeout.ms={}", SESSION.as_millis());
        let mut cluster = Self(support::nodes(nodes, Voters::Fixed, &keys));
        cluster.start_all();
        cluster.create_partitions("__consumer_offsets", 1, replicas);
        cluster.create_topic(replicas);
        cluster.produce("first");
        cluster.commit_offset(&[1], 1);
        cluster
    }

    /// Commits at the coordinator, which is one of these brokers.
    fn commit_offset(&self, brokers: &[i32], offset: i64) {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![row]);
        let request = OffsetCommitRequest::default().with_group_id(group()).with_topics(vec![topic]);
        let is_taken = |id: i32| {
            let answer: Option<OffsetCommitResponse> = self.call(id, ApiKey::OffsetCommit, 8, &request);
            answer.is_some_and(|answer| answer.topics[0].partitions[0].error_code == 0)
        };
        until("the offset is committed", || brokers.iter().copied().any(is_taken).then_some(()));
    }

    /// A connection that broker 1 already serves.
    fn accepted_client(&self) -> Client {
        let mut client = Client::connect(self.address(1));
        client.send(ApiKey::Metadata, 12, &about_the_topic());
        let _: MetadataResponse = client.receive(ApiKey::Metadata, 12);
        client
    }

    fn listed_offset(&self, timestamp: i64) -> Result<i64, ResponseError> {
        listed(&self.call(1, ApiKey::ListOffsets, 5, &list_offsets(timestamp)).unwrap())
    }

    fn committed_offset(&self) -> Result<i64, ResponseError> {
        fetched(&self.call(1, ApiKey::OffsetFetch, 7, &offset_fetch()).unwrap())
    }
}

#[test]
fn a_leader_that_stood_still_tells_no_outdated_offset() {
    let cluster = Cluster::with_group(3, &[1, 2, 3]);
    let (mut listers, mut fetchers): (Vec<_>, Vec<_>) =
        (0..10).map(|_| (cluster.accepted_client(), cluster.accepted_client())).unzip();

    cluster.signal(1, "STOP");
    let successor = cluster.until_in_sync(&[2, 3]).leader_id.0;
    let request = produce_request(BatchBuilder::new(), -1, "second");
    until("the successor has a record", || {
        let answer: ProduceResponse = cluster.call(successor, ApiKey::Produce, 9, &request)?;
        (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
    });
    cluster.commit_offset(&[2, 3], 2);
    for (lister, fetcher) in listers.iter_mut().zip(&mut fetchers) {
        lister.send(ApiKey::ListOffsets, 5, &list_offsets(LATEST));
        fetcher.send(ApiKey::OffsetFetch, 7, &offset_fetch());
    }
    cluster.signal(1, "CONT");

    for (lister, fetcher) in listers.iter_mut().zip(&mut fetchers) {
        assert_eq!(listed(&lister.receive(ApiKey::ListOffsets, 5)), Err(ResponseError::NotLeaderOrFollower));
        assert_eq!(fetched(&fetcher.receive(ApiKey::OffsetFetch, 7)), Err(ResponseError::NotCoordinator));
    }
}

#[test]
fn a_coordinator_that_stood_still_sends_no_fatal_error() {
    let cluster = Cluster::with_group(3, &[1, 2, 3]);
    let mut members: Vec<_> = (0..10).map(|_| cluster.accepted_client()).collect();

    // The member joins at the successor. The former coordinator knows no consumer group of that name.
    cluster.signal(1, "STOP");
    let heartbeat = ConsumerGroupHeartbeatRequest::default().with_group_id(group()).with_member_id("member".into());
    let join = heartbeat
        .clone()
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name(TOPIC)]))
        .with_topic_partitions(Some(Vec::new()));
    let join_at = |id: i32| {
        let joined: ConsumerGroupHeartbeatResponse = cluster.call(id, ApiKey::ConsumerGroupHeartbeat, 1, &join)?;
        (joined.error_code == 0).then_some(joined.member_epoch)
    };
    let epoch = until("the member has joined", || [2, 3].into_iter().find_map(join_at));
    for member in &mut members {
        member.send(ApiKey::ConsumerGroupHeartbeat, 1, &heartbeat.clone().with_member_epoch(epoch));
    }
    cluster.signal(1, "CONT");

    for member in &mut members {
        let response: ConsumerGroupHeartbeatResponse = member.receive(ApiKey::ConsumerGroupHeartbeat, 1);
        assert_eq!(response.error_code, ResponseError::NotCoordinator.code());
    }
}

#[test]
fn without_a_quorum_a_leader_answers_as_long_as_its_replicas_do() {
    let mut cluster = Cluster::with_group(5, &[1, 2]);
    (3..=5).for_each(|id| cluster.kill(id));
    // The last lease ends.
    std::thread::sleep(SESSION);
    assert_eq!((cluster.listed_offset(LATEST), cluster.committed_offset()), (Ok(1), Ok(1)));
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let refused: InitProducerIdResponse = cluster.call(1, ApiKey::InitProducerId, 2, &request).unwrap();
    assert_eq!(refused.error_code, ResponseError::CoordinatorLoadInProgress.code());

    cluster.kill(2);
    until("the end is refused", || {
        (cluster.listed_offset(LATEST) == Err(ResponseError::NotLeaderOrFollower)).then_some(())
    });
    assert_eq!(cluster.committed_offset(), Err(ResponseError::NotCoordinator));
    assert_eq!(cluster.listed_offset(EARLIEST), Ok(0));
    cluster.until_printed(1, "set unconfirmed.leader.reads.enable=true");
}

#[test]
fn the_last_node_answers_as_kafka_does_if_unconfirmed_reads_are_enabled() {
    let mut cluster = Cluster::with_group(3, &[1, 2, 3]);
    cluster.alter_config(ConfigResourceType::Broker, "unconfirmed.leader.reads.enable", Some("true"));
    until("broker 1 has the config", || {
        let configs = cluster.try_run("configs --describe --broker 1 --all");
        configs.stdout.contains("unconfirmed.leader.reads.enable=true").then_some(())
    });
    cluster.signal_all("STOP", &[2, 3]);
    (2..=3).for_each(|id| cluster.kill(id));
    // The last lease ends.
    std::thread::sleep(SESSION);
    assert_eq!((cluster.listed_offset(LATEST), cluster.committed_offset()), (Ok(1), Ok(1)));
}
