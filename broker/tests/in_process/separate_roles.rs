//! Three controllers and two brokers, each a node of its own, over real sockets.

use std::io::{Read as _, Write as _};
use std::net::ToSocketAddrs;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumRequest, DescribeQuorumResponse, MetadataRequest, UpdateFeaturesRequest, UpdateFeaturesResponse,
    update_features_request::FeatureUpdateKey,
};
use kafka_protocol::protocol::StrBytes;
use milena::Broker;
use milena_test_nodes::{Nodes, Voters};
use tokio::task::block_in_place;

use crate::client::{Client, topic_name};
use crate::support::{self, until_true};

/// Configures five nodes, of which the first are only controllers and the others only brokers.
///
/// As a Kafka 4 guide writes it: a controller has no listener but its own, a broker only names the controllers'.
fn five_nodes(controllers: i32) -> Nodes {
    let mut nodes = support::nodes(controllers, Voters::Fixed, "initial.broker.registration.timeout.ms=5000");
    for id in 1..=controllers {
        let address = nodes.controller_address(id);
        nodes.set(id, &format!("process.roles=controller\nlisteners=CONTROLLER://{address}"));
    }
    for _ in controllers..5 {
        nodes.add_broker();
    }
    nodes
}

async fn start(nodes: &Nodes, id: i32) -> Broker {
    support::start(nodes, id).await.unwrap()
}

/// Returns the three controllers and the two brokers.
async fn start_all(nodes: &Nodes) -> (Vec<Broker>, Vec<Broker>) {
    let mut controllers = futures_util::future::join_all((1..=5).map(|id| start(nodes, id))).await;
    let brokers = controllers.split_off(3);
    (controllers, brokers)
}

fn create_topic(broker: &Broker, name: &str) {
    block_in_place(|| Client::connect(broker.addresses()[0]).create_topic(name, 4, &[]));
}

fn has_topic(broker: &Broker, name: &str) -> bool {
    broker.node().image().topics.by_name(name).is_some()
}

/// A success waits for other nodes, but only a tenth of a second: on a busy machine they may take longer.
async fn until_all_have(nodes: impl Iterator<Item = &Broker>, name: &str) {
    for node in nodes {
        until_true("every node shows the topic", async || has_topic(node, name)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn brokers_serve_and_controllers_decide() {
    let cluster = five_nodes(3);
    let (mut controllers, mut brokers) = start_all(&cluster).await;
    create_topic(&brokers[0], "first");
    until_all_have(brokers.iter().chain(&controllers), "first").await;
    let image = brokers[0].node().image();
    assert!(image.brokers.iter().map(|broker| broker.id).eq([4, 5]), "a controller is no broker");
    let leaders = image.topics.by_name("first").unwrap().partitions.values().map(|partition| partition.leader);
    assert!(leaders.into_iter().all(|leader| leader > 3), "partitions lie on brokers");
    assert!(controllers.iter().all(|controller| controller.addresses().is_empty()));

    let leader = brokers[0].node().controller.quorum().leader.unwrap();
    controllers.remove(leader.id as usize - 1).shutdown().await;
    create_topic(&brokers[1], "second");
    until_all_have(brokers.iter(), "second").await;

    brokers.remove(1).shutdown().await;
    create_topic(&brokers[0], "third");
    let back = start(&cluster, 5).await;
    until_true("it has what it missed", async || back.node().image() == brokers[0].node().image()).await;
    assert!(["first", "second", "third"].iter().all(|name| has_topic(&back, name)));
    for node in brokers.into_iter().chain([back]).chain(controllers) {
        node.shutdown().await;
    }
}

/// What `--bootstrap-controller` of Kafka's tools asks for.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_controllers_listener_answers_kafkas_clients() {
    let cluster = five_nodes(3);
    let (controllers, brokers) = start_all(&cluster).await;
    let leader = brokers[0].node().controller.quorum().leader.unwrap();
    block_in_place(|| {
        let mut client = Client::connect(cluster.controller_address(2));
        client.send(ApiKey::ApiVersions, 0, &ApiVersionsRequest::default());
        let versions: ApiVersionsResponse = client.receive(ApiKey::ApiVersions, 0);
        let served = |key: ApiKey| versions.api_keys.iter().any(|served| served.api_key == key as i16);
        assert!([ApiKey::DescribeQuorum, ApiKey::UpdateFeatures, ApiKey::DescribeCluster].into_iter().all(served));
        assert!(![ApiKey::Produce, ApiKey::Fetch, ApiKey::Metadata].into_iter().any(served));

        let request = DescribeClusterRequest::default().with_endpoint_type(2);
        client.send(ApiKey::DescribeCluster, 1, &request);
        let nodes: DescribeClusterResponse = client.receive(ApiKey::DescribeCluster, 1);
        assert_eq!((nodes.error_code, nodes.controller_id.0), (0, leader.id));
        let addresses = nodes.brokers.iter().map(|node| format!("{}@{}:{}", node.broker_id.0, &*node.host, node.port));
        assert_eq!(addresses.collect::<Vec<_>>().join(","), cluster.voters());

        client.create_topic("by-controller", 1, &[]);
        client.send(ApiKey::Metadata, 12, &MetadataRequest::default());
        assert_eq!(client.socket.read(&mut [0]).unwrap(), 0, "no business of a controller");
    });
    until_all_have(brokers.iter(), "by-controller").await;
    for foreign in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0, 0, 0, 4, 0x4D, 0x4C, 0, 9]] {
        block_in_place(|| {
            let mut client = Client::connect(cluster.controller_address(1));
            client.socket.write_all(foreign).unwrap();
            let mut answer = Vec::new();
            // A refusal, if the caller can read one, and the end.
            let _ = client.socket.read_to_end(&mut answer);
        });
    }
    for node in brokers.into_iter().chain(controllers) {
        node.shutdown().await;
    }
}

