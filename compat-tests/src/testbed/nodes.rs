//! Starts, stops and queries the processes of a test cluster: three combined nodes, and optionally further controllers.

mod joined;

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use kafka_protocol::{
    messages::{
        CreateTopicsRequest, DescribeQuorumRequest,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
        describe_quorum_request::{PartitionData, TopicData},
        metadata_response::MetadataResponsePartition,
    },
    protocol::Request,
};
use milena_test_nodes::try_until;

use super::network::{Network, NodeId};
use crate::{
    Outcome,
    cluster::{Node, Program},
    faults::loop_disk::{self, LoopDisk},
    raw::{Connection, requests::metadata, text, topic_name},
};
pub(crate) use joined::JOINED_NODES;
use joined::Joined;

pub(crate) const NODES: usize = 3;

/// How long something may take that comes about by itself. Long, because a busy machine must not fail a test.
pub(crate) const PATIENCE: Duration = Duration::from_mins(1);
/// A node that stands still or hears from no other one gives no answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// What stands in the file of every node, beside its id, addresses and directory.
const SETTINGS: &str = "process.roles=broker,controller\n\
    controller.listener.names=CONTROLLER\n\
    default.replication.factor=3\n\
    min.insync.replicas=2\n\
    offsets.topic.num.partitions=5\n\
    transaction.state.log.num.partitions=5\n\
    group.initial.rebalance.delay.ms=0\n\
    log.initial.task.delay.ms=86400000\n";

/// Uploads closed segments at once.
const TIERING: &str = "remote.log.storage.system.enable=true\n\
    remote.log.manager.task.interval.ms=200\n\
    remote.log.manager.task.retry.backoff.max.ms=1000\n";

/// Of each node's disk. The file that holds it has holes.
const DISK_MIB: u64 = 1024;

/// With this, what was acknowledged survives a power cut of all nodes.
pub(crate) const SYNCED: (&str, &str) = ("log.flush.interval.messages", "1");

/// The processes of the cluster. Those that run are killed when this is dropped.
pub(crate) struct Nodes<'a> {
    network: &'a Network,
    /// The command of a node, without its file.
    words: Vec<String>,
    // In this order: no file of a node may be open when its disk goes.
    all: Vec<Node>,
    disks: Vec<LoopDisk>,
    is_synced: bool,
    /// Brokers have two log dirs and a store.
    is_tiered: bool,
    joined: Option<Joined>,
}

impl<'a> Nodes<'a> {
    /// Starts a new cluster and waits until every node serves clients. Each has a disk of its own if it has a network of its own.
    pub(crate) fn start(network: &'a Network, program: Program, config: &[(&str, &str)]) -> Outcome<Self> {
        let mut cluster = Self::prepare(network, &program, config)?;
        cluster.start_together(&network.nodes().collect::<Vec<_>>())?;
        Ok(cluster)
    }

    /// The files of a new cluster that does not run yet.
    pub(crate) fn prepare(network: &'a Network, program: &Program, config: &[(&str, &str)]) -> Outcome<Self> {
        let voters: Vec<String> = network.nodes().map(|id| format!("{id}@{}", network.controller(id))).collect();
        let mut settings = format!("controller.quorum.voters={}\n{SETTINGS}", voters.join(","));
        for (key, value) in config {
            writeln!(settings, "{key}={value}")?;
        }
        let nodes = network.nodes().map(|id| {
            Node::create_at(network.address(id), network.controller(id), &format!("node.id={id}\n{settings}"))
        });
        let all = nodes.collect::<Outcome<Vec<_>>>()?;
        for node in &all[NODES..] {
            let listener = format!("CONTROLLER://{}", node.controller());
            node.add_settings(&format!(
                "process.roles=controller\nlisteners={listener}\nadvertised.listeners={listener}\n"
            ))?;
        }
        let is_synced = config.contains(&SYNCED);
        let mut nodes = Self {
            network,
            words: program.broker(),
            all,
            disks: Vec::new(),
            is_synced,
            is_tiered: false,
            joined: None,
        };
        // Without loop mounts, `cluster-faults` counts the faults of disks as skipped.
        if network.is_cuttable() && loop_disk::probe_mount().is_ok() {
            nodes.give_disks(DISK_MIB)?;
        }
        if matches!(program, Program::Kafka(_)) {
            // Milena needs no formatting.
            nodes.all.iter().try_for_each(|node| program.format(node, &[]))?;
        }
        Ok(nodes)
    }

