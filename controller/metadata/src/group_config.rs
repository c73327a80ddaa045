//! The configuration of groups: definitions, validation, and effective values.
//!
//! A group's own value overrides the broker's, which applies to all groups and has the same name with the prefix
//! `group.`. The value must be within the broker's bounds when it is set. Coordinators also clamp it to these bounds,
//! because they may have changed since.
//! Source: `GroupConfig`, `ConfigHelper.createGroupConfigEntry`.

use std::collections::BTreeSet;

use milena_protocol::iso_duration;

use crate::config_def::{ConfigDef, ConfigType, InvalidConfig, Validator, Value};
use crate::image::ConfigMap;
use crate::topic_config::{ConfigSource, EffectiveConfig, Layers};
use crate::topic_name::validate_topic_name;

/// A group config key, and the broker keys that give its default and its bounds.
struct Key {
    definition: ConfigDef,
    /// The broker's key for all groups; its default is the same.
    synonym: Option<&'static str>,
    /// The broker's key for the least value, and its default.
    min: Option<(&'static str, i64)>,
    /// The broker's key for the greatest value, and its default.
    max: Option<(&'static str, i64)>,
    /// Described only where the group or the broker sets it.
    is_internal: bool,
}

/// The documentation of the keys, as DescribeConfigs returns it.
const DOCUMENTATION: [(&str, &str); 27] = [
    (
        "consumer.assignment.interval.ms",
        "Shortest time in milliseconds between two new assignments of this consumer group (KIP-848).",
    ),
    (
        "consumer.assignor.offload.enable",
        "Whether background threads compute the assignments of this consumer group. It has no effect.",
    ),
    (
        "consumer.heartbeat.interval.ms",
        "Time in milliseconds between two heartbeats of a member of this consumer group (KIP-848). It must be shorter than consumer.session.timeout.ms.",
    ),
    (
        "consumer.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this consumer group (KIP-848).",
    ),
    (
        "errors.deadletterqueue.copy.record.enable",
        "Whether a dead-letter record of this share group includes the key, value and headers of the original record, or only \
         headers with the location of the original record.",
    ),
    (
        "errors.deadletterqueue.topic.name",
        "Topic that receives the records that this share group rejects or that reach the delivery limit; empty means \
         none.",
    ),
    ("share.assignment.interval.ms", "Shortest time in milliseconds between two new assignments of this share group."),
    (
        "share.assignor.offload.enable",
        "Whether background threads compute the assignments of this share group. It has no effect.",
    ),
    (
        "share.auto.offset.reset",
        "Where this share group begins to read: \"earliest\", \"latest\", or \"by_duration:\" with a duration such as PT1H before now.",
    ),
    ("share.delivery.count.limit", "Maximum number of times that a record is delivered to this share group."),
    ("share.heartbeat.interval.ms", "Time in milliseconds between two heartbeats of a member of this share group."),
    (
        "share.isolation.level",
        "Whether this share group reads records of open and aborted transactions (\"read_uncommitted\") or not (\"read_committed\").",
    ),
    ("share.partition.max.record.locks", "Maximum number of in-flight records per partition for this share group."),
    (
        "share.record.lock.duration.ms",
        "Time in milliseconds for which a record is locked for the member that fetched it. After that, it can be \
         delivered to another member.",
    ),
    ("share.renew.acknowledge.enable", "Whether members may renew the lock on a record."),
    (
        "share.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this share group.",
    ),
    (
        "streams.acceptable.recovery.lag",
        "A member counts as caught up on a task if its copy of the task's state lags by at most this many offsets. \
         Members receive the value with each heartbeat.",
    ),
    (
        "streams.assignment.interval.ms",
        "Shortest time in milliseconds between two new assignments of this streams group.",
    ),
    ("streams.assignor.name", "Assignor of this streams group. The only one is sticky."),
    (
        "streams.assignor.offload.enable",
        "Whether background threads compute the assignments of this streams group. It has no effect.",
    ),
    ("streams.heartbeat.interval.ms", "Time in milliseconds between two heartbeats of a member of this streams group."),
    (
        "streams.initial.rebalance.delay.ms",
        "Time in milliseconds for which a new or empty streams group waits for more members before it assigns tasks.",
    ),
    ("streams.num.standby.replicas", "Number of standby copies of each task's state in this streams group."),
    (
        "streams.num.warmup.replicas",
        "Maximum number of warm-up replicas of tasks in this streams group. It has no effect.",
    ),
    (
        "streams.rack.aware.assignment.tags",
        "Client tags that each member of this streams group should have, such as zone. A member with a missing tag is \
         notified by a status in its heartbeat response. The sticky assignor ignores the tags.",
    ),
    (
        "streams.session.timeout.ms",
        "Time in milliseconds without a heartbeat after which a member leaves this streams group.",
    ),
    ("streams.task.offset.interval.ms", "Time in milliseconds between two reports of a member's task offsets."),
];

const ASSIGNOR_NAME: &str = "streams.assignor.name";
/// The only assignor of streams groups.
const STICKY: &str = "sticky";
const RACK_AWARE_TAGS: &str = "streams.rack.aware.assignment.tags";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// In the order in which Kafka checks their bounds.
static KEYS: [Key; 27] = [
    number("consumer.heartbeat.interval.ms", "5000", 1, "group.consumer.heartbeat.interval.ms").within(
        ("group.consumer.min.heartbeat.interval.ms", 5_000),
        ("group.consumer.max.heartbeat.interval.ms", 15_000),
    ),
    number("consumer.session.timeout.ms", "45000", 1, "group.consumer.session.timeout.ms")
        .within(("group.consumer.min.session.timeout.ms", 45_000), ("group.consumer.max.session.timeout.ms", 60_000)),
    number("consumer.assignment.interval.ms", "1000", 0, "group.consumer.assignment.interval.ms").within(
        ("group.consumer.min.assignment.interval.ms", 0),
        ("group.consumer.max.assignment.interval.ms", 15_000),
    ),
    offload("consumer.assignor.offload.enable", "group.consumer.assignor.offload.enable"),
    number("share.heartbeat.interval.ms", "5000", 1, "group.share.heartbeat.interval.ms")
        .within(("group.share.min.heartbeat.interval.ms", 5_000), ("group.share.max.heartbeat.interval.ms", 15_000)),
    number("share.session.timeout.ms", "45000", 1, "group.share.session.timeout.ms")
        .within(("group.share.min.session.timeout.ms", 45_000), ("group.share.max.session.timeout.ms", 60_000)),
    number("share.record.lock.duration.ms", "30000", 1_000, "group.share.record.lock.duration.ms").within(
        ("group.share.min.record.lock.duration.ms", 15_000),
        ("group.share.max.record.lock.duration.ms", 60_000),
    ),
    number("share.delivery.count.limit", "5", 2, "group.share.delivery.count.limit")
        .within(("group.share.min.delivery.count.limit", 2), ("group.share.max.delivery.count.limit", 10)),
    number("share.partition.max.record.locks", "2000", 100, "group.share.partition.max.record.locks").within(
        ("group.share.min.partition.max.record.locks", 100),
        ("group.share.max.partition.max.record.locks", 4_000),
    ),
    other("share.auto.offset.reset", ConfigType::String, "latest", Validator::Custom(offset_reset)),
    other(
        "share.isolation.level",
        ConfigType::String,
        "read_uncommitted",
        Validator::OneOf(&["read_committed", "read_uncommitted"]),
    ),
    other("share.renew.acknowledge.enable", ConfigType::Boolean, "true", Validator::None),
    number("share.assignment.interval.ms", "1000", 0, "group.share.assignment.interval.ms")
        .within(("group.share.min.assignment.interval.ms", 0), ("group.share.max.assignment.interval.ms", 15_000)),
    offload("share.assignor.offload.enable", "group.share.assignor.offload.enable"),
    number("streams.heartbeat.interval.ms", "5000", 1, "group.streams.heartbeat.interval.ms").within(
        ("group.streams.min.heartbeat.interval.ms", 5_000),
        ("group.streams.max.heartbeat.interval.ms", 15_000),
    ),
    number("streams.session.timeout.ms", "45000", 1, "group.streams.session.timeout.ms")
        .within(("group.streams.min.session.timeout.ms", 45_000), ("group.streams.max.session.timeout.ms", 60_000)),
    Key {
        max: Some(("group.streams.max.standby.replicas", 2)),
        ..number("streams.num.standby.replicas", "0", 0, "group.streams.num.standby.replicas")
    },
    number("streams.initial.rebalance.delay.ms", "3000", 0, "group.streams.initial.rebalance.delay.ms"),
    number("streams.assignment.interval.ms", "1000", 0, "group.streams.assignment.interval.ms")
        .within(("group.streams.min.assignment.interval.ms", 0), ("group.streams.max.assignment.interval.ms", 15_000)),
    offload("streams.assignor.offload.enable", "group.streams.assignor.offload.enable"),
    Key {
        min: Some(("group.streams.min.task.offset.interval.ms", 15_000)),
        is_internal: true,
        ..number("streams.task.offset.interval.ms", "60000", 1, "group.streams.task.offset.interval.ms")
    },
    Key {
        max: Some(("group.streams.max.warmup.replicas", 20)),
        is_internal: true,
        ..number("streams.num.warmup.replicas", "2", 0, "group.streams.num.warmup.replicas")
    },
    Key {
        synonym: Some("group.streams.rack.aware.assignment.tags"),
        ..other(RACK_AWARE_TAGS, ConfigType::List, "", Validator::List { allowed: &[], empty_allowed: true })
    },
    Key {
        synonym: Some("group.streams.acceptable.recovery.lag"),
        is_internal: true,
        ..other("streams.acceptable.recovery.lag", ConfigType::Long, "10000", Validator::AtLeast(0))
    },
    // Kafka defines no default, and describes the broker's first assignor.
    Key {
        synonym: Some("group.streams.assignors"),
        ..other(ASSIGNOR_NAME, ConfigType::String, STICKY, Validator::None)
    },
    other(DEAD_LETTER_TOPIC, ConfigType::String, "", Validator::None),
    other("errors.deadletterqueue.copy.record.enable", ConfigType::Boolean, "false", Validator::None),
];

const fn number(name: &'static str, default: &'static str, at_least: i64, synonym: &'static str) -> Key {
    Key { synonym: Some(synonym), ..other(name, ConfigType::Int, default, Validator::AtLeast(at_least)) }
}

const fn offload(name: &'static str, synonym: &'static str) -> Key {
    Key { synonym: Some(synonym), is_internal: true, ..other(name, ConfigType::Boolean, "true", Validator::None) }
}

const fn other(name: &'static str, kind: ConfigType, default: &'static str, validator: Validator) -> Key {
    let definition = ConfigDef::new(name, kind, Some(default)).valid(validator);
    Key { definition, synonym: None, min: None, max: None, is_internal: false }
}

impl Key {
    const fn within(mut self, min: (&'static str, i64), max: (&'static str, i64)) -> Self {
        self.min = Some(min);
        self.max = Some(max);
        self
    }

    fn check_bounds(&self, value: i64, layers: &Layers<'_>) -> Result<(), InvalidConfig> {
        let [min, max] = [self.min, self.max].map(|key| key.map(|(key, default)| broker_number(key, default, layers)));
        let reason = match (min, max) {
            (Some(min), Some(max)) if !(min..=max).contains(&value) => {
                format!("in the range {min} to {max} inclusive.")
            }
            (Some(min), None) if value < min => format!("greater than or equal to {min}"),
            (None, Some(max)) if value > max => format!("less than or equal to {max}"),
            _ => return Ok(()),
        };
        Err(InvalidConfig(format!("{} must be {reason}", self.definition.name)))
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

/// Whether a list of tags has an element twice. Parsing a list would drop the second one.
pub fn has_duplicates(list: &str) -> bool {
    let mut seen = BTreeSet::new();
    !list.split(',').all(|item| seen.insert(item.trim()))
}

/// Checks all keys that a group would have: names, values, the broker's bounds, and that a session is longer than the time between
/// two heartbeats. `stored` has the keys that the group has now.
pub fn validate(group: &ConfigMap, stored: &ConfigMap, layers: &Layers<'_>) -> Result<(), InvalidConfig> {
    if let Some(unknown) = group.keys().find(|name| KEYS.iter().all(|key| key.definition.name != &***name)) {
        return Err(InvalidConfig(format!("Unknown group config name: {unknown}")));
    }
    let own = |name: &str| group.get(name).map(|value| value.trim());
    if own(RACK_AWARE_TAGS).is_some_and(has_duplicates) {
        return Err(InvalidConfig(format!("{RACK_AWARE_TAGS} must not contain duplicate tag keys.")));
    }

    let mut values = Vec::new();
    for key in &KEYS {
        let Some(text) = group.get(key.definition.name) else { continue };
        values.push((key, key.definition.parse(text)?));
    }
    for (key, value) in values {
        key.check_bounds(value.as_i64().unwrap_or_default(), layers)?;
    }
    if let Some(name) = own(ASSIGNOR_NAME).filter(|name| *name != STICKY) {
        return Err(InvalidConfig(format!(
            "{ASSIGNOR_NAME} '{name}' is not a registered task assignor. Registered assignors are: [{STICKY}]."
        )));
    }

    let number = |name: &str| {
        let key = KEYS.iter().find(|key| key.definition.name == name);
        key.and_then(|key| effective_value(key, group, layers).parse::<i64>().ok()).unwrap_or_default()
    };
    for kind in ["consumer", "share", "streams"] {
        let (session, heartbeat) = (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
        if (own(&session).is_some() || own(&heartbeat).is_some()) && number(&session) <= number(&heartbeat) {
            return Err(InvalidConfig(format!("{session} must be greater than {heartbeat}")));
        }
    }

    // Kafka 4.4.0 stores illegal names. Such a name must not block a change of the group's other keys.
    if group.get(DEAD_LETTER_TOPIC) == stored.get(DEAD_LETTER_TOPIC) {
        return Ok(());
    }
    check_dead_letter_topic(own(DEAD_LETTER_TOPIC).unwrap_or_default())
}

fn check_dead_letter_topic(name: &str) -> Result<(), InvalidConfig> {
    let reason = match validate_topic_name(name) {
        _ if name.starts_with("__") => "must not start with '__'".to_owned(),
        Err(error) if !name.is_empty() => format!("is not valid - {error}"),
        _ => return Ok(()),
    };
    Err(InvalidConfig(format!("{DEAD_LETTER_TOPIC}: DLQ topic name {reason}")))
}

/// The keys as DescribeConfigs returns them, sorted by name. `group` has the keys that are set on the group.
pub fn describe(group: &ConfigMap, layers: &Layers<'_>) -> Vec<EffectiveConfig> {
    let mut configs = Vec::new();
    for key in &KEYS {
        let value = effective_value(key, group, layers);
        let mut synonyms = broker_values(key, layers);
        if group.contains_key(key.definition.name) {
            synonyms.insert(0, (key.definition.name.to_owned(), value.clone(), ConfigSource::GroupConfig));
        }
        if key.is_internal && synonyms.is_empty() {
            continue;
        }
        let (name, default) = (key.synonym.unwrap_or(key.definition.name), key.definition.default.unwrap_or_default());
        synonyms.push((name.to_owned(), default.to_owned(), ConfigSource::DefaultConfig));
        let source = synonyms.first().map_or(ConfigSource::DefaultConfig, |(_, _, source)| *source);
        configs.push(EffectiveConfig { definition: &key.definition, value, source, synonyms });
    }
    configs.sort_by_key(|config| config.definition.name);
    configs
}

/// The definitions of all keys, each with whether it is internal.
pub fn definitions() -> impl Iterator<Item = (&'static ConfigDef, bool)> {
    KEYS.iter().map(|key| (&key.definition, key.is_internal))
}

/// The documentation of a group config key; `None` for any other key.
pub fn documentation(name: &str) -> Option<String> {
    DOCUMENTATION.iter().find(|(key, _)| *key == name).map(|(_, text)| (*text).to_owned())
}

fn effective_value(key: &Key, group: &ConfigMap, layers: &Layers<'_>) -> String {
    let definition = &key.definition;
    // The broker's list of assignors may name classes, which this broker does not run.
    let inherited = broker_values(key, layers).into_iter().next().filter(|_| definition.name != ASSIGNOR_NAME);
    let own = group.get(definition.name).map(|value| &**value);
    let text = own.or(inherited.as_ref().map(|(_, value, _)| value.as_str())).or(definition.default);
    let text = text.unwrap_or_default();
    match definition.parse_type(text) {
        Ok(value) if !key.is_internal => value.to_string(),
        // Kafka shows an internal key as it was written.
        _ => text.to_owned(),
    }
}

/// The broker-level values of a key, in order of precedence.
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
            (&[("streams.assignor.name", " sticky")], &[("group.share.session.timeout.ms", "1")], None),
            (
                &[("consumer.session.timeout.ms", "44999")],
                &[],
                Some("consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive."),
            ),
            (
                &[("consumer.session.timeout.ms", "60000")],
                narrow,
                Some("consumer.session.timeout.ms must be in the range 45000 to 50000 inclusive."),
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
            let refused = with_layers(static_config, |layers| validate(&group(configs), &group(&[]), layers)).err();
            assert_eq!(refused.map(|error| error.0).as_deref(), refusal, "{configs:?}");
        }
    }

    /// The texts are those of a running Kafka 4.4.0, without the key's name in front.
    #[test]
    fn refuses_the_keys_of_streams_and_dead_letters_in_kafkas_words() {
        for (key, value, reason) in [
            ("streams.num.standby.replicas", "3", " must be less than or equal to 2"),
            ("streams.num.warmup.replicas", "21", " must be less than or equal to 20"),
            ("streams.task.offset.interval.ms", "1", " must be greater than or equal to 15000"),
            (ASSIGNOR_NAME, "x", " 'x' is not a registered task assignor. Registered assignors are: [sticky]."),
            (RACK_AWARE_TAGS, "a, a", " must not contain duplicate tag keys."),
            (DEAD_LETTER_TOPIC, "__x", ": DLQ topic name must not start with '__'"),
        ] {
            let refused = with_layers(&[], |layers| validate(&group(&[(key, value)]), &group(&[]), layers));
            assert_eq!(refused, Err(InvalidConfig(format!("{key}{reason}"))));
        }
    }

    #[test]
    fn every_key_is_documented() {
        let names: BTreeSet<_> = KEYS.iter().map(|key| key.definition.name).collect();
        assert!(names.into_iter().eq(DOCUMENTATION.iter().map(|(name, _)| *name)));
    }

    #[test]
    fn shows_parsed_values_and_an_internal_key_only_where_it_is_set() {
        let static_config = [("group.streams.num.warmup.replicas", "3"), ("group.streams.assignors", "a.B,sticky")];
        let own = group(&[("streams.acceptable.recovery.lag", "5"), (RACK_AWARE_TAGS, "a, b")]);
        let configs = with_layers(&static_config, |layers| describe(&own, layers));
        for (name, expected) in [
            ("streams.num.warmup.replicas", Some("3")),
            ("streams.acceptable.recovery.lag", Some("5")),
            ("streams.task.offset.interval.ms", None),
            (RACK_AWARE_TAGS, Some("a,b")),
            (ASSIGNOR_NAME, Some("sticky")),
        ] {
            let config = configs.iter().find(|config| config.definition.name == name);
            assert_eq!(config.map(|config| config.value.as_str()), expected, "{name}");
        }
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
