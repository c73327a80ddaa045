//! A real Apache ZooKeeper, and nodes with files of its era.

use std::{collections::BTreeSet, fs, net::TcpStream, path::Path, process::Command, time::Duration};

use kafka_protocol::messages::{
    DescribeQuorumRequest,
    describe_quorum_request::{PartitionData, TopicData},
};
use milena_test_nodes::try_until;
use tempfile::TempDir;

use crate::{
    Outcome,
    cluster::{Node, Program, Release, Tools, free_port},
    daemon::Daemon,
    java::SHORT_LIVED_JVM,
    raw::{Connection, requests::metadata, topic_name},
};

const PATIENCE: Duration = Duration::from_mins(2);

/// One server with an empty tree. Dropping it kills it.
pub(crate) struct ZooKeeper {
    _process: Daemon,
    _dir: TempDir,
}

impl ZooKeeper {
    pub(crate) fn start(tools: &Tools, port: u16) -> Outcome<Self> {
        let dir = tempfile::tempdir()?;
        let settings =
            "clientPortAddress=127.0.0.1\ndataDir=data\ntickTime=1000\nmaxClientCnxns=0\nadmin.enableServer=false";
        fs::write(dir.path().join("zoo.cfg"), format!("clientPort={port}\n{settings}"))?;
        let mut process = Daemon::start(java(tools, "server.ZooKeeperServerMain").arg("zoo.cfg").current_dir(&dir))?;
        process.until("ZooKeeper listens", |_| Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
        Ok(Self { _process: process, _dir: dir })
    }
}

/// A program of the ZooKeeper that Kafka 3.9 comes with.
fn java(tools: &Tools, class: &str) -> Command {
    let mut java = Command::new("java");
    java.args(SHORT_LIVED_JVM)
        .args(["-cp", &tools.kafka_class_path(Release::V3_9_1)])
        .arg(format!("org.apache.zookeeper.{class}"));
    java
}

/// One `zookeeper.connect`.
pub(super) struct Place<'a> {
    pub(super) tools: &'a Tools,
    pub(super) connect: String,
    /// `TMPDIR` of its nodes and tools, and so the home of their local rosters.
    pub(super) temp_dir: &'a Path,
}

impl Place<'_> {
    /// Another chroot below this one.
    pub(super) fn below(&self, name: usize) -> Self {
        self.at(format!("{}/{name}", self.connect))
    }

    /// Another `zookeeper.connect` on the same machine.
    pub(super) fn at(&self, connect: String) -> Self {
        Self { connect, ..*self }
    }

    /// Runs Milena's `zookeeper-server-start.sh` for this port.
    pub(super) fn start_local_roster(&self, port: u16) -> Outcome {
        let file = self.temp_dir.join("zookeeper.properties");
        fs::write(&file, format!("clientPort={port}\n"))?;
        self.tool(&format!("zookeeper-server-start -daemon {}", file.display())).map(drop)
    }

    /// A node with empty log dirs that is not started yet.
    pub(super) fn node(&self, id: usize) -> Outcome<Node> {
        self.node_on("127.0.0.1", id)
    }

    pub(super) fn node_on(&self, host: &str, id: usize) -> Outcome<Node> {
        let node = Node::create_at(format!("{host}:{}", free_port()?), String::new(), "")?;
        let file = format!(
            "broker.id={id}\nlisteners=PLAINTEXT://{}\nlog.dirs=data\nzookeeper.connect={}\nzookeeper.connection.timeout.ms={}\n",
            node.bootstrap(),
            self.connect,
            PATIENCE.as_millis()
        );
        fs::write(node.properties(), file)?;
        Ok(node)
    }

    pub(super) fn nodes(&self, count: usize) -> Outcome<Vec<Node>> {
        (1..=count).map(|id| self.node(id)).collect()
    }

    pub(super) fn launch(&self, node: &mut Node) -> Outcome {
        node.launch(Program::milena(self.tools).broker_of(node).env("TMPDIR", self.temp_dir))
    }

    pub(super) fn start(&self, node: &mut Node) -> Outcome {
        self.launch(node)?;
        node.until_it_answers()
    }

    /// Starts the nodes at the same moment, and waits until they are one cluster. Returns its id.
    pub(super) fn start_all(&self, nodes: &mut [Node], voters: usize) -> Outcome<String> {
        nodes.iter_mut().try_for_each(|node| self.launch(node))?;
        one_cluster(nodes, voters)
    }

    /// The node must end at its start with these words.
    pub(super) fn refuses(&self, node: &mut Node, words: &str) -> Outcome {
        self.launch(node)?;
        until_logged(node, words)?;
        require(node.wait()? == 1, "a refusal has the exit code 1")
    }

    /// What `milena` prints with these arguments, if it succeeds.
    pub(super) fn tool(&self, arguments: &str) -> Outcome<String> {
        printed(Command::new(&self.tools.milena).args(arguments.split(' ')).env("TMPDIR", self.temp_dir))
    }

    /// The znodes in the chroot, as ZooKeeper's own shell lists them.
    pub(super) fn znodes(&self) -> Outcome<String> {
        let printed = printed(java(self.tools, "ZooKeeperMain").args(["-server", &self.connect, "ls", "/"]))?;
        Ok(printed.lines().filter(|line| line.starts_with('[')).collect())
    }
}

fn printed(command: &mut Command) -> Outcome<String> {
    let output = command.output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    if output.status.success() { Ok(text) } else { Err(text.into()) }
}

/// Waits until each node lists exactly these brokers and so many voters, and returns the one cluster id.
pub(super) fn one_cluster(nodes: &mut [Node], voters: usize) -> Outcome<String> {
    nodes.iter_mut().try_for_each(Node::until_it_answers)?;
    let all: BTreeSet<String> = nodes.iter().map(Node::bootstrap).collect();
    let mut ids = BTreeSet::new();
    for node in nodes {
        let id = until(|| {
            let mut connection = Connection::open(&node.bootstrap())?;
            let cluster = connection.call(4, &metadata(&[]))?.response().ok_or("no answer")?;
            let brokers: BTreeSet<String> =
                cluster.brokers.iter().map(|it| format!("{}:{}", it.host, it.port)).collect();
            let voting = count_voters(&node.bootstrap())?;
            require(brokers == all && voting == voters, &format!("{brokers:?} and {voting} voters:\n{}", node.log()))?;
            Ok(cluster.cluster_id.ok_or("no cluster id")?.to_string())
        });
        ids.insert(id?);
    }
    require(ids.len() == 1, &format!("one cluster, not {ids:?}"))?;
    Ok(ids.into_iter().collect())
}

pub(super) fn count_voters(address: &str) -> Outcome<usize> {
    let log = TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
    let describe =
        DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(vec![PartitionData::default()])]);
    let quorum = Connection::open(address)?.call(0, &describe)?.response().ok_or("no answer")?;
    Ok(quorum.topics.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.current_voters).count())
}

pub(super) fn until_logged(node: &Node, words: &str) -> Outcome {
    until(|| require(node.log().contains(words), &format!("\"{words}\" in\n{}", node.log())))
}

/// Repeats an attempt until it succeeds, quickly at first.
pub(crate) fn until<T>(attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    try_until(PATIENCE, Duration::from_millis(250), attempt)
}

pub(crate) fn require(holds: bool, what: &str) -> Outcome {
    if holds { Ok(()) } else { Err(format!("expected: {what}").into()) }
}
