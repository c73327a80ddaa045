//! Translates keys of the ZooKeeper era and keys that Kafka has removed, where an old file can still be honoured.
//!
//! A file without `process.roles` starts as broker and controller. `zookeeper` reads the keys about the ensemble.

use std::collections::BTreeMap;

use super::{ConfigError, shipped::Unset};

pub(super) const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";

/// Replaces old keys in `set` with the current ones, and returns the warnings for the operator.
pub(super) fn translate(set: &mut BTreeMap<String, String>, unset: Unset) -> Result<Vec<String>, ConfigError> {
    let mut warnings = Vec::new();
    node_id(set, &mut warnings)?;
    listeners(set, unset, &mut warnings);
    if let Some(secret) = set.get("delegation.token.master.key").cloned() {
        warnings
            .push("delegation.token.master.key was renamed: it is treated as delegation.token.secret.key".to_owned());
        set.entry("delegation.token.secret.key".to_owned()).or_insert(secret);
    }
    for (key, limit) in timestamp_limits(|key| set.get(key).map(String::as_str)) {
        warnings.push(format!("{TIMESTAMP_DIFFERENCE} was removed in Kafka 4.0: it is treated as {key}={limit}"));
        set.insert(key, limit);
    }
    Ok(warnings)
}

/// The keys that `log.message.timestamp.difference.max.ms` sets in one layer of the configuration, with their values.
pub(super) fn timestamp_limits<'a>(layer: impl Fn(&str) -> Option<&'a str>) -> Vec<(String, String)> {
    let limit = layer(TIMESTAMP_DIFFERENCE).and_then(|text| text.trim().parse::<i64>().ok());
    let Some(limit) = limit.filter(|limit| *limit >= 0) else { return Vec::new() };

    let successors = ["log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"];
    let unset = successors.into_iter().filter(|key| layer(key).is_none());
    unset.map(|key| (key.to_owned(), limit.to_string())).collect()
}

/// `broker.id` is a synonym of `node.id`; the -1 of old files asked ZooKeeper for a number.
fn node_id(set: &mut BTreeMap<String, String>, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    if set.get("broker.id").is_some_and(|id| id.trim() == "-1") {
        set.remove("broker.id");
        let node_id = set.get("node.id").map_or("1", |id| id.trim());
        if !set.contains_key("zookeeper.connect") {
            warnings.push(format!(
                "broker.id=-1 is ignored, since only ZooKeeper can generate an id. A new node gets the id {node_id}. \
                 Replace broker.id=-1 with node.id={node_id}"
            ));
        }
    }
    match (set.get("node.id").map(|id| id.trim()), set.get("broker.id").map(|id| id.trim())) {
        (Some(node), Some(broker)) if node != broker => Err(ConfigError::Invalid(
            "`node.id` and `broker.id` must be set to the same value. `broker.id` is deprecated, please use `node.id` \
             instead."
                .to_owned(),
        )),
        (None, Some(broker)) => {
            let broker = broker.to_owned();
            set.insert("node.id".to_owned(), broker);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// `host.name`, `port` and their advertised forms, where today's keys are not set.
fn listeners(set: &mut BTreeMap<String, String>, unset: Unset, warnings: &mut Vec<String>) {
    let value = |key: &str| set.get(key).map(|value| value.trim().to_owned());
    let (host, port) = (value("host.name"), value("port"));
    let (advertised_host, advertised_port) = (value("advertised.host.name"), value("advertised.port"));
    let mut translate = |keys: &str, key: &str, text: String| {
        if set.contains_key(key) {
            warnings.push(format!("{keys} were removed in Kafka 3.0 and are ignored, since {key} is set"));
        } else if unset == Unset::LoopbackListeners && key == "listeners" {
            warnings.push(format!("{keys} were removed in Kafka 3.0 and are ignored: set listeners instead"));
        } else {
            warnings.push(format!("{keys} were removed in Kafka 3.0: they are treated as {key}={text}"));
            set.insert(key.to_owned(), text);
        }
    };
    let bound_port = port.clone().unwrap_or_else(|| "9092".to_owned());
    if host.is_some() || port.is_some() {
        let text = format!("PLAINTEXT://{}:{bound_port}", bracketed(&host.clone().unwrap_or_default()));
        translate("host.name and port", "listeners", text);
    }
    if advertised_host.is_some() || advertised_port.is_some() {
        let host = advertised_host.or(host).unwrap_or_default();
        let text = format!("PLAINTEXT://{}:{}", bracketed(&host), advertised_port.unwrap_or(bound_port));
        translate("advertised.host.name and advertised.port", "advertised.listeners", text);
    }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() }
}
