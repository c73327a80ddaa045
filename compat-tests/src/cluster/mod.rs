//! A broker under test: Milena or the real Apache Kafka, started, stopped and killed in the same way.

mod apache;
mod joined;
mod milena;
mod node;
mod program;
mod three;

use std::path::{Path, PathBuf};

use crate::Outcome;

pub(crate) use apache::{ApacheKafka, write_log4j_file};
use joined::Joined;
pub(crate) use milena::Milena;
pub(crate) use milena_test_nodes::try_free_port as free_port;
pub(crate) use node::{Node, USUAL_SETTINGS};
pub(crate) use program::Program;
use three::ThreeMilenas;

/// The cluster id of both.
pub(crate) const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";

/// The root of the workspace.
pub(crate) const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The folder in which a suite keeps the logs and data of its failures. `cargo xtask search` gives each round its own.
pub(crate) fn keep_dir(suite: &str) -> PathBuf {
    std::env::var_os("MILENA_KEEP_DIR").map_or_else(|| Path::new(SOURCES).join("target").join(suite), PathBuf::from)
}

/// Settings in `server.properties`, beside those that every cluster here has.
pub(crate) type Config = &'static [(&'static str, &'static str)];

/// The folder of keystores and truststores for tests; `(stores)` in a setting.
pub(crate) const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../broker/base/tls/testdata");

/// The key that names the directory of tiered storage. Three nodes share that of the first.
const TIER_DIR: &str = "rsm.config.dir";

/// Which Apache Kafka a scenario is compared with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Release {
    /// Today's, for what it serves.
    V4_4_0,
    /// The last without dead-letter topics and networks in ACLs.
    V4_3_1,
    /// The first without ZooKeeper.
    V4_0_1,
    /// The last that serves what Kafka 4 removed (KIP-896).
    V3_9_1,
    /// The first with several log dirs under KRaft.
    V3_7_2,
    /// The oldest with KRaft that Milena adopts.
    V3_3_2,
    /// The last of Kafka 2, with ZooKeeper.
    V2_8_2,
}

impl Release {
    pub(crate) fn version(self) -> &'static str {
        match self {
            Self::V4_4_0 => "4.4.0",
            Self::V4_3_1 => "4.3.1",
            Self::V4_0_1 => "4.0.1",
            Self::V3_9_1 => "3.9.1",
            Self::V3_7_2 => "3.7.2",
            Self::V3_3_2 => "3.3.2",
            Self::V2_8_2 => "2.8.2",
        }
    }
}

/// Which node of a cluster does what.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Placement {
    /// There is one node.
    OneNode,
    /// One node leads the partitions of scenarios, one coordinates all groups, and one all transactions.
    ByRole,
    /// As the controller spreads partitions.
    Spread,
}

/// What a cluster is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Kafka(Release),
    Milena,
    ThreeMilenas(Placement),
    Joined,
}

impl Kind {
    /// The name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kafka(Release::V4_4_0) => "Apache Kafka 4.4.0",
            Self::Kafka(Release::V4_3_1) => "Apache Kafka 4.3.1",
            Self::Kafka(Release::V4_0_1) => "Apache Kafka 4.0.1",
            Self::Kafka(Release::V3_9_1) => "Apache Kafka 3.9.1",
            Self::Kafka(Release::V3_7_2) => "Apache Kafka 3.7.2",
            Self::Kafka(Release::V3_3_2) => "Apache Kafka 3.3.2",
            Self::Kafka(Release::V2_8_2) => "Apache Kafka 2.8.2",
            Self::Milena => "Milena",
            Self::ThreeMilenas(_) => "Milena on three nodes",
            Self::Joined => "Milena under Kafka's controller",
        }
    }

    /// A cluster of this kind with a fresh data directory, not yet started.
    pub(crate) fn create(self, tools: &Tools, config: Config) -> Outcome<Box<dyn Cluster>> {
        Ok(match self {
            Self::Kafka(release) => Box::new(ApacheKafka::create(tools, release, config)?),
            Self::Milena => Box::new(Milena::create(tools, config)?),
            Self::ThreeMilenas(placement) => Box::new(ThreeMilenas::create(tools, config, placement)?),
            Self::Joined => Box::new(Joined::create(tools, config)?),
        })
    }
}

