//! A lone node or a cluster of an earlier version becomes a cluster of three whose partitions have three replicas.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, DescribeTransactionsRequest, DescribeTransactionsResponse, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::records::BatchBuilder;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::client::{Client, PATIENCE, topic_name};
use super::earlier::{read, try_committed, unpack};

/// Before another look.
const PAUSE: Duration = Duration::from_millis(50);

/// `cluster.id` of the archives.
const CLUSTER_ID: &str = "0BXHpiDUQTS3B55TadFKMg";

/// How the files of all nodes name the controllers. Format version 1 had no use for either.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quorum {
    /// `controller.quorum.voters`
    Static,
    /// `controller.quorum.bootstrap.servers`
    Dynamic,
}

/// Three nodes, of which the first one has a past.
struct Cluster {
    quorum: Quorum,
    dir: TempDir,
    ports: Vec<u16>,
    running: Vec<Option<Child>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.running.len()).for_each(|index| self.kill(index));
    }
}

impl Cluster {
    fn new(quorum: Quorum) -> Self {
        // All are bound before one is let go, so that they differ.
        let sockets: Vec<_> = (0..6).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let ports: Vec<u16> = sockets.iter().map(|socket| socket.local_addr().unwrap().port()).collect();
        let running = vec![None, None, None];
        Self { quorum, dir: tempfile::tempdir().unwrap(), ports, running }
    }

    fn log_dir(&self, index: usize) -> std::path::PathBuf {
        self.dir.path().join(format!("node-{index}"))
    }

    fn start(&mut self, index: usize) {
        let named = [0, 1, 2].map(|index| match self.quorum {
            Quorum::Static => format!("{}@127.0.0.1:{}", index + 1, self.ports[3 + index]),
            Quorum::Dynamic => format!("127.0.0.1:{}", self.ports[3 + index]),
        });
        let key = match self.quorum {
            Quorum::Static => "controller.quorum.voters",
            Quorum::Dynamic => "controller.quorum.auto.join.enable=true\ncontroller.quorum.bootstrap.servers",
        };
        let file = format!(
            "process.roles=broker,controller\nnode.id={}\n{key}={}\n\
             controller.listener.names=CONTROLLER\noffsets.retention.minutes=2147483647\n\
             transaction.remove.expired.transaction.cleanup.interval.ms=2147483647\n\
             listeners=PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}\nlog.dirs={}\n",
            index + 1,
            named.join(","),
            self.ports[index],
            self.ports[3 + index],
            self.log_dir(index).display()
        );
        let path = self.dir.path().join(format!("{index}.properties"));
        std::fs::write(&path, file).unwrap();
        if self.quorum == Quorum::Dynamic && !self.log_dir(index).exists() {
            let mut format = milena(Path::new("storage"));
            format.args(["format", "-t", CLUSTER_ID, "--no-initial-controllers", "-c"]).arg(&path);
            assert!(format.output().unwrap().status.success());
        }
        self.running[index] = Some(milena(&path).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    }

    fn kill(&mut self, index: usize) {
        if let Some(mut process) = self.running[index].take() {
            // One that has ended by itself cannot be killed.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Stops a node as a service manager does, and waits until it is back and has caught up.
    fn restart(&mut self, index: usize) {
        let mut process = self.running[index].take().unwrap();
        kill_process(Pid::from_child(&process), Signal::TERM).unwrap();
        assert_eq!(process.wait().unwrap().code(), Some(143), "as a JVM");
        self.start(index);
        ask(&self.ports[index..=index], "it has caught up", |client| is_whole(&metadata(client)?).then_some(()));
    }

    /// Asks every running node in turn until one has the answer.
    fn ask<T>(&self, what: &str, question: impl Fn(&mut Client) -> Option<T>) -> T {
        let running = (0..3).filter(|index| self.running[*index].is_some());
        ask(&running.map(|index| self.ports[index]).collect::<Vec<_>>(), what, question)
    }

    fn until_brokers(&self, count: usize) {
        self.ask("the brokers are there", |client| (metadata(client)?.brokers.len() == count).then_some(()));
    }
}

fn milena(argument: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.arg(argument).env_clear();
    command
}

fn metadata(client: &mut Client) -> Option<MetadataResponse> {
    client.try_to_send(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None)).ok()?;
    client.try_to_receive(ApiKey::Metadata, 12).ok()
}

/// Asks the nodes at these ports in turn until one has the answer.
fn ask<T>(ports: &[u16], what: &str, question: impl Fn(&mut Client) -> Option<T>) -> T {
    let give_up = Instant::now() + PATIENCE;
    loop {
        for port in ports {
            let client = Client::try_to_connect(("127.0.0.1", *port));
            if let Some(answer) = client.ok().and_then(|mut client| question(&mut client)) {
                return answer;
            }
        }
        assert!(Instant::now() < give_up, "not yet: {what}");
        thread::sleep(PAUSE);
    }
}

/// Whether three brokers live and every partition has three replicas in sync.
fn is_whole(metadata: &MetadataResponse) -> bool {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    metadata.brokers.len() == 3
        && partitions.map(|row| (row.replica_nodes.len(), row.isr_nodes.len())).all(|counts| counts == (3, 3))
}

/// Writes one record after the other to a partition until `stop`. Returns their offsets and values.
fn write(ports: &[u16], stop: &AtomicBool) -> Vec<(i64, String)> {
    let mut written = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("during the restarts {}", written.len());
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000, Some(b"key"), Some(value.as_bytes()), []);
        let records = Some(batch.build().unwrap().freeze());
        let partition = PartitionProduceData::default().with_records(records);
        let topic =
            TopicProduceData::default().with_name(topic_name("codec-none")).with_partition_data(vec![partition]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(5_000).with_topic_data(vec![topic]);
        let offset = ask(ports, "a record is acknowledged", |client| {
            client.try_to_send(ApiKey::Produce, 9, &request).ok()?;
            let response: ProduceResponse = client.try_to_receive(ApiKey::Produce, 9).ok()?;
            let row = &response.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        });
        written.push((offset, value));
    }
    written
}

fn voters(client: &mut Client) -> Option<usize> {
    Some(client.describe_quorum()?.topics.first()?.partitions.first()?.current_voters.len())
}

#[test]
fn one_node_of_format_1_becomes_three_with_three_replicas() {
    grow(Quorum::Static, "killed");
}

#[test]
fn one_node_of_format_1_becomes_three_controllers_that_the_metadata_log_names() {
    grow(Quorum::Dynamic, "clean");
}

#[test]
fn a_cluster_of_the_release_before_replication_gets_three_replicas() {
    let mut cluster = Cluster::new(Quorum::Static);
    for index in 0..3 {
        unpack(&format!("before-replication/node-{}", index + 1), &cluster.log_dir(index));
        cluster.start(index);
    }
    replicate(cluster);
}

fn grow(quorum: Quorum, archive: &str) {
    let mut cluster = Cluster::new(quorum);
    unpack(&format!("format-1/{archive}"), &cluster.log_dir(0));
    cluster.start(0);
    cluster.until_brokers(1);
    cluster.start(1);
    cluster.start(2);
    replicate(cluster);
}

fn replicate(mut cluster: Cluster) {
    cluster.until_brokers(3);
    cluster.ask("all vote", |client| (voters(client)? == 3).then_some(()));

    let servers = format!("127.0.0.1:{},127.0.0.1:{}", cluster.ports[1], cluster.ports[0]);
    let mut command = milena(Path::new("replicate"));
    let output = command.args(["--replication-factor", "3", "--bootstrap-server", &servers]).output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.ends_with("every partition has at least 3 replicas\n"), "{said}");

