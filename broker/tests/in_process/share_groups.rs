//! The delivery to share groups, where Milena promises more than Apache Kafka. The scenarios compare the rest with Kafka.

use std::net::SocketAddr;
use std::path::Path;

use kafka_protocol::messages::initialize_share_group_state_request::{InitializeStateData, PartitionData};
use kafka_protocol::messages::{
    ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, MetadataRequest, MetadataResponse,
};
use milena::Broker;
use milena_protocol::kafka_uuid;
use milena_protocol::messages::share_fetch::{
    RequestedPartition, RequestedTopic, ShareFetchRequest, ShareFetchResponse,
};
use uuid::Uuid;

use crate::client::{Client, text};
use crate::support::lone_config;

/// Runs a test's clients against a broker on this directory. Locks last longer than any test.
async fn with_broker<T: Send + 'static>(dir: &Path, test: impl FnOnce(SocketAddr) -> T + Send + 'static) -> T {
    let config = lone_config(&format!(
        "log.dirs={}
         share.coordinator.state.topic.num.partitions=1
         share.coordinator.state.topic.replication.factor=1
         share.coordinator.state.topic.min.isr=1
         group.share.record.lock.duration.ms=3600000
         group.share.max.record.lock.duration.ms=3600000",
        dir.display()
    ));
    let broker = Broker::start(config).await.unwrap();
    let address = broker.addresses()[0];
    let result = tokio::task::spawn_blocking(move || test(address)).await.unwrap();
    broker.shutdown().await;
    result
}

/// Creates the topic `jobs`, and the state of the group for its partition, as the group coordinator would.
fn prepare(client: &mut Client) -> Uuid {
    client.create_topic("jobs", 1, &[]);
    client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None));
    let topic_id = client.receive::<MetadataResponse>(ApiKey::Metadata, 12).topics[0].topic_id;

    let key = text(&format!("workers:{}:0", kafka_uuid::encode(topic_id)));
    let find = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(vec![key]);
    let partitions = vec![PartitionData::default().with_state_epoch(1).with_start_offset(-1)];
    let topics = vec![InitializeStateData::default().with_topic_id(topic_id).with_partitions(partitions)];
    let initialize = InitializeShareGroupStateRequest::default().with_group_id(text("workers")).with_topics(topics);
    let is_initialized = |_: &i32| {
        client.send(ApiKey::FindCoordinator, 6, &find);
        client.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 6);
        client.send(ApiKey::InitializeShareGroupState, 0, &initialize);
        let answer: InitializeShareGroupStateResponse = client.receive(ApiKey::InitializeShareGroupState, 0);
        answer.results[0].partitions[0].error_code == 0
    };
    (0..100_000).find(is_initialized).expect("the share coordinator loads");
    topic_id
}

struct Member {
    client: Client,
    request: ShareFetchRequest,
}

impl Member {
    fn connect(address: SocketAddr, id: &str, topic_id: Uuid) -> Self {
        let request = ShareFetchRequest {
            group_id: Some("workers".into()),
            member_id: Some(id.into()),
            max_wait_ms: i32::MAX,
            max_records: 10,
            batch_size: 10,
            topics: vec![RequestedTopic { topic_id, partitions: vec![RequestedPartition::default()] }],
            ..Default::default()
        };
        Self { client: Client::connect(address), request }
    }

    fn send(&mut self, min_bytes: i32) {
        self.client.send(ApiKey::ShareFetch, 2, &ShareFetchRequest { min_bytes, ..self.request.clone() });
        self.request.share_session_epoch += 1;
    }

    /// First offset, last offset and delivery count of what it acquires. With `min_bytes` 0 it waits only for the window.
    fn fetch(&mut self, min_bytes: i32) -> Vec<(i64, i64, i16)> {
        self.send(min_bytes);
        let answer: ShareFetchResponse = self.client.receive(ApiKey::ShareFetch, 2);
        let partition = &answer.responses[0].partitions[0];
        assert_eq!((answer.error_code, partition.error_code), (0, 0), "{answer:?}");
        partition
            .acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }
}

/// Kafka stores where `latest` began only with the first acknowledgement. A leader that fails before it loses the first records.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_records_of_a_group_come_again_from_the_next_leader() {
    let dir = tempfile::tempdir().unwrap();
    let (topic_id, _still_connected) = with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare(&mut client);
        client.append("jobs", b"before the group");
        let mut member = Member::connect(address, "first", topic_id);
        assert_eq!(member.fetch(0), []);
        client.append("jobs", b"job");
        assert_eq!(member.fetch(1), [(1, 1, 1)]);
        (topic_id, member)
    })
    .await;

    let again = with_broker(dir.path(), move |address| Member::connect(address, "second", topic_id).fetch(0)).await;
    assert!(matches!(again[..], [(1, 1, _)]), "{again:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_closes_while_its_fetch_waits_releases_its_records() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare(&mut client);
        let [mut leaving, mut staying] = ["leaving", "staying"].map(|id| Member::connect(address, id, topic_id));
        assert_eq!((leaving.fetch(0), staying.fetch(0)), (vec![], vec![]));
        client.append("jobs", b"job");
        assert_eq!(leaving.fetch(1), [(0, 0, 1)]);

        leaving.send(1);
        drop(leaving);
        assert_eq!(staying.fetch(1), [(0, 0, 2)]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_behind_a_waiting_fetch_is_answered_after_it() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let mut member = Member::connect(address, "only", prepare(&mut client));
        assert_eq!(member.fetch(0), []);
        member.send(1);
        member.client.send(ApiKey::Metadata, 12, &MetadataRequest::default());
        client.append("jobs", b"job");

        let fetched: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
        assert_eq!(fetched.responses[0].partitions[0].acquired_records.len(), 1);
        assert_eq!(member.client.receive::<MetadataResponse>(ApiKey::Metadata, 12).brokers.len(), 1);
    })
    .await;
}

/// A member that could read one group and no topic filled the sessions of the broker with partitions that did not exist.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_keeps_few_unknown_partitions() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        for (count, kept) in [(3, 3), (5000, 0)] {
            let mut member = Member::connect(address, "lost", Uuid::max());
            let partition = |partition_index| RequestedPartition { partition_index, ..Default::default() };
            member.request.topics[0].partitions = (0..count).map(partition).collect();
            for expected in [count, kept] {
                member.send(1);
                member.request.topics.clear();
                let answer: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
                assert_eq!(answer.responses.iter().map(|topic| topic.partitions.len() as i32).sum::<i32>(), expected);
            }
        }
    })
    .await;
}
