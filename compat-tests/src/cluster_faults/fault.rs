//! What happens to the nodes. A seed chooses; what it hits is decided when it happens.

use std::{
    fmt, fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::SmallRng, seq::IndexedRandom as _};

use super::{leaders, prepared, quorum};
use crate::{
    Outcome,
    testbed::{
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, others},
    },
};

const LONGER_THAN_A_SESSION: Duration = Duration::from_secs(10);

/// Trouble that a client need not notice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// `kill -9`, and started again at once.
    Kill(NodeId),
    /// The same with the active controller. It leads partitions, too.
    KillController,
    /// `kill -9`, and the others go on alone for a while.
    KillAndWait(NodeId),
    /// SIGSTOP, long enough for the others to take over, and SIGCONT.
    StandStill(NodeId),
    /// The first node stands still until others lead. When it goes on, the second one is killed.
    StandStillThenKill(NodeId, NodeId),
    /// SIGTERM and a new start, one node after the other.
    RollingRestart,
    /// `kill -9` of all nodes at once.
    KillAll,
    /// `kill -9`, and the node comes back with an empty disk.
    Wipe(NodeId),
    /// A node starts from a backup, is refused, and comes back with an empty disk.
    OldBackup(NodeId),
    /// See [`leaders::last_replica_standing`].
    LastReplicaStanding(NodeId),
    /// See [`leaders::late_answer`].
    LateAnswer,
    /// See [`leaders::min_isr_lowered`].
    MinIsrLowered(NodeId),
    /// See [`prepared`].
    KillCoordinators,
    /// See [`quorum::bridge`].
    Bridge,
    /// See [`quorum::majority_wiped`].
    MajorityWiped(NodeId),
    /// See [`quorum::snapshot_during_change`].
    SnapshotDuringChange(NodeId),
    /// The other two brokers come back with empty disks.
    WipeOthers(NodeId),
    /// A disk has no room for a while.
    FullDisk(NodeId),
    /// A disk stands still again and again.
    SlowDisk(NodeId),
    /// A disk refuses everything. It is repaired, and has lost what was not synced.
    FailingDisk(NodeId),
    /// All nodes lose their power at once, and what they had not synced.
    PowerCut,
    /// Two nodes do not hear each other; the third hears both.
    Apart(NodeId, NodeId),
    /// A node hears no other one. Clients reach it.
    Alone(NodeId),
    /// The first node hears the second, which does not hear it.
    OneWay(NodeId, NodeId),
    /// A broker of a joined cluster is stopped or killed, and returns as the other program.
    Swap(NodeId),
}

impl Fault {
    /// Returns faults of each kind. The order separates similar faults, so that successive seeds differ.
    pub(crate) fn kinds(random: &mut SmallRng) -> Vec<Self> {
        let one = random.random_range(ids());
        let another = others(one)[random.random_range(0..2)];
        vec![
            Self::Kill(one),
            Self::LateAnswer,
            Self::FullDisk(one),
            Self::Bridge,
            Self::KillController,
            Self::Wipe(one),
            Self::Apart(one, another),
            Self::KillCoordinators,
            Self::StandStill(one),
            Self::SlowDisk(one),
            Self::MajorityWiped(one),
            Self::KillAndWait(one),
            Self::MinIsrLowered(one),
            Self::Alone(one),
            Self::FailingDisk(one),
            Self::RollingRestart,
            Self::SnapshotDuringChange(one),
            Self::OldBackup(one),
            Self::LastReplicaStanding(one),
            Self::KillAll,
            Self::OneWay(one, another),
            Self::WipeOthers(one),
            Self::PowerCut,
            Self::StandStillThenKill(one, another),
            Self::Swap(one),
            Self::Swap(another),
        ]
    }

    pub(crate) fn choose(random: &mut SmallRng, is_allowed: impl Fn(Self) -> bool) -> Self {
        let mut faults = Self::kinds(random);
        faults.retain(|fault| is_allowed(*fault));
        *faults.choose(random).expect("there are faults")
    }

    /// How many voters it needs, if that matters. With five, the quorum goes on without two of the brokers.
    pub(crate) fn voters(self) -> Option<usize> {
        match self {
            Self::LateAnswer | Self::MajorityWiped(_) => Some(NODES),
            Self::Bridge
            | Self::KillCoordinators
            | Self::MinIsrLowered(_)
            | Self::SnapshotDuringChange(_)
            | Self::WipeOthers(_) => Some(NODES + 2),
            _ => None,
        }
    }

