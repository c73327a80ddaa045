//! Mistakes that Kafka refuses or silently ignores, and that this broker tolerates. Each causes one warning with the
//! remedy.

use std::collections::{BTreeMap, BTreeSet};

use milena_metadata::config_def::{ConfigDef, ConfigType};
use milena_metadata::group_config::has_duplicates;
use milena_metadata::later_keys;

use super::{ConfigError, broker_keys::broker_keys, key_classes, key_names, listeners, origins::Origins, values};

/// Corrects the mistakes in `set`, and returns the warnings. `file` is the name of the configuration file, if there is
/// one. Kafka expects such a file to be complete.
pub(super) fn tolerate(
    set: &mut BTreeMap<String, String>,
    origins: &Origins,
    file: Option<&str>,
) -> Result<Vec<String>, ConfigError> {
    let mut warnings = misspelt_keys(set, origins, file.is_some())?;
    warnings.extend(invalid_later_keys(set, origins));
    warnings.extend(repeated_tags(set, origins));
    warnings.extend(broker_keys().filter_map(|key| empty_value_warning(&key.definition, set, origins)));
    warnings.extend(listeners::infer_controller_listener(set));
    if let Some(file) = file {
        warnings.extend(missing_keys(set, file));
    }
    Ok(warnings)
}

/// Removes unknown keys that resemble a known one. A file without `listeners` opens a port on all interfaces, so a
/// misspelt `listeners` in a file is refused.
fn misspelt_keys(
    set: &mut BTreeMap<String, String>,
    origins: &Origins,
    is_file: bool,
) -> Result<Vec<String>, ConfigError> {
    let unknown = set.keys().filter(|key| !key_classes::is_known(key));
    let misspelt: Vec<(String, &str)> =
        unknown.filter_map(|key| Some((key.clone(), key_names::nearest(key)?))).collect();
    let mut warnings = Vec::new();
    for (key, nearest) in misspelt {
        let location = origins.location(&key);
        if is_file && nearest == "listeners" && !set.contains_key(nearest) {
            return Err(ConfigError::Invalid(format!(
                "Kafka has no key {key}{location}, and without listeners this broker would listen on all interfaces; \
                 write listeners= instead"
            )));
        }
        warnings.push(format!("{key}{location} is ignored, since Kafka has no such key; did you mean {nearest}?"));
        set.remove(&key);
    }
    Ok(warnings)
}

/// An older Kafka ignores the keys that Kafka 4.4 added, and its file must also start this broker. An invalid value is
/// removed, so the default applies.
fn invalid_later_keys(set: &mut BTreeMap<String, String>, origins: &Origins) -> Vec<String> {
    let mut warnings = Vec::new();
    for key in broker_keys().map(|key| &key.definition).filter(|key| later_keys::is_of_kafka_4_4(key.name)) {
        if let Some(Err(error)) = set.get(key.name).map(|text| values::parse(key, text)) {
            warnings.push(format!(
                "{}{} is ignored, and Kafka refuses it as invalid: {error}",
                key.name,
                origins.location(key.name)
            ));
            set.remove(key.name);
        }
    }
    warnings
}

fn repeated_tags(set: &BTreeMap<String, String>, origins: &Origins) -> Option<String> {
    const KEY: &str = "group.streams.rack.aware.assignment.tags";
    has_duplicates(set.get(KEY)?)
        .then(|| format!("{KEY}{} lists a tag twice, which Kafka refuses; remove the duplicate", origins.location(KEY)))
}

/// Kafka 4 refuses an empty item of a list, as in `a,`, and an empty name of a class.
fn empty_value_warning(key: &ConfigDef, set: &BTreeMap<String, String>, origins: &Origins) -> Option<String> {
    let value = set.get(key.name)?.trim();
    let location = origins.location(key.name);
    match key.kind {
        ConfigType::List if !value.is_empty() && value.split(',').any(|item| item.trim().is_empty()) => {
            Some(format!("{}{location} has a comma without a value, which Kafka refuses; remove the comma", key.name))
        }
        ConfigType::Class if value.is_empty() => {
            Some(format!("{}{location} has no value, which Kafka refuses; remove the key", key.name))
        }
        _ => None,
    }
}

/// Warns of missing keys that Kafka 4 requires. A file that names ZooKeeper needs none of them.
fn missing_keys(set: &BTreeMap<String, String>, file: &str) -> Option<String> {
    let is_set = |key: &&str| set.get(*key).is_some_and(|value| !value.trim().is_empty());
    let lacks = |keys: &[&str]| !keys.iter().any(is_set);
    let missing: BTreeSet<&str> = [
        &["process.roles"][..],
        &["node.id", "broker.id"],
        &["controller.listener.names"],
        &["controller.quorum.bootstrap.servers", "controller.quorum.voters"],
    ]
    .into_iter()
    .filter(|keys| lacks(keys))
    .map(|keys| keys[0])
    .collect();
    (!missing.is_empty() && !set.contains_key("zookeeper.connect")).then(|| {
        format!(
            "{file} does not set {}, which Kafka requires: this node starts as broker and controller; copy the missing \
             lines from Kafka's config/server.properties",
            missing.into_iter().collect::<Vec<_>>().join(", ")
        )
    })
}
