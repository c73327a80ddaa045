//! A volume on which every call blocks, as on a hard NFS mount whose server is away.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use kafka_protocol::messages::{
    AlterReplicaLogDirsResponse, ApiVersionsRequest, ApiVersionsResponse, DescribeLogDirsResponse,
};
use milena_test_nodes::{PATIENCE, Process};
use milena_tls::{Settings, Tls};

use super::aimed::Aim;
use super::*;

const STUCK: &str = "stuck";
/// Another topic in the log dir that hangs, for the requests that delete.
const DOOMED: &str = "doomed";
/// More than the threads of the runtime.
const ROUNDS: usize = 3;
/// The threads that may read from one log dir.
const READERS_MAX: usize = 32;
/// One thread each for the blocked write, move, deletion and query of the size, and for the background tasks.
const OTHER_THREADS_MAX: usize = 12;
/// The APIs that write to a partition, and so wait for its disk.
const WRITES: [ApiKey; 3] = [ApiKey::Produce, ApiKey::DeleteRecords, ApiKey::WriteTxnMarkers];

/// The tools that must succeed.
const SERVED_TOOLS: [&str; 26] = [
    "log-dirs --describe",
    "topics --describe",
    "configs --describe --all --entity-type brokers --entity-name 1",
    "console-producer --topic t",
    "console-consumer --topic t --from-beginning --max-messages 1",
    "console-share-consumer --topic t --timeout-ms 500",
    "client-metrics --list",
    "get-offsets --topic t --time 0",
    "consumer-groups --describe --all-groups",
    "share-groups --list",
    "streams-groups --list",
    "streams-application-reset --application-id app --input-topics t --dry-run",
    "groups --list",
    "features describe",
    "metadata-quorum describe --status",
    "cluster list-endpoints",
    "broker-api-versions",
    "reassign-partitions --list",
    "cluster-mirrors --list",
    "verify --topic t",
    "transactions describe-producers --topic t --partition 0",
    "delete-records --offset-json-file OFFSETS",
    "e2e-latency --topic t --num-records 2 --producer-acks all --record-size 10",
    "producer-perf-test --topic t --num-records 2 --throughput -1 --record-size 10",
    "consumer-perf-test --topic t --num-records 1",
    "replicate --topic t --replication-factor 2",
];
/// The tools that must end. They may report the log dir that hangs, or a feature that is turned off.
const ENDING_TOOLS: [&str; 7] = [
    "verify --topic stuck",
    "recover-partitions",
    "leader-election --election-type preferred --all-topic-partitions",
    "rebalance --dry-run",
    "decommission 3 --dry-run",
    "acls --list",
    "delegation-tokens --describe --command-config /dev/null",
];
/// It runs until it is stopped.
const ENDLESS_TOOL: &str = "replica-verification --topics-include t --report-interval-ms 100";
/// They send no request to a broker.
const OFFLINE_TOOLS: [&str; 2] = ["dump-log", "schemas"];

impl Hanging {
    fn aim(&self, topic: &'static str, log_dir: &Path, replica_id: i32) -> Aim {
        let mut request = about_the_topic();
        request.topics.as_mut().unwrap()[0].name = Some(topic_name(topic));
        let metadata: MetadataResponse = self.cluster.call(2, ApiKey::Metadata, 12, &request).unwrap();
        Aim { topic, topic_id: metadata.topics[0].topic_id, log_dir: log_dir.display().to_string(), replica_id }
    }

    /// Sends the same request to node 1 on `count` connections.
    fn send_aimed(&self, aim: &Aim, (key, version): (i16, i16), count: usize) -> Vec<Client> {
        let send = |_| {
            let mut client = Client::connect(self.cluster.address(1));
            client.try_to_send_body(key, version, &aim.body(key, version)).unwrap();
            client
        };
        (0..count).map(send).collect()
    }

    fn until_readable(&self, aim: &Aim) {
        until("node 1 serves the first record", || {
            let mut client = self.send_aimed(aim, (ApiKey::Fetch as i16, 12), 1).pop()?;
            let response: FetchResponse = client.receive(ApiKey::Fetch, 12);
            response.responses[0].partitions[0].records.as_ref().filter(|records| !records.is_empty()).map(drop)
        });
    }

