//! A test cluster under Kafka's controllers, whose three brokers each run Kafka or Milena.

use std::{collections::BTreeSet, thread};

use milena_test_nodes::tied_command;

use super::{NODES, Nodes, ids, until};
use crate::{Outcome, cluster::Program, run_command, testbed::network::NodeId};

/// The nodes of such a cluster: the brokers, and then three controllers.
pub(crate) const JOINED_NODES: usize = NODES + 3;

/// The nodes that run Kafka. The others run Milena.
pub(super) struct Joined {
    kafka: Program,
    nodes: BTreeSet<NodeId>,
}

impl Joined {
    /// Kafka, if this node runs it.
    pub(super) fn kafka_of(&self, id: NodeId) -> Option<&Program> {
        self.nodes.contains(&id).then_some(&self.kafka)
    }
}

impl Nodes<'_> {
    /// Lets the controllers and these brokers run Kafka. Call it before the first start.
    pub(crate) fn prepare_joining(&mut self, kafka: Program, brokers: &[NodeId]) -> Outcome {
        let controllers = || self.network.nodes().skip(NODES);
        let voters: Vec<_> = controllers().map(|id| format!("{id}@{}", self.network.controller(id))).collect();
        for node in &self.all {
            node.add_settings(&format!("controller.quorum.voters={}\nnum.replica.fetchers=2\n", voters.join(",")))?;
        }
        for id in ids() {
            if !brokers.is_empty() {
                // After a power cut, Kafka can read the timestamp 0 from its time indexes, and then deletes those segments as expired.
                self.node(id).add_settings("log.retention.ms=-1\n")?;
            }
            let listener = format!("PLAINTEXT://{}", self.network.address(id));
            self.node(id).add_settings(&format!(
                "process.roles=broker\nlisteners={listener}\nadvertised.listeners={listener}\nadoption.join=true\n"
            ))?;
        }

        let nodes: BTreeSet<_> = controllers().chain(brokers.iter().copied()).collect();
        thread::scope(|scope| {
            let (kafka, all) = (&kafka, &self.all);
            let runs: Vec<_> = nodes.iter().map(|id| scope.spawn(move || kafka.format(&all[id - 1], &[]))).collect();
            runs.into_iter().try_for_each(|run| run.join().map_err(|_| "a thread has panicked")?)
        })?;
        self.joined = Some(Joined { kafka, nodes });
        Ok(())
    }

    pub(crate) fn is_joined(&self) -> bool {
        self.joined.is_some()
    }

    pub(crate) fn has_kafka_broker(&self) -> bool {
        ids().any(|id| self.kafka_of(id).is_some())
    }

    /// Kafka, if this node runs it.
    pub(crate) fn kafka_of(&self, id: NodeId) -> Option<&Program> {
        self.joined.as_ref()?.kafka_of(id)
    }

    /// Lets a stopped broker run the other program from now on.
    pub(crate) fn swap_program(&mut self, id: NodeId) -> Outcome {
        if self.kafka_of(id).is_none() {
            let mut release = tied_command(self.network.inside(id, &self.words));
            release.args(["storage", "release", "-c"]).arg(self.node(id).properties());
            // It is refused while the controller still counts on a replica that a killed broker had not created yet.
            until("the broker is released", || run_command(&mut release))?;
        }
        let nodes = &mut self.joined.as_mut().ok_or("the cluster is not joined")?.nodes;
        if !nodes.remove(&id) {
            nodes.insert(id);
        }
        Ok(())
    }
}
