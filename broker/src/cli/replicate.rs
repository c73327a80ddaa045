//! `milena replicate`: gives the partitions of a cluster more replicas, for one that has grown.
//!
//! It asks a broker for AlterPartitionReassignments, as `kafka-reassign-partitions.sh` does, and waits for the end.

mod plan;

use std::{collections::BTreeMap, fs, io, path::PathBuf, process::ExitCode, time::Duration};

use clap::Args;
use kafka_protocol::{
    ResponseError,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ApiKey, BrokerId,
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MetadataRequest, MetadataResponse,
        TopicName,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
    },
    protocol::{Decodable, Encodable, StrBytes},
};
use milena_client::Settings;
use milena_net::{Connector, PeerStream};
use tokio::time::{Instant, sleep};

use super::{fail, say};
use crate::brokers;
use plan::{Broker, Replicated};

const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// After so long without progress the command says so.
const STUCK: Duration = Duration::from_mins(1);
/// Partitions in one request: the controller decides them together.
const PARTITIONS_MAX: usize = 1_000;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Brokers of the cluster; the first one that answers is asked
    #[arg(long, default_value = "localhost:9092", value_name = "host:port,…", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// How many replicas each partition is to have at least
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: u16,
    /// Only this topic; may be given several times. Without it all topics, also those of groups and transactions
    #[arg(long)]
    topic: Vec<String>,
    /// A client's properties file with security.protocol, ssl.* and sasl.*
    #[arg(long, value_name = "file")]
    command_config: Option<PathBuf>,
}

/// Asks for the replicas and waits until they are in sync.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(replicate(arguments))
    };
    run().map_or_else(|error: io::Error| fail(&error.to_string()), |()| ExitCode::SUCCESS)
}

async fn replicate(arguments: &Arguments) -> io::Result<()> {
    let connector = connector(arguments)?;
    let mut cluster = Cluster { servers: &arguments.bootstrap_server, connector, broker: None, has_answered: false };
    let factor = usize::from(arguments.replication_factor);
    loop {
        // A partition on its way has replicas that it will not keep.
        wait(&mut cluster).await?;
        let metadata: MetadataResponse =
            cluster.ask(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None)).await?;
        let (brokers, partitions) = (brokers_of(&metadata), partitions_of(&metadata));
        if let Some(unknown) = arguments.topic.iter().find(|name| !partitions.iter().any(|it| it.topic == **name)) {
            return Err(io::Error::other(format!("there is no topic {unknown}")));
        }
        if brokers.len() < factor {
            let alive = brokers.len();
            return Err(io::Error::other(format!("{factor} replicas need {factor} brokers, and {alive} are there")));
        }
        let is_wanted = |it: &Replicated| arguments.topic.is_empty() || arguments.topic.contains(&it.topic);
        let changes = plan::more_replicas(&partitions, is_wanted, &brokers, factor);
        if changes.is_empty() {
            say(&format!("every partition has at least {factor} replicas"));
            return Ok(());
        }
        say(&format!("{} partitions get more replicas", changes.len()));
        for changes in changes.chunks(PARTITIONS_MAX) {
            reassign(&mut cluster, changes).await?;
        }
    }
}

fn connector(arguments: &Arguments) -> io::Result<Connector> {
    let Some(file) = &arguments.command_config else { return Ok(Connector::default()) };
    let failed = |reason: String| io::Error::other(format!("{}: {reason}", file.display()));
    let text = fs::read(file).map_err(|error| failed(error.to_string()))?;
    let keys = super::tools::client_properties(&text).map_err(failed)?;
    Ok(Settings::read(&keys).map_err(|error| failed(error.message))?.connector)
}

/// Whoever of the servers answers.
struct Cluster<'a> {
    servers: &'a [String],
    connector: Connector,
    broker: Option<PeerStream>,
    has_answered: bool,
}

impl Cluster<'_> {
    /// Asks until a broker answers, for a minute at most: one may be restarted meanwhile.
    async fn ask<Q: Encodable, A: Decodable>(&mut self, key: ApiKey, version: i16, question: &Q) -> io::Result<A> {
        let give_up = Instant::now() + ANSWER_TIMEOUT;
        loop {
            match self.try_to_ask(key, version, question).await {
                Err(_) if self.has_answered && Instant::now() < give_up => sleep(LOOK_EVERY).await,
                outcome => return outcome,
            }
        }
    }

    async fn try_to_ask<Q: Encodable, A: Decodable>(
        &mut self,
        key: ApiKey,
        version: i16,
        question: &Q,
    ) -> io::Result<A> {
        let mut broker = match self.broker.take() {
            Some(broker) => broker,
            None => connect(&self.connector, self.servers).await?,
        };
        let answer = ask(&mut broker, key, version, question).await?;
        (self.broker, self.has_answered) = (Some(broker), true);
        Ok(answer)
    }
}

