//! The configuration keys that Kafka 4.4 added. An older Kafka ignores them.

/// The keys of brokers, topics and groups. The broker's key for all groups has the prefix `group.`, and its key for all
/// topics may have the prefix `log.`. A name that ends in `.` stands for all keys that begin with it.
const OF_KAFKA_4_4: [&str; 20] = [
    "consumer.assignor.offload.enable",
    "errors.deadletterqueue.",
    "max.decompressed.message.bytes",
    "max.partitions.per.fetch.session",
    "message.max.array.length",
    "remote.copy.lag.",
    "sasl.oauthbearer.allow.unverified.",
    "share.assignor.offload.enable",
    "share.dlq.manager.class.name",
    "ssl.max.net.write.buffer.bytes",
    "streams.acceptable.recovery.lag",
    "streams.assignor.name",
    "streams.assignor.offload.enable",
    "streams.assignors",
    "streams.max.warmup.replicas",
    "streams.min.task.offset.interval.ms",
    "streams.num.warmup.replicas",
    "streams.rack.aware.assignment.tags",
    "streams.task.offset.interval.ms",
    "streams.topology.description.plugin.class",
];

/// Whether Kafka 4.4 is the first release with this key of a broker, a topic or a group.
pub fn is_of_kafka_4_4(key: &str) -> bool {
    let key = key.strip_prefix("group.").or_else(|| key.strip_prefix("log.")).unwrap_or(key);
    OF_KAFKA_4_4.iter().any(|name| if name.ends_with('.') { key.starts_with(name) } else { key == *name })
}
