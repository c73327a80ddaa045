//! The configuration of groups: definitions, checks, and what is in force.
//!
//! A group's own value goes before the broker's, which holds for all groups and has the same name behind `group.`. It must lie
//! within the broker's bounds when it is set; coordinators cut it to them, for they may have changed since.
//! Source: `GroupConfig`, `ConfigHelper.createGroupConfigEntry`.

use milena_protocol::iso_duration;

use crate::config_def::{ConfigDef, ConfigType, InvalidConfig, Validator, Value};
use crate::image::ConfigMap;
use crate::topic_config::{ConfigSource, EffectiveConfig, Layers};

/// A key of groups, with the broker's keys beside it.
struct Key {
    definition: ConfigDef,
    /// The broker's key for all groups; its default is the same.
    synonym: Option<&'static str>,
    /// The broker's key for the least value, and its default.
    min: Option<(&'static str, i64)>,
    /// The broker's key for the greatest value, and its default.
    max: Option<(&'static str, i64)>,
}

/// What the keys mean, as DescribeConfigs tells it.
const DOCUMENTATION: [(&str, &str); 17] = [
    (
        "consumer.assignment.interval.ms",
        "Shortest time in milliseconds between two new assignments of this consumer group (KIP-848).",
    ),
    (
        "consumer.heartbeat.interval.ms",
        "Time in milliseconds between two heartbeats of a member of this consumer group (KIP-848). It must be shorter than consumer.session.timeout.ms.",
    ),
    (
        "consumer.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this consumer group (KIP-848).",
    ),
    ("share.assignment.interval.ms", "Shortest time in milliseconds between two new assignments of this share group."),
    (
        "share.auto.offset.reset",
        "Where this share group begins to read: \"earliest\", \"latest\", or \"by_duration:\" with a duration such as PT1H before now.",
    ),
    (
        "share.delivery.count.limit",
        "Number of times that a record is delivered to this share group before it is given up.",
    ),
    ("share.heartbeat.interval.ms", "Time in milliseconds between two heartbeats of a member of this share group."),
    (
        "share.isolation.level",
        "Whether this share group reads records of open and aborted transactions (\"read_uncommitted\") or not (\"read_committed\").",
    ),
    (
        "share.partition.max.record.locks",
        "Most records of one partition that this share group may have out for processing.",
    ),
    (
        "share.record.lock.duration.ms",
        "Time in milliseconds for which a record belongs to the member that fetched it. Then it can go to another one.",
    ),
    ("share.renew.acknowledge.enable", "Whether members may prolong the time for which a record belongs to them."),
    (
        "share.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this share group.",
    ),
    (
        "streams.assignment.interval.ms",
        "Shortest time in milliseconds between two new assignments of this streams group.",
    ),
    ("streams.heartbeat.interval.ms", "Time in milliseconds between two heartbeats of a member of this streams group."),
    (
        "streams.initial.rebalance.delay.ms",
        "Time in milliseconds for which this streams group, while empty, waits for more members before its first assignment.",
    ),
    ("streams.num.standby.replicas", "Number of standby copies of each task's state in this streams group."),
    (
        "streams.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this streams group.",
    ),
];

/// Sorted by name.
static KEYS: [Key; 17] = [
    number("consumer.assignment.interval.ms", "1000", 0, "group.consumer.assignment.interval.ms").within(
        ("group.consumer.min.assignment.interval.ms", 0),
        ("group.consumer.max.assignment.interval.ms", 15_000),
    ),
    number("consumer.heartbeat.interval.ms", "5000", 1, "group.consumer.heartbeat.interval.ms").within(
        ("group.consumer.min.heartbeat.interval.ms", 5_000),
        ("group.consumer.max.heartbeat.interval.ms", 15_000),
    ),
    number("consumer.session.timeout.ms", "45000", 1, "group.consumer.session.timeout.ms")
        .within(("group.consumer.min.session.timeout.ms", 45_000), ("group.consumer.max.session.timeout.ms", 60_000)),
    number("share.assignment.interval.ms", "1000", 0, "group.share.assignment.interval.ms")
        .within(("group.share.min.assignment.interval.ms", 0), ("group.share.max.assignment.interval.ms", 15_000)),
    other("share.auto.offset.reset", ConfigType::String, "latest", Validator::Custom(offset_reset)),
    number("share.delivery.count.limit", "5", 2, "group.share.delivery.count.limit")
        .within(("group.share.min.delivery.count.limit", 2), ("group.share.max.delivery.count.limit", 10)),
    number("share.heartbeat.interval.ms", "5000", 1, "group.share.heartbeat.interval.ms")
        .within(("group.share.min.heartbeat.interval.ms", 5_000), ("group.share.max.heartbeat.interval.ms", 15_000)),
    other(
        "share.isolation.level",
        ConfigType::String,
        "read_uncommitted",
        Validator::OneOf(&["read_committed", "read_uncommitted"]),
    ),
    number("share.partition.max.record.locks", "2000", 100, "group.share.partition.max.record.locks").within(
        ("group.share.min.partition.max.record.locks", 100),
        ("group.share.max.partition.max.record.locks", 4_000),
    ),
    number("share.record.lock.duration.ms", "30000", 1_000, "group.share.record.lock.duration.ms").within(
        ("group.share.min.record.lock.duration.ms", 15_000),
        ("group.share.max.record.lock.duration.ms", 60_000),
    ),
    other("share.renew.acknowledge.enable", ConfigType::Boolean, "true", Validator::None),
    number("share.session.timeout.ms", "45000", 1, "group.share.session.timeout.ms")
        .within(("group.share.min.session.timeout.ms", 45_000), ("group.share.max.session.timeout.ms", 60_000)),
    number("streams.assignment.interval.ms", "1000", 0, "group.streams.assignment.interval.ms")
        .within(("group.streams.min.assignment.interval.ms", 0), ("group.streams.max.assignment.interval.ms", 15_000)),
    number("streams.heartbeat.interval.ms", "5000", 1, "group.streams.heartbeat.interval.ms").within(
        ("group.streams.min.heartbeat.interval.ms", 5_000),
        ("group.streams.max.heartbeat.interval.ms", 15_000),
    ),
    number("streams.initial.rebalance.delay.ms", "3000", 0, "group.streams.initial.rebalance.delay.ms"),
    Key {
        max: Some(("group.streams.max.standby.replicas", 2)),
        ..number("streams.num.standby.replicas", "0", 0, "group.streams.num.standby.replicas")
    },
    number("streams.session.timeout.ms", "45000", 1, "group.streams.session.timeout.ms")
        .within(("group.streams.min.session.timeout.ms", 45_000), ("group.streams.max.session.timeout.ms", 60_000)),
];

const fn number(name: &'static str, default: &'static str, at_least: i64, synonym: &'static str) -> Key {
    let definition = ConfigDef::new(name, ConfigType::Int, Some(default)).valid(Validator::AtLeast(at_least));
    Key { definition, synonym: Some(synonym), min: None, max: None }
}

const fn other(name: &'static str, kind: ConfigType, default: &'static str, validator: Validator) -> Key {
    Key { definition: ConfigDef::new(name, kind, Some(default)).valid(validator), synonym: None, min: None, max: None }
}

impl Key {
    const fn within(mut self, min: (&'static str, i64), max: (&'static str, i64)) -> Self {
        self.min = Some(min);
        self.max = Some(max);
        self
    }
}

/// `share.auto.offset.reset`: where a share group begins to read a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end.
    #[default]
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// `None` if the text is no valid value.
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            text => {
                iso_duration::parse_ms(text.strip_prefix("by_duration:")?).filter(|ms| *ms >= 0).map(Self::ByDuration)
            }
        }
    }
}

