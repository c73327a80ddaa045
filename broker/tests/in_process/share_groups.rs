//! The delivery to share groups, where Milena promises more than Apache Kafka. The scenarios compare the rest with Kafka.

mod dead_letters;
mod requests;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::initialize_share_group_state_request::{InitializeStateData, PartitionData};
use kafka_protocol::messages::{
    ApiKey, CreateAclsRequest, CreateAclsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse, MetadataRequest, MetadataResponse,
};
use milena::Broker;
use milena_protocol::kafka_uuid;
use milena_protocol::messages::share_fetch::{
    AcknowledgementBatch, RequestedPartition, RequestedTopic, ShareFetchRequest, ShareFetchResponse,
};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::until;
use uuid::Uuid;

use crate::client::{Client, text};
use crate::support::lone_config;

/// Runs a test's clients against a broker on this directory. Locks last longer than any test.
async fn with_broker<T: Send + 'static>(dir: &Path, test: impl FnOnce(SocketAddr) -> T + Send + 'static) -> T {
    with_keys(dir, "", test).await
}

/// The same with more lines in the broker's file.
async fn with_keys<T: Send + 'static>(
    dir: &Path,
    keys: &str,
    test: impl FnOnce(SocketAddr) -> T + Send + 'static,
) -> T {
    let config = lone_config(&format!(
        "log.dirs={}
         {keys}
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         allow.everyone.if.no.acl.found=true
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
    prepare_several(client, 1)
}

fn prepare_several(client: &mut Client, count: i32) -> Uuid {
    client.create_topic("jobs", count, &[]);
    prepare_state(client, count)
}

fn first_topic_id(client: &mut Client) -> Uuid {
    client.send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None));
    client.receive::<MetadataResponse>(ApiKey::Metadata, 12).topics[0].topic_id
}

fn prepare_state(client: &mut Client, count: i32) -> Uuid {
    let topic_id = first_topic_id(client);
    initialize(client, topic_id, count, 1, -1);
    topic_id
}

fn initialize(client: &mut Client, topic_id: Uuid, count: i32, state_epoch: i32, start_offset: i64) {
    let key = text(&format!("workers:{}:0", kafka_uuid::encode(topic_id)));
    let find = FindCoordinatorRequest::default().with_key_type(2).with_coordinator_keys(vec![key]);
    let state = PartitionData::default().with_state_epoch(state_epoch).with_start_offset(start_offset);
    let partitions = (0..count).map(|index| state.clone().with_partition(index)).collect();
    let topics = vec![InitializeStateData::default().with_topic_id(topic_id).with_partitions(partitions)];
    let initialize = InitializeShareGroupStateRequest::default().with_group_id(text("workers")).with_topics(topics);
    let is_initialized = |_: &i32| {
        client.send(ApiKey::FindCoordinator, 6, &find);
        client.receive::<FindCoordinatorResponse>(ApiKey::FindCoordinator, 6);
        client.send(ApiKey::InitializeShareGroupState, 0, &initialize);
        let answer: InitializeShareGroupStateResponse = client.receive(ApiKey::InitializeShareGroupState, 0);
        answer.results.iter().flat_map(|topic| &topic.partitions).all(|partition| partition.error_code == 0)
    };
    (0..100_000).find(is_initialized).expect("the share coordinator loads");
}

