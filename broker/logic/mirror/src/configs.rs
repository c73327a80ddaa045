//! Decides which configs a mirrored topic copies from the source.
//!
//! A key in neither list is specific to one cluster: it concerns replicas, throttles, remote storage or a vendor.
//! The configs of schema validation have their own rules, in [`crate::validation`].
//! `retention.ms` and `retention.bytes` of a tiered topic include remote storage, so the copy keeps all records that
//! the source keeps.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use milena_metadata::topic_config::{ConfigSource, definition, predecessor};

use crate::settings::Settings;

/// The keys that decide which records a topic takes and keeps. They are copied even if they are defaults of the source.
pub const EFFECTIVE: [&str; 13] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// The keys that are copied only if the source's topic sets them. They are never removed.
pub const IF_SET: [&str; 13] = [
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "errors.deadletterqueue.group.enable",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "max.decompressed.message.bytes",
    "min.cleanable.dirty.ratio",
    "preallocate",
    "segment.index.bytes",
    "segment.jitter.ms",
];
/// Without these, this cluster's defaults would remove records after the cutover.
const REQUIRED: [&str; 2] = ["cleanup.policy", "retention.ms"];
/// The smallest `segment.bytes` here. Kafka 3 accepts smaller values.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;
const NO_LIMIT: &str = "9223372036854775807";
const ADVICE: &str = "add it to mirror.topic.properties.exclude to use this cluster's default";

/// A config of the source's topic.
#[derive(Debug, Clone, Copy)]
pub struct SourceConfig<'a> {
    /// The effective value.
    pub value: &'a str,
    /// Whether the topic itself sets it.
    pub is_set: bool,
}

/// The configs in a response to DescribeConfigs, by name.
pub fn described(entries: &[DescribeConfigsResourceResult]) -> BTreeMap<&str, SourceConfig<'_>> {
    let configs = entries.iter().filter_map(|entry| {
        let is_set = entry.config_source == ConfigSource::DynamicTopicConfig.id();
        Some((entry.name.as_str(), SourceConfig { value: entry.value.as_deref()?, is_set }))
    });
    configs.collect()
}

/// The configs that the copy of a topic must have. Fails if the source lacks one, or has a value that is invalid here.
pub fn copied(
    source: &BTreeMap<&str, SourceConfig<'_>>,
    settings: &Settings,
) -> Result<BTreeMap<String, String>, String> {
    let mut configs = BTreeMap::new();
    for key in EFFECTIVE.into_iter().chain(IF_SET).filter(|key| !settings.properties_exclude.excludes(key)) {
        let Some(config) = in_force(source, key) else {
            if REQUIRED.contains(&key) {
                return Err(format!("the source does not report the topic's {key}; {ADVICE}"));
            }
            continue;
        };
        if config.is_set || EFFECTIVE.contains(&key) {
            let invalid = || format!("the source's {key}={:.100} is invalid in this cluster; {ADVICE}", config.value);
            configs.insert(key.to_owned(), valid(key, config.value).ok_or_else(invalid)?);
        }
    }
    Ok(configs)
}

/// Until Kafka 4, `message.timestamp.difference.max.ms` limits each direction that has no limit of its own (KIP-937).
fn in_force<'a>(source: &BTreeMap<&str, SourceConfig<'a>>, key: &str) -> Option<SourceConfig<'a>> {
    let (own, older) = (source.get(key), predecessor(key).and_then(|older| source.get(older)));
    own.filter(|own| own.value != NO_LIMIT).or(older).or(own).copied()
}

fn valid(key: &str, value: &str) -> Option<String> {
    if key == "segment.bytes" {
        return Some(value.trim().parse::<i64>().ok()?.clamp(SEGMENT_BYTES_MIN, i64::from(i32::MAX)).to_string());
    }
    definition(key)?.parse(value).ok().map(|value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::of_lines;

    const DEFAULTS: &str = "cleanup.policy=delete retention.ms=2592000000";

    /// Words of the form `key=value`. The topic sets those that begin with `!`.
    fn copy(words: &str, settings: &str) -> Result<String, String> {
        let configs = words.split(' ').filter_map(|word| word.split_once('='));
        let configs = configs
            .map(|(key, value)| (key.trim_start_matches('!'), SourceConfig { value, is_set: key.starts_with('!') }));
        let copied = copied(&configs.collect(), &of_lines(settings)?)?;
        Ok(copied.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_retention_that_is_the_default_of_the_source_is_copied() {
        assert_eq!(copy(&format!("{DEFAULTS} flush.ms=5"), "").unwrap(), DEFAULTS);
        assert!(copy(&format!("{DEFAULTS} !flush.ms=5"), "").unwrap().contains("flush.ms=5"));
        assert!(EFFECTIVE.iter().chain(&IF_SET).all(|key| definition(key).is_some()));
    }

    #[test]
    fn keys_of_one_cluster_are_left_out() {
        let others = "!min.insync.replicas=3 !unclean.leader.election.enable=true !remote.storage.enable=true \
                      !local.retention.ms=1 !leader.replication.throttled.replicas=* !message.format.version=0.10.2 \
                      !confluent.tier.enable=true";
        assert_eq!(copy(&format!("{DEFAULTS} {others}"), "").unwrap(), DEFAULTS);
    }

    #[test]
    fn the_values_of_an_older_kafka_are_translated() {
        let older = "message.timestamp.difference.max.ms=7 message.timestamp.after.max.ms=3 segment.bytes=1024";
        let expected = "cleanup.policy=delete message.timestamp.after.max.ms=3 message.timestamp.before.max.ms=7 \
                        retention.ms=2592000000 segment.bytes=1048576";
        for before in [String::new(), format!("message.timestamp.before.max.ms={NO_LIMIT}")] {
            assert_eq!(copy(&format!("{DEFAULTS} {older} {before}"), "").unwrap(), expected);
        }
    }

    #[test]
    fn a_missing_or_invalid_retention_is_refused_unless_it_is_excluded() {
        for words in ["cleanup.policy=delete", "cleanup.policy=delete retention.ms=long"] {
            assert!(copy(words, "").unwrap_err().contains("retention.ms"));
            assert_eq!(copy(words, "mirror.topic.properties.exclude=retention.*").unwrap(), "cleanup.policy=delete");
        }
    }
}