    let topics = cluster.ask("metadata", metadata).topics;
    let names: BTreeSet<&str> = topics.iter().filter_map(|topic| topic.name.as_deref()).map(|name| &**name).collect();
    assert!(names.is_superset(&["__consumer_offsets", "__transaction_state", "codec-none"].into()), "{names:?}");
    cluster.ask("all are in sync", |client| is_whole(&metadata(client)?).then_some(()));

    let (stop, ports) = (AtomicBool::new(false), cluster.ports[..3].to_vec());
    let written = thread::scope(|scope| {
        let writer = scope.spawn(|| write(&ports, &stop));
        let restarted = catch_unwind(AssertUnwindSafe(|| (0..3).for_each(|index| cluster.restart(index))));
        stop.store(true, Ordering::Relaxed);
        restarted.unwrap();
        writer.join().unwrap()
    });

    cluster.kill(0);
    let end = written.last().unwrap().0;
    // A new leader shows its newest records once the others have told it that they have them.
    let rows = cluster.ask("another leader", |client| {
        let (rows, _) = read(client, "codec-none", 0, 0).ok()?;
        (rows.last()?.0 >= end).then_some(rows)
    });
    for (offset, value) in written {
        assert_eq!(rows[offset as usize], (offset, "key".to_owned(), Some(value)));
    }
    let committed = cluster.ask("another coordinator", |client| try_committed(client, "readers"));
    assert_eq!(committed[0], ("codec-none".to_owned(), 0, 5, "five".to_owned()));
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![StrBytes::from("writer").into()]);
    let transaction = cluster.ask("a coordinator of the old transactions", |client| {
        client.try_to_send(ApiKey::DescribeTransactions, 0, &request).ok()?;
        let mut answer: DescribeTransactionsResponse = client.try_to_receive(ApiKey::DescribeTransactions, 0).ok()?;
        answer.transaction_states.pop().filter(|row| row.error_code == 0)
    });
    assert_eq!(&*transaction.transaction_state, "CompleteCommit");
}