    /// Gives each broker a disk of this size, before its first start.
    pub(crate) fn give_disks(&mut self, mebibytes: u64) -> Outcome {
        self.disks = ids().map(|_| LoopDisk::create(mebibytes)).collect::<Outcome<_>>()?;
        for (node, disk) in self.all.iter().zip(&self.disks) {
            node.add_settings(&format!("log.dirs={}\n", disk.log_dir()?.display()))?;
        }
        Ok(())
    }

    /// Gives each broker a second log dir on its disk, and a store that they share. Call it before the first start.
    pub(crate) fn prepare_tiering(&mut self) -> Outcome {
        self.is_tiered = true;
        fs::create_dir(self.store())?;
        // A controller refuses tiered topics without these settings, as Kafka's does.
        for id in self.network.nodes() {
            let dirs: Vec<String> = self.log_dirs(id).iter().map(|dir| dir.display().to_string()).collect();
            let (dirs, store) = (dirs.join(","), self.store());
            self.node(id).add_settings(&format!("log.dirs={dirs}\nrsm.config.dir={}\n{TIERING}", store.display()))?;
        }
        Ok(())
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.node(1).path().join("store")
    }

    /// Nodes that start from now on run this command, followed by their file.
    pub(crate) fn run_with(&mut self, words: Vec<String>) {
        self.words = words;
    }

    /// The addresses of all nodes, for clients.
    pub(crate) fn bootstrap(&self) -> String {
        self.all[..NODES].iter().map(Node::bootstrap).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.all[id - 1]
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.all[id - 1]
    }

    /// A node's disk, if it has one of its own.
    pub(crate) fn disk(&mut self, id: NodeId) -> Outcome<&mut LoopDisk> {
        self.disks.get_mut(id - 1).ok_or_else(|| "the nodes have no disks of their own".into())
    }

    pub(crate) fn have_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Whether all nodes may lose their power at once.
    pub(crate) fn survive_power_cuts(&self) -> bool {
        self.is_synced && self.have_disks()
    }

    pub(crate) fn data_dir(&self, id: NodeId) -> PathBuf {
        self.disks.get(id - 1).map_or_else(|| self.node(id).data_dir(), |disk| disk.mount_point().join("data"))
    }

    pub(crate) fn log_dirs(&self, id: NodeId) -> Vec<PathBuf> {
        let second = (self.is_tiered && id <= NODES).then(|| self.data_dir(id).with_file_name("more"));
        [self.data_dir(id)].into_iter().chain(second).collect()
    }

    /// Starts a node again on its files, and does not wait for it.
    pub(crate) fn launch(&mut self, id: NodeId) -> Outcome {
        let words = self.kafka_of(id).map_or_else(|| self.words.clone(), Program::broker);
        let mut command = self.node(id).command(&self.network.inside(id, &words));
        self.node_mut(id).launch(&mut command)
    }

    /// Starts nodes, and waits until all brokers serve clients.
    pub(crate) fn start_together(&mut self, nodes: &[NodeId]) -> Outcome {
        nodes.iter().try_for_each(|id| self.launch(*id))?;
        ids().try_for_each(|id| self.until_it_answers(id))
    }

    /// Empties the log dirs of a node that does not run.
    pub(crate) fn wipe(&self, id: NodeId) -> Outcome {
        self.log_dirs(id).iter().try_for_each(|dir| fs::remove_dir_all(dir).and_then(|()| fs::create_dir(dir)))?;
        self.kafka_of(id).map_or(Ok(()), |kafka| kafka.format(self.node(id), &[]))
    }

    /// Waits until a node serves clients after its start.
    pub(crate) fn until_it_answers(&mut self, id: NodeId) -> Outcome {
        self.node_mut(id).until_it_answers()
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, id: NodeId) -> Outcome {
        self.node_mut(id).kill()
    }

    /// Waits until a node ends by itself: its exit code.
    pub(crate) fn wait(&mut self, id: NodeId) -> Outcome<i32> {
        self.node_mut(id).wait()
    }