/// One broker process with a directory of its own, or several that belong together. Dropping it kills the processes and
/// deletes the directories.
pub(crate) trait Cluster: Send {
    /// Starts the process and waits until it answers with itself as an alive broker.
    fn start(&mut self) -> Outcome;
    /// Its process and directory; the first, if there are several.
    fn node(&self) -> &Node;
    /// The same, to be stopped.
    fn node_mut(&mut self) -> &mut Node;
    /// The program that runs as its nodes.
    fn program(&self) -> Program;

    /// Stops it cleanly (TERM). The exit code, as a shell sees it.
    fn stop(&mut self) -> Outcome<i32> {
        self.node_mut().stop()
    }

    /// `kill -9`; returns when the process is gone.
    fn kill(&mut self) -> Outcome {
        self.node_mut().kill()
    }

    /// `host:port` for clients.
    fn bootstrap(&self) -> String {
        self.node().bootstrap()
    }

    /// `host:port` of every node, in the order of their ids.
    fn addresses(&self) -> Vec<String> {
        vec![self.node().bootstrap()]
    }

    /// The same for a listener that the setting `(listeners)` has added.
    fn listener(&self, name: &str) -> Vec<String> {
        vec![self.node().listener(name)]
    }

    /// Which of its nodes does what.
    fn placement(&self) -> Placement {
        Placement::OneNode
    }

    /// `host:port` of the controllers' listener.
    fn controller(&self) -> String {
        self.node().controller()
    }

    /// The log directory (the one of `log.dirs`).
    fn data_dir(&self) -> PathBuf {
        self.node().data_dir()
    }

    /// The log directory of every node.
    fn data_dirs(&self) -> Vec<PathBuf> {
        vec![self.data_dir()]
    }

    /// A directory for whatever a scenario wants to write.
    fn scratch_dir(&self) -> &Path {
        self.node().scratch_dir()
    }

    /// What the process has printed so far, over all its starts.
    fn log(&self) -> String {
        self.node().log()
    }
}

/// Where the things that are not ours lie; `cargo xtask tools` puts them there.
#[derive(Clone)]
pub(crate) struct Tools {
    /// The directory of `cargo xtask tools`.
    pub(crate) dir: PathBuf,
    /// The broker binary.
    pub(crate) milena: PathBuf,
}

impl Tools {
    /// From `MILENA_TOOLS` and `MILENA_BIN`, else from the workspace's target directory.
    pub(crate) fn find() -> Self {
        let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target");
        let from = |name: &str, default: PathBuf| std::env::var_os(name).map_or(default, PathBuf::from);
        Self {
            dir: from("MILENA_TOOLS", target.join("tools")),
            milena: from("MILENA_BIN", target.join("debug/milena")),
        }
    }

    /// A Java class path with Kafka's own jars.
    pub(crate) fn kafka_class_path(&self, release: Release) -> String {
        format!("{}/kafka-{}/libs/*", self.dir.display(), release.version())
    }

    /// A Java class path with the applications that come with Kafka 4.4.0: Streams and Connect's file connectors.
    pub(crate) fn apps_class_path(&self) -> String {
        format!("{}/kafka-apps-4.4.0/libs/*:{}", self.dir.display(), self.kafka_class_path(Release::V4_4_0))
    }

    /// The directory with the jars of one release of Kafka's Java client.
    pub(crate) fn client_jars(&self, version: &str) -> PathBuf {
        self.dir.join(format!("kafka-clients-{version}/libs"))
    }

    /// A Java class path with one release of Kafka's Java client.
    pub(crate) fn client_class_path(&self, version: &str) -> String {
        format!("{}/*", self.client_jars(version).display())
    }
}
