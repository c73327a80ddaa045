//! DescribeConfigs for a broker: every key with its value, its source and its synonyms.
//!
//! Source: `ConfigHelper.createBrokerConfigEntry` and `DynamicBrokerConfig.brokerConfigSynonyms` of 4.4.0. Absent:
//! topics (`milena_metadata::topic_config`), and filtering by the requested names.

use std::collections::{BTreeMap, BTreeSet};

use milena_metadata::image::{ConfigMap, own_config};
use milena_metadata::{ConfigDef, ConfigType, MetadataImage, topic_config::ConfigSource};

use super::broker_keys::{UpdateMode, base_name, broker_key, broker_keys, replication_rate};
use super::session;

/// A layer that has a value for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The key that has the value: the described key, or one of its synonyms.
    pub name: String,
    /// Its value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The layer.
    pub source: ConfigSource,
}

/// One key in a DescribeConfigs response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// The effective value; `None` if there is none or it is sensitive.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether the key cannot be altered while the broker runs.
    pub read_only: bool,
    /// A password, or an unknown key.
    pub sensitive: bool,
    /// The type; `None` for an unknown key.
    pub kind: Option<ConfigType>,
    /// The layers that have a value, in the order of their precedence.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The synonyms of a key, in the order of `DynamicBrokerConfig.brokerConfigSynonyms`.
pub(super) fn synonym_names(name: &str) -> Vec<&str> {
    match name {
        "log.roll.ms" | "log.roll.hours" => vec!["log.roll.ms", "log.roll.hours"],
        "log.roll.jitter.ms" | "log.roll.jitter.hours" => vec!["log.roll.jitter.ms", "log.roll.jitter.hours"],
        "log.flush.interval.ms" => vec!["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        "log.retention.ms" | "log.retention.minutes" | "log.retention.hours" => {
            vec!["log.retention.ms", "log.retention.minutes", "log.retention.hours"]
        }
        name => {
            let base = base_name(name);
            if base == name { vec![name] } else { vec![name, base] }
        }
    }
}

/// Describes the keys of the broker `node_id`, ordered by name: those that Kafka defines, and all others that are set.
pub fn describe_broker(
    image: &MetadataImage,
    node_id: i32,
    static_config: &BTreeMap<String, String>,
) -> Vec<ConfigEntry> {
    let layers = Layers { own: image.configs.broker(node_id), default: image.configs.default_broker(), static_config };
    let defined = broker_keys().filter(|key| !key.internal).map(|key| key.definition.name);
    let set = static_config.keys().map(String::as_str);
    let dynamic = layers.own.keys().chain(layers.default.keys()).map(|name| &**name);
    let names: BTreeSet<&str> = defined.chain(set).chain(dynamic).collect();
    names.into_iter().map(|name| layers.describe(name)).collect()
}

/// Describes the dynamic defaults of all brokers (resource name ""), ordered by name.
pub fn describe_default_broker(image: &MetadataImage) -> Vec<ConfigEntry> {
    let source = ConfigSource::DynamicDefaultBrokerConfig;
    let configs = image.configs.default_broker();
    configs
        .iter()
        .map(|(name, value)| {
            let definition = definition(name);
            let value = definition.and_then(|definition| shown(&definition, value));
            ConfigEntry {
                name: name.to_string(),
                source,
                read_only: !is_dynamic(name),
                sensitive: is_sensitive(definition.as_ref()),
                kind: definition.map(|definition| definition.kind),
                synonyms: vec![ConfigSynonym { name: name.to_string(), value: value.clone(), source }],
                value,
            }
        })
        .collect()
}

/// Returns the definition of a key. `listener.name.<listener>.<key>` and `listener.name.<listener>.<mechanism>.<key>`
/// use the definition of `<key>`. The replication rates and the keys that Milena sets itself exist only as dynamic keys.
fn definition(name: &str) -> Option<ConfigDef> {
    let dynamic = replication_rate(name).or_else(|| own_config(name));
    dynamic.or_else(|| broker_key(base_name(name)).map(|key| key.definition))
}

fn is_dynamic(name: &str) -> bool {
    replication_rate(name).is_some() || broker_key(name).is_some_and(|key| key.update_mode != UpdateMode::ReadOnly)
}

/// Whether the value of a broker's key must not be shown.
pub fn is_sensitive_key(name: &str) -> bool {
    is_sensitive(definition(name).as_ref())
}

/// A key whose type is not known may hold a secret.
fn is_sensitive(definition: Option<&ConfigDef>) -> bool {
    definition.is_none_or(|definition| definition.kind.is_sensitive())
}

/// Formats a value according to its type. A value that does not parse stays as it is. A password is never shown.
fn shown(definition: &ConfigDef, text: &str) -> Option<String> {
    if definition.kind.is_sensitive() {
        return None;
    }
    Some(definition.parse_type(text).map_or_else(|_| text.to_owned(), |value| value.to_string()))
}

struct Layers<'a> {
    own: &'a ConfigMap,
    default: &'a ConfigMap,
    static_config: &'a BTreeMap<String, String>,
}

impl Layers<'_> {
    fn describe(&self, name: &str) -> ConfigEntry {
        let definition = definition(name);
        let sensitive = is_sensitive(definition.as_ref());
        let value = definition.and_then(|definition| shown(&definition, &self.value(name)?));
        let synonyms = self.synonyms(name, sensitive);
        ConfigEntry {
            name: name.to_owned(),
            value,
            source: synonyms.first().map_or(ConfigSource::DefaultConfig, |synonym| synonym.source),
            read_only: !is_dynamic(name),
            sensitive,
            kind: definition.map(|definition| definition.kind),
            synonyms,
        }
    }

    /// The effective value. A dynamic value disables the static values of its synonyms (`overrideProps`).
    fn value(&self, name: &str) -> Option<String> {
        let dynamic = |name: &str| self.own.get(name).or_else(|| self.default.get(name));
        if let Some(value) = dynamic(name) {
            return Some(value.to_string());
        }
        if synonym_names(name).iter().any(|synonym| dynamic(synonym).is_some()) {
            return self.default_of(name);
        }
        self.static_config.get(name).cloned().or_else(|| self.default_of(name))
    }

    fn default_of(&self, name: &str) -> Option<String> {
        let own = session::default_ms(name, self.static_config).map(|ms| ms.to_string());
        own.or_else(|| Some(broker_key(name)?.definition.default?.to_owned()))
    }

    fn synonyms(&self, name: &str, sensitive: bool) -> Vec<ConfigSynonym> {
        let names = synonym_names(name);
        let sources = [
            ConfigSource::DynamicBrokerConfig,
            ConfigSource::DynamicDefaultBrokerConfig,
            ConfigSource::StaticBrokerConfig,
            ConfigSource::DefaultConfig,
        ];
        let mut synonyms = Vec::new();
        for source in sources {
            for synonym in &names {
                let value = match source {
                    ConfigSource::DynamicBrokerConfig => self.own.get(*synonym).map(ToString::to_string),
                    ConfigSource::DynamicDefaultBrokerConfig => self.default.get(*synonym).map(ToString::to_string),
                    ConfigSource::StaticBrokerConfig => self.static_config.get(*synonym).cloned(),
                    _ => self.default_of(synonym),
                };
                if let Some(value) = value {
                    synonyms.push(ConfigSynonym {
                        name: (*synonym).to_owned(),
                        value: (!sensitive).then_some(value),
                        source,
                    });
                }
            }
        }
        // Kafka drops the synonyms before the key's own name. So it drops all of them if the key itself has no value.
        synonyms.into_iter().skip_while(|synonym| synonym.name != name).collect()
    }
}