    /// Stops a node with SIGTERM.
    pub(crate) fn stop(&mut self, id: NodeId) -> Outcome {
        match self.node_mut(id).stop()? {
            // As a JVM answers a SIGTERM.
            143 => Ok(()),
            code => Err(format!("node {id} was asked to stop and ended with {code}").into()),
        }
    }

    /// Kills all nodes and copies their logs and data to a new directory.
    pub(crate) fn keep(&mut self, kept: &Path) -> Outcome {
        let _ = fs::remove_dir_all(kept);
        for id in self.network.nodes() {
            // It may be gone already.
            let _ = self.kill(id);
            let to = kept.join(format!("node-{id}"));
            fs::create_dir_all(&to)?;
            let mut copy = Command::new("cp");
            copy.args(["--archive", "--sparse=always"]).arg(self.node(id).log_path());
            copy.arg(self.node(id).properties()).args(self.log_dirs(id));
            copy.args((self.is_tiered && id == 1).then(|| self.store())).arg(to);
            if !copy.status()?.success() {
                return Err(format!("{copy:?} failed").into());
            }
        }
        Ok(())
    }

    /// Asks a node.
    pub(crate) fn ask<R: Request>(&self, id: NodeId, version: i16, request: &R) -> Outcome<R::Response>
    where
        R::Response: std::fmt::Debug,
    {
        let mut connection = Connection::open(&self.node(id).bootstrap())?;
        connection.set_answer_timeout(ANSWER_WITHIN)?;
        connection.call(version, request)?.response().ok_or_else(|| format!("node {id} does not answer").into())
    }

