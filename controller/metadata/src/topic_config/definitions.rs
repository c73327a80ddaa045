//! The keys, and which broker keys a topic inherits from.

use super::SCHEMA_VALIDATION_CONFIGS;
use crate::config_def::{ConfigDef, ConfigType, Validator, Value};

/// A key of Kafka's own tests. It is accepted and takes effect, but is shown only when it is set.
pub const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

/// The keys of a topic, sorted by name; [`INTERNAL_SEGMENT_BYTES`] is not among them.
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new("cleanup.policy", ConfigType::List, Some("delete"))
        .valid(Validator::List { allowed: &["compact", "delete"], empty_allowed: true })
        .doc("What happens to old segments: \"delete\" removes them by age and size, \"compact\" keeps the last record of each key, and both can be combined. An empty list keeps everything."),
    ConfigDef::new("compression.gzip.level", ConfigType::Int, Some("-1"))
        .valid(Validator::Custom(gzip_level))
        .doc("Level for compression.type=gzip: 1 is the fastest, 9 the smallest, and -1 is the library's default."),
    ConfigDef::new("compression.lz4.level", ConfigType::Int, Some("9"))
        .valid(Validator::Between(1, 17))
        .doc("Level for compression.type=lz4, from 1 (fastest) to 17 (smallest)."),
    ConfigDef::new("compression.type", ConfigType::String, Some("producer"))
        .valid(Validator::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]))
        .doc("Codec in which batches are stored. \"producer\" keeps the producer's codec, \"uncompressed\" stores \
            batches without compression, and any other value recompresses batches that use a different codec."),
    ConfigDef::new("compression.zstd.level", ConfigType::Int, Some("3"))
        .valid(Validator::Between(-131_072, 22))
        .doc("Level for compression.type=zstd. Higher levels take more time and less space; negative ones are the fastest."),
    ConfigDef::new("delete.retention.ms", ConfigType::Long, Some("86400000"))
        .valid(Validator::AtLeast(0))
        .doc("Time in milliseconds for which compaction keeps tombstones. A consumer that reads from the beginning \
            must reach each tombstone within this time, or it may miss the deletion."),
    ConfigDef::new("errors.deadletterqueue.group.enable", ConfigType::Boolean, Some("false"))
        .doc("Whether share groups may use this topic as their dead-letter topic."),
    ConfigDef::new("file.delete.delay.ms", ConfigType::Long, Some("60000"))
        .valid(Validator::AtLeast(0))
        .doc("Time in milliseconds between the deletion of a segment and the removal of its files, so that consumers \
            can finish reading. On a full disk the files are removed immediately."),
    ConfigDef::new("flush.messages", ConfigType::Long, Some("9223372036854775807"))
        .valid(Validator::AtLeast(1))
        .doc("Number of records after which the log is flushed to disk. With 1, every acknowledged record survives a \
            power failure; concurrent writes share one sync."),
    ConfigDef::new("flush.ms", ConfigType::Long, Some("9223372036854775807"))
        .valid(Validator::AtLeast(0))
        .doc("Longest time in milliseconds for which a record may stay unflushed in memory before the log is flushed \
            to disk."),
    ConfigDef::new("follower.replication.throttled.replicas", ConfigType::List, Some(""))
        .valid(Validator::Custom(throttled_replicas))
        .doc("Replicas whose replication is throttled on the followers, as partition:broker pairs, or \"*\" for all. \
            The broker config follower.replication.throttled.rate sets the rate."),
    ConfigDef::new("index.interval.bytes", ConfigType::Int, Some("4096"))
        .valid(Validator::AtLeast(0))
        .doc("Bytes of records between two entries of a segment's offset index. A smaller value finds an offset sooner and makes the index larger."),
    ConfigDef::new("leader.replication.throttled.replicas", ConfigType::List, Some(""))
        .valid(Validator::Custom(throttled_replicas))
        .doc("Replicas whose replication is throttled on the leaders, as partition:broker pairs, or \"*\" for all. The \
            broker config leader.replication.throttled.rate sets the rate."),
    ConfigDef::new("local.retention.bytes", ConfigType::Long, Some("-2"))
        .valid(Validator::AtLeast(-2))
        .doc("Maximum bytes of a partition that stay on local disks when the rest is in remote storage; -2 means the \
            value of retention.bytes."),
    ConfigDef::new("local.retention.ms", ConfigType::Long, Some("-2"))
        .valid(Validator::AtLeast(-2))
        .doc("Time in milliseconds for which records stay on local disks when they are also in remote storage; -2 \
            means the value of retention.ms."),
    ConfigDef::new("max.compaction.lag.ms", ConfigType::Long, Some("9223372036854775807"))
        .valid(Validator::AtLeast(1))
        .doc("Longest time in milliseconds for which a record can wait before the log becomes due for compaction."),
    ConfigDef::new("max.decompressed.message.bytes", ConfigType::Int, Some("2147483639"))
        .valid(Validator::Between(1, 2_147_483_639))
        .doc("Largest single record in a compressed batch, in bytes after decompression. Larger records are rejected. \
            A larger record that is already stored stops compaction, and a search by timestamp fails if it reaches \
            that record."),
    ConfigDef::new("max.message.bytes", ConfigType::Int, Some("1048588"))
        .valid(Validator::AtLeast(0))
        .doc("Largest batch of records in bytes, as compressed by the producer. Larger batches are rejected."),
    ConfigDef::new("message.timestamp.after.max.ms", ConfigType::Long, Some("3600000"))
        .valid(Validator::AtLeast(0))
        .doc("How far in milliseconds the timestamp of a new record may be in the future. Records with later \
            timestamps are rejected."),
    ConfigDef::new("message.timestamp.before.max.ms", ConfigType::Long, Some("9223372036854775807"))
        .valid(Validator::AtLeast(0))
        .doc("How far in milliseconds the timestamp of a new record may be in the past. Records with earlier \
            timestamps are rejected."),
    ConfigDef::new("message.timestamp.type", ConfigType::String, Some("CreateTime"))
        .valid(Validator::OneOf(&["CreateTime", "LogAppendTime"]))
        .doc("Which timestamp a record carries: \"CreateTime\" is set by the producer, and \"LogAppendTime\" is the \
            time when the broker appended the record."),
    ConfigDef::new("min.cleanable.dirty.ratio", ConfigType::Double, Some("0.5"))
        .valid(Validator::BetweenDouble(0.0, 1.0))
        .doc("A log is compacted again when this fraction of it, from 0 to 1, was written since the last compaction. A \
            lower value saves space and costs more work."),
    ConfigDef::new("min.compaction.lag.ms", ConfigType::Long, Some("0"))
        .valid(Validator::AtLeast(0))
        .doc("Shortest time in milliseconds for which a record stays as it was written before compaction may remove it."),
    ConfigDef::new("min.insync.replicas", ConfigType::Int, Some("1"))
        .valid(Validator::AtLeast(1))
        .doc("Minimum number of in-sync replicas, including the leader, for a write with acks=all to be accepted. If a \
            topic has fewer replicas than this number, all its replicas must be in sync."),
    ConfigDef::new("preallocate", ConfigType::Boolean, Some("false"))
        .doc("Whether new segments are preallocated at their full size. This config has no effect: Milena's segments \
            always grow with their data."),
    ConfigDef::new("remote.copy.lag.bytes", ConfigType::Long, Some("-1"))
        .valid(Validator::AtLeast(-1))
        .doc("A closed segment is uploaded to remote storage when this many bytes of newer records follow it, even if \
            it is younger than remote.copy.lag.ms. -1 means the local retention in bytes."),
    ConfigDef::new("remote.copy.lag.ms", ConfigType::Long, Some("0"))
        .valid(Validator::AtLeast(-1))
        .doc("Age in milliseconds at which a closed segment is uploaded to remote storage; 0 uploads it immediately, \
            and -1 means the local retention time."),
    ConfigDef::new("remote.log.copy.disable", ConfigType::Boolean, Some("false"))
        .doc("Whether uploads to remote storage are disabled for this topic. Records that are already there can still \
            be read."),
    ConfigDef::new("remote.log.delete.on.disable", ConfigType::Boolean, Some("false"))
        .doc("Whether the topic's data in remote storage is deleted when remote.storage.enable is turned off."),
    ConfigDef::new("remote.storage.enable", ConfigType::Boolean, Some("false"))
        .doc("Whether old segments of this topic move to remote storage. It needs remote.log.storage.system.enable on all nodes."),
    ConfigDef::new("retention.bytes", ConfigType::Long, Some("-1"))
        .doc("Maximum bytes kept for each partition; older segments are deleted. -1 sets no limit. It applies only \
            with the cleanup policy \"delete\"."),
    ConfigDef::new("retention.ms", ConfigType::Long, Some("604800000"))
        .valid(Validator::AtLeast(-1))
        .doc("Time in milliseconds for which records are kept; -1 keeps them forever. It applies only with the cleanup \
            policy \"delete\". A segment is deleted as a whole when its newest record is old enough."),
    ConfigDef::new("segment.bytes", ConfigType::Int, Some("1073741824"))
        .valid(Validator::AtLeast(1_048_576))
        .doc("Size in bytes at which a segment is closed and a new one begins. Only closed segments can be deleted or compacted."),
    ConfigDef::new("segment.index.bytes", ConfigType::Int, Some("10485760"))
        .valid(Validator::AtLeast(4))
        .doc("Largest offset index of a segment in bytes. A full index closes its segment."),
    ConfigDef::new("segment.jitter.ms", ConfigType::Long, Some("0"))
        .valid(Validator::AtLeast(0))
        .doc("Maximum random time in milliseconds that is subtracted from segment.ms, so that segments do not all \
            close at once."),
    ConfigDef::new("segment.ms", ConfigType::Long, Some("604800000"))
        .valid(Validator::AtLeast(1))
        .doc("Time in milliseconds after which a segment is closed even if it is not full. Only closed segments can be deleted or compacted."),
    ConfigDef::new("unclean.leader.election.enable", ConfigType::Boolean, Some("false"))
        .doc("Whether a replica that is missing records may become the leader when no replica with all committed \
            records is available. The partition is then available again, but the missing records are lost."),];