/// Sets a config of a node, or of all if the name is empty. Returns the error.
fn set_config(address: impl ToSocketAddrs, node: &str, key: &str, value: &str) -> Option<ResponseError> {
    block_in_place(|| {
        ResponseError::try_from_code(Client::connect(address).alter_broker_config(node, key, Some(value)))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_controller_changes_the_configs_of_any_node() {
    use ResponseError::{BrokerIdNotRegistered, InvalidConfig, InvalidRequest};
    let cluster = five_nodes(3);
    let (controllers, brokers) = start_all(&cluster).await;
    let set = |node, key, value| set_config(cluster.controller_address(2), node, key, value);
    let until = async |holds: &dyn Fn() -> bool| until_true("the config takes effect", async || holds()).await;

    for node in ["1", "2", "3", "4"] {
        assert_eq!(set(node, "max.connections", "1234"), None, "{node}");
    }
    until(&|| controllers.iter().chain(&brokers[..1]).all(|node| node.node().settings().max_connections == 1234)).await;
    assert_ne!(brokers[1].node().settings().max_connections, 1234);
    assert_eq!(set("9", "max.connections", "1234"), Some(BrokerIdNotRegistered));
    assert_eq!(set("-4", "max.connections", "1234"), Some(InvalidRequest));
    assert_eq!(set_config(brokers[1].addresses()[0], "4", "max.connections", "1"), Some(InvalidRequest));

    // A controller cannot know how many threads a broker has, but it knows which values no broker takes.
    assert_eq!(set("", "num.io.threads", "64"), None);
    for (key, value) in [("log.retention.ms", "0"), ("log.dirs", "/other"), ("listeners", "PLAINTEXT://:1")] {
        assert_eq!(set("4", key, value), Some(InvalidRequest), "{key}");
    }

    // Only the broker cordons a log dir.
    let log_dir = cluster.log_dir(4).display().to_string();
    assert_eq!(set("4", "cordoned.log.dirs", &log_dir), Some(InvalidConfig));
    assert_eq!(set_config(brokers[0].addresses()[0], "4", "cordoned.log.dirs", &log_dir), None);
    until(&|| controllers[1].node().image().configs.broker(4).contains_key("cordoned.log.dirs")).await;
    assert_eq!(set("4", "max.connections", "2345"), None);
    assert_eq!(set("4", "cordoned.log.dirs", &log_dir), None);
    assert_eq!(set("4", "cordoned.log.dirs", ""), None);
    for node in brokers.into_iter().chain(controllers) {
        node.shutdown().await;
    }
}

/// It waited for ever, and did not say for what.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_second_broker_with_the_same_id_ends_and_says_why() {
    let mut cluster = five_nodes(1);
    let (_controller, broker) = tokio::join!(start(&cluster, 1), start(&cluster, 4));
    cluster.set(5, "node.id=4");
    let second = support::start(&cluster, 5).await.map(drop);
    let reason = second.expect_err("4 is running").to_string();
    assert!(reason.contains("another process is running as broker 4 at"), "{reason}");
    create_topic(&broker, "still-there");
}

fn describe_quorum(broker: &Broker) -> DescribeQuorumResponse {
    let topic = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
    let topic = topic.with_partitions(vec![PartitionData::default()]);
    let mut client = Client::connect(broker.addresses()[0]);
    client.send(ApiKey::DescribeQuorum, 2, &DescribeQuorumRequest::default().with_topics(vec![topic]));
    client.receive(ApiKey::DescribeQuorum, 2)
}

/// Kafka does not know the directories of voters that `controller.quorum.voters` names.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn configured_voters_are_described_with_listeners_and_without_directories() {
    let cluster = five_nodes(1);
    let (controller, broker) = (start(&cluster, 1).await, start(&cluster, 4).await);
    let described = block_in_place(|| describe_quorum(&broker));
    let partition = &described.topics[0].partitions[0];
    let directories = |replicas: &[ReplicaState]| {
        replicas.iter().map(|replica| (replica.replica_id.0, replica.replica_directory_id.is_nil())).collect::<Vec<_>>()
    };
    assert_eq!(directories(&partition.current_voters), [(1, true)]);
    assert_eq!(directories(&partition.observers), [(4, false)]);
    let listener = &described.nodes[0].listeners[0];
    assert_eq!(format!("{}:{}", &*listener.host, listener.port), cluster.controller_address(1));

    // Until the metadata log names the voters.
    let update = FeatureUpdateKey::default()
        .with_feature(StrBytes::from_static_str("kraft.version"))
        .with_max_version_level(1)
        .with_upgrade_type(1);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
    let upgrade = || -> UpdateFeaturesResponse {
        let mut client = Client::connect(cluster.controller_address(1));
        client.send(ApiKey::UpdateFeatures, 2, &request);
        client.receive(ApiKey::UpdateFeatures, 2)
    };
    // A voter tells the leader of itself soon after the start.
    let is_upgraded = async || block_in_place(upgrade).error_code == 0 && broker.node().controller.kraft_version() != 0;
    until_true("the broker knows that the log names the voters", is_upgraded).await;
    let described = block_in_place(|| describe_quorum(&broker));
    assert_eq!(directories(&described.topics[0].partitions[0].current_voters), [(1, false)]);
    for node in [broker, controller] {
        node.shutdown().await;
    }
}