    /// Creates a topic with a replica on every node.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32) -> Outcome {
        self.create_topic_with(name, partitions, &[])
    }

    /// The same with configs.
    pub(crate) fn create_topic_with(&self, name: &str, partitions: i32, config: &[(&str, &str)]) -> Outcome {
        let configs = config
            .iter()
            .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
        let topic = CreatableTopic::default()
            .with_configs(configs.collect())
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(NODES as i16);
        self.create(topic)?;
        self.until_whole(&[name])
    }

    pub(crate) fn create(&self, topic: CreatableTopic) -> Outcome {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
        until("a topic is created", || {
            let response = self.ask(1, 7, &request)?;
            let row = response.topics.first().ok_or("CreateTopics answered no row")?;
            // Created before, though its answer was lost.
            if matches!(row.error_code, 0 | 36) { Ok(()) } else { Err(format!("{row:?}").into()) }
        })
    }

    /// The active controller, as some node knows it.
    pub(crate) fn active_controller(&self) -> Outcome<NodeId> {
        until("there is an active controller", || {
            ids().find_map(|id| self.controller_known_to(id)).ok_or_else(|| "no node knows one".into())
        })
    }

    pub(crate) fn controller_known_to(&self, id: NodeId) -> Option<NodeId> {
        self.controller_and_epoch(id).map(|(controller, _)| controller)
    }

    pub(crate) fn controller_and_epoch(&self, id: NodeId) -> Option<(NodeId, i32)> {
        let partition = PartitionData::default().with_partition_index(0);
        let topic =
            TopicData::default().with_topic_name(topic_name("__cluster_metadata")).with_partitions(vec![partition]);
        let response = self.ask(id, 1, &DescribeQuorumRequest::default().with_topics(vec![topic])).ok()?;
        let row = response.topics.first()?.partitions.first().filter(|row| row.error_code == 0)?;
        let leader = usize::try_from(row.leader_id.0).ok().filter(|leader| self.network.nodes().contains(leader))?;
        Some((leader, row.leader_epoch))
    }

    /// The partitions of a topic as a node sees them, in order.
    pub(crate) fn partitions(&self, id: NodeId, topic: &str) -> Outcome<Vec<MetadataResponsePartition>> {
        let response = self.ask(id, 9, &metadata(&[topic]))?;
        let mut partitions = response.topics.into_iter().next().ok_or("Metadata answered no topic")?.partitions;
        partitions.sort_by_key(|row| row.partition_index);
        Ok(partitions)
    }

    /// Waits until every node sees every partition of these topics led, and all its replicas in sync.
    /// The timeout starts again whenever fewer partitions are left, because a broker rebuilds its logs one after the other.
    pub(crate) fn until_whole(&self, topics: &[&str]) -> Outcome {
        let mut fewest = usize::MAX;
        while fewest > 0 {
            fewest = until("all replicas are in sync", || match self.out_of_sync(topics)? {
                left if left.len() < fewest => Ok(left.len()),
                left => Err(left[0].clone().into()),
            })?;
        }
        Ok(())
    }

    /// Describes each partition that a node sees without a leader, or with a replica out of sync.
    fn out_of_sync(&self, topics: &[&str]) -> Outcome<Vec<String>> {
        let is_whole = |row: &MetadataResponsePartition| {
            row.leader_id.0 > 0 && row.isr_nodes.len() == NODES && row.replica_nodes.len() == NODES
        };
        let mut found = Vec::new();
        for id in ids() {
            for topic in topics {
                let partitions = self.partitions(id, topic)?;
                if partitions.is_empty() {
                    return Err(format!("node {id} does not know {topic}").into());
                }
                let behind = partitions.iter().filter(|row| !is_whole(row));
                found.extend(behind.map(|row| format!("node {id} sees {topic} as {row:?}")));
            }
        }
        Ok(found)
    }

    /// If there is a store, waits until the first records of a topic have left the disks. Later ones stay, to be compared.
    pub(crate) fn end_local_retention(&self, topic: &str) -> Outcome {
        if !self.is_tiered {
            return Ok(());
        }
        let first = Path::new(&format!("{topic}-0")).join(format!("{:020}.log", 0));
        until("records are only in the store", || {
            match ids().flat_map(|id| self.log_dirs(id)).find(|dir| dir.join(&first).exists()) {
                Some(dir) => Err(format!("{} has {}", dir.display(), first.display()).into()),
                None => Ok(()),
            }
        })?;
        super::changes::set_for_topic(self, topic, "local.retention.ms", "-2")
    }

    /// The bytes of a node's log of a partition, such as `orders-0`.
    pub(crate) fn stored(&self, id: NodeId, name: &str) -> Outcome<Vec<u8>> {
        let dir = self.log_dirs(id).into_iter().map(|dir| dir.join(name)).find(|dir| dir.exists());
        bytes_of_log(&dir.ok_or_else(|| format!("node {id} has no log of {name}"))?)
    }

    /// Compares what the replicas of a topic have on their disks, once all nodes have stopped: the same bytes. Tiered logs may
    /// begin at different offsets.
    pub(crate) fn compare_logs(&self, topic: &str, partitions: i32) -> Outcome {
        for partition in 0..partitions {
            let name = format!("{topic}-{partition}");
            let first = self.stored(1, &name)?;
            for id in ids().skip(1) {
                let other = self.stored(id, &name)?;
                if other != first && !(self.is_tiered && (other.ends_with(&first) || first.ends_with(&other))) {
                    let (here, there) = (first.len(), other.len());
                    let same = first.iter().zip(&other).take_while(|(one, other)| one == other).count();
                    let what =
                        format!("{name}: {here} bytes on node 1, {there} on node {id}; the first {same} are equal");
                    return Err(what.into());
                }
            }
        }
        Ok(())
    }
}

/// All segments of a partition, one after the other.
fn bytes_of_log(dir: &Path) -> Outcome<Vec<u8>> {
    let files = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files = files.collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "log"));
    files.sort();
    let mut bytes = Vec::new();
    for file in files {
        bytes.extend(fs::read(file)?);
    }
    Ok(bytes)
}

/// The other two brokers.
pub(crate) fn others(id: NodeId) -> [NodeId; 2] {
    [id % NODES + 1, (id + 1) % NODES + 1]
}

/// The ids of all brokers.
pub(crate) fn ids() -> std::ops::RangeInclusive<NodeId> {
    1..=NODES
}

/// Tries again until it succeeds.
pub(crate) fn until<T>(what: &str, attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    until_within(PATIENCE, what, attempt)
}

/// The same with another deadline.
pub(crate) fn until_within<T>(patience: Duration, what: &str, attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    try_until(patience, LOOK_AGAIN, attempt).map_err(|error| format!("waited in vain: {what}: {error}").into())
}