const INTERNAL_SEGMENT_BYTES_DEF: ConfigDef = ConfigDef::new(INTERNAL_SEGMENT_BYTES, ConfigType::Int, None)
    .doc("Size in bytes at which a segment is closed, without the lower bound of segment.bytes. Meant for tests.");

/// The definition of a topic's key, [`INTERNAL_SEGMENT_BYTES`] and [`SCHEMA_VALIDATION_CONFIGS`] included.
pub fn definition(name: &str) -> Option<&'static ConfigDef> {
    match TOPIC_CONFIGS.binary_search_by(|def| def.name.cmp(name)) {
        Ok(index) => TOPIC_CONFIGS.get(index),
        Err(_) => shown_if_set().find(|def| def.name == name),
    }
}

/// The keys that DescribeConfigs returns only for a topic that sets them.
pub(super) fn shown_if_set() -> impl Iterator<Item = &'static ConfigDef> {
    SCHEMA_VALIDATION_CONFIGS.iter().chain([&INTERNAL_SEGMENT_BYTES_DEF])
}

/// The conversion from the value of a broker's key to that of a topic's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Same,
    MinutesToMs,
    HoursToMs,
}

/// A broker key that gives a topic's key its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    /// The broker's key.
    pub name: &'static str,
    /// The unit of its value.
    pub unit: Unit,
}

