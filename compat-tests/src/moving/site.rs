//! The nodes of a cluster, on whose files and ports Apache Kafka and Milena run in turn.

use std::{
    fmt::Write as _,
    fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use milena_test_nodes::last_lines;
use uuid::Uuid;

use super::files::{self, Files};
use crate::{
    Outcome,
    cluster::{CLUSTER_ID, Node, Program, Release, Tools, free_port, keep_dir, write_log4j_file},
    context::kafka_text,
    logged_errors::LoggedErrors,
    raw::Connection,
    zookeeper::setup::{ZooKeeper, require, until},
};

/// A Kafka that stops last has no quorum, and would wait five minutes for one. It is killed after this time, or at once
/// if it has not logged [`MAY_STOP`].
const LAST_KAFKA_PATIENCE: Duration = Duration::from_secs(20);
const MAY_STOP: &str = "The controller has asked us to exit controlled shutdown";

pub(super) const EXIT_AFTER_TERM: i32 = 143;

/// The long timeouts are for a busy machine, and let consumers keep their partitions during a move.
const SETTINGS: &str = "log.dirs=(dir)/data\n\
    offsets.topic.num.partitions=3\n\
    transaction.state.log.num.partitions=3\n\
    transaction.state.log.min.isr=1\n\
    share.coordinator.state.topic.num.partitions=3\n\
    share.coordinator.state.topic.min.isr=1\n\
    auto.create.topics.enable=false\n\
    group.initial.rebalance.delay.ms=0\n\
    group.consumer.session.timeout.ms=600000\n\
    group.consumer.max.session.timeout.ms=600000\n\
    group.share.heartbeat.interval.ms=500\n\
    group.share.min.heartbeat.interval.ms=500\n\
    initial.broker.registration.timeout.ms=600000\n\
    broker.heartbeat.interval.ms=500\n\
    log.cleaner.dedupe.buffer.size=4000000\n\
    log.flush.start.offset.checkpoint.interval.ms=1000\n\
    log.index.size.max.bytes=100000\n\
    super.users=User:ANONYMOUS\n\
    allow.everyone.if.no.acl.found=true\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SCRAM:SASL_PLAINTEXT\n";

const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-256\n\
    listener.name.scram.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
    delegation.token.secret.key=secret\n";

pub(super) const KRAFT_AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

/// Where Kafka keeps its metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quorum {
    Fixed,
    Dynamic,
    /// The brokers' ids are generated.
    ZooKeeper,
}

/// The kind of a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    pub(crate) release: Release,
    pub(crate) quorum: Quorum,
    /// `process.roles` of each node.
    pub(crate) roles: &'static [&'static str],
    pub(crate) settings: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Kafka,
    Milena,
}

/// The nodes are numbered from 1. Dropping the site kills them.
pub(crate) struct Site {
    pub(crate) tools: Tools,
    pub(crate) layout: Layout,
    /// The id of a cluster that Milena founds.
    pub(crate) cluster_id: &'static str,
    members: Vec<Member>,
    _zookeeper: Option<ZooKeeper>,
}

struct Member {
    node: Node,
    with_scram: String,
    running: Option<Side>,
    /// The length of its log when its last process began.
    log_start: usize,
}

impl Site {
    pub(crate) fn create(tools: &Tools, layout: Layout) -> Outcome<Self> {
        let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
        let member = |_| {
            let node = Node::create_at(address()?, address()?, "")?;
            write_log4j_file(&node)?;
            Ok(Member { node, with_scram: address()?, running: None, log_start: 0 })
        };
        let members = layout.roles.iter().map(member).collect::<Outcome<_>>()?;
        let port = free_port()?;
        let zookeeper = (layout.quorum == Quorum::ZooKeeper).then(|| ZooKeeper::start(tools, port)).transpose()?;

        let site = Self { tools: tools.clone(), layout, cluster_id: CLUSTER_ID, members, _zookeeper: zookeeper };
        for id in site.all() {
            let file = site.file(id, port)?.replace("(dir)", &site.node(id).path().to_string_lossy());
            fs::write(site.node(id).properties(), file)?;
        }
        Ok(site)
    }