    pub(crate) fn is_possible(self, nodes: &Nodes<'_>, network: &Network) -> bool {
        let has_the_means = match self {
            Self::Apart(..) | Self::Alone(_) | Self::OneWay(..) | Self::LateAnswer | Self::Bridge => {
                network.is_cuttable()
            }
            // Kafka ends at a full disk, and notices a failed one only at its next write.
            Self::FullDisk(id) | Self::FailingDisk(id) => nodes.have_disks() && nodes.kafka_of(id).is_none(),
            Self::SlowDisk(_) | Self::LastReplicaStanding(_) => nodes.have_disks(),
            Self::Swap(_) => nodes.is_joined(),
            Self::PowerCut => nodes.survive_power_cuts(),
            _ => true,
        };
        has_the_means && self.voters().is_none_or(|voters| voters == network.nodes().count())
    }

    /// Whether all replicas must be in sync first. Otherwise the fault would miss the state that it tests, or destroy more
    /// replicas than acknowledged records must survive.
    pub(crate) fn needs_whole(self) -> bool {
        self.voters().is_some()
            || matches!(
                self,
                Self::KillAll
                    | Self::Swap(_)
                    | Self::Wipe(_)
                    | Self::FailingDisk(_)
                    | Self::OldBackup(_)
                    | Self::LastReplicaStanding(_)
            )
    }

    /// Parts of the ERROR lines that it may cause. A fault of a disk may cause any; a dead or silent node causes none.
    pub(crate) fn errors(self) -> &'static [&'static str] {
        match self {
            Self::FullDisk(_)
            | Self::SlowDisk(_)
            | Self::FailingDisk(_)
            | Self::PowerCut
            | Self::LastReplicaStanding(_)
            | Self::OldBackup(_)
            | Self::Wipe(_)
            | Self::WipeOthers(_)
            | Self::SnapshotDuringChange(_)
            | Self::MajorityWiped(_) => &[""],
            _ => &[],
        }
    }

    /// Breaks something and mends it. The cluster may need more time to recover than this takes.
    pub(crate) fn strike(
        self,
        nodes: &mut Nodes<'_>,
        network: &Network,
        topics: &[&str],
        random: &mut SmallRng,
    ) -> Outcome {
        match self {
            Self::LateAnswer => leaders::late_answer(nodes, network, topics, random),
            Self::MinIsrLowered(id) => leaders::min_isr_lowered(nodes, id, topics[0], random),
            Self::KillCoordinators => prepared::kill_coordinators(nodes, random),
            Self::Bridge => quorum::bridge(nodes, network, random),
            Self::MajorityWiped(id) => quorum::majority_wiped(nodes, id),
            Self::SnapshotDuringChange(id) => quorum::snapshot_during_change(nodes, id, random),
            Self::WipeOthers(id) => {
                others(id).into_iter().try_for_each(|id| nodes.kill(id).and_then(|()| nodes.wipe(id)))?;
                nodes.start_together(&others(id))
            }
            Self::Kill(id) => kill(nodes, id, Duration::ZERO),
            Self::KillController => kill(nodes, nodes.active_controller()?, Duration::ZERO),
            Self::KillAndWait(id) => kill(nodes, id, a_while(random)),
            Self::StandStill(id) => {
                nodes.node(id).freeze()?;
                thread::sleep(a_while(random));
                nodes.node(id).thaw()
            }
            Self::StandStillThenKill(first, second) => {
                nodes.node(first).freeze()?;
                thread::sleep(LONGER_THAN_A_SESSION);
                nodes.node(first).thaw()?;
                kill(nodes, second, Duration::ZERO)
            }
            Self::RollingRestart => ids().try_for_each(|id| {
                nodes.stop(id)?;
                nodes.launch(id)?;
                nodes.until_it_answers(id)
            }),
            Self::KillAll => {
                ids().try_for_each(|id| nodes.kill(id))?;
                ids().try_for_each(|id| nodes.launch(id))?;
                ids().try_for_each(|id| nodes.until_it_answers(id))
            }
            Self::Wipe(id) => {
                nodes.kill(id)?;
                start_empty(nodes, id)
            }
            Self::Swap(id) => swap(nodes, id, random),
            Self::OldBackup(id) => old_backup(nodes, id),
            Self::LastReplicaStanding(id) => leaders::last_replica_standing(nodes, id, random),
            Self::FullDisk(id) => {
                nodes.disk(id)?.fill()?;
                thread::sleep(a_while(random));
                nodes.disk(id)?.make_room()
            }
            Self::SlowDisk(id) => {
                let end = Instant::now() + a_while(random);
                while Instant::now() < end {
                    let still = nodes.disk(id)?.stand_still()?;
                    thread::sleep(Duration::from_millis(random.random_range(10..500)));
                    drop(still);
                    thread::sleep(Duration::from_millis(random.random_range(1..50)));
                }
                Ok(())
            }
            Self::FailingDisk(id) => {
                nodes.node(id).freeze()?;
                // ext4 calls a sync done that was under way when it was shut down, and drops its data.
                nodes.node(id).until_still()?;
                nodes.disk(id)?.cut_power()?;
                nodes.node(id).thaw()?;
                match nodes.wait(id)? {
                    1 => {}
                    code => return Err(format!("node {id} has lost its disk and ended with {code}").into()),
                }
                nodes.disk(id)?.power_on()?;
                nodes.launch(id)?;
                nodes.until_it_answers(id)
            }
            Self::PowerCut => {
                // Whoever has no power answers nobody.
                ids().try_for_each(|id| nodes.node(id).freeze())?;
                for id in ids() {
                    nodes.disk(id)?.cut_power()?;
                    nodes.kill(id)?;
                    nodes.disk(id)?.power_on()?;
                }
                ids().try_for_each(|id| nodes.launch(id))?;
                ids().try_for_each(|id| nodes.until_it_answers(id))
            }
            Self::Apart(one, other) => cut(network, &[(one, other), (other, one)], random),
            Self::Alone(one) => {
                let others = network.nodes().filter(|other| *other != one);
                cut(network, &others.flat_map(|other| [(one, other), (other, one)]).collect::<Vec<_>>(), random)
            }
            Self::OneWay(one, other) => cut(network, &[(one, other)], random),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(id) => write!(f, "kill {id}"),
            Self::KillController => write!(f, "kill the controller"),
            Self::KillAndWait(id) => write!(f, "kill {id} and wait"),
            Self::StandStill(id) => write!(f, "stop {id} for a while"),
            Self::StandStillThenKill(first, second) => write!(f, "stop {first} for a while and kill {second}"),
            Self::RollingRestart => write!(f, "rolling restart"),
            Self::KillAll => write!(f, "kill all"),
            Self::Wipe(id) => write!(f, "wipe {id}"),
            Self::OldBackup(id) => write!(f, "backup of {id} restored"),
            Self::LastReplicaStanding(id) => write!(f, "{id} is the last replica"),
            Self::LateAnswer => write!(f, "two leader changes within a fetch"),
            Self::MinIsrLowered(id) => write!(f, "{id} acknowledges alone"),
            Self::KillCoordinators => write!(f, "kill two coordinators of a commit"),
            Self::Bridge => write!(f, "the controller reaches one voter of four"),
            Self::MajorityWiped(id) => write!(f, "only {id} has its disk for a while"),
            Self::SnapshotDuringChange(id) => write!(f, "a snapshot and a new voter beside {id}"),
            Self::WipeOthers(id) => write!(f, "wipe the brokers beside {id}"),
            Self::FullDisk(id) => write!(f, "disk of {id} full"),
            Self::SlowDisk(id) => write!(f, "disk of {id} slow"),
            Self::FailingDisk(id) => write!(f, "disk of {id} fails"),
            Self::PowerCut => write!(f, "power cut"),
            Self::Apart(one, other) => write!(f, "{one} and {other} apart"),
            Self::Swap(id) => write!(f, "{id} changes its program"),
            Self::Alone(id) => write!(f, "{id} alone"),
            Self::OneWay(one, other) => write!(f, "{one} unheard by {other}"),
        }
    }
}