macro_rules! synonyms {
    ($($name:literal $(* $unit:ident)?),*) => {
        &[$(Synonym { name: $name, unit: synonyms!(@unit $($unit)?) }),*]
    };
    (@unit) => { Unit::Same };
    (@unit $unit:ident) => { Unit::$unit };
}

/// The broker keys that a topic's key inherits from, in order of precedence.
pub fn synonyms(topic_config: &str) -> &'static [Synonym] {
    match topic_config {
        "cleanup.policy" => synonyms!["log.cleanup.policy"],
        "compression.gzip.level" => synonyms!["compression.gzip.level"],
        "compression.lz4.level" => synonyms!["compression.lz4.level"],
        "compression.type" => synonyms!["compression.type"],
        "compression.zstd.level" => synonyms!["compression.zstd.level"],
        "delete.retention.ms" => synonyms!["log.cleaner.delete.retention.ms"],
        "file.delete.delay.ms" => synonyms!["log.segment.delete.delay.ms"],
        "flush.messages" => synonyms!["log.flush.interval.messages"],
        "flush.ms" => synonyms!["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
        "index.interval.bytes" => synonyms!["log.index.interval.bytes"],
        "local.retention.bytes" => synonyms!["log.local.retention.bytes"],
        "local.retention.ms" => synonyms!["log.local.retention.ms"],
        "max.compaction.lag.ms" => synonyms!["log.cleaner.max.compaction.lag.ms"],
        "max.decompressed.message.bytes" => synonyms!["max.decompressed.message.bytes"],
        "max.message.bytes" => synonyms!["message.max.bytes"],
        "message.timestamp.after.max.ms" => synonyms!["log.message.timestamp.after.max.ms"],
        "message.timestamp.before.max.ms" => synonyms!["log.message.timestamp.before.max.ms"],
        "message.timestamp.type" => synonyms!["log.message.timestamp.type"],
        "min.cleanable.dirty.ratio" => synonyms!["log.cleaner.min.cleanable.ratio"],
        "min.compaction.lag.ms" => synonyms!["log.cleaner.min.compaction.lag.ms"],
        "min.insync.replicas" => synonyms!["min.insync.replicas"],
        "preallocate" => synonyms!["log.preallocate"],
        "remote.copy.lag.bytes" => synonyms!["log.remote.copy.lag.bytes"],
        "remote.copy.lag.ms" => synonyms!["log.remote.copy.lag.ms"],
        "retention.bytes" => synonyms!["log.retention.bytes"],
        "retention.ms" => {
            synonyms!["log.retention.ms", "log.retention.minutes" * MinutesToMs, "log.retention.hours" * HoursToMs]
        }
        "segment.bytes" => synonyms!["log.segment.bytes"],
        "segment.index.bytes" => synonyms!["log.index.size.max.bytes"],
        "segment.jitter.ms" => synonyms!["log.roll.jitter.ms", "log.roll.jitter.hours" * HoursToMs],
        "segment.ms" => synonyms!["log.roll.ms", "log.roll.hours" * HoursToMs],
        "unclean.leader.election.enable" => synonyms!["unclean.leader.election.enable"],
        _ => &[],
    }
}

