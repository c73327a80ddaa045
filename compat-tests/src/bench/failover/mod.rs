//! How long clients wait when one of three nodes fails, with Milena and with Apache Kafka.
//!
//! Each round hits the node that is the active controller and leads a third of the partitions. Three clients work all the while.
//! Whatever succeeded for the two in `compat-tests/java/FailoverClients.java` must be there on every node.
//!
//! * One client keeps creating topics, to measure how long the cluster is unavailable. It retries if it gets no
//!   response within a second.
//! * A Java producer and a librdkafka producer use default settings. Each writes to six partitions with three replicas
//!   and `min.insync.replicas=2`, and reports the longest pause.
//! * The clients send at intervals, so a measured pause can be too long by one interval: 50 ms with SIGKILL, 5 ms with
//!   SIGTERM, 200 ms with SIGSTOP. After an error, librdkafka also waits for `retry.backoff.ms` (100 ms).
//! * After SIGSTOP, connections stay open, so a producer waits for its own timeout: `request.timeout.ms` in Java,
//!   `socket.timeout.ms` in librdkafka. `--request-timeout-ms` sets both.
//!
//! Build the broker first, with `cargo build --release -p milena`. The results go to `target/failover`.

mod clients;
mod librdkafka;
pub(crate) mod many;
mod report;
mod topics;

use std::{fmt, fs, ops::Range, path::Path, time::Duration};

use clap::{Args, ValueEnum};
use kafka_protocol::messages::{
    DeleteTopicsRequest, ElectLeadersRequest, MetadataRequest, delete_topics_response::DeletableTopicResult,
    elect_leaders_request::TopicPartitions, metadata_response::MetadataResponsePartition,
};

use crate::{
    Outcome,
    cluster::{Program, Release, Tools},
    print_line,
    raw::topic_name,
    testbed::{
        network::{Network, NodeId},
        nodes::{self, NODES, Nodes, until},
    },
};
use clients::{Clients, Pauses};
use report::{Reading, Report};
use topics::Topics;

/// What the producers write to.
const JAVA_TOPIC: &str = "java";
const LIBRDKAFKA_TOPIC: &str = "librdkafka";
const TOPICS: [&str; 2] = [JAVA_TOPIC, LIBRDKAFKA_TOPIC];
const PARTITIONS: i32 = 6;

const UNKNOWN_TOPIC: i16 = 3;

/// What the command line says.
#[derive(Args)]
pub(crate) struct Options {
    /// How often each signal hits a node.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// How often it hits one of Apache Kafka, if not as often: its rounds take longer.
    #[arg(long)]
    kafka_rounds: Option<u32>,
    /// Only these signals.
    #[arg(long, value_delimiter = ',', ignore_case = true, default_values_t = Signal::value_variants().to_vec())]
    signal: Vec<Signal>,
    /// Only one of the two.
    #[arg(long)]
    only: Option<Contender>,
    /// The producers give a request up after this time instead of after their default.
    #[arg(long)]
    request_timeout_ms: Option<u32>,
}

/// Whose nodes fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Contender {
    Milena,
    Kafka,
}

/// How a node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
enum Signal {
    /// Its process ends at once.
    Kill,
    /// It stops as it should.
    Term,
    /// It stands still, and its connections stay open.
    Stop,
}

impl Signal {
    /// Time between two requests of a client: about a twentieth of the expected pause.
    fn interval(self) -> Duration {
        Duration::from_millis(match self {
            Self::Kill => 50,
            Self::Term => 5,
            Self::Stop => 200,
        })
    }
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "KILL",
            Self::Term => "TERM",
            Self::Stop => "STOP",
        })
    }
}

/// Measures, prints a table, and writes every reading to `target/failover/<time>.json`.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome {
    let results = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/failover");
    fs::create_dir_all(&results)?;
    let mut report = Report::create(&results)?;
    for contender in [Contender::Kafka, Contender::Milena] {
        for &signal in &options.signal {
            let (program, rounds) = match contender {
                Contender::Milena => (Program::milena(tools), options.rounds),
                Contender::Kafka => {
                    (Program::kafka(tools, Release::V4_4_0), options.kafka_rounds.unwrap_or(options.rounds))
                }
            };
            if rounds > 0 && options.only.is_none_or(|only| only == contender) {
                let network = Network::loopback(NODES)?;
                let mut nodes = Nodes::start(&network, program, &[])?;
                let mut note = |round, pauses| report.add(Reading { contender, signal, round, pauses });
                series(&mut nodes, tools, signal, rounds, options.request_timeout_ms, &mut note).map_err(|error| {
                    let kept = results.join(format!("{contender:?}-{signal}"));
                    let logs =
                        nodes.keep(&kept).map_or_else(|error| error.to_string(), |()| kept.display().to_string());
                    format!("{contender:?}, {signal}: {error}\n    logs and data: {logs}")
                })?;
            }
        }
    }
    report.table().iter().for_each(|line| print_line(line));
    Ok(())
}

