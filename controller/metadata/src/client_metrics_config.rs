//! The configuration of a client metrics subscription (KIP-714): which clients send which metrics, and how often.

use std::collections::BTreeMap;

use milena_jvm::{Limits, Pattern};

use crate::config_def::{ConfigDef, ConfigType, InvalidConfig, Validator, Value};
use crate::image::ConfigMap;
use crate::topic_config::{ConfigSource, EffectiveConfig};

/// The push interval of a client without a subscription.
pub const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The properties of a client that `match` can name.
pub const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// The limits are low because clients supply both the pattern and the text.
const LIMITS: Limits = Limits { bytes: 1 << 20, backtracks: 10_000 };

const ANY_LIST: Validator = Validator::List { allowed: &[], empty_allowed: true };
static KEYS: [ConfigDef; 3] = [
    ConfigDef::new("interval.ms", ConfigType::Int, Some("300000"))
        .doc("Time in milliseconds between two pushes of a client's metrics."),
    ConfigDef::new("match", ConfigType::List, Some(""))
        .valid(ANY_LIST)
        .doc("Conditions of the form selector=pattern. The subscription applies to clients that meet all of them."),
    ConfigDef::new("metrics", ConfigType::List, Some(""))
        .valid(ANY_LIST)
        .doc("Prefixes of the names of the metrics that clients send, or * for all metrics."),
];

/// Why a configuration is not a valid subscription. The messages are Kafka's.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSubscription {
    #[error("Unknown client metrics configuration: {0}")]
    UnknownKey(String),
    #[error("Invalid value {0} for interval.ms, interval must be between 100 and 3600000 (1 hour)")]
    Interval(i32),
    #[error(transparent)]
    Value(#[from] InvalidConfig),
}

/// A valid subscription.
#[derive(Debug)]
pub struct Subscription {
    /// `metrics`
    pub metrics: Vec<String>,
    /// `interval.ms`
    pub interval_ms: i32,
    /// `match`, by the index in [`SELECTORS`].
    patterns: BTreeMap<usize, Pattern>,
}

impl Subscription {
    /// Reads the keys that are set on a subscription.
    pub fn parse(configs: &ConfigMap) -> Result<Self, InvalidSubscription> {
        if let Some(unknown) = configs.keys().find(|name| definition(name).is_none()) {
            return Err(InvalidSubscription::UnknownKey(unknown.to_string()));
        }
        let [interval, conditions, metrics] = KEYS.each_ref().map(|key| value(key, configs));
        let metrics = metrics?.as_list().unwrap_or_default().to_vec();
        let interval_ms = interval?.as_i64().unwrap_or_default() as i32;
        if !(100..=3_600_000).contains(&interval_ms) {
            return Err(InvalidSubscription::Interval(interval_ms));
        }
        let parse = |text: &String| {
            condition(text).ok_or_else(|| InvalidConfig(format!("Illegal client matching pattern: {text}")))
        };
        let patterns = conditions?.as_list().unwrap_or_default().iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { metrics, interval_ms, patterns })
    }

    /// Whether the subscription applies to a client with these values of the [`SELECTORS`].
    pub fn matches(&self, client: &[&str; SELECTORS.len()]) -> bool {
        self.patterns.iter().all(|(selector, pattern)| pattern.matches(client[*selector]).unwrap_or(false))
    }
}

/// The definition of a key of subscriptions.
pub fn definition(name: &str) -> Option<&'static ConfigDef> {
    KEYS.iter().find(|key| key.name == name)
}

/// The keys as DescribeConfigs returns them, sorted by name.
pub fn describe(configs: &ConfigMap) -> Vec<EffectiveConfig> {
    let describe_key = |definition: &'static ConfigDef| {
        let value = value(definition, configs).map(|value| value.to_string()).unwrap_or_default();
        if !configs.contains_key(definition.name) {
            return EffectiveConfig { definition, value, source: ConfigSource::DefaultConfig, synonyms: Vec::new() };
        }
        let source = ConfigSource::ClientMetricsConfig;
        let synonyms = vec![(definition.name.to_owned(), value.clone(), source)];
        EffectiveConfig { definition, value, source, synonyms }
    };
    KEYS.iter().map(describe_key).collect()
}

fn value(key: &ConfigDef, configs: &ConfigMap) -> Result<Value, InvalidConfig> {
    key.parse(configs.get(key.name).map_or(key.default.unwrap_or_default(), |text| text))
}

/// Reads `selector=pattern`. The pattern may contain `=`, and has to match a whole value.
fn condition(text: &str) -> Option<(usize, Pattern)> {
    let (selector, pattern) = text.split_once('=').filter(|(_, pattern)| !pattern.is_empty())?;
    let selector = SELECTORS.iter().position(|known| *known == selector.trim())?;
    Some((selector, Pattern::within(pattern.trim(), LIMITS).ok()?))
}
