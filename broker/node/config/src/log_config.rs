//! The log config of a topic: the broker's values, overridden by the topic's own.

use milena_metadata::{
    config_def::Value,
    image::ConfigMap,
    topic_config::{self, INTERNAL_SEGMENT_BYTES},
};
use milena_storage::{CleanupPolicy, CompressionType, LogConfig, MirrorPhase, TimestampType};

use super::values::Values;

/// The log config of topics without configs of their own.
pub(super) fn of_broker(values: &Values) -> LogConfig {
    let flush_ms = values.optional_long("log.flush.interval.ms");
    LogConfig {
        cleanup_policy: cleanup_policy(values.list("log.cleanup.policy")),
        retention_ms: retention_ms(values),
        retention_bytes: values.long("log.retention.bytes"),
        segment_bytes: values.int("log.segment.bytes"),
        segment_ms: segment_ms(values),
        segment_jitter_ms: segment_jitter_ms(values),
        segment_index_bytes: values.int("log.index.size.max.bytes"),
        index_interval_bytes: values.int("log.index.interval.bytes"),
        max_message_bytes: values.int("message.max.bytes"),
        max_decompressed_message_bytes: values.int("max.decompressed.message.bytes"),
        message_timestamp_type: timestamp_type(values.text("log.message.timestamp.type")),
        message_timestamp_before_max_ms: values.long("log.message.timestamp.before.max.ms"),
        message_timestamp_after_max_ms: values.long("log.message.timestamp.after.max.ms"),
        compression_type: compression_type(values.text("compression.type")),
        compression_gzip_level: values.int("compression.gzip.level"),
        compression_lz4_level: values.int("compression.lz4.level"),
        compression_zstd_level: values.int("compression.zstd.level"),
        delete_retention_ms: values.long("log.cleaner.delete.retention.ms"),
        min_compaction_lag_ms: values.long("log.cleaner.min.compaction.lag.ms"),
        max_compaction_lag_ms: values.long("log.cleaner.max.compaction.lag.ms"),
        min_cleanable_dirty_ratio: values.double("log.cleaner.min.cleanable.ratio"),
        file_delete_delay_ms: values.long("log.segment.delete.delay.ms"),
        flush_messages: values.long("log.flush.interval.messages"),
        flush_ms: flush_ms.unwrap_or_else(|| values.long("log.flush.scheduler.interval.ms")),
        remote_storage_enable: false,
        remote_log_copy_disable: false,
        remote_copy_lag_ms: values.long("log.remote.copy.lag.ms"),
        remote_copy_lag_bytes: values.long("log.remote.copy.lag.bytes"),
        local_retention_ms: values.long("log.local.retention.ms"),
        local_retention_bytes: values.long("log.local.retention.bytes"),
        has_schema_validation: false,
        is_retention_paused: false,
        mirror: MirrorPhase::None,
    }
}

/// Log roll time in ms: `log.roll.ms`, else `log.roll.hours`.
pub(super) fn segment_ms(values: &Values) -> i64 {
    values.optional_long("log.roll.ms").unwrap_or_else(|| 3_600_000 * values.long("log.roll.hours"))
}

/// Jitter of the roll time in ms: `log.roll.jitter.ms`, else `log.roll.jitter.hours`.
pub(super) fn segment_jitter_ms(values: &Values) -> i64 {
    values.optional_long("log.roll.jitter.ms").unwrap_or_else(|| 3_600_000 * values.long("log.roll.jitter.hours"))
}

/// Retention in ms: `log.retention.ms`, else `.minutes`, else `.hours`; anything negative is -1.
pub(super) fn retention_ms(values: &Values) -> i64 {
    let milliseconds = values.optional_long("log.retention.ms").unwrap_or_else(|| {
        values
            .optional_long("log.retention.minutes")
            .map_or_else(|| 3_600_000 * values.long("log.retention.hours"), |minutes| 60_000 * minutes)
    });
    milliseconds.max(-1)
}

/// Applies a topic's own configs on top of the `broker` defaults. A stored value that does not parse, because it was
/// written before the key had its present type, falls back to the broker's value.
pub fn log_config(topic: &ConfigMap, broker: &LogConfig) -> LogConfig {
    let mut config = broker.clone();
    // A removed key may set the two limits.
    let limits = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];
    for name in topic.keys().map(|name| &**name).chain(limits) {
        if let Some(value) = topic_config::own_value(topic, name) {
            set(&mut config, name, &value);
        }
    }
    if let Some(bytes) = topic_config::own_value(topic, INTERNAL_SEGMENT_BYTES).and_then(|value| value.as_i64()) {
        config.segment_bytes = bytes as i32;
    }
    config.has_schema_validation = topic_config::has_schema_validation(topic);
    // The broker's default policy may have changed since the topic was checked.
    config.cleanup_policy.compact &= !config.remote_storage_enable;
    config
}

