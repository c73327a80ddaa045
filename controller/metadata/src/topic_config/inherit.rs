//! The effective configuration of a topic, and the source of each value.
//!
//! Kafka computes this in two slightly different ways. [`resolve`] follows `KafkaConfigSchema` (CreateTopics v5+): the
//! first synonym in the layer with the highest precedence gives the source and the value, converted to the unit of the
//! topic's key. [`describe`] follows `ConfigHelper` (DescribeConfigs): the list of synonyms begins at the topic key's
//! *first* broker key. So a retention that comes only from `log.retention.hours` is reported as a default without
//! synonyms.

use std::collections::BTreeMap;

use crate::config_def::{ConfigDef, Value};
use crate::image::ConfigMap;

use super::definitions::{TOPIC_CONFIGS, Unit, definition, predecessor, server_default, shown_if_set, synonyms};
use super::{ConfigSource, Layers, SCHEMA_VALIDATION_CONFIGS};

/// A key of a topic as CreateTopics returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedConfig {
    /// The topic's key.
    pub name: &'static str,
    pub value: String,
    /// Where the value comes from.
    pub source: ConfigSource,
}

/// A key of a topic or a group as DescribeConfigs returns it. None of these keys is sensitive or read-only.
#[derive(Debug, Clone)]
pub struct EffectiveConfig {
    /// The definition: name, type, documentation.
    pub definition: &'static ConfigDef,
    /// The effective value.
    pub value: String,
    /// Where it comes from, as Kafka sees it (see the module's header).
    pub source: ConfigSource,
    /// (key, value, source), in order of precedence.
    pub synonyms: Vec<(String, String, ConfigSource)>,
}

/// The effective value of a key; `None` if it is not a topic's key. A stored value that does not parse (written before
/// the key had its present type) is skipped, and the next layer applies.
pub fn effective(name: &str, topic: &ConfigMap, layers: &Layers<'_>) -> Option<Value> {
    definition(name).map(|def| effective_value(def, topic, layers))
}

/// The keys as CreateTopics returns them, sorted by name. `topic` has the keys that are set on the topic.
pub fn resolve(topic: &ConfigMap, layers: &Layers<'_>) -> Vec<ResolvedConfig> {
    let set = SCHEMA_VALIDATION_CONFIGS.iter().filter(|def| topic.contains_key(def.name));
    let resolved = TOPIC_CONFIGS.iter().chain(set).map(|def| {
        let (value, source) = resolve_one(def, topic, layers);
        ResolvedConfig { name: def.name, value, source }
    });
    let mut configs: Vec<_> = resolved.collect();
    configs.sort_by_key(|config| config.name);
    configs
}

fn resolve_one(def: &ConfigDef, topic: &ConfigMap, layers: &Layers<'_>) -> (String, ConfigSource) {
    if let Some(value) = stored(topic, def.name) {
        return (value.to_owned(), ConfigSource::DynamicTopicConfig);
    }
    for (source, get) in layers.by_strength() {
        for synonym in synonyms(def.name) {
            if let Some(value) = get(synonym.name) {
                return (convert(value, synonym.unit), source);
            }
        }
    }
    (def.default.unwrap_or_default().to_owned(), ConfigSource::DefaultConfig)
}

/// Converts a broker's value to the unit of the topic's key. A value that is not a number is unchanged.
fn convert(value: &str, unit: Unit) -> String {
    let scale = match unit {
        Unit::Same => return value.to_owned(),
        Unit::MinutesToMs => 60_000,
        Unit::HoursToMs => 3_600_000,
    };
    value.trim().parse::<i64>().map_or_else(|_| value.to_owned(), |number| number.saturating_mul(scale).to_string())
}

