//! What happens to the nodes. A seed chooses; what it hits is decided when it happens.

use std::{
    fmt, fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::SmallRng, seq::IndexedRandom as _};

use super::{
    network::{Network, NodeId},
    nodes::{NODES, Nodes, ids},
};
use crate::Outcome;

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
    /// SIGTERM and a new start, one node after the other.
    RollingRestart,
    /// `kill -9` of all nodes at once.
    KillAll,
    /// `kill -9`, and the node comes back with an empty disk.
    Wipe(NodeId),
    /// A node starts from a backup, is refused, and comes back with an empty disk.
    OldBackup(NodeId),
    /// The others stop one after the other. This node then loses what it had not synced, and is back before the replica that
    /// has everything.
    LastReplicaStanding(NodeId),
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
}

impl Fault {
    pub(crate) fn choose(random: &mut SmallRng, nodes: &Nodes<'_>, network: &Network) -> Self {
        let one = random.random_range(ids());
        // One of the others.
        let another = (one + random.random_range(0..NODES - 1)) % NODES + 1;
        let mut faults = vec![
            Self::Kill(one),
            Self::KillController,
            Self::KillAndWait(one),
            Self::StandStill(one),
            Self::RollingRestart,
            Self::KillAll,
            Self::Wipe(one),
            Self::OldBackup(one),
        ];
        if network.is_cuttable() {
            faults.extend([Self::Apart(one, another), Self::Alone(one), Self::OneWay(one, another)]);
        }
        if nodes.have_disks() {
            faults.extend([
                Self::FullDisk(one),
                Self::SlowDisk(one),
                Self::FailingDisk(one),
                Self::LastReplicaStanding(one),
            ]);
        }
        if nodes.survive_power_cuts() {
            faults.push(Self::PowerCut);
        }
        *faults.choose(random).expect("there are faults")
    }

    /// Whether it may cost records that are not on all replicas yet: they were promised to survive one node only.
    pub(crate) fn needs_whole(self) -> bool {
        matches!(
            self,
            Self::KillAll | Self::Wipe(_) | Self::FailingDisk(_) | Self::OldBackup(_) | Self::LastReplicaStanding(_)
        )
    }

    /// Breaks something and mends it. The cluster may need more time to recover than this takes.
    pub(crate) fn strike(self, nodes: &mut Nodes<'_>, network: &Network, random: &mut SmallRng) -> Outcome {
        match self {
            Self::Kill(id) => kill(nodes, id, Duration::ZERO),
            Self::KillController => kill(nodes, nodes.active_controller()?, Duration::ZERO),
            Self::KillAndWait(id) => kill(nodes, id, a_while(random)),
            Self::StandStill(id) => {
                nodes.node(id).freeze()?;
                thread::sleep(a_while(random));
                nodes.node(id).thaw()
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
            Self::OldBackup(id) => old_backup(nodes, id),
            Self::LastReplicaStanding(id) => last_replica_standing(nodes, id, random),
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
                let others = ids().filter(|other| *other != one);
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
            Self::RollingRestart => write!(f, "rolling restart"),
            Self::KillAll => write!(f, "kill all"),
            Self::Wipe(id) => write!(f, "wipe {id}"),
            Self::OldBackup(id) => write!(f, "backup of {id} restored"),
            Self::LastReplicaStanding(id) => write!(f, "{id} is the last replica"),
            Self::FullDisk(id) => write!(f, "disk of {id} full"),
            Self::SlowDisk(id) => write!(f, "disk of {id} slow"),
            Self::FailingDisk(id) => write!(f, "disk of {id} fails"),
            Self::PowerCut => write!(f, "power cut"),
            Self::Apart(one, other) => write!(f, "{one} and {other} apart"),
            Self::Alone(id) => write!(f, "{id} alone"),
            Self::OneWay(one, other) => write!(f, "{one} unheard by {other}"),
        }
    }
}

/// Shorter and longer than the session of a broker, which is 3 seconds.
fn a_while(random: &mut SmallRng) -> Duration {
    Duration::from_millis(random.random_range(500..5_000))
}

fn kill(nodes: &mut Nodes<'_>, id: NodeId, away: Duration) -> Outcome {
    nodes.kill(id)?;
    thread::sleep(away);
    nodes.launch(id)?;
    nodes.until_it_answers(id)
}

fn start_empty(nodes: &mut Nodes<'_>, id: NodeId) -> Outcome {
    let data = nodes.data_dir(id);
    fs::remove_dir_all(&data)?;
    fs::create_dir(&data)?;
    nodes.launch(id)?;
    nodes.until_it_answers(id)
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

fn last_replica_standing(nodes: &mut Nodes<'_>, last: NodeId, random: &mut SmallRng) -> Outcome {
    let (behind, eligible) = (last % NODES + 1, (last + 1) % NODES + 1);
    nodes.stop(behind)?;
    thread::sleep(a_while(random));
    nodes.stop(eligible)?;
    nodes.node(last).freeze()?;
    nodes.disk(last)?.cut_power()?;
    nodes.kill(last)?;
    nodes.disk(last)?.power_on()?;
    [last, behind].into_iter().try_for_each(|id| nodes.launch(id))?;
    thread::sleep(a_while(random));
    nodes.launch(eligible)?;
    ids().try_for_each(|id| nodes.until_it_answers(id))
}

fn cut(network: &Network, ways: &[(NodeId, NodeId)], random: &mut SmallRng) -> Outcome {
    ways.iter().try_for_each(|&(from, to)| network.cut(from, to))?;
    thread::sleep(a_while(random));
    network.heal()
}