    fn file(&self, id: usize, zookeeper_port: u16) -> Outcome<String> {
        let (member, roles) = (&self.members[id - 1], self.layout.roles[id - 1]);
        let mut file = SETTINGS.to_owned();
        for key in ["default", "offsets.topic", "transaction.state.log", "share.coordinator.state.topic"] {
            writeln!(file, "{key}.replication.factor={}", self.with_role("broker").len())?;
        }

        let mut listeners = Vec::new();
        if roles.contains("broker") {
            listeners.push(format!("PLAINTEXT://{}", member.node.bootstrap()));
            listeners.extend(self.has_scram().then(|| format!("SCRAM://{}", member.with_scram)));
        }
        listeners.extend(roles.contains("controller").then(|| format!("CONTROLLER://{}", member.node.controller())));
        writeln!(file, "listeners={}", listeners.join(","))?;
        file.extend(self.has_scram().then_some(SCRAM));

        match self.layout.quorum {
            Quorum::Fixed => writeln!(file, "controller.quorum.voters={}", self.voters(|id, at| format!("{id}@{at}"))),
            Quorum::Dynamic => writeln!(file, "controller.quorum.bootstrap.servers={}", self.voters(|_, at| at)),
            Quorum::ZooKeeper => writeln!(file, "zookeeper.connect=127.0.0.1:{zookeeper_port}/kafka"),
        }?;
        if self.layout.quorum == Quorum::ZooKeeper {
            file += "authorizer.class.name=kafka.security.authorizer.AclAuthorizer\n";
        } else {
            write!(
                file,
                "node.id={id}\nprocess.roles={roles}\ncontroller.listener.names=CONTROLLER\n{KRAFT_AUTHORIZER}"
            )?;
        }
        Ok(file + self.layout.settings)
    }

    fn voters(&self, entry: impl Fn(usize, String) -> String) -> String {
        let voters = self.with_role("controller").into_iter();
        voters.map(|id| entry(id, self.node(id).controller())).collect::<Vec<_>>().join(",")
    }

    /// Runs a case. After a failure, the logs and the data are kept. No process runs afterwards.
    pub(crate) fn attempt(&mut self, name: &str, case: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let outcome = case(self);
        let outcome = outcome.and(self.kill(&self.all()));
        let Err(error) = outcome else { return Ok(()) };

        let kept = keep_dir("moving").join(name);
        self.keep(&kept)?;
        Err(format!("{error}\n    logs and data: {}", kept.canonicalize()?.display()).into())
    }

    /// Copies the logs and the data of all nodes into this folder.
    pub(crate) fn keep(&self, folder: &Path) -> Outcome {
        self.all().into_iter().try_for_each(|id| files::replace(&folder.join(id.to_string()), self.node(id).path()))
    }

    pub(crate) fn all(&self) -> Vec<usize> {
        (1..=self.members.len()).collect()
    }

    pub(super) fn with_role(&self, role: &str) -> Vec<usize> {
        self.all().into_iter().filter(|id| self.layout.roles[id - 1].contains(role)).collect()
    }

    pub(crate) fn running_brokers(&self) -> Vec<usize> {
        self.with_role("broker").into_iter().filter(|id| self.members[id - 1].running.is_some()).collect()
    }

    /// The program that runs on this node.
    pub(super) fn side(&self, id: usize) -> Option<Side> {
        self.members[id - 1].running
    }

    pub(crate) fn node(&self, id: usize) -> &Node {
        &self.members[id - 1].node
    }

    pub(super) fn node_mut(&mut self, id: usize) -> &mut Node {
        &mut self.members[id - 1].node
    }

    /// KRaft has SCRAM since Kafka 3.5.
    pub(super) fn has_scram(&self) -> bool {
        self.layout.release != Release::V3_3_2
    }

    /// The addresses of the running brokers.
    pub(crate) fn bootstrap(&self) -> String {
        self.running_brokers().into_iter().map(|id| self.node(id).bootstrap()).collect::<Vec<_>>().join(",")
    }

    /// The same for their listeners with SCRAM.
    pub(crate) fn bootstrap_with_scram(&self) -> String {
        let brokers = self.running_brokers().into_iter().filter(|_| self.has_scram());
        brokers.map(|id| &*self.members[id - 1].with_scram).collect::<Vec<_>>().join(",")
    }

    /// What the last process of this node has printed.
    pub(super) fn said(&self, id: usize) -> String {
        self.node(id).log().get(self.members[id - 1].log_start..).unwrap_or_default().to_owned()
    }