    /// Sends the oldest and the newest version of every API. Returns the connections whose requests wait for the disk.
    fn send_every_api(&self, stuck: &Aim, doomed: &Aim) -> Vec<Client> {
        let versions: ApiVersionsResponse =
            self.cluster.call(1, ApiKey::ApiVersions, 0, &ApiVersionsRequest::default()).unwrap();
        let mut waiting = Vec::new();
        for api in &versions.api_keys {
            let key = api.api_key;
            let aim = if key == ApiKey::DeleteTopics as i16 { doomed } else { stuck };
            for version in [api.min_version, api.max_version] {
                let clients = self.send_aimed(aim, (key, version), ROUNDS);
                if WRITES.iter().any(|write| *write as i16 == key) {
                    waiting.extend(clients);
                    continue;
                }
                for mut client in clients {
                    let response = client.try_to_receive_bytes();
                    assert!(response.is_ok(), "version {version} of API {key}: {response:?}");
                }
            }
        }
        waiting
    }

    fn run_every_tool(&self) {
        let lines = || SERVED_TOOLS.iter().chain(&ENDING_TOOLS).chain(&OFFLINE_TOOLS).chain([&ENDLESS_TOOL]);
        for (tool, _) in milena_tools::TOOLS {
            assert!(lines().any(|line| line.split(' ').next() == Some(tool)), "this test must run {tool}");
        }

        let offsets = self.cluster.dir().join("offsets.json");
        std::fs::write(&offsets, r#"{"version":1,"partitions":[{"topic":"t","partition":0,"offset":0}]}"#).unwrap();
        let start = |line: &str| {
            Process::spawn(line, &mut self.cluster.command(&line.replace("OFFSETS", offsets.to_str().unwrap())))
        };
        for line in SERVED_TOOLS {
            let mut tool = start(line);
            assert_eq!(tool.until_ended(), Some(0), "{line}: {}", tool.log());
        }
        for line in ENDING_TOOLS {
            start(line).until_ended();
        }
        start("doctor --watch 1").until_printed("log-dir-hanging");
        start(ENDLESS_TOOL).until_printed("max lag is");
    }
}

/// Lets one log dir of node 1 block every call, and checks that the other one is served. `TOPIC` lies in that one, and its
/// `min.insync.replicas` needs node 1.
fn check_other_log_dir_is_served(stuck_replicas: &[i32], healthy_replicas: &[i32]) {
    // The records have old timestamps, so the first retention check would delete them in a slow run.
    let node = Hanging::start_with(
        "log.retention.ms=-1\nbroker.session.timeout.ms=4000\ngroup.initial.rebalance.delay.ms=0\noffsets.topic.num.partitions=1\n\
         transaction.state.log.num.partitions=1\nshare.coordinator.state.topic.num.partitions=1\n",
    );
    node.disk.become_remote();
    node.create(STUCK, 1, stuck_replicas);
    let stuck_dir = node.log_dir_of(STUCK, 0);
    node.cluster.create_topic(healthy_replicas);
    assert_ne!(node.log_dir_of(TOPIC, 0), stuck_dir);
    node.create(DOOMED, 1, stuck_replicas);
    assert_eq!(node.log_dir_of(DOOMED, 0), stuck_dir);

    let leader = stuck_replicas[0];
    let aim = |topic| node.aim(topic, &stuck_dir, if leader == 1 { -1 } else { -2 });
    let (stuck, healthy, doomed) = (aim(STUCK), aim(TOPIC), aim(DOOMED));
    let until_served = |aim: &Aim| {
        node.until_served(leader, aim.topic, 0);
        node.until_readable(aim);
    };
    [&stuck, &healthy, &doomed].into_iter().for_each(until_served);

    // Nothing is written yet, so the broker does not know that the log dir hangs.
    node.disk.hang(&stuck_dir, Calls::Every);
    let mut waiting = Vec::new();
    for (key, version) in [(ApiKey::Fetch, 12), (ApiKey::ListOffsets, 7), (ApiKey::ListOffsets, 0)] {
        waiting.extend(node.send_aimed(&stuck, (key as i16, version), READERS_MAX + OTHER_THREADS_MAX + 1));
        until("the reads block", || (node.disk.blocked_threads_max() >= READERS_MAX).then_some(()));
    }
    for mut client in node.send_aimed(&stuck, (ApiKey::DescribeLogDirs as i16, 4), OTHER_THREADS_MAX + 1) {
        let response: DescribeLogDirsResponse = client.receive(ApiKey::DescribeLogDirs, 4);
        assert_eq!(response.results.len(), 2);
        for result in response.results {
            assert_eq!((result.error_code, result.total_bytes > 0), (0, *result.log_dir != *stuck.log_dir));
        }
    }
    until_served(&healthy);

    // A write and a move block. Further moves wait as tasks, until the log dir counts as hanging.
    waiting.push(node.send(leader, STUCK, 0, 1));
    let alter = (ApiKey::AlterReplicaLogDirs as i16, 2);
    waiting.extend(node.send_aimed(&healthy, alter, 1));
    until("the move blocks", || node.disk.has_blocked(&stuck_dir.join(format!("{TOPIC}-0"))).then_some(()));
    for mut client in node.send_aimed(&healthy, alter, ROUNDS) {
        let response: AlterReplicaLogDirsResponse = client.receive(ApiKey::AlterReplicaLogDirs, 2);
        assert_eq!(response.results[0].partitions[0].error_code, ResponseError::KafkaStorageError.code());
    }

    waiting.extend(node.send_every_api(&stuck, &doomed));
    node.run_every_tool();
    until_served(&healthy);
    let threads = node.disk.blocked_threads_max();
    assert!(threads <= READERS_MAX + OTHER_THREADS_MAX, "{threads} threads were blocked");

    node.disk.resume();
    for mut client in waiting {
        client.receive_bytes();
    }
    until_served(&stuck);
    // The blocked move goes on. If it ends while the log dir still counts as hanging, node 2 becomes the leader.
    node.cluster.produce("moved");
    node.until_readable(&healthy);
}

/// DescribeLogDirs blocked a thread of the runtime, and each read took another thread.
#[test]
fn a_leader_serves_its_other_log_dir_while_every_call_to_one_blocks() {
    check_other_log_dir_is_served(&[1], &[1, 2]);
}

#[test]
fn a_follower_serves_its_other_log_dir_while_every_call_to_one_blocks() {
    check_other_log_dir_is_served(&[2, 1], &[2, 1]);
}

/// Each handshake looked at the files on a thread of the runtime.
#[test]
fn clients_are_served_while_the_volume_of_the_keystore_hangs() {
    const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/base/tls/testdata");
    let keys = format!("ssl.keystore.type=PEM\nssl.keystore.location={STORES}/broker.pem");
    let mut nodes = support::nodes(1, Voters::Fixed, &keys);
    let secured = nodes.add_listener(1, "SECURED", "SSL");
    let (config, disk) = (support::config(&nodes, 1), HangingDisk::default());
    config.tls.get("SECURED").unwrap().tls.use_files(disk.clone());
    let _node = InProcess::start(config, disk.clone(), 2);

    let trust = [("ssl.truststore.type", "PEM".to_owned()), ("ssl.truststore.location", format!("{STORES}/ca.pem"))];
    let trust = Settings::read(&trust.map(|(key, value)| (key.to_owned(), value)).into()).unwrap();
    let trust = Tls::new(trust).configs().unwrap();
    let check_served = || {
        let socket = TcpStream::connect(&secured).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut stream = rustls::StreamOwned::new(trust.connect("localhost").unwrap(), socket);
        stream.write_all(&client::frame(ApiKey::ApiVersions as i16, 0, &[])).unwrap();
        stream.read_exact(&mut [0; 4]).unwrap();

        let mut plain = Client::connect(nodes.address(1));
        plain.greet();
        plain.is_greeted();
    };

    disk.hang(Path::new(STORES), Calls::Every);
    (0..ROUNDS).for_each(|_| check_served());
    let key = "listener.name.secured.ssl.keystore.location";
    let change = config_change(ConfigResourceType::Broker, "1", key, Some(&format!("{STORES}/renewed.pem")));
    let changes = [(); ROUNDS].map(|()| {
        let mut client = Client::connect(nodes.address(1));
        client.send(ApiKey::IncrementalAlterConfigs, 1, &change);
        client
    });
    Process::spawn("doctor", &mut nodes.command("doctor")).until_ended();
    check_served();
    assert_eq!(disk.blocked_threads_max(), 1);

    disk.resume();
    for mut client in changes {
        let response: IncrementalAlterConfigsResponse = client.receive(ApiKey::IncrementalAlterConfigs, 1);
        assert_eq!(response.responses[0].error_code, 0);
    }
    check_served();
}