fn offset_reset(_name: &str, value: &Value) -> Result<(), String> {
    match OffsetReset::parse(value.as_str().unwrap_or_default()) {
        Some(_) => Ok(()),
        None => {
            Err("The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.".into())
        }
    }
}

/// Checks all keys that a group would have: names, values, the broker's bounds, and that a session is longer than the time between
/// two heartbeats.
pub fn validate(group: &ConfigMap, layers: &Layers<'_>) -> Result<(), InvalidConfig> {
    if let Some(unknown) = group.keys().find(|name| KEYS.iter().all(|key| key.definition.name != &***name)) {
        return Err(InvalidConfig(format!("Unknown group config name: {unknown}")));
    }
    for key in &KEYS {
        let name = key.definition.name;
        let Some(text) = group.get(name) else { continue };
        let value = key.definition.parse(text)?.as_i64().unwrap_or_default();
        if let Some((min, _)) = key.min.filter(|(min, default)| value < broker_number(min, *default, layers)) {
            return Err(InvalidConfig(format!("{name} must be greater than or equal to {min}")));
        }
        if let Some((max, _)) = key.max.filter(|(max, default)| value > broker_number(max, *default, layers)) {
            return Err(InvalidConfig(format!("{name} must be less than or equal to {max}")));
        }
    }
    let number = |name: &str| {
        let key = KEYS.iter().find(|key| key.definition.name == name);
        key.and_then(|key| effective_value(key, group, layers).parse::<i64>().ok()).unwrap_or_default()
    };
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) = (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        if number(&session) <= number(&heartbeat) {
            return Err(InvalidConfig(format!("{session} must be greater than {heartbeat}")));
        }
    }
    Ok(())
}

