//! The cluster and the scratch directory of one application.

use std::process::Command;

use tempfile::TempDir;

use crate::{
    Outcome,
    cluster::Tools,
    java,
    raw::groups::coordinator_of,
    testbed::{INTERNAL_TOPICS, PARTITIONS, changes::until_leading, nodes::Nodes},
};

pub(super) const INPUT: &str = "input";
pub(super) const OUTPUT: &str = "output";

pub(super) struct Site<'a> {
    pub(super) nodes: Nodes<'a>,
    pub(super) tools: &'a Tools,
    /// Holds all files of the application.
    pub(super) scratch: TempDir,
}

impl Site<'_> {
    /// Creates the topics. The active controller leads all of them, so one kill hits every role that the application uses.
    pub(super) fn prepare(&self) -> Outcome {
        [INPUT, OUTPUT].iter().try_for_each(|topic| self.nodes.create_topic(topic, PARTITIONS))?;
        // The first search for a coordinator of groups (0) or of transactions (1) creates its topic.
        [0, 1].iter().try_for_each(|kind| self.nodes.ask(1, 3, &coordinator_of(3, "any", *kind)).map(drop))?;

        let leader = self.nodes.active_controller()?;
        [INPUT, OUTPUT].iter().chain(&INTERNAL_TOPICS).try_for_each(|topic| until_leading(&self.nodes, topic, leader))
    }

    /// A JVM that leaves no file outside the scratch directory. The caller adds the class.
    pub(super) fn java(&self, class_path: &str) -> Command {
        let mut java = java::beside(class_path);
        java.arg("-XX:-UsePerfData").arg(format!("-Djava.io.tmpdir={}", self.scratch.path().display()));
        java
    }
}
