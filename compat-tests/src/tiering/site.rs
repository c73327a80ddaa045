//! Three nodes and their store, and what a test can ask them.

use std::{
    fmt::Write as _,
    process::{Command, Output},
};

use bytes::Bytes;
use kafka_protocol::messages::{DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource};
use uuid::Uuid;

use super::store::{Kind, SECRET, SIGNATURE, Store, body, curl};
use crate::{
    Outcome,
    cluster::{Config, Program, Tools, free_port},
    context::kafka_text,
    raw::{
        Batch, Connection,
        requests::{Topic, list_offsets, metadata, produce},
        text,
    },
    scenarios::produce::now_ms,
    testbed::{
        changes,
        network::{Network, NodeId},
        nodes::{Nodes, ids, until},
    },
};

pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
pub(super) const EARLIEST_LOCAL: i64 = -4;
pub(super) const LATEST_TIERED: i64 = -5;

pub(super) const SEGMENT_BYTES: usize = 1 << 20;
/// A replica keeps at least one segment's worth of bytes, and so at most two segments.
const TIERED: Config =
    &[("remote.storage.enable", "true"), ("segment.bytes", "1048576"), ("local.retention.bytes", "1048576")];
const SETTINGS: Config = &[
    ("log.initial.task.delay.ms", "0"),
    ("log.retention.check.interval.ms", "100"),
    ("log.segment.delete.delay.ms", "500"),
    ("remote.log.manager.task.interval.ms", "100"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
    // Less than a topic has, so that readers evict chunks.
    ("rsm.config.fetch.chunk.cache.size", "16777216"),
];
const BROKER_RESOURCE: i8 = 4;

pub(super) struct Site<'a> {
    pub(super) nodes: Nodes<'a>,
    pub(super) store: Store,
    pub(super) tools: &'a Tools,
    /// The port of the metrics, at the host of each node.
    metrics_port: u16,
}

impl<'a> Site<'a> {
    pub(super) fn start(network: &'a Network, tools: &'a Tools, kind: Kind) -> Outcome<Self> {
        let (store, metrics_port) = (Store::start(tools, kind)?, free_port()?);
        let mut nodes = Nodes::prepare(network, &Program::milena(tools), SETTINGS)?;
        for id in ids() {
            let mut lines = format!("metrics.listener=http://127.0.0.{id}:{metrics_port}\n");
            store.settings(id).iter().try_for_each(|(key, value)| writeln!(lines, "{key}={value}"))?;
            nodes.node(id).add_settings(&lines)?;
        }

        // No credentials and no proxy of the user may reach a broker.
        nodes.run_with(vec!["env".to_owned(), "-i".to_owned(), tools.milena.canonicalize()?.display().to_string()]);
        nodes.start_together(&ids().collect::<Vec<_>>())?;
        Ok(Self { nodes, store, tools, metrics_port })
    }

    pub(super) fn create_topic(&self, name: &str, partitions: i32) -> Outcome {
        self.nodes.create_topic_with(name, partitions, TIERED)
    }

    /// Creates a topic with one partition, and with one record in each segment. Returns when all but two are only in the tier.
    pub(super) fn create_filled_topic(&self, name: &str, segments: i64) -> Outcome {
        self.create_topic(name, 1)?;
        for segment in 0..segments {
            self.append(name, Batch::new(now_ms(), &[&format!("{segment:04}").repeat(SEGMENT_BYTES / 5)]).encode())?;
        }
        self.until_offset(name, 0, EARLIEST_LOCAL, segments - 2)?;
        self.until_offset(name, 0, LATEST_TIERED, segments - 2)
    }

    fn append(&self, name: &str, batch: Bytes) -> Outcome {
        let request = produce(9, -1, Topic { name, id: Uuid::nil() }, &[(0, batch)]);
        let answer = self.to_leader(name, 0)?.call(9, &request)?.response().ok_or("Produce has no answer")?;
        let mut rows = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
        if rows.all(|row| row.error_code == 0) { Ok(()) } else { Err(format!("{answer:?}").into()) }
    }

    pub(super) fn to_leader(&self, topic: &str, partition: i32) -> Outcome<Connection> {
        super::reading::to_leader(&self.nodes.bootstrap(), topic, partition)
    }