/// The keys as DescribeConfigs answers them, sorted by name, for a group with these keys of its own.
pub fn describe(group: &ConfigMap, layers: &Layers<'_>) -> Vec<EffectiveConfig> {
    KEYS.iter()
        .map(|key| {
            let value = effective_value(key, group, layers);
            let default = key.definition.default.unwrap_or_default();
            let name = key.synonym.unwrap_or(key.definition.name);
            let mut synonyms = broker_values(key, layers);
            synonyms.push((name.to_owned(), default.to_owned(), ConfigSource::DefaultConfig));
            if group.contains_key(key.definition.name) {
                synonyms.insert(0, (key.definition.name.to_owned(), value.clone(), ConfigSource::GroupConfig));
            }
            let source = synonyms.first().map_or(ConfigSource::DefaultConfig, |(_, _, source)| *source);
            EffectiveConfig { definition: &key.definition, value, source, synonyms }
        })
        .collect()
}

/// What a key of groups means; `None` for any other key.
pub fn documentation(name: &str) -> Option<String> {
    DOCUMENTATION.iter().find(|(key, _)| *key == name).map(|(_, text)| (*text).to_owned())
}

fn effective_value(key: &Key, group: &ConfigMap, layers: &Layers<'_>) -> String {
    let own = group.get(key.definition.name).map(|value| value.trim().to_owned());
    let inherited = || broker_values(key, layers).into_iter().next().map(|(_, value, _)| value);
    own.or_else(inherited).unwrap_or_else(|| key.definition.default.unwrap_or_default().to_owned())
}

/// What brokers have for all groups, the strongest first.
fn broker_values(key: &Key, layers: &Layers<'_>) -> Vec<(String, String, ConfigSource)> {
    let Some(name) = key.synonym else { return Vec::new() };
    let values = layers.by_strength();
    let values = values.iter().filter_map(|(source, get)| Some((name.to_owned(), get(name)?.to_owned(), *source)));
    values.collect()
}

fn broker_number(name: &str, default: i64, layers: &Layers<'_>) -> i64 {
    let set = layers.by_strength().iter().find_map(|(_, get)| get(name)?.trim().parse().ok());
    set.unwrap_or(default)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;

    fn with_layers<T>(static_config: &[(&str, &str)], check: impl FnOnce(&Layers<'_>) -> T) -> T {
        let static_config: BTreeMap<String, String> =
            static_config.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let empty = ConfigMap::new();
        check(&Layers { dynamic_broker: &empty, dynamic_default: &empty, static_config: &static_config })
    }

    fn group(configs: &[(&str, &str)]) -> ConfigMap {
        configs.iter().map(|&(key, value)| (Arc::from(key), Arc::from(value))).collect()
    }

    #[test]
    fn a_group_may_have_what_lies_within_the_brokers_bounds() {
        let narrow = &[("group.consumer.max.session.timeout.ms", "50000")][..];
        for (configs, static_config, refusal) in [
            (&[][..], &[][..], None),
            (&[("consumer.session.timeout.ms", "60000"), ("share.auto.offset.reset", "by_duration:PT1H")], &[], None),
            (&[("a.b", "1")], &[], Some("Unknown group config name: a.b")),
            (
                &[("consumer.session.timeout.ms", "44999")],
                &[],
                Some(
                    "consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms",
                ),
            ),
            (
                &[("consumer.session.timeout.ms", "60000")],
                narrow,
                Some("consumer.session.timeout.ms must be less than or equal to group.consumer.max.session.timeout.ms"),
            ),
            (
                &[("consumer.heartbeat.interval.ms", "0")],
                &[],
                Some("Invalid value 0 for configuration consumer.heartbeat.interval.ms: Value must be at least 1"),
            ),
            (
                &[("consumer.heartbeat.interval.ms", "9000")],
                &[("group.consumer.session.timeout.ms", "9000")],
                Some("consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms"),
            ),
        ] {
            let refused = with_layers(static_config, |layers| validate(&group(configs), layers)).err();
            assert_eq!(refused.map(|error| error.0).as_deref(), refusal, "{configs:?}");
        }
    }

    #[test]
    fn every_key_is_documented() {
        assert!(KEYS.iter().map(|key| key.definition.name).eq(DOCUMENTATION.iter().map(|(name, _)| *name)));
    }

    #[test]
    fn shows_a_groups_own_value_before_the_brokers() {
        let static_config = &[("group.consumer.session.timeout.ms", "50000")][..];
        let own = group(&[("consumer.session.timeout.ms", "55000")]);
        let show = |group: &ConfigMap| {
            let configs = with_layers(static_config, |layers| describe(group, layers));
            assert!(configs.is_sorted_by_key(|config| config.definition.name));
            let config = configs.into_iter().find(|config| config.definition.name == "consumer.session.timeout.ms");
            config.map(|config| (config.value, config.source, config.synonyms.len())).expect("a key of groups")
        };
        assert_eq!(show(&own), ("55000".into(), ConfigSource::GroupConfig, 3));
        assert_eq!(show(&ConfigMap::new()), ("50000".into(), ConfigSource::StaticBrokerConfig, 2));
    }
}