/// Deletes the state of partition 0, as the deletion of the group does. The next group may reach the same state epoch.
fn delete_state(client: &mut Client, topic_id: Uuid) {
    use kafka_protocol::messages::delete_share_group_state_request::{DeleteStateData, PartitionData};
    use kafka_protocol::messages::{DeleteShareGroupStateRequest, DeleteShareGroupStateResponse};

    let topic = DeleteStateData::default().with_topic_id(topic_id).with_partitions(vec![PartitionData::default()]);
    let request = DeleteShareGroupStateRequest::default().with_group_id(text("workers")).with_topics(vec![topic]);
    client.send(ApiKey::DeleteShareGroupState, 0, &request);
    let response: DeleteShareGroupStateResponse = client.receive(ApiKey::DeleteShareGroupState, 0);
    assert_eq!(response.results[0].partitions[0].error_code, 0);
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

    fn reading(mut self, partitions: i32) -> Self {
        let partition = |partition_index| RequestedPartition { partition_index, ..Default::default() };
        self.request.topics[0].partitions = (0..partitions).map(partition).collect();
        self
    }

    fn send(&mut self, min_bytes: i32) {
        self.client.send(ApiKey::ShareFetch, 2, &ShareFetchRequest { min_bytes, ..self.request.clone() });
        self.request.share_session_epoch += 1;
    }

    /// First offset, last offset and delivery count of what it acquires. With `min_bytes` 0 it waits only for the window.
    fn fetch(&mut self, min_bytes: i32) -> Vec<(i64, i64, i16)> {
        self.send(min_bytes);
        let answer: ShareFetchResponse = self.client.receive(ApiKey::ShareFetch, 2);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        // A session's later answers leave out a partition without news.
        let Some(topic) = answer.responses.first() else { return Vec::new() };
        let partition = &topic.partitions[0];
        assert_eq!(partition.error_code, 0, "{answer:?}");
        partition
            .acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }

    /// Receives an answer, and returns the partitions in which it has acquired records.
    fn served(&mut self) -> Vec<i32> {
        let answer: ShareFetchResponse = self.client.receive(ApiKey::ShareFetch, 2);
        let rows = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let mut served: Vec<_> =
            rows.filter(|row| !row.acquired_records.is_empty()).map(|row| row.partition_index).collect();
        served.sort_unstable();
        served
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
async fn a_new_member_skips_no_record_where_no_state_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let keys = "group.share.persister.class.name=org.apache.kafka.server.share.persister.NoOpStatePersister";
    with_keys(dir.path(), keys, |address| {
        let mut client = Client::connect(address);
        client.create_topic("jobs", 1, &[]);
        let topic_id = first_topic_id(&mut client);
        let mut first = Member::connect(address, "first", topic_id);
        assert_eq!(first.fetch(0), []);
        client.append("jobs", b"one");
        assert_eq!(first.fetch(1), [(0, 0, 1)]);

        client.append("jobs", b"two");
        assert_eq!(Member::connect(address, "second", topic_id).fetch(0), [(1, 1, 1)]);
    })
    .await;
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

/// Only the oldest waiting fetch watches for records, so each fetch that ends must pass that duty on.
#[tokio::test(flavor = "multi_thread")]
async fn each_waiting_member_gets_its_turn() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare(&mut client);
        let mut members: Vec<_> = (0..30).map(|id| Member::connect(address, &id.to_string(), topic_id)).collect();
        for (index, member) in members.iter_mut().enumerate() {
            assert_eq!(member.fetch(0), []);
            // Every fifth fetch waits for more bytes than will ever come.
            member.send(if index % 5 == 0 { 1 << 20 } else { 1 });
        }

        let (_insatiable, mut waiting): (Vec<_>, Vec<_>) = members.into_iter().zip(0..).partition(|it| it.1 % 5 == 0);
        waiting.retain(|(_, index)| index % 5 != 1);
        // A member acquires one such batch at most.
        let mut batch = BatchBuilder::new();
        for _ in 0..10 {
            batch.append(1_000, None, Some(b"job"), []);
        }
        let batch = batch.build().unwrap().freeze();
        for _ in 0..30 {
            client.append_batch("jobs", batch.clone());
        }
        for (member, _) in &mut waiting {
            assert_eq!(member.served(), [0]);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_follows_a_waiting_fetch_is_answered_after_it() {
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
async fn a_session_with_many_unknown_partitions_ends() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        for (count, second) in [(3, (0, 3)), (5000, (ResponseError::ShareSessionNotFound.code(), 0))] {
            let mut member = Member::connect(address, "lost", Uuid::max()).reading(count);
            for expected in [(0, count), second] {
                member.send(1);
                member.request.topics.clear();
                let answer: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
                let rows = answer.responses.iter().map(|topic| topic.partitions.len() as i32).sum::<i32>();
                assert_eq!((answer.error_code, rows), expected);
            }
        }
    })
    .await;
}

/// A client names a partition once. More than 100 forbidden ones were dropped, and never delivered again.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_keeps_its_partitions_while_they_are_forbidden() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let mut member = Member::connect(address, "denied", prepare_several(&mut client, 101)).reading(101);
        let topic =
            AclCreation::default().with_resource_type(2).with_resource_name(text("jobs")).with_resource_pattern_type(3);
        let deny_read =
            topic.with_principal(text("User:*")).with_host(text("*")).with_operation(3).with_permission_type(2);
        client.send(ApiKey::CreateAcls, 3, &CreateAclsRequest::default().with_creations(vec![deny_read]));
        assert_eq!(client.receive::<CreateAclsResponse>(ApiKey::CreateAcls, 3).results[0].error_code, 0);

        for _ in 0..2 {
            member.send(1);
            member.request.topics.clear();
            let answer: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
            let codes = answer.responses.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code);
            assert_eq!(codes.collect::<Vec<_>>(), [ResponseError::TopicAuthorizationFailed.code(); 101]);
        }
    })
    .await;
}

