//! `compat reassignments`: large partitions move between distant nodes, and a restart or an election meets each copy.
//!
//! After each move, every replica must have every acknowledged record on its disk.

use std::time::Duration;

use clap::Args;
use uuid::Uuid;

use crate::{
    Outcome,
    cluster::{Program, Tools},
    logged_errors::LoggedErrors,
    print_line,
    raw::requests::{Topic, fetch, from_offset},
    side_by_side,
    testbed::{
        PAST, changes, keep_if_failed,
        large::{self, Large},
        network::{Network, NodeId},
        nodes::{NODES, Nodes, ids, others, until},
        proxy,
    },
};

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// How many moves must meet a fault during their copy.
    #[arg(long, default_value_t = 30)]
    rounds: usize,
    /// The round trip between the brokers.
    #[arg(long, default_value_t = 50)]
    round_trip_ms: u64,
}

/// What meets a copy. Successive rounds take each in turn.
#[derive(Clone, Copy, Debug)]
enum Fault {
    RestartNewReplica,
    ElectPreferred,
    KillNewReplica,
    RestartLeader,
}

const FAULTS: [Fault; 4] =
    [Fault::RestartNewReplica, Fault::ElectPreferred, Fault::KillNewReplica, Fault::RestartLeader];

/// The fault comes when the new replica has so many bytes of each partition: over one segment, for its cleaner.
const COPIED_BYTES: usize = 1_200_000;

/// True if no move loses a record.
pub(crate) fn run(options: &Options, tools: &Tools) -> bool {
    side_by_side::run("reassignments", &[("faults during the copy", ())], None, |_, ()| cluster(options, tools, None))
}

/// One move with each kind of fault. The new replica copies from leaders that run `earlier`.
pub(crate) fn from_earlier(tools: &Tools, earlier: &Program) -> Outcome {
    cluster(&Options { rounds: FAULTS.len(), round_trip_ms: 50 }, tools, Some(earlier))
}

fn cluster(options: &Options, tools: &Tools, earlier: Option<&Program>) -> Outcome {
    let (network, present) = (Network::loopback(NODES)?, Program::milena(tools));
    let mut nodes = Nodes::prepare(&network, earlier.unwrap_or(&present), &[PAST, large::CONFIG].concat())?;
    let outcome = (|| {
        nodes.start_together(&ids().collect::<Vec<_>>())?;
        let large = Large::create(&nodes)?;
        let mut moves = Moves { nodes: &mut nodes, large, present: &present, earlier };
        for id in ids() {
            let far = proxy::start(network.address(id), Duration::from_millis(options.round_trip_ms))?;
            moves.nodes.node(id).add_settings(&format!("advertised.listeners=PLAINTEXT://{far}\n"))?;
            moves.restart(id)?;
            moves.nodes.until_whole(&large::TOPICS)?;
        }
        moves.run(options.rounds)?;
        ids().try_for_each(|id| LoggedErrors::default().check(&nodes.node(id).log()))
    })();
    keep_if_failed(outcome, &mut nodes, "reassignments")
}

struct Moves<'a, 'network> {
    nodes: &'a mut Nodes<'network>,
    large: Large,
    present: &'a Program,
    /// The program of all nodes but the last one, which then gets every new replica.
    earlier: Option<&'a Program>,
}

impl Moves<'_, '_> {
    fn run(&mut self, rounds: usize) -> Outcome {
        let (mut new, mut met) = (NODES, 0);
        // On a busy machine, a copy may end before its fault. Such a move does not count.
        for round in 0..rounds * 3 {
            let fault = FAULTS[met % FAULTS.len()];
            let has_met = self.move_to(new, fault).map_err(|error| format!("move {round}, {fault:?}: {error}"))?;
            met += usize::from(has_met);
            if met == rounds {
                print_line(&format!("{} moves lost nothing; {met} met a fault during the copy", round + 1));
                return Ok(());
            }
            if self.earlier.is_none() {
                // The move has removed the replica of this node.
                new = others(new)[0];
            }
        }
        Err(format!("only {met} of {} moves met their fault", rounds * 3).into())
    }

    /// Moves both partitions from the other two nodes to `new`. Returns whether the fault came before the copy had ended.
    fn move_to(&mut self, new: NodeId, fault: Fault) -> Outcome<bool> {
        let [leader, follower] = others(new);
        self.assign(&[leader, follower])?;
        changes::elect_preferred(self.nodes)?;
        until("the old log is gone", || if self.copied(new) == [0, 0] { Ok(()) } else { Err("it is there".into()) })?;

        // With an earlier release, only the last node copies, so the other two keep their replicas.
        let replicas = if self.earlier.is_some() { vec![follower, new, leader] } else { vec![follower, new] };
        changes::assign(self.nodes, &large::TOPICS, &replicas)?;
        self.large.append(self.nodes)?;
        until("the copy has begun", || match self.copied(new) {
            bytes if bytes.iter().all(|bytes| *bytes >= COPIED_BYTES) => Ok(()),
            bytes => Err(format!("node {new} has {bytes:?} bytes").into()),
        })?;

        let has_met = self.is_copying(new)?;
        match fault {
            Fault::RestartNewReplica => self.restart(new)?,
            Fault::ElectPreferred => changes::elect_preferred(self.nodes)?,
            Fault::KillNewReplica => self.nodes.kill(new).and_then(|()| self.start(new))?,
            Fault::RestartLeader => self.restart(leader)?,
        }
        // A consumer at a follower makes it repeat its fetch, as its cleaner does.
        for name in large::TOPICS {
            self.nodes.ask(new, 11, &fetch(11, Topic { name, id: Uuid::nil() }, vec![from_offset(0, 0)]))?;
        }

        changes::until_assigned(self.nodes, &large::TOPICS, &replicas)?;
        self.large.check(self.nodes, &replicas)?;
        Ok(has_met)
    }

    fn assign(&self, replicas: &[NodeId]) -> Outcome {
        changes::assign(self.nodes, &large::TOPICS, replicas)?;
        changes::until_assigned(self.nodes, &large::TOPICS, replicas)
    }

    /// The bytes that a node has of each partition.
    fn copied(&self, id: NodeId) -> [usize; 2] {
        large::TOPICS.map(|topic| self.nodes.stored(id, &format!("{topic}-0")).map_or(0, |bytes| bytes.len()))
    }

    fn is_copying(&self, id: NodeId) -> Outcome<bool> {
        let rows = large::TOPICS.iter().map(|topic| self.nodes.partitions(id, topic)).collect::<Outcome<Vec<_>>>()?;
        Ok(rows.iter().flatten().all(|row| row.isr_nodes.iter().all(|replica| replica.0 != id as i32)))
    }

    fn restart(&mut self, id: NodeId) -> Outcome {
        self.nodes.stop(id)?;
        self.start(id)
    }

    fn start(&mut self, id: NodeId) -> Outcome {
        self.nodes.run_with(self.earlier.filter(|_| id != NODES).unwrap_or(self.present).broker());
        self.nodes.start_together(&[id])
    }
}