    /// Formats the directories with Kafka's tool.
    pub(crate) fn format(&self) -> Outcome {
        let directory_id = || kafka_text(Uuid::from_u128(rand::random()));
        let voters = self.voters(|id, address| format!("{id}@{address}:{}", directory_id()));
        let options: &[&str] = match self.layout.quorum {
            Quorum::Fixed => &[],
            Quorum::Dynamic => &["--initial-controllers", &voters],
            Quorum::ZooKeeper => return Ok(()),
        };
        let kafka = &Program::kafka(&self.tools, self.layout.release);
        thread::scope(|scope| {
            let nodes = self.members.iter().map(|member| &member.node);
            let runs: Vec<_> = nodes.map(|node| scope.spawn(move || kafka.format(node, options))).collect();
            runs.into_iter().try_for_each(|run| run.join().map_err(|_| "a thread has panicked")?)
        })
    }

    /// Starts brokers, and does not wait for them.
    pub(crate) fn launch(&mut self, side: Side, ids: &[usize]) -> Outcome {
        let program = match side {
            Side::Kafka => Program::kafka(&self.tools, self.layout.release),
            Side::Milena => Program::milena(&self.tools),
        };
        for id in ids {
            let mut command = program.broker_of(self.node(*id));
            command.envs((self.layout.quorum != Quorum::ZooKeeper).then_some(("CLUSTER_ID", self.cluster_id)));
            self.launch_command(side, *id, command)?;
        }
        Ok(())
    }

    fn launch_command(&mut self, side: Side, id: usize, mut command: Command) -> Outcome {
        let member = &mut self.members[id - 1];
        require(member.running.is_none(), "one process at a time on a node")?;
        (member.running, member.log_start) = (Some(side), member.node.log().len());
        member.node.launch(&mut command)
    }

    /// Starts brokers, and waits until the cluster is [whole](Self::until_whole).
    pub(crate) fn start(&mut self, side: Side, ids: &[usize]) -> Outcome {
        self.launch(side, ids)?;
        self.until_whole(&[])
    }

    /// Waits until each running broker knows these topics, and says that all replicas on running brokers are in sync.
    pub(crate) fn until_whole(&mut self, topics: &[&str]) -> Outcome {
        let brokers = self.running_brokers();
        brokers.iter().try_for_each(|id| self.node_mut(*id).until_it_answers())?;

        let is_whole = |id: usize| {
            let cluster = self.metadata(id)?;
            require(cluster.brokers.len() == brokers.len(), &format!("node {id} knows the running brokers"))?;
            for name in topics {
                let is_known = cluster.topics.iter().any(|topic| topic.name.as_ref().is_some_and(|it| &*it.0 == *name));
                require(is_known, &format!("node {id} knows the topic {name}"))?;
            }
            let mut partitions =
                cluster.topics.iter().flat_map(|it| it.partitions.iter().map(move |row| (&it.name, row)));
            match partitions.find(|(_, row)| row.leader_id.0 < 0 || row.isr_nodes.len() != brokers.len()) {
                Some(partition) => Err(format!("not in sync: {partition:?}").into()),
                None => Ok(()),
            }
        };
        brokers.iter().try_for_each(|id| until(|| is_whole(*id)))
    }

    pub(super) fn metadata(&self, id: usize) -> Outcome<MetadataResponse> {
        let request = MetadataRequest::default().with_topics(None);
        Ok(Connection::open(&self.node(id).bootstrap())?.call(9, &request)?.response().ok_or("no Metadata")?)
    }

    /// Stops the nodes cleanly: first the pure brokers together, and then the others.
    pub(crate) fn stop(&mut self, ids: &[usize]) -> Outcome {
        let (first, last): (Vec<usize>, _) = ids.iter().partition(|id| self.layout.roles[*id - 1] == "broker");
        for ids in [first, last] {
            ids.iter().try_for_each(|id| self.node(*id).terminate())?;
            let mut last_end: Option<Instant> = None;
            let mut left = ids;
            until(|| {
                let count = left.len();
                left.retain(|id| !self.node_mut(*id).has_ended());
                last_end = if left.len() < count { Some(Instant::now()) } else { last_end };
                let is_stuck = |id: &usize| {
                    let is_kafka = self.members[id - 1].running == Some(Side::Kafka);
                    let is_last_voter = left.len() == 1 && self.layout.roles[id - 1] != "broker";
                    let has_waited = |end: Instant| {
                        end.elapsed() > LAST_KAFKA_PATIENCE || (is_last_voter && !self.said(*id).contains(MAY_STOP))
                    };
                    is_kafka && last_end.is_some_and(has_waited)
                };
                require(left.iter().all(is_stuck), &format!("the nodes {left:?} stop"))
            })?;
            self.kill(&left)?;
        }

        for id in ids {
            match self.members[id - 1].running {
                Some(Side::Milena) => {
                    self.require_end(*id, EXIT_AFTER_TERM, "")?;
                    self.require_no_errors(*id)?;
                }
                Some(Side::Kafka) => _ = self.wait(*id)?,
                None => {}
            }
        }
        Ok(())
    }

