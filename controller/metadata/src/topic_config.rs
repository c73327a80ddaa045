//! The configuration of topics: definitions, validation, and effective values.
//!
//! The 37 keys of Kafka 4.4 and `internal.segment.bytes` (`LogConfig`), with the broker keys they inherit from
//! (`ServerTopicConfigSynonyms`). The order of precedence is: the topic's own value, the broker's dynamic value, the
//! dynamic default of all brokers, `server.properties`, and the default.

mod definitions;
mod inherit;
mod removed;
mod schema_validation;
mod tiering;
mod validate;

use std::collections::BTreeMap;

use crate::deleted::{DELETE_TOPIC_RETENTION_MS, DELETE_TOPIC_RETENTION_MS_DEFAULT};
use crate::image::ConfigMap;

pub use definitions::{
    INTERNAL_SEGMENT_BYTES, Synonym, TOPIC_CONFIGS, Unit, definition, predecessor, server_default, synonyms,
};
pub use inherit::{EffectiveConfig, ResolvedConfig, describe, effective, own_value, resolve};
pub use removed::removed_definition;
pub(crate) use schema_validation::validate_schema_validation;
pub use schema_validation::{
    RequiredSubject, SCHEMA_VALIDATION_CONFIGS, SWITCHES as SCHEMA_VALIDATION_SWITCHES, awaits_cutover,
    has_schema_validation, is_of_schema_validation, required_subjects, switches_of, validation_obstacle,
};
pub(crate) use tiering::validate_tiering;
pub use validate::validate;

/// Where a value comes from, with the numbers of DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigSource {
    Unknown = 0,
    DynamicTopicConfig = 1,
    DynamicBrokerConfig = 2,
    DynamicDefaultBrokerConfig = 3,
    StaticBrokerConfig = 4,
    DefaultConfig = 5,
    DynamicBrokerLoggerConfig = 6,
    ClientMetricsConfig = 7,
    GroupConfig = 8,
}

impl ConfigSource {
    /// The number that DescribeConfigs returns.
    pub fn id(self) -> i8 {
        self as i8
    }
}

/// The layers of broker configuration that a topic inherits from.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    /// Dynamic configuration of the broker itself.
    pub dynamic_broker: &'a ConfigMap,
    /// Dynamic default of all brokers.
    pub dynamic_default: &'a ConfigMap,
    /// The keys set in `server.properties`.
    pub static_config: &'a BTreeMap<String, String>,
}

impl Layers<'_> {
    /// The value of [`DELETE_TOPIC_RETENTION_MS`] on this node.
    pub fn deleted_retention_ms(&self) -> i64 {
        let dynamic = [self.dynamic_broker, self.dynamic_default];
        let dynamic = dynamic.into_iter().filter_map(|keys| keys.get(DELETE_TOPIC_RETENTION_MS)).map(|value| &**value);
        let values = dynamic.chain(self.static_config.get(DELETE_TOPIC_RETENTION_MS).map(String::as_str));
        let mut numbers = values.filter_map(|value| value.trim().parse::<i64>().ok());
        numbers.find(|number| *number >= 0).unwrap_or(DELETE_TOPIC_RETENTION_MS_DEFAULT)
    }
}