/// The window of a former member's session hid the reset. After a deletion, it stored its start offset in the new group.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_gets_the_records_of_a_state_that_was_replaced_under_a_session() {
    for new_state_epoch in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        with_broker(dir.path(), move |address| {
            let mut client = Client::connect(address);
            let topic_id = prepare(&mut client);
            client.append("jobs", b"old");
            let mut former = Member::connect(address, "former", topic_id);
            assert_eq!(former.fetch(0), []);
            client.append("jobs", b"new");
            assert_eq!(former.fetch(1), [(1, 1, 1)]);

            if new_state_epoch == 1 {
                delete_state(&mut client, topic_id);
            }
            initialize(&mut client, topic_id, 1, new_state_epoch, 0);
            assert_eq!(Member::connect(address, "new", topic_id).fetch(0), [(0, 1, 1)]);
        })
        .await;
    }
}

/// The new start offset lay between the stored one and that of the window, and passed for a write of the window.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_gets_records_that_the_old_one_has_accepted() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare(&mut client);
        initialize(&mut client, topic_id, 1, 2, 0);
        assert_eq!([b"a", b"b"].map(|value| client.append_to("jobs", 0, value)), [0, 1]);
        let mut former = Member::connect(address, "former", topic_id);
        assert_eq!(former.fetch(1), [(0, 1, 1)]);
        let accept = AcknowledgementBatch { first_offset: 0, last_offset: 1, acknowledge_types: vec![1] };
        former.request.topics[0].partitions[0].acknowledgement_batches.push(accept);
        assert_eq!(former.fetch(0), []);

        delete_state(&mut client, topic_id);
        initialize(&mut client, topic_id, 1, 2, 1);
        assert_eq!(Member::connect(address, "new", topic_id).fetch(0), [(1, 1, 1)]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_last_attempt_comes_without_records_of_other_partitions() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare_several(&mut client, 2);
        initialize(&mut client, topic_id, 2, 2, 0);
        assert_eq!([0, 1].map(|partition| client.append_to("jobs", partition, b"job")), [0, 0]);

        let mut member = Member::connect(address, "only", topic_id).reading(2);
        let mut last_attempts = 0;
        while last_attempts < 2 {
            // More than one batch, so that the fetch waits until both records are available.
            member.send(if last_attempts == 0 { 100 } else { 1 });
            let answer: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
            let mut counts = Vec::new();
            member.request.topics[0].partitions.iter_mut().for_each(|row| row.acknowledgement_batches.clear());
            for row in answer.responses[0].partitions.iter().filter(|row| !row.acquired_records.is_empty()) {
                counts.push(row.acquired_records[0].delivery_count);
                let release = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![2] };
                member.request.topics[0].partitions[row.partition_index as usize].acknowledgement_batches.push(release);
            }
            assert!(counts.len() == 1 || counts.iter().all(|count| *count < 4), "{counts:?}");
            last_attempts += counts.iter().filter(|count| **count == 5).count();
        }
    })
    .await;
}

