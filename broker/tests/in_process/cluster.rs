//! Three brokers as one cluster, over real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena::Broker;
use milena::coordinators::TransactionSupport;
use milena_coordinator::ProducerIdAndEpoch;
use milena_test_nodes::{Nodes, Voters, until};
use tokio::task::block_in_place;

use crate::client::{Client, topic_name};
use crate::support::{self, start, until_true};

const PARTITIONS: i32 = 6;
const TRANSACTION: i8 = 1;

fn three_nodes() -> Nodes {
    let properties = "transaction.state.log.num.partitions=3
                      transaction.state.log.replication.factor=1
                      transaction.state.log.min.isr=1";
    support::nodes(3, Voters::Fixed, properties)
}

async fn start_three(nodes: &Nodes) -> Vec<Broker> {
    futures_util::future::try_join_all((1..=3).map(|id| start(nodes, id))).await.unwrap()
}

fn ask<T: Encodable, R: Decodable>(address: SocketAddr, key: ApiKey, version: i16, request: &T) -> R {
    block_in_place(|| {
        let mut client = Client::connect(address);
        client.send(key, version, request);
        client.receive(key, version)
    })
}

/// Repeats a question while the answer has an error, as clients do while a coordinator loads.
fn until_answered<R>(ask: impl Fn() -> R, error_of: impl Fn(&R) -> i16) -> R {
    until("an answer has no error", || Some(ask()).filter(|answer| error_of(answer) == 0))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transaction_spans_all_brokers_of_a_cluster() {
    let nodes = three_nodes();
    let brokers = start_three(&nodes).await;
    let addresses: Vec<SocketAddr> = brokers.iter().map(|broker| broker.addresses()[0]).collect();
    block_in_place(|| Client::connect(addresses[2]).create_topic("t", PARTITIONS, &[]));
    // A success waits for other nodes, but only a tenth of a second: on a busy machine they may take longer.
    until_true("every broker knows the topic", async || {
        brokers.iter().all(|broker| broker.node().image().topics.by_name("t").is_some())
    })
    .await;
    let leaders: BTreeSet<i32> = brokers
        .iter()
        .flat_map(|broker| {
            let image = broker.node().image();
            let topic = image.topics.by_name("t").unwrap();
            topic.partitions.values().map(|partition| partition.leader).collect::<Vec<_>>()
        })
        .collect();
    assert_eq!(leaders, BTreeSet::from([1, 2, 3]));

    let id = StrBytes::from_static_str("transfer");
    let request = FindCoordinatorRequest::default().with_key(id.clone()).with_key_type(TRANSACTION);
    let find = || ask::<_, FindCoordinatorResponse>(addresses[0], ApiKey::FindCoordinator, 3, &request);
    let found = until_answered(find, |answer| answer.error_code);
    let coordinator = addresses[found.node_id.0 as usize - 1];
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id.clone())))
        .with_transaction_timeout_ms(60_000)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let begin = || ask::<_, InitProducerIdResponse>(coordinator, ApiKey::InitProducerId, 4, &request);
    let begun = until_answered(begin, |answer| answer.error_code);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(id.clone()))
        .with_v3_and_below_producer_id(begun.producer_id)
        .with_v3_and_below_producer_epoch(begun.producer_epoch)
        .with_v3_and_below_topics(vec![
            AddPartitionsToTxnTopic::default().with_name(topic_name("t")).with_partitions((0..PARTITIONS).collect()),
        ]);
    let added: AddPartitionsToTxnResponse = ask(coordinator, ApiKey::AddPartitionsToTxn, 3, &request);
    let rows = added.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
    assert!(rows.map(|row| row.partition_error_code).all(|error| error == 0));

    // Whoever leads a partition can ask the coordinator whether it is in the transaction.
    let producer = ProducerIdAndEpoch { producer_id: begun.producer_id.0, producer_epoch: begun.producer_epoch };
    for broker in &brokers {
        let verify = |indexes: BTreeSet<i32>| {
            let partitions = BTreeMap::from([(Arc::from("t"), indexes)]);
            let coordinators = &broker.node().coordinators;
            coordinators.add_or_verify(&id, producer, partitions, TransactionSupport::Verify)
        };
        assert!(verify((0..PARTITIONS).collect()).await.is_empty());
        assert_eq!(verify(BTreeSet::from([PARTITIONS])).await.len(), 1, "no such partition");
    }

    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(id))
        .with_producer_id(begun.producer_id)
        .with_producer_epoch(begun.producer_epoch)
        .with_committed(true);
    let ended: EndTxnResponse = ask(coordinator, ApiKey::EndTxn, 3, &request);
    assert_eq!(ended.error_code, 0);
    for index in 0..PARTITIONS {
        until_true("the partition has its marker", async || brokers.iter().any(|it| has_marker(it, index))).await;
    }
    for broker in brokers {
        broker.shutdown().await;
    }
}

/// Whether the broker leads the partition, and the marker stands in it.
fn has_marker(broker: &Broker, index: i32) -> bool {
    let node = broker.node();
    let topic = node.image().topics.by_name("t").unwrap().id;
    node.replicas.get(topic, index).is_ok_and(|partition| partition.reader().log_end_offset() == 1)
}

/// It refused to start, although the other nodes have the metadata, and its other disks were lost, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_lost_only_its_metadata_disk_keeps_the_partitions_on_the_others() {
    let mut nodes = three_nodes();
    let (metadata, data) = (nodes.dir().join("metadata"), nodes.dir().join("data"));
    nodes.set(3, &format!("log.dirs={},{}", metadata.display(), data.display()));
    let (first, second, third) = tokio::try_join!(start(&nodes, 1), start(&nodes, 2), start(&nodes, 3)).unwrap();
    block_in_place(|| Client::connect(third.addresses()[0]).create_topic("t", PARTITIONS, &[]));
    let kept = |broker: &Broker| {
        let node = broker.node();
        let topic = node.image().topics.by_name("t").unwrap().id;
        let led = (0..PARTITIONS).filter(|index| node.replicas.get(topic, *index).is_ok());
        led.filter(|index| data.join(format!("t-{index}")).exists()).collect::<Vec<_>>()
    };
    let before = kept(&third);
    assert!(!before.is_empty());
    third.shutdown().await;
    std::fs::remove_dir_all(&metadata).unwrap();

    let third = start(&nodes, 3).await.unwrap();
    assert_eq!(third.node().cluster_id, first.node().cluster_id);
    let served = kept(&third);
    assert!(before.iter().all(|index| served.contains(index)), "{before:?} {served:?}");
    for broker in [first, second, third] {
        broker.shutdown().await;
    }
}

/// It was silent for a minute, and then gave up.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restarted_node_without_a_majority_names_the_controllers_that_it_waits_for() {
    let mut nodes = three_nodes();
    for broker in start_three(&nodes).await {
        broker.shutdown().await;
    }
    nodes.launch(1);
    let said = nodes.until_printed(1, "unreachable: ");
    assert!(nodes.voters().split(',').skip(1).all(|voter| said.contains(voter)), "{said}");
}
