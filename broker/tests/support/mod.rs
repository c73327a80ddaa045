//! Nodes for all test programs of the broker. `milena-test-nodes` configures them, and runs those that are processes.
//!
//! That crate cannot depend on the broker, so this module runs the nodes that are inside the test's process.

use std::ops::Deref;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena::config::{ServerConfig, Sources, load};
use milena::{Broker, StartError};
use milena_storage::disk::Disk;
use milena_storage::env::Env;
use milena_test_nodes::{Nodes, PATIENCE, Voters, command_of, until};
use tokio::runtime::Runtime;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::client::Client;

/// The binary under test.
pub(crate) const MILENA: &str = env!("CARGO_BIN_EXE_milena");

/// Returns a command for the binary, with empty input and an empty environment.
pub(crate) fn milena() -> Command {
    command_of(MILENA)
}

/// Configures combined nodes with Kafka's defaults. None runs yet.
pub(crate) fn nodes(count: i32, voters: Voters, properties: &str) -> Nodes {
    let mut nodes = Nodes::with_kafka_defaults(count, voters).with_binary(MILENA);
    nodes.set_all(properties);
    nodes
}

/// Configures a node whose properties name no quorum. It does not run yet.
pub(crate) fn lone_node(properties: &str) -> Nodes {
    let mut nodes = Nodes::lone().with_binary(MILENA);
    nodes.set_all(properties);
    nodes
}

/// Sends the logs of nodes inside this process to the output of their tests, which a failure shows.
pub(crate) fn capture_logs() {
    let log =
        tracing_subscriber::fmt().with_test_writer().finish().with("info,openraft=off".parse::<Targets>().unwrap());
    // Only the first call in a process succeeds.
    let _ = log.try_init();
}

/// Returns the configuration for a start inside this process.
pub(crate) fn config(nodes: &Nodes, id: i32) -> ServerConfig {
    capture_logs();
    load(&Sources { file: Some(nodes.properties_file(id)), ..Sources::default() }).unwrap().config
}

/// Returns the configuration of a lone node. `properties` must name its `log.dirs`.
pub(crate) fn lone_config(properties: &str) -> ServerConfig {
    config(&lone_node(properties), 1)
}

/// Starts a node on the runtime of an async test.
pub(crate) async fn start(nodes: &Nodes, id: i32) -> Result<Broker, StartError> {
    Broker::start(config(nodes, id)).await
}

/// A node with a runtime of its own, for a test that blocks. Dropping it ends its tasks without an orderly stop.
pub(crate) struct InProcess(Option<(Broker, Runtime)>);

impl InProcess {
    /// Starts a node, and waits until it serves.
    pub(crate) fn start(config: ServerConfig, disk: impl Disk + 'static, threads: usize) -> Self {
        Self::start_in(config, disk, threads, |env| env)
    }

    /// As [`InProcess::start`], with a changed environment.
    pub(crate) fn start_in(
        config: ServerConfig,
        disk: impl Disk + 'static,
        threads: usize,
        change: impl FnOnce(Env) -> Env,
    ) -> Self {
        let runtime = runtime(threads);
        let env = change(runtime.block_on(async { milena::env::system() }));
        let broker = runtime.block_on(Broker::start_in(config, Arc::new(disk), env)).unwrap();
        Self(Some((broker, runtime)))
    }

    pub(crate) fn connect(&self) -> Client {
        Client::connect(self.addresses()[0])
    }

    /// Waits until the node cannot go on, and returns the reason.
    pub(crate) fn until_failed(&self) -> String {
        let (broker, runtime) = self.0.as_ref().unwrap();
        runtime.block_on(async { tokio::time::timeout(PATIENCE, broker.failed()).await }).expect("the node fails")
    }

    /// Stops the node in order.
    pub(crate) fn stop(mut self) {
        let (broker, runtime) = self.0.take().unwrap();
        runtime.block_on(async { tokio::time::timeout(PATIENCE, broker.shutdown()).await }).expect("it stops");
    }
}

impl Deref for InProcess {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.0.as_ref().unwrap().0
    }
}

impl Drop for InProcess {
    fn drop(&mut self) {
        if let Some((_broker, runtime)) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

pub(crate) fn runtime(threads: usize) -> Runtime {
    milena_replica::runtime::start(threads).unwrap()
}

/// Asks until the answer is the expected one.
#[track_caller]
pub(crate) fn until_equal<T: PartialEq + std::fmt::Debug>(expected: &T, mut ask: impl FnMut() -> T) {
    let mut last = None;
    until(&format!("the answer is {expected:?}"), || {
        let answer = ask();
        let is_expected = answer == *expected;
        #[expect(clippy::print_stderr, reason = "the test harness shows this with the failure")]
        if last.as_ref() != Some(&answer) {
            eprintln!("the answer is {answer:?}");
        }
        last = Some(answer);
        is_expected.then_some(())
    });
}

/// As [`until`], for an async test.
pub(crate) async fn until_true(event: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let give_up = Instant::now() + PATIENCE;
    while !has_happened().await {
        assert!(Instant::now() < give_up, "waited in vain until {event}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
