//! Milena: the binary of this workspace as a process.

use super::{CLUSTER_ID, Cluster, Config, Program, Tools, node::Node};
use crate::Outcome;

/// A Milena broker.
pub(crate) struct Milena {
    node: Node,
    program: Program,
}

impl Milena {
    pub(crate) fn create(tools: &Tools, config: Config) -> Outcome<Self> {
        Ok(Self { node: Node::create(config)?, program: Program::milena(tools) })
    }
}

impl Cluster for Milena {
    fn start(&mut self) -> Outcome {
        let mut command = self.program.broker_of(&self.node);
        self.node.start(command.env("CLUSTER_ID", CLUSTER_ID))
    }

    fn node(&self) -> &Node {
        &self.node
    }

    fn node_mut(&mut self) -> &mut Node {
        &mut self.node
    }

    fn program(&self) -> Program {
        self.program.clone()
    }
}