/// The removed topic or broker key from which `key` takes its value, unless `key` itself is set (KIP-937).
pub fn predecessor(key: &str) -> Option<&'static str> {
    match key {
        "message.timestamp.before.max.ms" | "message.timestamp.after.max.ms" => {
            Some("message.timestamp.difference.max.ms")
        }
        "log.message.timestamp.before.max.ms" | "log.message.timestamp.after.max.ms" => {
            Some("log.message.timestamp.difference.max.ms")
        }
        _ => None,
    }
}

/// The default of a broker key that topics inherit from; None when it has none.
pub fn server_default(server_config: &str) -> Option<&'static str> {
    match server_config {
        "log.retention.hours" | "log.roll.hours" => Some("168"),
        "log.roll.jitter.hours" => Some("0"),
        "log.flush.scheduler.interval.ms" => Some("9223372036854775807"),
        "log.retention.ms"
        | "log.retention.minutes"
        | "log.roll.ms"
        | "log.roll.jitter.ms"
        | "log.flush.interval.ms" => None,
        _ => {
            let inherits = |def: &&ConfigDef| synonyms(def.name).iter().any(|synonym| synonym.name == server_config);
            TOPIC_CONFIGS.iter().find(inherits).and_then(|def| def.default)
        }
    }
}

fn gzip_level(_key: &str, value: &Value) -> Result<(), String> {
    match value.as_i64() {
        Some(-1 | 1..=9) => Ok(()),
        _ => Err("Value must be between 1 and 9 or equal to -1".to_owned()),
    }
}

/// As `ThrottledReplicaListValidator`: accepts the single element '*', or pairs of numbers. Empty elements are ignored.
fn throttled_replicas(key: &str, value: &Value) -> Result<(), String> {
    let items = value.as_list().unwrap_or_default();
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_pair = |item: &String| {
        item.split_once(':').is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
    };
    if items.iter().all(|item| item.is_empty() || is_pair(item)) || items.concat() == "*" {
        return Ok(());
    }
    Err(format!(
        "{key} must be the literal '*' or a list of replicas in the following format: \
         [partitionId]:[brokerId],[partitionId]:[brokerId],..."
    ))
}

/// The order in which Kafka defines the keys, and therefore validates them.
pub(super) const DEFINITION_ORDER: &[&str] = &[
    "segment.bytes",
    "segment.ms",
    "segment.jitter.ms",
    "segment.index.bytes",
    "flush.messages",
    "flush.ms",
    "retention.bytes",
    "retention.ms",
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "index.interval.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "file.delete.delay.ms",
    "min.cleanable.dirty.ratio",
    "cleanup.policy",
    "unclean.leader.election.enable",
    "min.insync.replicas",
    "compression.type",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "preallocate",
    "message.timestamp.type",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
    "remote.storage.enable",
    "local.retention.ms",
    "local.retention.bytes",
    "remote.log.copy.disable",
    "remote.copy.lag.ms",
    "remote.copy.lag.bytes",
    "remote.log.delete.on.disable",
    "errors.deadletterqueue.group.enable",
    INTERNAL_SEGMENT_BYTES,
];