/// Shorter than the session of a broker, which is 9 seconds, and sometimes longer.
pub(super) fn a_while(random: &mut SmallRng) -> Duration {
    let time = Duration::from_millis(random.random_range(500..5_000));
    if random.random_ratio(1, 4) { LONGER_THAN_A_SESSION + time / 2 } else { time }
}

fn kill(nodes: &mut Nodes<'_>, id: NodeId, away: Duration) -> Outcome {
    nodes.kill(id)?;
    thread::sleep(away);
    nodes.start_together(&[id])
}

fn swap(nodes: &mut Nodes<'_>, id: NodeId, random: &mut SmallRng) -> Outcome {
    if random.random() { nodes.stop(id) } else { nodes.kill(id) }?;
    nodes.swap_program(id)?;
    nodes.start_together(&[id])
}

fn start_empty(nodes: &mut Nodes<'_>, id: NodeId) -> Outcome {
    nodes.wipe(id)?;
    nodes.start_together(&[id])
}

fn old_backup(nodes: &mut Nodes<'_>, id: NodeId) -> Outcome {
    let data = nodes.data_dir(id);
    let backup = data.with_extension("backup");
    nodes.stop(id)?;
    if !Command::new("cp").arg("--archive").args([&data, &backup]).status()?.success() {
        return Err("the backup failed".into());
    }
    nodes.launch(id)?;
    nodes.until_it_answers(id)?;
    nodes.stop(id)?;
    fs::remove_dir_all(&data)?;
    fs::rename(&backup, &data)?;
    nodes.launch(id)?;
    match nodes.wait(id)? {
        1 => start_empty(nodes, id),
        code => Err(format!("node {id} started from a backup and ended with {code}").into()),
    }
}

fn cut(network: &Network, ways: &[(NodeId, NodeId)], random: &mut SmallRng) -> Outcome {
    ways.iter().try_for_each(|&(from, to)| network.cut(from, to))?;
    thread::sleep(a_while(random));
    network.heal()
}