    /// Returns when one node leads all partitions of a topic, and all replicas are in sync.
    pub(super) fn let_lead(&self, topic: &str, leader: NodeId) -> Outcome {
        changes::until_leading(&self.nodes, topic, leader)
    }

    /// Restarts a node, which empties its cache, and lets it lead a topic.
    pub(super) fn lead_with_empty_cache(&mut self, topic: &str, id: NodeId) -> Outcome {
        self.nodes.kill(id)?;
        self.nodes.start_together(&[id])?;
        self.let_lead(topic, id)
    }

    /// The leader's answer to ListOffsets.
    pub(super) fn offset(&self, topic: &str, partition: i32, time: i64) -> Outcome<i64> {
        let request = list_offsets(topic, &[(partition, time)]).with_timeout_ms(2_000);
        until("a leader gives an offset", || {
            let answer = self.to_leader(topic, partition)?.call(10, &request)?.response().ok_or("no answer")?;
            match answer.topics.first().and_then(|topic| topic.partitions.first()) {
                Some(row) if row.error_code == 0 => Ok(row.offset),
                _ => Err(format!("{answer:?}").into()),
            }
        })
    }

    /// Waits until ListOffsets gives at least this offset.
    pub(super) fn until_offset(&self, topic: &str, partition: i32, time: i64, least: i64) -> Outcome {
        until(&format!("ListOffsets of {time} reaches {least} in {topic}-{partition}"), || {
            let offset = self.offset(topic, partition, time)?;
            if offset >= least { Ok(()) } else { Err(format!("it is {offset}").into()) }
        })
    }

    /// The part of an object's name that tells its topic.
    pub(super) fn topic_id(&self, topic: &str) -> Outcome<String> {
        let answer = self.nodes.ask(1, 12, &metadata(&[topic]))?;
        Ok(kafka_text(answer.topics.first().ok_or("Metadata has no topic")?.topic_id))
    }

    /// The sum of a node's series whose lines begin with this text.
    pub(super) fn metric(&self, id: NodeId, series: &str) -> Outcome<f64> {
        let text = self.metrics(id)?;
        let values = text.lines().filter(|line| line.starts_with(series)).filter_map(|line| line.rsplit(' ').next());
        values.map(|value| Ok(value.parse::<f64>()?)).sum()
    }

    fn metrics(&self, id: NodeId) -> Outcome<String> {
        Ok(String::from_utf8(body(&mut curl(&format!("http://127.0.0.{id}:{}/metrics", self.metrics_port)))?)?)
    }

    /// What `milena doctor --json` prints.
    pub(super) fn doctor(&self) -> Outcome<String> {
        Ok(String::from_utf8(
            milena(self.tools, &["doctor", "--json", "--bootstrap-server", &self.nodes.bootstrap()])?.stdout,
        )?)
    }

    /// Fails if a log, the configs, the metrics or the doctor show the secret, or a text that contains it.
    pub(super) fn check_secrecy(&self) -> Outcome {
        let mut shown = vec![("the doctor", self.doctor()?)];
        for id in ids() {
            let broker = DescribeConfigsResource::default()
                .with_resource_type(BROKER_RESOURCE)
                .with_resource_name(text(&id.to_string()))
                .with_configuration_keys(None);
            let request = DescribeConfigsRequest::default().with_resources(vec![broker]).with_include_synonyms(true);
            let configs = format!("{:?}", self.nodes.ask(id, 4, &request)?);
            if !configs.contains("remote.log.storage.system.enable") {
                return Err(format!("node {id} does not describe its configs: {configs}").into());
            }
            shown.extend([
                ("DescribeConfigs", configs),
                ("a scrape", self.metrics(id)?),
                ("a log", self.nodes.node(id).log()),
            ]);
        }

        match shown.iter().find(|(_, text)| text.contains(SECRET) || text.contains(SIGNATURE)) {
            Some((place, _)) => Err(format!("{place} shows the secret key").into()),
            None => Ok(()),
        }
    }
}

/// Runs `milena` with an empty environment, for at most a minute.
pub(super) fn milena(tools: &Tools, arguments: &[&str]) -> Outcome<Output> {
    Ok(Command::new("timeout").args(["60", "env", "-i"]).arg(&tools.milena).args(arguments).output()?)
}
