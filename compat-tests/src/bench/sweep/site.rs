//! The running nodes of one product, and their topics.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use kafka_protocol::messages::{
    IncrementalAlterConfigsRequest,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use milena_metadata::image::ConfigResourceType;
use serde::Serialize;
use tokio::time::sleep;

use super::link::Link;
use crate::{
    Outcome,
    bench::{
        brokers::{Broker, Program},
        measure::footprint_of,
        shell::{compile, empty_dir},
        shown, unix_seconds,
        usage::Usage,
        wire,
    },
    cluster::Tools,
    raw::text,
};

/// The cleaner starts soon and has no large map to clear. No member expires during a later load.
const PROPERTIES: &str = "message.max.bytes=50000000\n\
    log.cleaner.backoff.ms=100\n\
    log.cleaner.dedupe.buffer.size=8388608\n\
    offsets.topic.num.partitions=5\n\
    transaction.state.log.num.partitions=5\n\
    share.coordinator.state.topic.num.partitions=5\n\
    group.consumer.session.timeout.ms=3600000\n\
    group.consumer.max.session.timeout.ms=3600000\n\
    group.share.session.timeout.ms=3600000\n\
    group.share.max.session.timeout.ms=3600000\n\
    group.share.assignment.interval.ms=0\n\
    group.share.max.size=1000\n";

/// The time of a compiler thread that has ended would count as the broker's.
const KEEP_COMPILERS: &str = "-XX:-UseDynamicNumberOfCompilerThreads";
const CLAIM_32_CORES: &str = "-XX:ActiveProcessorCount=32";
/// A smoke run is too short to gain from the JVM's optimising compiler.
const START_FAST: &str = "-XX:TieredStopAtLevel=1";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Product {
    Milena,
    Kafka,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    OneNode,
    ThreeNodes,
    ThreeNodesWith32Cores,
}

/// The memory of all nodes, in megabytes.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Memory {
    pub(super) resident: f64,
    pub(super) anonymous: f64,
}

impl Memory {
    pub(super) fn since(self, before: Self) -> Self {
        Self { resident: self.resident - before.resident, anonymous: self.anonymous - before.anonymous }
    }
}

/// The first node leads all partitions. Dropping the site kills the nodes and removes their files.
pub(super) struct Site {
    pub(super) product: Product,
    pub(super) shape: Shape,
    pub(super) dir: PathBuf,
    nodes: Vec<Broker>,
    /// How many loads have ended.
    loads: usize,
}

impl Site {
    pub(super) fn start(product: Product, shape: Shape, tools: &Tools, dir: &Path, quick: bool) -> Outcome<Self> {
        let dir = dir.join(format!("sweep-{product:?}").to_lowercase());
        empty_dir(&dir)?;
        let program = match (product, shape == Shape::ThreeNodesWith32Cores, quick) {
            (Product::Milena, false, _) => Program::milena(&tools.milena)?,
            (Product::Milena, true, _) => {
                let library = compile("many_cores", &dir, &["-shared", "-fPIC"])?;
                Program::milena(&tools.milena)?.with_variables(vec![("LD_PRELOAD", library)])
            }
            (Product::Kafka, false, false) => Program::kafka(&tools.dir, &[KEEP_COMPILERS])?,
            (Product::Kafka, true, false) => Program::kafka(&tools.dir, &[KEEP_COMPILERS, CLAIM_32_CORES])?,
            (Product::Kafka, false, true) => Program::kafka(&tools.dir, &[KEEP_COMPILERS, START_FAST])?,
            (Product::Kafka, true, true) => Program::kafka(&tools.dir, &[KEEP_COMPILERS, START_FAST, CLAIM_32_CORES])?,
        };
        let count = if shape == Shape::OneNode { 1 } else { 3 };
        let nodes = Broker::start_on_both_cores(&program, &dir, count, PROPERTIES)?;
        Ok(Self { product, shape, dir, nodes, loads: 0 })
    }

    /// Maximum warm-up time for the size with this index.
    pub(super) fn warm_up_seconds_max(&self, index: usize) -> f64 {
        let seconds = match (self.loads, index) {
            (0, _) => 20.0,
            (_, 0) => 3.5,
            _ => 1.5,
        };
        if self.shape == Shape::OneNode { seconds } else { 2.5 * seconds }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.nodes[0].address()
    }

    pub(super) fn tls_address(&self) -> Outcome<SocketAddr> {
        Ok(SocketAddr::new(self.address().ip(), self.nodes[0].tls_port().ok_or("no listener with TLS")?))
    }

    pub(super) async fn link(&self) -> Outcome<Link> {
        Link::open(self.address(), None).await
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Broker::pid).collect()
    }

    /// Signals the first node.
    pub(super) fn signal(&self, name: &str) -> Outcome {
        Ok(self.nodes[0].process().try_signal(name)?)
    }

    pub(super) fn memory(&self) -> Outcome<Memory> {
        self.nodes.iter().try_fold(Memory::default(), |sum, node| {
            let it = footprint_of(node.pid())?;
            let (resident, anonymous) = (sum.resident + it.resident_megabytes, sum.anonymous + it.anonymous_megabytes);
            Ok(Memory { resident, anonymous })
        })
    }

    /// A name for the topic, groups and transactions of the present load.
    pub(super) fn name(&self) -> String {
        format!("load-{}", self.loads)
    }

    /// Creates the topic of the present load, with one partition and one replica.
    pub(super) fn topic(&self, configs: &[(&str, &str)]) -> Outcome<String> {
        wire::create_topic(&[self.address()], &self.name(), 1, configs)?;
        Ok(self.name())
    }

    /// Creates a topic that has replicas on the first `replicas` nodes, unless it exists.
    pub(super) fn placed_topic(&self, name: &str, partitions: usize, replicas: usize) -> Outcome {
        wire::create_topic_on(&[self.address()], name, partitions as i32, &[1, 2, 3][..replicas])
    }

    /// A topic with a replica on each node. Loads share it, because Kafka creates and deletes partitions slowly.
    pub(super) fn wide_topic(&self, partitions: usize) -> Outcome<String> {
        let name = format!("wide-{partitions}");
        self.placed_topic(&name, partitions, self.nodes.len())?;
        Ok(name)
    }

    pub(super) async fn configure(&self, kind: ConfigResourceType, name: &str, key: &str, value: &str) -> Outcome {
        let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let resource = AlterConfigsResource::default().with_resource_type(kind as i8).with_resource_name(text(name));
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])]);
        self.link().await?.ask(1, &request).await.map(drop)
    }

    /// Deletes the topic of the present load, and waits up to five seconds for the nodes to become idle.
    pub(super) async fn clean_up(&mut self) -> Outcome {
        wire::delete_topic(self.address(), &self.name())?;
        self.loads += 1;
        for _ in 0..50 {
            let usage = Usage::of(&self.pids())?;
            sleep(Duration::from_millis(100)).await;
            if usage.spent()?.percent_of_a_core() < 15.0 {
                break;
            }
        }
        Ok(())
    }

    /// Saves the log of the first node beside the results, and returns its path.
    pub(super) fn keep_log(&self) -> String {
        let keep = || -> Outcome<String> {
            let file = self.dir.with_extension(format!("{}.log", unix_seconds()?));
            fs::write(&file, self.nodes[0].process().log())?;
            Ok(shown(&file))
        };
        keep().unwrap_or_else(|error| error.to_string())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.nodes.clear();
        // The next start empties the directory, too.
        let _ = fs::remove_dir_all(&self.dir);
    }
}
