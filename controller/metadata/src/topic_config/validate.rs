//! Validates the configuration of a topic (`LogConfig.validate`).

use crate::config_def::InvalidConfig;
use crate::image::ConfigMap;

use super::definitions::{DEFINITION_ORDER, definition};
use super::{SCHEMA_VALIDATION_CONFIGS, removed_definition};

/// Checks all keys that a topic would have: first the names, then each value in the order of Kafka's definitions, then
/// the constraints between keys. If one key of a pair is not set, its default counts, not the broker's value.
pub fn validate(topic: &ConfigMap) -> Result<(), InvalidConfig> {
    for (name, value) in topic.iter().filter(|(name, _)| definition(name).is_none()) {
        let unknown = || InvalidConfig(format!("Unknown topic config name: {name}"));
        removed_definition(name).ok_or_else(unknown)?.parse(value)?;
    }
    for name in DEFINITION_ORDER.iter().copied().chain(SCHEMA_VALIDATION_CONFIGS.iter().map(|def| def.name)) {
        if let (Some(def), Some(value)) = (definition(name), topic.get(name)) {
            def.parse(value)?;
        }
    }
    let value = |name: &str| {
        let def = definition(name)?;
        topic.get(name).and_then(|text| def.parse_type(text).ok()).or_else(|| def.default_value())
    };
    let long = |name: &str| value(name).and_then(|value| value.as_i64()).unwrap_or_default();
    let (min_lag, max_lag) = (long("min.compaction.lag.ms"), long("max.compaction.lag.ms"));
    if min_lag > max_lag {
        return Err(InvalidConfig(format!(
            "conflict topic config setting min.compaction.lag.ms ({min_lag}) > max.compaction.lag.ms ({max_lag})"
        )));
    }
    Ok(())
}
