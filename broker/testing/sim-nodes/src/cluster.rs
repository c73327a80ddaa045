//! All machines of a world, and what an observer with a view into each of them knows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::image::MetadataImage;
use milena_replica::replica::partition::Partition;
use milena_server::node::Node;
use milena_storage::disk::{Crash, Disk as _};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::history::History;
use crate::node::Machine;
use crate::trouble::{Lasting, Trouble};
use crate::world::{Kind, Quorum, World};
use crate::{checks, files, process};

/// Between two looks at the nodes.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// What faults, the operator and the checks share.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) world: Arc<World>,
    pub(crate) machines: Vec<Arc<Machine>>,
    pub(crate) history: Mutex<History>,
    /// `None` while the operator changes them, and if they are Kafka's.
    pub(crate) voters: Mutex<Option<BTreeSet<i32>>>,
    /// The operator formats the disks. Otherwise the nodes do.
    pub(crate) is_formatted: bool,
    /// When all faults end.
    pub(crate) calm_at: Mutex<Duration>,
}

impl Cluster {
    pub(crate) fn new(world: Arc<World>, history: History, calm_at: Duration) -> Arc<Self> {
        let voters = files::initial_voters(&world);
        // A broker does not join with one of two log dirs formatted, or with a formatted disk that lacks the logs of a Kafka.
        let may_format = !(world.is_joined() && (world.has(Kind::LogDirs) || world.has(Kind::KafkaSessions)));
        let is_formatted = world.quorum == Quorum::Dynamic || (may_format && rand::random_ratio(2, 3));
        let machine = |id| {
            let machine = Machine::new(id, world.sync_max, files::properties(&world, id, &voters));
            if is_formatted {
                files::format(&world, id, files::initial_directory_id(id), &machine.disk());
            }
            machine
        };
        let machines = (1..=world.nodes).map(machine).collect();
        let calm_at = Mutex::new(calm_at);
        let voters = Mutex::new((!world.is_joined()).then_some(voters));
        Arc::new(Self { world, machines, history: history.into(), voters, is_formatted, calm_at })
    }

    pub(crate) fn machine(&self, id: i32) -> &Machine {
        &self.machines[id as usize - 1]
    }

    /// The time until all faults end.
    pub(crate) fn trouble_left(&self) -> Duration {
        self.calm_at.lock().saturating_sub(process::now())
    }

    /// The nodes that serve.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = Arc<Node>> {
        self.machines.iter().filter_map(|machine| machine.node())
    }

    /// The newest metadata that a node acts on.
    pub(crate) fn image(&self) -> Option<Arc<MetadataImage>> {
        self.nodes().map(|node| node.image()).max_by_key(|image| image.offset)
    }

    /// The replica of a partition on a broker that serves.
    pub(crate) fn replica(&self, broker: i32, topic: &str, index: i32) -> Option<Arc<Partition>> {
        let node = self.machine(broker).node()?;
        node.replicas.get(node.image().topics.by_name(topic)?.id, index).ok()
    }

    /// The active controller of the newest term, if it is one of the nodes.
    pub(crate) fn controller(&self) -> Option<i32> {
        let quorum = self.nodes().map(|node| node.controller.quorum()).max_by_key(|quorum| quorum.leader_epoch)?;
        Some(quorum.leader?.id).filter(|_| !self.world.is_joined())
    }

    /// Ends the process of a node and takes what its disk has not synced.
    pub(crate) fn cut_power(&self, id: i32) {
        let machine = self.machine(id);
        let count_log_dirs =
            || files::log_dirs(&self.world).iter().filter(|dir| machine.disk().metadata(dir.as_ref()).is_ok()).count();
        let in_use = if machine.node().is_some() { count_log_dirs() } else { 0 };
        checks::stored::forgiving(self, || machine.crash(Crash::Power(rand::random())));
        assert!(count_log_dirs() >= in_use, "node {id} has served from a log dir whose name was not synced");
    }

    /// Why a node does not do its whole part: serve, vote if it is a voter, and have its replicas in sync.
    pub(crate) fn shortcoming(&self, id: i32) -> Option<String> {
        let Some(node) = self.machine(id).node() else { return Some(format!("node {id} does not serve")) };
        let recorded: Vec<i32> = node.controller.quorum().voters.iter().map(|voter| voter.node.id).collect();
        if self.voters.lock().as_ref().is_some_and(|voters| !voters.iter().eq(&recorded)) {
            return Some(format!("node {id} has the voters {recorded:?}"));
        }

        let image = node.image();
        if id <= self.world.brokers && !image.brokers.is_active(id) {
            return Some(format!("broker {id} is fenced"));
        }
        let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
        // A partition with one replica is lost with its disk.
        let (topic, (index, partition)) = partitions
            .find(|(_, (_, it))| it.replicas.len() > 1 && it.replicas.contains(&id) && !it.isr.contains(&id))?;
        Some(format!("broker {id} is not in sync in {}-{index}: {partition:?}", topic.name))
    }

    /// Stops a node in order. It starts again when the result is dropped.
    pub(crate) async fn stop(&self, id: i32) -> Lasting {
        let down = Trouble::Down(id).begin();
        self.machine(id).terminate();
        while self.machine(id).is_running() {
            sleep(LOOK_AGAIN).await;
        }
        down
    }

    /// Whether a broker is neither fenced nor stopping. A dead one stays active until its session ends.
    pub(crate) fn is_active(&self, broker: i32) -> bool {
        self.image().is_some_and(|image| image.brokers.is_active(broker))
    }

    /// Waits until these brokers serve, and are active.
    pub(crate) async fn until_serving(&self, brokers: &[i32]) {
        while !brokers.iter().all(|id| self.machine(*id).node().is_some() && self.is_active(*id)) {
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Waits until a node has no [shortcoming](Cluster::shortcoming).
    pub(crate) async fn until_whole(&self, id: i32) {
        while self.shortcoming(id).is_some() {
            sleep(LOOK_AGAIN).await;
        }
    }
}