/// The keys as DescribeConfigs returns them, sorted by name. `topic` has the keys that are set on the topic.
pub fn describe(topic: &ConfigMap, layers: &Layers<'_>) -> Vec<EffectiveConfig> {
    let set = shown_if_set().filter(|def| topic.contains_key(def.name));
    let mut configs: Vec<_> = TOPIC_CONFIGS.iter().chain(set).map(|def| describe_one(def, topic, layers)).collect();
    configs.sort_by_key(|config| config.definition.name);
    configs
}

fn describe_one(definition: &'static ConfigDef, topic: &ConfigMap, layers: &Layers<'_>) -> EffectiveConfig {
    let value =
        own_value(topic, definition.name).unwrap_or_else(|| effective_value(definition, topic, layers)).to_string();
    let keys = synonyms(definition.name);
    let mut found = Vec::new();
    for (source, get) in layers.by_strength() {
        for key in keys {
            if let Some(value) = get(key.name) {
                found.push((key.name.to_owned(), value.to_owned(), source));
            }
        }
    }
    for key in keys {
        if let Some(value) = server_default(key.name) {
            found.push((key.name.to_owned(), value.to_owned(), ConfigSource::DefaultConfig));
        }
    }
    let first = keys.first().map_or("", |key| key.name);
    let mut synonyms: Vec<_> = found.into_iter().skip_while(|(name, _, _)| name != first).collect();
    if topic.contains_key(definition.name) {
        synonyms.insert(0, (definition.name.to_owned(), value.clone(), ConfigSource::DynamicTopicConfig));
    }
    let source = synonyms.first().map_or(ConfigSource::DefaultConfig, |(_, _, source)| *source);
    EffectiveConfig { definition, value, source, synonyms }
}

/// The value of a key in the topic's own configuration; `None` if it is not set or does not parse.
pub fn own_value(topic: &ConfigMap, name: &str) -> Option<Value> {
    definition(name)?.parse_type(stored(topic, name)?).ok()
}

/// The stored value of a key, or else that of its predecessor.
fn stored<'a>(configs: &'a ConfigMap, key: &str) -> Option<&'a str> {
    configs.get(key).or_else(|| configs.get(predecessor(key)?)).map(|value| &**value)
}

/// The effective value. Among several broker keys for one topic key, the finer unit wins (ms before minutes before
/// hours). Each broker key has its value from the layer with the highest precedence. -1 stays -1 in every unit.
fn effective_value(def: &ConfigDef, topic: &ConfigMap, layers: &Layers<'_>) -> Value {
    if let Some(value) = own_value(topic, def.name) {
        return value;
    }
    for synonym in synonyms(def.name) {
        for (_, get) in layers.by_strength() {
            let Some(text) = get(synonym.name) else { continue };
            if let Ok(value) = def.parse_type(&convert(text, synonym.unit)) {
                return match value {
                    Value::Long(number) if synonym.unit != Unit::Same && number < 0 => Value::Long(-1),
                    value => value,
                };
            }
        }
    }
    def.default_value().unwrap_or(Value::Int(0))
}

impl<'a> Layers<'a> {
    /// The layers with their sources, in order of precedence.
    pub(crate) fn by_strength(&self) -> [(ConfigSource, impl Fn(&str) -> Option<&'a str> + use<'a>); 3] {
        enum Layer<'a> {
            Dynamic(&'a ConfigMap),
            Static(&'a BTreeMap<String, String>),
        }
        fn lookup<'a>(layer: Layer<'a>) -> impl Fn(&str) -> Option<&'a str> + use<'a> {
            move |key: &str| match &layer {
                Layer::Dynamic(configs) => stored(configs, key),
                Layer::Static(configs) => configs.get(key).map(String::as_str),
            }
        }
        [
            (ConfigSource::DynamicBrokerConfig, lookup(Layer::Dynamic(self.dynamic_broker))),
            (ConfigSource::DynamicDefaultBrokerConfig, lookup(Layer::Dynamic(self.dynamic_default))),
            (ConfigSource::StaticBrokerConfig, lookup(Layer::Static(self.static_config))),
        ]
    }
}
