//! The program that runs as a broker: the binary of this workspace, or the real Apache Kafka from its jars.

use std::{path::PathBuf, process::Command};

use super::{CLUSTER_ID, Node, Release, Tools};
use crate::Outcome;

/// A JVM that starts fast and stays small.
const JVM: [&str; 8] = [
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Xshare:auto",
    "-Dlog4j2.level=INFO",
    // The hook would silence the log while the broker stops.
    "-Dlog4j2.shutdownHookEnabled=false",
    // That of 3.9.1, in the directory of the node.
    "-Dlog4j.configuration=file:log4j.properties",
    "-Djava.awt.headless=true",
];

/// Milena or Apache Kafka.
#[derive(Clone)]
pub(crate) enum Program {
    /// The binary.
    Milena(PathBuf),
    /// The class path with its jars.
    Kafka(String),
}

impl Program {
    pub(crate) fn milena(tools: &Tools) -> Self {
        Self::Milena(tools.milena.clone())
    }

    pub(crate) fn kafka(tools: &Tools, release: Release) -> Self {
        Self::Kafka(tools.kafka_class_path(release))
    }

    /// The words of the command that runs a broker. The path of its `server.properties` comes after them.
    pub(crate) fn broker(&self) -> Vec<String> {
        match self {
            Self::Milena(binary) => vec![binary.display().to_string()],
            Self::Kafka(class_path) => java(class_path, "kafka.Kafka"),
        }
    }

    /// The words of `kafka-storage.sh`.
    pub(crate) fn storage(&self) -> Vec<String> {
        match self {
            Self::Milena(binary) => vec![binary.display().to_string(), "storage".to_owned()],
            Self::Kafka(class_path) => java(class_path, "kafka.tools.StorageTool"),
        }
    }

    /// The command that runs the broker of this node.
    pub(crate) fn broker_of(&self, node: &Node) -> Command {
        node.command(&self.broker())
    }

    /// Formats the log dirs of a node, with these options beside the cluster id and the file.
    pub(crate) fn format(&self, node: &Node, options: &[&str]) -> Outcome {
        let mut words = self.storage();
        words.extend([&["format", "-t", CLUSTER_ID], options, &["-c"]].concat().into_iter().map(str::to_owned));
        let mut command = node.command(&words);
        let output = command.output()?;
        if output.status.success() {
            return Ok(());
        }
        let said = [output.stdout, output.stderr].concat();
        Err(format!("{command:?}: {}", String::from_utf8_lossy(&said)).into())
    }
}

fn java(class_path: &str, main: &str) -> Vec<String> {
    let words = ["java"].into_iter().chain(JVM).chain(["-cp", class_path, main]);
    words.map(str::to_owned).collect()
}
