//! The real Apache Kafka, from its jars.

use std::fs;

use super::{Cluster, Config, Program, Release, SOURCES, TIER_DIR, Tools, node::Node};
use crate::Outcome;

/// Where the broker of 3.9.1 logs to; that of 4.4.0 needs a level only.
const LOG4J_1: &str = "log4j.rootLogger=INFO, stdout\n\
                       log4j.appender.stdout=org.apache.log4j.ConsoleAppender\n\
                       log4j.appender.stdout.layout=org.apache.log4j.PatternLayout\n\
                       log4j.appender.stdout.layout.ConversionPattern=[%d] %p %m (%c)%n\n";

/// The jar with the only store for tiered storage that Kafka has.
const LOCAL_TIERED_STORAGE: &str = "kafka-tests-4.4.0/libs/kafka-storage-4.4.0-test-fixtures.jar";

/// Lets a Kafka before 4 log to its standard output.
pub(crate) fn write_log4j_file(node: &Node) -> Outcome {
    Ok(fs::write(node.path().join("log4j.properties"), LOG4J_1)?)
}

/// An Apache Kafka broker.
pub(crate) struct ApacheKafka {
    node: Node,
    program: Program,
    formatted: bool,
}

impl ApacheKafka {
    pub(crate) fn create(tools: &Tools, release: Release, config: Config) -> Outcome<Self> {
        let node = Node::create(config)?;
        write_log4j_file(&node)?;

        let mut class_path = tools.kafka_class_path(release);
        if config.iter().any(|(key, _)| *key == TIER_DIR) {
            class_path = format!("{class_path}:{}", tools.dir.join(LOCAL_TIERED_STORAGE).display());
        }
        Ok(Self { node, program: Program::Kafka(class_path), formatted: false })
    }
}

impl Cluster for ApacheKafka {
    fn start(&mut self) -> Outcome {
        let mut command = self.program.broker_of(&self.node);
        let allowed =
            format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:{SOURCES}/compat-tests/oauth/jwks.json");
        command.env("JDK_JAVA_OPTIONS", format!("'{allowed}'"));
        if self.formatted {
            // After a kill it waits for the end of the session that it had before.
            command.args(["--override", "broker.session.timeout.ms=9000"]);
        } else {
            self.program.format(&self.node, &["--standalone"])?;
            self.formatted = true;
        }
        self.node.start(&mut command)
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
