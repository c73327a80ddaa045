//! The keys that Kafka 4 removed. A topic may have them, so that definitions for Kafka 3 keep working.
//!
//! Only the limit of timestamps has an effect: see [`predecessor`](super::predecessor).

use crate::config_def::{ConfigDef, ConfigType, Validator, Value};

static REMOVED: [ConfigDef; 3] = [
    ConfigDef::new("message.downconversion.enable", ConfigType::Boolean, None),
    ConfigDef::new("message.format.version", ConfigType::String, None).valid(Validator::Custom(release)),
    ConfigDef::new("message.timestamp.difference.max.ms", ConfigType::Long, None).valid(Validator::AtLeast(0)),
];

/// The definition of a key that Kafka 4 removed.
pub fn removed_definition(name: &str) -> Option<&'static ConfigDef> {
    REMOVED.iter().find(|definition| definition.name == name)
}

/// Accepts texts such as `0.10.2`, `2.8` and `3.0-IV1`.
fn release(_key: &str, value: &Value) -> Result<(), String> {
    let text = value.to_string();
    let is_release = text.contains('.') && text.replace("-IV", ".").split('.').all(|part| part.parse::<u8>().is_ok());
    if is_release { Ok(()) } else { Err(format!("Version {text} is not a valid version")) }
}
