//! The options of `milena dev`, and the configuration that they mean.

use std::{collections::BTreeSet, ffi::OsString, path::PathBuf};

use clap::Args;
use milena_config::{is_known_key, of_option};
use milena_metadata::decide::validate_topic_name;

use crate::cli::{
    local::{Layout, is_chosen_by_launcher},
    property, provision,
};

/// Kafka's defaults for these keys would be most of a test's time.
const KEYS: [(&str, &str); 5] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "200"),
];
/// The same for the keys that consumer, share and streams groups each have.
const KEYS_OF_GROUPS: [(&str, &str); 4] = [
    ("assignment.interval.ms", "0"),
    ("heartbeat.interval.ms", "100"),
    ("min.heartbeat.interval.ms", "100"),
    ("min.session.timeout.ms", "200"),
];

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// Create this topic first; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS[:REPLICAS[:POLICY]]]")]
    pub(super) topics: Vec<String>,
    /// The number of nodes; a cluster of three survives the loss of one node
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The port of the first node; the others use the next ports. By default, nodes get free ports
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Keep the data and the logs in this directory, instead of a temporary one
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
    /// Set a config on every node; may be repeated
    #[arg(long = "override", value_name = "property=value", value_parser = property)]
    overrides: Vec<(String, String)>,
    /// Print one line of JSON when the cluster is ready, and stop when standard input is closed
    #[arg(long, conflicts_with = "command")]
    pub(super) json: bool,
    /// Run this command with KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL, and exit with its code
    #[arg(last = true)]
    pub(super) command: Vec<OsString>,
}

impl Arguments {
    /// The error says which option is wrong.
    pub(super) fn layout(&self) -> Result<Layout, String> {
        let mut names = BTreeSet::new();
        for entry in &self.topics {
            let name = self.check_topic(entry).map_err(|reason| format!("--topic {entry}: {reason}"))?;
            if !names.insert(name) {
                return Err(format!("--topic {entry}: the topic is specified twice"));
            }
        }
        for (key, value) in &self.overrides {
            check_key(key, value).map_err(|reason| format!("--override {key}: {reason}"))?;
        }

        let of_groups = |kind| KEYS_OF_GROUPS.map(|(key, value)| (format!("group.{kind}.{key}"), value.to_owned()));
        let mut overrides = KEYS.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        overrides.extend(["consumer", "share", "streams"].into_iter().flat_map(of_groups));
        overrides.extend(self.overrides.iter().cloned());
        Ok(Layout {
            nodes: self.nodes,
            host: super::HOST,
            port: self.port,
            has_registry: true,
            may_grow: false,
            overrides,
        })
    }

    /// Returns the topic's name. The controller checks the rest.
    fn check_topic(&self, entry: &str) -> Result<String, String> {
        let topic = provision::topic(entry).ok_or("expected NAME[:PARTITIONS[:REPLICAS[:POLICY]]]")?;
        validate_topic_name(&topic.name).map_err(|error| error.to_string())?;
        if i32::from(topic.replication_factor) > i32::from(self.nodes) {
            return Err(format!("the replication factor needs --nodes {} or more", topic.replication_factor));
        }
        Ok(topic.name.to_string())
    }
}

fn check_key(key: &str, value: &str) -> Result<(), String> {
    let closes_port = value.is_empty() && key.ends_with(".listener");
    if is_chosen_by_launcher(key) && !closes_port {
        return Err("milena dev chooses the addresses and directories itself; see --nodes, --port and --dir".to_owned());
    }
    if is_known_key(key) {
        return Ok(());
    }
    let suggestion = of_option(key).map(|meant| format!("; did you mean {meant}?"));
    Err(format!("unknown broker config{}", suggestion.unwrap_or_default()))
}
