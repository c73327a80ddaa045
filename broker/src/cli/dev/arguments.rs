//! The options of `milena dev`, and the configuration that they mean.

use std::{collections::BTreeMap, ffi::OsString, path::PathBuf};

use clap::Args;
use milena_config::{is_known_key, of_option};
use milena_metadata::decide::validate_topic_name;

use super::security::Security;
use crate::cli::{
    local::{Layout, Setup, Topic, is_chosen_by_launcher},
    property, provision, spelling,
};

/// Kafka's defaults for these keys would be most of a test's time. A test needs no deleted topics back.
const KEYS: [(&str, &str); 6] = [
    ("delete.topic.retention.ms", "0"),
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
/// With Kafka's defaults, the first check of the retention is after 30 seconds, and the next one five minutes later.
const KEYS_OF_FAST_RETENTION: [(&str, &str); 2] =
    [("log.initial.task.delay.ms", "0"), ("log.retention.check.interval.ms", "200")];
/// The ports that need a login on a node with an authorizer.
const PORTS_WITH_LOGIN: [(&str, &str); 2] = [("console.listener", ""), ("schema.registry.listener", "")];

#[derive(Debug, Args)]
#[command(after_help = include_str!("help.txt"))]
pub(in crate::cli) struct Arguments {
    /// Create this topic first; may be repeated
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS[:REPLICAS[:POLICY]]]")]
    topics: Vec<String>,
    /// Create a topic of --topic with this config; may be repeated
    #[arg(long = "topic-config", value_name = "TOPIC:KEY=VALUE")]
    topic_configs: Vec<String>,
    /// The number of nodes; a cluster of three survives the loss of one node. Topics get up to three replicas, and
    /// with three or more nodes, min.insync.replicas is 2
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The port of the first node; the others use the next ports. By default, nodes get free ports
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The port of the first node's schema registry; the others use the next ports
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    schema_registry_port: Option<u16>,
    /// Require a login with PLAIN or SCRAM. The users are admin, alice and bob, with the password NAME-secret
    #[arg(long)]
    sasl: bool,
    /// Require TLS, with a certificate from a new CA
    #[arg(long)]
    tls: bool,
    /// Like --sasl, and check ACLs. Only admin needs none
    #[arg(long)]
    acls: bool,
    /// Apply retention.ms and retention.bytes within seconds
    #[arg(long)]
    fast_retention: bool,
    /// Keep the data and the logs in this directory, instead of a temporary one. Later runs use the same ports, need
    /// the same number of nodes, and do not change the topics that exist
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
    /// Set a config on every node; may be repeated
    #[arg(long = "override", value_name = "property=value", value_parser = property)]
    overrides: Vec<(String, String)>,
    /// Print one line of JSON when the cluster is ready, and stop when standard input is closed
    #[arg(long, conflicts_with = "command")]
    pub(super) json: bool,
    /// Start nothing, and send a command to the milena dev that runs this process, as in --send kill 2 or
    /// --send fail api=Produce error=MESSAGE_TOO_LARGE
    #[arg(long, value_name = "WORD", num_args = 1.., exclusive = true)]
    pub(super) send: Vec<String>,
    /// Run this command with KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL, and exit with its code
    #[arg(last = true)]
    pub(super) command: Vec<OsString>,
}

impl Arguments {
    pub(super) fn security(&self) -> Security {
        Security { sasl: self.sasl || self.acls, tls: self.tls, acls: self.acls }
    }