/// Applies one topic config. Keys about replication do not affect the log config.
fn set(config: &mut LogConfig, name: &str, value: &Value) {
    let long = value.as_i64().unwrap_or_default();
    let int = long as i32;
    let text = value.as_str().unwrap_or_default();
    match name {
        "cleanup.policy" => config.cleanup_policy = cleanup_policy(value.as_list().unwrap_or_default()),
        "retention.ms" => config.retention_ms = long,
        "retention.bytes" => config.retention_bytes = long,
        "segment.bytes" => config.segment_bytes = int,
        "segment.ms" => config.segment_ms = long,
        "segment.jitter.ms" => config.segment_jitter_ms = long,
        "segment.index.bytes" => config.segment_index_bytes = int,
        "index.interval.bytes" => config.index_interval_bytes = int,
        "max.message.bytes" => config.max_message_bytes = int,
        "max.decompressed.message.bytes" => config.max_decompressed_message_bytes = int,
        "message.timestamp.type" => config.message_timestamp_type = timestamp_type(text),
        "message.timestamp.before.max.ms" => config.message_timestamp_before_max_ms = long,
        "message.timestamp.after.max.ms" => config.message_timestamp_after_max_ms = long,
        "compression.type" => config.compression_type = compression_type(text),
        "compression.gzip.level" => config.compression_gzip_level = int,
        "compression.lz4.level" => config.compression_lz4_level = int,
        "compression.zstd.level" => config.compression_zstd_level = int,
        "delete.retention.ms" => config.delete_retention_ms = long,
        "min.compaction.lag.ms" => config.min_compaction_lag_ms = long,
        "max.compaction.lag.ms" => config.max_compaction_lag_ms = long,
        "min.cleanable.dirty.ratio" => config.min_cleanable_dirty_ratio = value.as_f64().unwrap_or_default(),
        "file.delete.delay.ms" => config.file_delete_delay_ms = long,
        "flush.messages" => config.flush_messages = long,
        "flush.ms" => config.flush_ms = long,
        "remote.storage.enable" => config.remote_storage_enable = value.as_bool() == Some(true),
        "remote.log.copy.disable" => config.remote_log_copy_disable = value.as_bool() == Some(true),
        "remote.copy.lag.ms" => config.remote_copy_lag_ms = long,
        "remote.copy.lag.bytes" => config.remote_copy_lag_bytes = long,
        "local.retention.ms" => config.local_retention_ms = long,
        "local.retention.bytes" => config.local_retention_bytes = long,
        _ => {}
    }
}

fn cleanup_policy(policies: &[String]) -> CleanupPolicy {
    let has = |name: &str| policies.iter().any(|policy| policy == name);
    CleanupPolicy { delete: has("delete"), compact: has("compact") }
}

fn timestamp_type(name: &str) -> TimestampType {
    if name == "LogAppendTime" { TimestampType::LogAppendTime } else { TimestampType::CreateTime }
}

fn compression_type(name: &str) -> CompressionType {
    match name {
        "uncompressed" => CompressionType::Uncompressed,
        "gzip" => CompressionType::Gzip,
        "snappy" => CompressionType::Snappy,
        "lz4" => CompressionType::Lz4,
        "zstd" => CompressionType::Zstd,
        _ => CompressionType::Producer,
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use super::*;

    fn of_broker_with(pairs: &[(&str, &str)]) -> LogConfig {
        let set: BTreeMap<String, String> =
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        of_broker(&Values::parse(&set).unwrap())
    }

    fn topic(pairs: &[(&str, &str)]) -> ConfigMap {
        pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect()
    }

    #[test]
    fn a_broker_and_a_topic_that_set_nothing_have_kafkas_defaults() {
        let broker = of_broker_with(&[]);
        assert_eq!(broker, LogConfig::default());
        assert_eq!(log_config(&ConfigMap::new(), &broker), broker);
    }

    #[test]
    fn a_topics_own_value_goes_before_the_brokers() {
        let broker = of_broker_with(&[
            ("log.retention.hours", "2"),
            ("log.segment.bytes", "3000000"),
            ("log.roll.hours", "3"),
            ("log.flush.interval.messages", "1"),
            ("log.remote.copy.lag.ms", "6"),
        ]);
        let own = [
            ("segment.ms", "5"),
            ("cleanup.policy", "compact, delete"),
            ("compression.type", "zstd"),
            ("message.timestamp.type", "LogAppendTime"),
            ("max.message.bytes", "many"),
            ("max.decompressed.message.bytes", "7"),
            ("remote.copy.lag.bytes", "8"),
        ];
        let expected = LogConfig {
            retention_ms: 7_200_000,
            segment_bytes: 3_000_000,
            segment_ms: 5,
            flush_messages: 1,
            remote_copy_lag_ms: 6,
            max_decompressed_message_bytes: 7,
            remote_copy_lag_bytes: 8,
            cleanup_policy: CleanupPolicy { delete: true, compact: true },
            compression_type: CompressionType::Zstd,
            message_timestamp_type: TimestampType::LogAppendTime,
            ..LogConfig::default()
        };
        assert_eq!(log_config(&topic(&own), &broker), expected);
    }

    #[test]
    fn the_segment_size_of_kafkas_tests_goes_before_the_topics() {
        let config =
            log_config(&topic(&[("internal.segment.bytes", "7"), ("segment.bytes", "2000000")]), &LogConfig::default());
        assert_eq!(config.segment_bytes, 7);
    }

    #[test]
    fn the_removed_limit_of_timestamps_acts_where_its_successor_is_not_set() {
        let own = [("message.timestamp.difference.max.ms", "7"), ("message.timestamp.before.max.ms", "9")];
        let config = log_config(&topic(&own), &LogConfig::default());
        assert_eq!((config.message_timestamp_before_max_ms, config.message_timestamp_after_max_ms), (9, 7));
    }

    #[test]
    fn an_empty_cleanup_policy_keeps_everything() {
        let config = log_config(&topic(&[("cleanup.policy", "")]), &LogConfig::default());
        assert_eq!(config.cleanup_policy, CleanupPolicy { delete: false, compact: false });
    }
}
