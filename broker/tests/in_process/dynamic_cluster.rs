//! Brokers that find each other by `controller.quorum.bootstrap.servers`, formatted as a guide for Kafka says (KIP-853).

use std::{net::TcpListener, path::PathBuf, process::Command, time::Duration};

use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, DescribeClusterRequest, DescribeClusterResponse,
    DescribeQuorumResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse, UpdateRaftVoterRequest,
    UpdateRaftVoterResponse, update_raft_voter_request,
};
use kafka_protocol::protocol::StrBytes;
use milena::Broker;
use milena::config::{Sources, load};
use milena_protocol::kafka_uuid;
use tempfile::TempDir;
use tokio::task::block_in_place;
use uuid::Uuid;

use crate::client::{Client, PATIENCE};

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// Files and log dirs of three combined nodes, and a fourth that is only a broker.
struct Cluster {
    dir: TempDir,
    ports: Vec<u16>,
}

impl Cluster {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // All are bound before one is let go, so that they differ.
        let sockets: Vec<_> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let ports: Vec<u16> = sockets.iter().map(|socket| socket.local_addr().unwrap().port()).collect();
        let servers: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        for (id, server) in (1..).zip(&servers) {
            let text = format!(
                "process.roles=broker,controller\nnode.id={id}\ncontroller.listener.names=CONTROLLER\n\
                 listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{server}\n\
                 controller.quorum.bootstrap.servers={}\nlog.dirs={}/{id}\n",
                servers.join(","),
                dir.path().display()
            );
            std::fs::write(dir.path().join(format!("{id}.properties")), text).unwrap();
        }
        let broker = format!(
            "process.roles=broker\nnode.id=4\ncontroller.listener.names=CONTROLLER\nlisteners=PLAINTEXT://127.0.0.1:0\n\
             controller.quorum.bootstrap.servers={}\nlog.dirs={}/4\n",
            servers[2],
            dir.path().display()
        );
        std::fs::write(dir.path().join("4.properties"), broker).unwrap();
        Self { dir, ports }
    }

    fn file(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("{id}.properties"))
    }

    fn format(&self, id: usize, how: &[&str]) {
        let file = self.file(id);
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args(["storage", "format", "-t", CLUSTER_ID, "-c"]).arg(file).args(how).env_clear();
        assert!(command.output().unwrap().status.success(), "{how:?}");
    }

    async fn start(&self, id: usize) -> Result<Broker, String> {
        let sources = Sources { file: Some(self.file(id)), ..Sources::default() };
        Broker::start(load(&sources).unwrap().config).await.map_err(|error| error.to_string())
    }

    /// `directory.id` of a node's log dir.
    fn directory_id(&self, id: usize) -> Uuid {
        let text = std::fs::read_to_string(self.dir.path().join(id.to_string()).join("meta.properties")).unwrap();
        kafka_uuid::decode(text.lines().find_map(|line| line.strip_prefix("directory.id=")).unwrap()).unwrap()
    }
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

