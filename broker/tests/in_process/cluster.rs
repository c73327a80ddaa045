//! Three brokers as one cluster, over real sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey, EndTxnRequest, EndTxnResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena::Broker;
use milena::config::{Sources, load};
use milena::coordinators::TransactionSupport;
use milena_coordinator::ProducerIdAndEpoch;
use tempfile::TempDir;
use tokio::task::block_in_place;

use crate::client::{Client, PATIENCE, topic_name};

const PARTITIONS: i32 = 6;
const TRANSACTION: i8 = 1;

/// What stands in the file of a node.
fn settings(id: usize, voters: &str, dir: &TempDir) -> Vec<(String, String)> {
    let port = voters.split(',').nth(id - 1).unwrap().rsplit_once(':').unwrap().1;
    let overrides = [
        ("process.roles", "broker,controller".to_owned()),
        ("node.id", id.to_string()),
        ("controller.quorum.voters", voters.to_owned()),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("listeners", format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}")),
        ("log.dirs", dir.path().join(id.to_string()).display().to_string()),
        ("transaction.state.log.num.partitions", "3".to_owned()),
    ];
    overrides.map(|(key, value)| (key.to_owned(), value)).to_vec()
}

async fn start(id: usize, voters: &str, dir: &TempDir) -> Broker {
    let overrides = settings(id, voters, dir);
    Broker::start(load(&Sources { overrides, ..Sources::default() }).unwrap().config).await.unwrap()
}

/// Addresses for three controllers.
fn three_voters() -> String {
    // All are bound before one is let go, so that they differ.
    let sockets: Vec<_> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let voters = (1..).zip(&sockets).map(|(id, socket)| format!("{id}@{}", socket.local_addr().unwrap()));
    voters.collect::<Vec<_>>().join(",")
}

async fn start_three(voters: &str, dir: &TempDir) -> Vec<Broker> {
    futures_util::future::join_all((1..=3).map(|id| start(id, voters, dir))).await
}

fn ask<T: Encodable, R: Decodable>(address: SocketAddr, key: ApiKey, version: i16, request: &T) -> R {
    block_in_place(|| {
        let mut client = Client::connect(address);
        client.send(key, version, request);
        client.receive(key, version)
    })
}

/// Repeats a question while the answer has an error, as clients do while a coordinator loads.
async fn until_answered<R>(ask: impl Fn() -> R, error_of: impl Fn(&R) -> i16) -> R {
    let asking = async {
        loop {
            let answer = ask();
            if error_of(&answer) == 0 {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, asking).await.expect("an answer without an error")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transaction_spans_all_brokers_of_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let brokers = start_three(&three_voters(), &dir).await;
    let addresses: Vec<SocketAddr> = brokers.iter().map(|broker| broker.addresses()[0]).collect();
    block_in_place(|| Client::connect(addresses[2]).create_topic("t", PARTITIONS, &[]));
    // A success waits for other nodes, but only a tenth of a second: on a busy machine they may take longer.
    let shown = async {
        while !brokers.iter().all(|broker| broker.node().image().topics.by_name("t").is_some()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, shown).await.expect("every broker knows the topic");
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
    let found = until_answered(find, |answer| answer.error_code).await;
    let coordinator = addresses[found.node_id.0 as usize - 1];
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id.clone())))
        .with_transaction_timeout_ms(60_000)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1);
    let begin = || ask::<_, InitProducerIdResponse>(coordinator, ApiKey::InitProducerId, 4, &request);
    let begun = until_answered(begin, |answer| answer.error_code).await;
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
    let markers = async {
        for index in 0..PARTITIONS {
            while !brokers.iter().any(|broker| has_marker(broker, index)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    tokio::time::timeout(PATIENCE, markers).await.expect("each partition has its marker");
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
    let (voters, dir) = (three_voters(), tempfile::tempdir().unwrap());
    let (metadata, data) = (dir.path().join("metadata"), dir.path().join("data"));
    let config = || {
        let mut overrides = settings(3, &voters, &dir);
        let both = format!("{},{}", metadata.display(), data.display());
        overrides.iter_mut().filter(|(key, _)| key == "log.dirs").for_each(|(_, value)| value.clone_from(&both));
        load(&Sources { overrides, ..Sources::default() }).unwrap().config
    };
    let (first, second, third) =
        tokio::join!(start(1, &voters, &dir), start(2, &voters, &dir), Broker::start(config()));
    let third = third.unwrap();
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

    let third = Broker::start(config()).await.unwrap();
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
    let (voters, dir) = (three_voters(), tempfile::tempdir().unwrap());
    for broker in start_three(&voters, &dir).await {
        broker.shutdown().await;
    }
    let file = dir.path().join("1.properties");
    let lines = settings(1, &voters, &dir).into_iter().map(|(key, value)| format!("{key}={value}\n"));
    std::fs::write(&file, lines.collect::<String>()).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_milena"))
        .arg(&file)
        .env_clear()
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut printed = BufReader::new(node.stdout.take().unwrap()).lines().map(Result::unwrap);
    let said = printed.find(|line| line.contains("not reached: "));
    node.kill().unwrap();
    node.wait().unwrap();
    let said = said.expect("a line before it gives up");
    assert!(voters.split(',').skip(1).all(|voter| said.contains(voter)), "{said}");
}