/// The rounds of one cluster, and what is there in the end.
fn series(
    nodes: &mut Nodes<'_>,
    tools: &Tools,
    signal: Signal,
    rounds: u32,
    request_timeout_ms: Option<u32>,
    note: &mut dyn FnMut(u32, Pauses) -> Outcome,
) -> Outcome {
    TOPICS.iter().try_for_each(|topic| nodes.create_topic(topic, PARTITIONS))?;
    let mut clients = Clients::start(tools, &nodes.bootstrap(), signal.interval(), request_timeout_ms)?;
    let mut deleted = 0;
    for round in 1..=rounds {
        nodes.until_whole(&TOPICS)?;
        TOPICS.iter().try_for_each(|topic| spread_leaders(nodes, topic))?;
        let failed_before = clients.until_settled()?.failed;
        let node = nodes.active_controller()?;
        strike(signal, nodes, node)?;
        let pauses = clients.until_settled()?;
        end(signal, nodes, node)?;
        // Thousands of topics would slow the next rounds.
        check_topics(nodes, deleted..pauses.created)?;
        delete_topics(nodes, deleted..pauses.created)?;
        deleted = pauses.created;
        note(round, Pauses { failed: failed_before + pauses.failed, ..pauses })?;
    }
    nodes.until_whole(&TOPICS)?;
    let done = clients.finish()?;
    check_topics(nodes, deleted..done.topics)?;
    until("every node shows the same topics", || {
        let shown = shown_topics(nodes)?;
        if shown.iter().all(|topics| *topics == shown[0]) { Ok(()) } else { Err("they differ".into()) }
    })?;
    print_line(&format!("    {} topics and {} records are there", done.topics, done.records));
    if done.lost_records == 0 { Ok(()) } else { Err(format!("{} records are lost", done.lost_records).into()) }
}

fn strike(signal: Signal, nodes: &mut Nodes<'_>, node: NodeId) -> Outcome {
    match signal {
        Signal::Kill => nodes.kill(node),
        Signal::Term => nodes.stop(node),
        Signal::Stop => nodes.node(node).freeze(),
    }
}

/// The node is back when this returns.
fn end(signal: Signal, nodes: &mut Nodes<'_>, node: NodeId) -> Outcome {
    match signal {
        Signal::Kill | Signal::Term => nodes.launch(node)?,
        Signal::Stop => nodes.node(node).thaw()?,
    }
    nodes.until_it_answers(node)
}

/// Gives each node the lead of as many partitions.
fn spread_leaders(nodes: &Nodes<'_>, topic: &str) -> Outcome {
    let rows = TopicPartitions::default().with_topic(topic_name(topic)).with_partitions((0..PARTITIONS).collect());
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![rows])).with_timeout_ms(30_000);
    let is_led_as_preferred = |row: &MetadataResponsePartition| row.replica_nodes.first() == Some(&row.leader_id);
    until("the preferred replicas lead", || {
        nodes.ask(1, 2, &request)?;
        if nodes.partitions(1, topic)?.iter().all(is_led_as_preferred) { Ok(()) } else { Err("others lead".into()) }
    })
}

/// What each node shows.
fn shown_topics(nodes: &Nodes<'_>) -> Outcome<Vec<Topics>> {
    let request = MetadataRequest::default().with_topics(None);
    nodes::ids().map(|id| topics::shown_by(&nodes.ask(id, 12, &request)?)).collect()
}

fn check_topics(nodes: &Nodes<'_>, created: Range<u64>) -> Outcome {
    until("every node shows the created topics", || topics::check(created.clone(), &shown_topics(nodes)?))
}

fn delete_topics(nodes: &Nodes<'_>, created: Range<u64>) -> Outcome {
    let names = topics::names(created).map(|name| topic_name(&name)).collect();
    let request = DeleteTopicsRequest::default().with_topic_names(names).with_timeout_ms(30_000);
    until("the created topics are deleted", || {
        let response = nodes.ask(1, 5, &request)?;
        // Deleted before, though the answer was lost.
        let is_gone = |row: &DeletableTopicResult| matches!(row.error_code, 0 | UNKNOWN_TOPIC);
        response.responses.iter().find(|row| !is_gone(row)).map_or(Ok(()), |row| Err(format!("{row:?}").into()))
    })
}