    /// `kill -9` for those of the nodes that run, at one moment.
    pub(crate) fn kill(&mut self, ids: &[usize]) -> Outcome {
        let running: Vec<_> = ids.iter().filter_map(|id| Some((*id, self.members[id - 1].running.take()?))).collect();
        for (id, _) in &running {
            if !self.node_mut(*id).has_ended() {
                self.node(*id).freeze()?;
            }
        }
        running.iter().try_for_each(|(id, _)| self.node_mut(*id).kill())
    }

    /// Milena has logged no ERROR on this node.
    pub(super) fn require_no_errors(&self, id: usize) -> Outcome {
        LoggedErrors::default().check(&self.said(id))
    }

    /// Waits for the end of the node's process, and returns its exit code.
    fn wait(&mut self, id: usize) -> Outcome<i32> {
        let code = self.node_mut(id).wait()?;
        self.members[id - 1].running = None;
        Ok(code)
    }

    /// The node's process must end with this code, and print these words.
    pub(super) fn require_end(&mut self, id: usize, code: i32, words: &str) -> Outcome {
        let (actual, said) = (self.wait(id)?, self.said(id));
        let tail = last_lines(said.lines(), 15);
        let what = format!("node {id} ends with {code} and \"{words}\", not with {actual} and:\n{tail}");
        require(actual == code && said.contains(words), &what)
    }

    /// `milena storage` with these arguments and the node's file.
    fn storage(&self, id: usize, arguments: &str) -> Command {
        let mut command = Command::new(&self.tools.milena);
        command.arg("storage").args(arguments.split(' ')).arg("-c").arg(self.node(id).properties());
        command
    }

    /// Starts `milena storage` on these nodes, and does not wait for it.
    pub(super) fn launch_storage(&mut self, ids: &[usize], arguments: &str) -> Outcome {
        ids.iter().try_for_each(|id| self.launch_command(Side::Milena, *id, self.storage(*id, arguments)))
    }

    /// Runs `milena storage` with these arguments of a release.
    pub(crate) fn release(&mut self, ids: &[usize], arguments: &str) -> Outcome {
        self.launch_storage(ids, arguments)?;
        ids.iter().try_for_each(|id| self.require_end(*id, 0, "Released"))
    }

    /// Runs `milena storage` beside whatever runs on the node. It must end with this code.
    pub(crate) fn beside(&self, id: usize, arguments: &str, code: i32) -> Outcome {
        self.said_beside(id, arguments, code).map(drop)
    }

    /// The same, and returns what it has printed.
    pub(super) fn said_beside(&self, id: usize, arguments: &str, code: i32) -> Outcome<String> {
        let output = self.storage(id, arguments).output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        require(output.status.code() == Some(code), &format!("{arguments} on node {id} ends with {code}: {said}"))?;
        Ok(said)
    }

    /// The step must change no byte in the directories of these nodes.
    pub(super) fn without_change(&mut self, ids: &[usize], step: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let files = |site: &Self| Files::read(ids.iter().map(|id| site.node(*id).data_dir()));
        let before = files(self)?;
        step(self)?;
        before.require_equal(&files(self)?)
    }

    /// Keeps a copy of the directories and files.
    pub(crate) fn save(&self) -> Outcome {
        self.members.iter().try_for_each(|Member { node, .. }| {
            fs::copy(node.properties(), node.scratch_dir().join("file"))?;
            files::replace(&node.scratch_dir().join("data"), &node.data_dir())
        })
    }

    /// Kills all processes, and goes back to the copy.
    pub(crate) fn restore(&mut self) -> Outcome {
        self.kill(&self.all())?;
        self.members.iter().try_for_each(|Member { node, .. }| {
            fs::copy(node.scratch_dir().join("file"), node.properties())?;
            files::replace(&node.data_dir(), &node.scratch_dir().join("data"))
        })
    }
}
