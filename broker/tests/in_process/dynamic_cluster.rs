//! Brokers that find each other by `controller.quorum.bootstrap.servers`, formatted as a guide for Kafka says (KIP-853).

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse, update_raft_voter_request,
};
use kafka_protocol::protocol::StrBytes;
use milena::Broker;
use milena_protocol::kafka_uuid;
use milena_test_nodes::{Nodes, Voters, run};
use tokio::task::block_in_place;
use uuid::Uuid;

use crate::client::Client;
use crate::support::{self, milena, start, until_true};

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// Configures three combined nodes, and a fourth that is only a broker.
fn four_nodes() -> Nodes {
    let mut nodes = support::nodes(3, Voters::Changeable, "");
    nodes.add_broker();
    nodes
}

/// `directory.id` of a node's log dir.
fn directory_id(nodes: &Nodes, id: i32) -> Uuid {
    let text = std::fs::read_to_string(nodes.log_dir(id).join("meta.properties")).unwrap();
    kafka_uuid::decode(text.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap()).unwrap()
}

fn client(broker: &Broker) -> Client {
    Client::connect(broker.addresses()[0])
}

fn describe_quorum(broker: &Broker) -> DescribeQuorumResponse {
    client(broker).describe_quorum().unwrap()
}

/// The ids of the voters with the ports they listen on, and the ids of the observers.
fn quorum(broker: &Broker) -> (Vec<(i32, u16)>, Vec<i32>) {
    let response = describe_quorum(broker);
    let partition = &response.topics[0].partitions[0];
    assert!(partition.current_voters.iter().all(|voter| voter.log_end_offset > 0), "{partition:?}");
    let voters = response.nodes.iter().map(|node| (node.node_id.0, node.listeners[0].port)).collect();
    (voters, partition.observers.iter().map(|observer| observer.replica_id.0).collect())
}

/// The controllers with their ports, as one of them tells a client that asks there.
fn controllers(port: u16) -> Vec<(i32, u16)> {
    let mut client = Client::connect(("127.0.0.1", port));
    client.send(ApiKey::DescribeCluster, 1, &DescribeClusterRequest::default().with_endpoint_type(2));
    let response: DescribeClusterResponse = client.receive(ApiKey::DescribeCluster, 1);
    response.brokers.iter().map(|node| (node.broker_id.0, node.port as u16)).collect()
}

/// Returns what the tool prints.
fn unregister(option: &str, address: &str, id: i32) -> String {
    let ran = run(milena().args(["cluster", "unregister-controller", option, address, "--id", &id.to_string()]));
    ran.stdout + &ran.stderr
}

/// Tells every controller that the third one has another host name. Only the leader takes it, and the others name the leader.
fn rename_the_third(nodes: &Nodes, broker: &Broker) {
    let text = StrBytes::from_static_str;
    let epoch = broker.node().controller.quorum().leader_epoch;
    let listener = update_raft_voter_request::Listener::default()
        .with_name(text("CONTROLLER"))
        .with_host(text("localhost"))
        .with_port(nodes.controller_port(3));
    let request = UpdateRaftVoterRequest::default()
        .with_cluster_id(Some(text(CLUSTER_ID)))
        .with_current_leader_epoch(epoch)
        .with_voter_id(3)
        .with_voter_directory_id(directory_id(nodes, 3))
        .with_listeners(vec![listener])
        .with_k_raft_version_feature(
            update_raft_voter_request::KRaftVersionFeature::default().with_max_supported_version(1),
        );
    let ask = |port: u16, request: &UpdateRaftVoterRequest| -> UpdateRaftVoterResponse {
        let mut client = Client::connect(("127.0.0.1", port));
        client.send(ApiKey::UpdateRaftVoter, 0, request);
        client.receive(ApiKey::UpdateRaftVoter, 0)
    };
    for id in 1..=3 {
        let port = nodes.controller_port(id);
        let answer = ask(port, &request);
        let leader = answer.current_leader;
        assert_eq!(answer.error_code, if leader.leader_id.0 == id { 0 } else { 6 }, "{id}: {leader:?}");
        assert_eq!((leader.leader_epoch, leader.port as u16), (epoch, nodes.controller_port(leader.leader_id.0)));
        let outdated = request.clone().with_current_leader_epoch(epoch - 1);
        assert_eq!(ask(port, &outdated).error_code, 74);
    }
    assert_eq!(&*describe_quorum(broker).nodes[2].listeners[0].host, "localhost");
}