/// Each fetch of a slow consumer was answered from the windows that were ready first, so the others never had a turn.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_consumer_also_gets_the_partition_whose_window_is_compared() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare_several(&mut client, 2);
        initialize(&mut client, topic_id, 2, 2, 0);
        client.append_to("jobs", 1, b"long job");
        let mut slow = Member::connect(address, "slow", topic_id).reading(2);
        slow.send(1);
        assert_eq!(slow.served(), [1]);

        // The job takes longer than `UNUSED_MS`. Another member then makes the window of partition 0 ready.
        thread::sleep(Duration::from_millis(2100));
        assert_eq!(Member::connect(address, "other", topic_id).fetch(0), []);
        assert_eq!([0, 1].map(|partition| client.append_to("jobs", partition, b"job")), [0, 1]);
        slow.send(1);
        assert_eq!(slow.served(), [0, 1]);
    })
    .await;
}

/// After a pause, the leader checks its window against the stored state. The fetch was answered before that check ended.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_consumer_whose_fetches_do_not_wait_gets_records() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let mut slow = Member::connect(address, "slow", prepare(&mut client));
        assert_eq!(slow.fetch(0), []);
        client.append("jobs", b"job");

        slow.request.max_wait_ms = 0;
        let mut fetches = (0..5).map(|_| {
            thread::sleep(Duration::from_millis(2100));
            slow.fetch(1)
        });
        assert_eq!(fetches.find(|acquired| !acquired.is_empty()), Some(vec![(0, 0, 1)]));
    })
    .await;
}

/// The error ended each fetch at once, and the consumer asked thousands of times a second.
#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_records_while_the_tier_of_one_partition_is_lost() {
    let (dir, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let keys = format!(
        "remote.log.storage.system.enable=true
         remote.log.manager.task.interval.ms=50
         rsm.config.dir={}
         log.retention.ms=-1
         log.local.retention.ms=1
         log.retention.check.interval.ms=50
         log.initial.task.delay.ms=0",
        store.path().display()
    );
    let (segment, mut paths) = (dir.path().join("jobs-0/00000000000000000000.log"), vec![store.path().to_owned()]);
    with_keys(dir.path(), &keys, move |address| {
        let mut client = Client::connect(address);
        client.create_topic("jobs", 2, &[("remote.storage.enable", "true")]);
        let topic_id = prepare_state(&mut client, 2);
        initialize(&mut client, topic_id, 2, 2, 0);
        client.append("jobs", b"lost");
        until("the record is only in the store", || (!segment.exists()).then_some(()));
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            } else if path.extension().is_some_and(|extension| extension == "log") {
                fs::remove_file(path).unwrap();
            }
        }

        let mut member = Member::connect(address, "only", topic_id).reading(2);
        member.request.max_wait_ms = 10;
        until("the member gets an error", || {
            member.send(1);
            let answer: ShareFetchResponse = member.client.receive(ApiKey::ShareFetch, 2);
            let mut rows = answer.responses.iter().flat_map(|topic| &topic.partitions);
            rows.any(|row| row.error_code == ResponseError::UnknownServerError.code()).then_some(())
        });

        member.request.max_wait_ms = i32::MAX;
        for _ in 0..3 {
            member.send(1);
            client.append_to("jobs", 1, b"job");
            assert_eq!(member.served(), [1]);
        }
    })
    .await;
}