/// Tells every controller that the third one has another host name. Only the leader takes it, and the others name the leader.
fn rename_the_third(cluster: &Cluster, broker: &Broker) {
    let text = StrBytes::from_static_str;
    let epoch = broker.node().controller.quorum().leader_epoch;
    let listener = update_raft_voter_request::Listener::default()
        .with_name(text("CONTROLLER"))
        .with_host(text("localhost"))
        .with_port(cluster.ports[2]);
    let request = UpdateRaftVoterRequest::default()
        .with_cluster_id(Some(text(CLUSTER_ID)))
        .with_current_leader_epoch(epoch)
        .with_voter_id(3)
        .with_voter_directory_id(cluster.directory_id(3))
        .with_listeners(vec![listener])
        .with_k_raft_version_feature(
            update_raft_voter_request::KRaftVersionFeature::default().with_max_supported_version(1),
        );
    let ask = |port: u16, request: &UpdateRaftVoterRequest| -> UpdateRaftVoterResponse {
        let mut client = Client::connect(("127.0.0.1", port));
        client.send(ApiKey::UpdateRaftVoter, 0, request);
        client.receive(ApiKey::UpdateRaftVoter, 0)
    };
    for (id, port) in (1..).zip(&cluster.ports) {
        let answer = ask(*port, &request);
        let leader = answer.current_leader;
        assert_eq!(answer.error_code, if leader.leader_id.0 == id { 0 } else { 6 }, "{id}: {leader:?}");
        assert_eq!((leader.leader_epoch, leader.port as u16), (epoch, cluster.ports[leader.leader_id.0 as usize - 1]));
        let outdated = request.clone().with_current_leader_epoch(epoch - 1);
        assert_eq!(ask(*port, &outdated).error_code, 74);
    }
    assert_eq!(&*describe_quorum(broker).nodes[2].listeners[0].host, "localhost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_dynamic_quorum_of_brokers_grows_and_shrinks() {
    let cluster = Cluster::new();
    let refused = cluster.start(1).await.expect_err("it is not formatted");
    assert!(refused.contains("milena storage format") && !refused.contains('\n'), "{refused}");

    let directories = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A"];
    let entry = |(index, id): (usize, &&str)| format!("{}@127.0.0.1:{}:{id}", index + 1, cluster.ports[index]);
    let initial = directories.iter().enumerate().map(entry).collect::<Vec<_>>().join(",");
    cluster.format(1, &["--initial-controllers", &initial]);
    cluster.format(2, &["--initial-controllers", &initial]);
    cluster.format(3, &["--no-initial-controllers"]);
    let (first, second) = tokio::join!(cluster.start(1), cluster.start(2));
    let (first, second, third) = (first.unwrap(), second.unwrap(), cluster.start(3).await.unwrap());
    let port = |id: usize| (id as i32, cluster.ports[id - 1]);
    block_in_place(|| {
        assert_eq!(quorum(&third), (vec![port(1), port(2)], vec![3]));
        let leader = third.node().controller.quorum().leader.unwrap().id as usize;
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
            .with_voter_directory_id(cluster.directory_id(3))
            .with_listeners(vec![listener.with_port(cluster.ports[2])]);
        let mut client = client(&third);
        client.send(ApiKey::AddRaftVoter, 0, &add);
        let added: AddRaftVoterResponse = client.receive(ApiKey::AddRaftVoter, 0);
        assert_eq!((added.error_code, added.error_message), (0, None));
        assert_eq!(quorum(&first), (vec![port(1), port(2), port(3)], vec![]));
        assert_eq!(controllers(cluster.ports[1]), [port(1), port(2), port(3)]);
        rename_the_third(&cluster, &first);

        let remove = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(1)
            .with_voter_directory_id(cluster.directory_id(1));
        client.send(ApiKey::RemoveRaftVoter, 0, &remove);
        let removed: RemoveRaftVoterResponse = client.receive(ApiKey::RemoveRaftVoter, 0);
        assert_eq!((removed.error_code, removed.error_message), (0, None));
        assert_eq!(quorum(&second), (vec![port(2), port(3)], vec![1]));
    });
    // It is a broker as before, also after a restart.
    first.shutdown().await;
    let first = cluster.start(1).await.unwrap();
    block_in_place(|| client(&first).create_topic("through-the-removed-one", 3, &[]));
    // A success waits for other nodes, but only a tenth of a second: on a busy machine they may take longer.
    let shown = async {
        while third.node().image().topics.by_name("through-the-removed-one").is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, shown).await.expect("every broker knows the topic");

    // A broker that is told of one controller learns of the others.
    let fourth = cluster.start(4).await.unwrap();
    assert!(block_in_place(|| controllers(cluster.ports[1])).iter().all(|(id, _)| *id != 4), "it is no controller");
    third.shutdown().await;
    let third = cluster.start(3).await.unwrap();
    block_in_place(|| client(&fourth).create_topic("through-a-broker", 4, &[]));
    for broker in [fourth, first, second, third] {
        broker.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn log_dirs_are_cordoned_from_metadata_version_4_3_on() {
    let cluster = Cluster::new();
    let file = std::fs::read_to_string(cluster.file(1)).unwrap();
    std::fs::write(cluster.file(1), file + "cordoned.log.dirs=*\n").unwrap();
    cluster.format(1, &["--standalone", "--release-version", "4.2"]);
    let broker = cluster.start(1).await.unwrap();
    let address = broker.addresses()[0].to_string();
    let tool = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        let (tool, rest) = arguments.split_once(' ').unwrap();
        let output = command.args([tool, "--bootstrap-server", &address]).args(rest.split(' ')).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    block_in_place(|| {
        client(&broker).create_topic("before", 1, &[]);
        let (succeeded, said) = tool("configs --alter --broker 1 --add-config cordoned.log.dirs=*");
        assert!(!succeeded && said.contains("requires metadata.version >= 4.3-IV0"), "{said}");
        let (succeeded, said) = tool("features upgrade --feature metadata.version=30");
        assert!(succeeded, "{said}");
    });

    let cordoned = async {
        while broker.node().image().brokers.get(1).unwrap().cordoned_log_dirs.as_ref().is_none_or(Vec::is_empty) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, cordoned).await.expect("the controller hears of the log dir");
    broker.shutdown().await;
}

/// Kafka's own tool leaves only `bootstrap.checkpoint` with `--no-initial-controllers`. Each such node began a cluster of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_controller_that_kafka_formatted_without_voters_joins_the_others() {
    let cluster = Cluster::new();
    cluster.format(1, &["--standalone"]);
    let dir = cluster.dir.path().join("2");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("meta.properties"), format!("version=1\nnode.id=2\ncluster.id={CLUSTER_ID}\n")).unwrap();
    std::fs::write(dir.join("bootstrap.checkpoint"), "").unwrap();

    let (second, first) = tokio::join!(Box::pin(cluster.start(2)), Box::pin(cluster.start(1)));
    let (first, second) = (first.unwrap(), second.unwrap());
    assert!(second.node().controller.quorum().voters.iter().map(|voter| voter.node.id).eq([1]));
    Box::pin(second.shutdown()).await;
    Box::pin(first.shutdown()).await;
}