/// The node took its empty mount point for a new disk, and began a second quorum with the cluster's id.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_begins_no_quorum_on_an_empty_metadata_disk() {
    let mut nodes = four_nodes();
    let home = nodes.dir().join("metadata-disk");
    nodes.set(1, &format!("metadata.log.dir={}", home.display()));
    nodes.format(1, CLUSTER_ID, &["--no-initial-controllers"]);
    std::fs::rename(&home, nodes.dir().join("unmounted")).unwrap();
    std::fs::create_dir(&home).unwrap();

    let refused = start(&nodes, 1).await.expect_err("its disk is missing").to_string();
    assert!(refused.contains("Mount its disk"), "{refused}");
    assert!(!home.join("meta.properties").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_dynamic_quorum_of_brokers_grows_and_shrinks() {
    let mut nodes = four_nodes();
    let refused = start(&nodes, 1).await.expect_err("it is not formatted").to_string();
    assert!(refused.contains("milena storage format") && !refused.contains('\n'), "{refused}");

    let directories = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A"];
    let entry = |(id, directory)| format!("{id}@{}:{directory}", nodes.controller_address(id));
    let initial = (1..).zip(directories).map(entry).collect::<Vec<_>>().join(",");
    nodes.format(1, CLUSTER_ID, &["--initial-controllers", &initial]);
    nodes.format(2, CLUSTER_ID, &["--initial-controllers", &initial]);
    nodes.format(3, CLUSTER_ID, &["--no-initial-controllers"]);
    let (first, second) = tokio::join!(start(&nodes, 1), start(&nodes, 2));
    let (first, second, third) = (first.unwrap(), second.unwrap(), start(&nodes, 3).await.unwrap());
    let port = |id| (id, nodes.controller_port(id));
    block_in_place(|| {
        assert_eq!(quorum(&third), (vec![port(1), port(2)], vec![3]));
        let leader = third.node().controller.quorum().leader.unwrap().id;
        for asked in [leader, 3] {
            assert_eq!(controllers(port(asked).1), [port(1), port(2), port(3)], "an observer is a controller, too");
        }
        client(&third).create_topic("through-an-observer", 3, &[]);

        let text = StrBytes::from_static_str;
        let listener = Listener::default().with_name(text("CONTROLLER")).with_host(text("127.0.0.1"));
        let add = AddRaftVoterRequest::default()
            .with_cluster_id(Some(text(CLUSTER_ID)))
            .with_timeout_ms(60_000)
            .with_voter_id(3)
            .with_voter_directory_id(directory_id(&nodes, 3))
            .with_listeners(vec![listener.with_port(nodes.controller_port(3))]);
        let mut client = client(&third);
        client.send(ApiKey::AddRaftVoter, 0, &add);
        let added: AddRaftVoterResponse = client.receive(ApiKey::AddRaftVoter, 0);
        assert_eq!((added.error_code, added.error_message), (0, None));
        assert_eq!(quorum(&first), (vec![port(1), port(2), port(3)], vec![]));
        assert_eq!(controllers(nodes.controller_port(2)), [port(1), port(2), port(3)]);
        rename_the_third(&nodes, &first);
        let said = unregister("--bootstrap-server", &nodes.address(1), 3);
        assert!(said.contains("Cannot unregister controller 3 because it is part of the voter set."), "{said}");

        let remove = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(1)
            .with_voter_directory_id(directory_id(&nodes, 1));
        client.send(ApiKey::RemoveRaftVoter, 0, &remove);
        let removed: RemoveRaftVoterResponse = client.receive(ApiKey::RemoveRaftVoter, 0);
        assert_eq!((removed.error_code, removed.error_message), (0, None));
        assert_eq!(quorum(&second), (vec![port(2), port(3)], vec![1]));
    });
    let lists_the_first = || block_in_place(|| controllers(nodes.controller_port(2))).contains(&port(1));
    until_true("the observer is listed as a controller", async || lists_the_first()).await;
    let said = block_in_place(|| unregister("--bootstrap-server", &nodes.address(1), 1));
    assert!(said.contains("Controller 1 is no longer registered."), "{said}");
    let said = block_in_place(|| unregister("--bootstrap-controller", &nodes.controller_address(2), 1));
    assert!(said.contains("Controller ID 1 is not currently registered."), "{said}");
    until_true("the unregistered controller is not listed", async || !lists_the_first()).await;

    // It is a broker as before, also after a restart, which registers its controller again.
    first.shutdown().await;
    let first = start(&nodes, 1).await.unwrap();
    until_true("the controller is listed again", async || lists_the_first()).await;
    block_in_place(|| client(&first).create_topic("through-the-removed-one", 3, &[]));
    // A success waits for other nodes, but only a tenth of a second: on a busy machine they may take longer.
    until_true("every broker knows the topic", async || {
        third.node().image().topics.by_name("through-the-removed-one").is_some()
    })
    .await;

    // A broker that is told of one follower learns of the leader.
    let follower = if second.node().controller.quorum().leader.is_some_and(|it| it.id == 2) { 3 } else { 2 };
    nodes.set(4, &format!("controller.quorum.bootstrap.servers={}", nodes.controller_address(follower)));
    let fourth = start(&nodes, 4).await.unwrap();
    assert!(
        block_in_place(|| controllers(nodes.controller_port(2))).iter().all(|(id, _)| *id != 4),
        "it is no controller"
    );
    third.shutdown().await;
    let third = start(&nodes, 3).await.unwrap();
    block_in_place(|| client(&fourth).create_topic("through-a-broker", 4, &[]));
    for broker in [fourth, first, second, third] {
        broker.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_dirs_are_cordoned_from_metadata_version_4_3_on() {
    let mut nodes = four_nodes();
    nodes.set(1, "cordoned.log.dirs=*");
    nodes.format(1, CLUSTER_ID, &["--standalone", "--release-version", "4.2"]);
    let broker = start(&nodes, 1).await.unwrap();
    let tool = |arguments: &str| {
        let (tool, rest) = arguments.split_once(' ').unwrap();
        let ran = run(milena().args([tool, "--bootstrap-server", &nodes.address(1)]).args(rest.split(' ')));
        (ran.code == Some(0), ran.stdout + &ran.stderr)
    };
    block_in_place(|| {
        client(&broker).create_topic("before", 1, &[]);
        let (succeeded, said) = tool("configs --alter --broker 1 --add-config cordoned.log.dirs=*");
        assert!(!succeeded && said.contains("requires metadata.version >= 4.3-IV0"), "{said}");
        let (succeeded, said) = tool("features upgrade --feature metadata.version=30");
        assert!(succeeded, "{said}");
    });

    until_true("the controller hears of the log dir", async || {
        broker.node().image().brokers.get(1).unwrap().cordoned_log_dirs.as_ref().is_some_and(|dirs| !dirs.is_empty())
    })
    .await;
    broker.shutdown().await;
}

/// Kafka's own tool leaves only `bootstrap.checkpoint` with `--no-initial-controllers`. Each such node began a cluster of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_controller_that_kafka_formatted_without_voters_joins_the_others() {
    Box::pin(check_joins_with("bootstrap.checkpoint", b"")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_controller_that_kafka_4_4_formatted_without_voters_joins_the_others() {
    let snapshot = include_bytes!(
        "../../logic/adoption/tests/kraft/golden/4.4.0-formatted/00000000000000000000-0000000000.checkpoint"
    );
    Box::pin(check_joins_with("__cluster_metadata-0/00000000000000000000-0000000000.checkpoint", snapshot)).await;
}

/// Starts a cluster on node 1, and node 2 with this file of Kafka's format.
async fn check_joins_with(file: &str, bytes: &[u8]) {
    let nodes = four_nodes();
    nodes.format(1, CLUSTER_ID, &["--standalone"]);
    let dir = nodes.log_dir(2);
    std::fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
    std::fs::write(dir.join("meta.properties"), format!("version=1\nnode.id=2\ncluster.id={CLUSTER_ID}\n")).unwrap();
    std::fs::write(dir.join(file), bytes).unwrap();

    let (second, first) = tokio::join!(start(&nodes, 2), start(&nodes, 1));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert!(second.node().controller.quorum().voters.iter().map(|voter| voter.node.id).eq([1]));
    Box::pin(second.shutdown()).await;
    Box::pin(first.shutdown()).await;
}

/// It named itself as the only controller, and no active one. Java's admin client did not ask again for five minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_controller_that_has_not_joined_yet_names_no_controllers() {
    let mut nodes = four_nodes();
    let listener = format!("CONTROLLER://{}", nodes.controller_address(2));
    nodes.set(2, &format!("process.roles=controller\nlisteners={listener}"));
    nodes.format(2, CLUSTER_ID, &["--no-initial-controllers"]);

    let controller = start(&nodes, 2).await.unwrap();
    assert_eq!(block_in_place(|| controllers(nodes.controller_port(2))), []);
    Box::pin(controller.shutdown()).await;
}
