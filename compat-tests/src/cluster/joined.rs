//! A Milena broker under a controller of Apache Kafka.

use std::fs;

use super::{Cluster, Config, Program, Release, Tools, node::Node, three::authenticate_nodes};
use crate::Outcome;

/// A broker that was killed can register again after this time.
const SESSION: &str = "broker.session.timeout.ms=20000";

/// The controller runs from the first start on. Scenarios stop only the broker.
pub(crate) struct Joined {
    broker: Node,
    _controller: Node,
    program: Program,
}

impl Joined {
    pub(crate) fn create(tools: &Tools, config: Config) -> Outcome<Self> {
        let (broker, mut controller) = (Node::create(config)?, Node::create(config)?);
        let address = controller.controller();
        for node in [&broker, &controller] {
            node.add_settings(&format!("controller.quorum.bootstrap.servers={address}\n{SESSION}\n"))?;
            authenticate_nodes(node, config)?;
        }

        let listener = format!("CONTROLLER://{address}");
        controller.add_settings(&format!(
            "process.roles=controller\nnode.id=100\nlisteners={listener}\nadvertised.listeners={listener}\n"
        ))?;
        let settings = fs::read_to_string(broker.properties())?;
        fs::write(broker.properties(), settings.replace(&format!(",CONTROLLER://{}", broker.controller()), ""))?;
        broker.add_settings("process.roles=broker\nadoption.join=true\n")?;

        let kafka = Program::kafka(tools, Release::V4_4_0);
        kafka.format(&controller, &["--standalone"])?;
        controller.launch(&mut kafka.broker_of(&controller))?;
        Ok(Self { broker, _controller: controller, program: Program::milena(tools) })
    }
}

impl Cluster for Joined {
    fn start(&mut self) -> Outcome {
        let mut command = self.program.broker_of(&self.broker);
        self.broker.start(&mut command)
    }

    fn node(&self) -> &Node {
        &self.broker
    }

    fn node_mut(&mut self) -> &mut Node {
        &mut self.broker
    }

    fn program(&self) -> Program {
        self.program.clone()
    }

    /// Clients reach the controller only through the broker.
    fn controller(&self) -> String {
        self.bootstrap()
    }
}
