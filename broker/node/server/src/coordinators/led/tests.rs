//! The batches that a shard writes, and what it keeps of those who have gone.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{CreateTopicsRequest, GroupId, JoinGroupRequest, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use milena_config::ServerConfig;
use milena_coordinator::Client;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::record::GroupRecord;
use milena_coordinator::group::request::GroupRequest;
use milena_metadata::decide::Operation;
use milena_protocol::BatchView;
use milena_storage::SimDisk;
use tokio::sync::mpsc;

use milena_protocol::Codec;

use super::*;
use crate::Broker;
use crate::coordinators::Memory;

const TIMEOUT: Duration = Duration::from_mins(2);
const TOPIC: &str = "groups";

/// A shard over a topic of its own.
async fn lead(broker: &Broker) -> Arc<LedShard<GroupShard>> {
    let node = broker.node();
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    node.submit(Operation::CreateTopics { version: 7, request }, TIMEOUT).await.unwrap();
    let partition = node.replicas.get(node.image().topics.by_name(TOPIC).unwrap().id, 0).unwrap();
    let context = ShardContext {
        replicas: Arc::clone(&node.replicas),
        successors: Arc::clone(&node.coordinators.successors),
        live: Arc::clone(&node.live),
        settings: |settings| &settings.groups,
        compression: |_| Codec::None,
        write_timeout_ms: |settings| settings.offsets_commit_timeout_ms,
        clock: Arc::clone(&node.clock),
        seed: 7,
        memory: Memory::new(usize::MAX),
        effects: mpsc::unbounded_channel().0,
    };
    let leader_epoch = partition.leader_epoch().unwrap();
    let led = LedShard::new(partition, leader_epoch, Arc::new(context));
    tokio::spawn(Arc::clone(&led).run());
    led.is_loaded.subscribe().wait_for(|loaded| *loaded).await.unwrap();
    led
}

fn join() -> GroupRequest {
    let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
    let request = JoinGroupRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("group")))
        .with_session_timeout_ms(10_000)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol]);
    GroupRequest::JoinGroup {
        client: Client { id: "client".into(), host: "/127.0.0.1".into(), version: 3, requester: None },
        request,
    }
}

async fn parked(led: &LedShard<GroupShard>) -> usize {
    match &*led.status.lock().await {
        Status::Active(active) => active.parked.len(),
        Status::Loading | Status::Ended => panic!("it is not led"),
    }
}

/// A join whose connection ended while a stalled disk held the log was kept until the leadership ended.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_goes_away_while_the_log_is_busy_leaves_no_trace() {
    let config = ServerConfig::from_properties([("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", "/data")]);
    let broker = Broker::start_on(config.unwrap(), Arc::new(SimDisk::new(1))).await.unwrap();
    let led = lead(&broker).await;

    let (is_stalled, stalled) = oneshot::channel();
    let (goes_on, until) = std::sync::mpsc::channel::<()>();
    let partition = Arc::clone(&led.partition);
    let disk = tokio::task::spawn_blocking(move || {
        partition.with_log_blocking(|_| {
            is_stalled.send(()).unwrap();
            until.recv().unwrap();
        });
    });
    stalled.await.unwrap();
    tokio::select! {
        biased;
        _ = led.call(join(), AppendOrigin::Coordinator) => panic!("the log is busy"),
        () = std::future::ready(()) => {}
    }
    goes_on.send(()).unwrap();
    disk.await.unwrap();
    assert_eq!(parked(&led).await, 0);

    let response = led.call(join(), AppendOrigin::Coordinator).await;
    assert!(matches!(response, Deferred::Later(_)));
    assert_eq!(parked(&led).await, 1, "who waits for others does");
    led.end();
    broker.shutdown().await;
}

/// Kafka stops compacting `__consumer_offsets` at a transactional batch with a negative sequence.
#[test]
fn offsets_of_a_transaction_have_the_sequence_zero() {
    let producer = Some(ProducerIdAndEpoch { producer_id: 7, producer_epoch: 1 });
    let tombstone = GroupRecord::GroupMetadata { group: "g".into(), value: None };
    let bytes = encode(&[tombstone], ValueVersions::LATEST, producer, 0, Codec::None).unwrap();
    assert_eq!(BatchView::parse(&bytes).unwrap().header().base_sequence, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_does_not_fit_into_a_batch_has_an_invalid_size() {
    let config = ServerConfig::from_properties([("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", "/data")]);
    let broker = Broker::start_on(config.unwrap(), Arc::new(SimDisk::new(1))).await.unwrap();
    let led = lead(&broker).await;

    let offset = OffsetCommitRequestPartition::default().with_committed_metadata(Some("m".repeat(4_000).into()));
    let partitions = (0..300).map(|index| offset.clone().with_partition_index(index)).collect();
    let request = OffsetCommitRequest::default()
        .with_topics(vec![OffsetCommitRequestTopic::default().with_partitions(partitions)]);
    let client = Client { id: "client".into(), host: "/127.0.0.1".into(), version: 8, requester: None };
    let commit = GroupRequest::OffsetCommit { client, request, commit_timestamps: Vec::new() };
    let reply = led.call(commit, AppendOrigin::Coordinator).await.wait().await;
    assert_eq!(reply, Err(ResponseError::InvalidCommitOffsetSize));
    broker.shutdown().await;
}