    /// The layout lacks the configs of [`Self::security`]. The error says which option is wrong.
    pub(super) fn plan(&self) -> Result<(Layout, Setup), String> {
        let topics = self.topics()?;
        for (key, value) in &self.overrides {
            check_key(key, value).map_err(|reason| format!("--override {key}: {reason}"))?;
        }

        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let of_groups = |kind| KEYS_OF_GROUPS.map(|(key, value)| (format!("group.{kind}.{key}"), value.to_owned()));
        let mut overrides = KEYS.map(owned).to_vec();
        overrides.extend(["consumer", "share", "streams"].into_iter().flat_map(of_groups));
        if self.fast_retention {
            overrides.extend(KEYS_OF_FAST_RETENTION.map(owned));
        }
        if self.has_authorizer_without_logins() {
            overrides.extend(PORTS_WITH_LOGIN.map(owned));
        }
        overrides.extend(self.overrides.iter().cloned());

        let layout = Layout {
            nodes: self.nodes,
            host: super::HOST,
            listener: self.security().protocol(),
            port: self.port,
            registry_port: self.schema_registry_port,
            has_registry: !self.has_authorizer_without_logins(),
            may_grow: false,
            overrides,
        };
        let users = self.security().users();
        Ok((layout, Setup { brokers: self.nodes.into(), topics, users, rules: Some(Vec::new()) }))
    }

    fn has_authorizer_without_logins(&self) -> bool {
        let value = |wanted: &str| self.overrides.iter().rfind(|(key, _)| key == wanted).map_or("", |(_, value)| value);
        let has_sasl = self.security().sasl || value("listener.security.protocol.map").to_uppercase().contains("SASL");
        !value("authorizer.class.name").is_empty() && !has_sasl
    }

    fn topics(&self) -> Result<Vec<Topic>, String> {
        let mut topics: Vec<Topic> = Vec::new();
        for entry in &self.topics {
            self.check_topic(entry, &topics).map_err(|reason| format!("--topic {entry}: {reason}"))?;
            topics.push(Topic { entry: entry.clone(), configs: BTreeMap::new() });
        }
        for config in &self.topic_configs {
            add_config(config, &mut topics).map_err(|reason| format!("--topic-config {config}: {reason}"))?;
        }
        Ok(topics)
    }

    /// The controller checks the rest.
    fn check_topic(&self, entry: &str, earlier: &[Topic]) -> Result<(), String> {
        let topic = provision::topic(entry).ok_or("expected NAME[:PARTITIONS[:REPLICAS[:POLICY]]]")?;
        validate_topic_name(&topic.name).map_err(|error| error.to_string())?;
        if i32::from(topic.replication_factor) > i32::from(self.nodes) {
            return Err(format!("the replication factor needs --nodes {} or more", topic.replication_factor));
        }
        if earlier.iter().any(|other| is_named(other, &topic.name)) {
            return Err("the topic is specified twice".to_owned());
        }
        Ok(())
    }
}

fn is_named(topic: &Topic, name: &str) -> bool {
    topic.entry.split(':').next() == Some(name)
}

/// The controller checks the value.
fn add_config(config: &str, topics: &mut [Topic]) -> Result<(), String> {
    let parts = config.split_once(':').and_then(|(name, rest)| Some((name, property(rest).ok()?)));
    let (name, (key, value)) = parts.ok_or("expected TOPIC:KEY=VALUE")?;
    let topic = topics.iter_mut().find(|topic| is_named(topic, name)).ok_or_else(|| format!("add --topic {name}"))?;

    match spelling::topic_configs(&key)[..] {
        [known] if known == key => {}
        [] => return Err("unknown topic config".to_owned()),
        ref meant => return Err(format!("unknown topic config; did you mean {}?", meant.join(" or "))),
    }
    let is_in_entry =
        key == "cleanup.policy" && provision::topic(&topic.entry).is_some_and(|it| !it.configs.is_empty());
    if is_in_entry || topic.configs.insert(key, value).is_some() {
        return Err("the config is specified twice".to_owned());
    }
    Ok(())
}

fn check_key(key: &str, value: &str) -> Result<(), String> {
    let closes_port = value.is_empty() && key.ends_with(".listener");
    if is_chosen_by_launcher(key) && !closes_port {
        return Err("milena dev chooses the addresses and directories itself; see --nodes, --port, --schema-registry-port and --dir".to_owned());
    }
    if is_known_key(key) {
        return Ok(());
    }
    let suggestion = of_option(key).map(|meant| format!("; did you mean {meant}?"));
    Err(format!("unknown broker config{}", suggestion.unwrap_or_default()))
}