async fn connect(connector: &Connector, servers: &[String]) -> io::Result<PeerStream> {
    let mut trouble = Vec::new();
    for server in servers {
        let address = server.trim().rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let Some((host, port)) = address else {
            return Err(io::Error::other(format!("'{server}' is not of the form host:port")));
        };
        match connector.open(host.trim_matches(['[', ']']), port).await {
            Ok(stream) => return Ok(stream),
            Err(error) => trouble.push(format!("{server} does not answer: {error}")),
        }
    }
    Err(io::Error::other(trouble.join("; ")))
}

async fn ask<Q: Encodable, A: Decodable>(
    broker: &mut PeerStream,
    key: ApiKey,
    version: i16,
    question: &Q,
) -> io::Result<A> {
    let mut body = bytes::BytesMut::new();
    question.encode(&mut body, version).map_err(io::Error::other)?;
    let key = key as i16;
    broker.send(&brokers::request("milena-replicate", key, version, &body)?).await?;
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, broker.receive(ANSWER_BYTES_MAX)).await;
    let answer = answer.map_err(|_| io::ErrorKind::TimedOut)??.ok_or(io::ErrorKind::UnexpectedEof)?;
    A::decode(&mut brokers::body_of_answer(answer, key, version)?, version).map_err(io::Error::other)
}

fn brokers_of(metadata: &MetadataResponse) -> Vec<Broker> {
    let rack = |rack: &StrBytes| rack.to_string();
    metadata.brokers.iter().map(|it| Broker { id: it.node_id.0, rack: it.rack.as_ref().map(rack) }).collect()
}

fn partitions_of(metadata: &MetadataResponse) -> Vec<Replicated> {
    let mut partitions: Vec<Replicated> = Vec::new();
    for topic in &metadata.topics {
        let name = topic.name.as_ref().map(|name| name.0.to_string()).unwrap_or_default();
        partitions.extend(topic.partitions.iter().map(|partition| Replicated {
            topic: name.clone(),
            index: partition.partition_index,
            replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
        }));
    }
    partitions.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
    partitions
}

async fn reassign(cluster: &mut Cluster<'_>, changes: &[Replicated]) -> io::Result<()> {
    let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
    for change in changes {
        let replicas = change.replicas.iter().map(|id| BrokerId(*id)).collect();
        let partition =
            ReassignablePartition::default().with_partition_index(change.index).with_replicas(Some(replicas));
        topics.entry(&change.topic).or_default().push(partition);
    }
    let topic = |(name, partitions): (&str, _)| {
        ReassignableTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_partitions(partitions)
    };
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(ANSWER_TIMEOUT.as_millis() as i32)
        .with_topics(topics.into_iter().map(topic).collect());
    let answer: AlterPartitionReassignmentsResponse =
        cluster.ask(ApiKey::AlterPartitionReassignments, 0, &request).await?;
    check("the cluster", answer.error_code, answer.error_message.as_ref())?;
    for topic in &answer.responses {
        for row in &topic.partitions {
            let name = format!("{}-{}", topic.name.0, row.partition_index);
            check(&name, row.error_code, row.error_message.as_ref())?;
        }
    }
    Ok(())
}

fn check(what: &str, code: i16, message: Option<&StrBytes>) -> io::Result<()> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let reason = message.map_or_else(|| error.to_string(), ToString::to_string);
    Err(io::Error::other(format!("{what} refuses more replicas: {reason}")))
}

/// Until no reassignment runs, also none from before.
async fn wait(cluster: &mut Cluster<'_>) -> io::Result<()> {
    let request = ListPartitionReassignmentsRequest::default().with_timeout_ms(60_000).with_topics(None);
    let (mut left_before, mut changed) = (0, Instant::now());
    loop {
        let answer: ListPartitionReassignmentsResponse =
            cluster.ask(ApiKey::ListPartitionReassignments, 0, &request).await?;
        let left: Vec<String> = answer
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| format!("{}-{}", topic.name.0, it.partition_index)))
            .collect();
        // Without an active controller there is an error, and no list.
        if left.is_empty() && answer.error_code == 0 {
            return Ok(());
        }
        if left.len() != left_before {
            say(&format!("{} are being copied", left.len()));
            (left_before, changed) = (left.len(), Instant::now());
        } else if changed.elapsed() >= STUCK {
            let some: Vec<_> = left.iter().take(3).map(String::as_str).collect();
            say(&format!("no progress: do all brokers run? {} are left, such as {}", left.len(), some.join(", ")));
            changed = Instant::now();
        }
        sleep(LOOK_EVERY).await;
    }
}
