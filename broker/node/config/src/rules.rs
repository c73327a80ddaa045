//! The rules between keys, with Kafka's messages: those of `KafkaConfig.validateValues` and of the group coordinator in
//! 4.4.0.
//!
//! [`check`] refuses harmful values. [`tolerated_violations`] lists values that Kafka refuses, but that are harmless in
//! Milena.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{self, PathBuf};

use milena_coordinator::group::consumer::assignor::Assignor;

use super::{ConfigError, log_config, values::Values};

/// Checks the rules that involve several keys.
pub(super) fn check(values: &Values, set: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let require = |holds: bool, text: &str| if holds { Ok(()) } else { Err(ConfigError::Requirement(text.to_owned())) };
    if values.int("node.id") < 0 {
        return Err(ConfigError::invalid_value("node.id", &set["node.id"], "Value must be at least 0"));
    }
    require(log_config::segment_ms(values) >= 1, "log.roll.ms must be greater than or equal to 1")?;
    require(log_config::segment_jitter_ms(values) >= 0, "log.roll.jitter.ms must be greater than or equal to 0")?;
    require(
        log_config::retention_ms(values) != 0,
        "log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
    )?;
    let cleaners = values.long("log.cleaner.threads");
    require(cleaners > 0, "log.cleaner.threads must be at least 1")?;
    require(
        values.long("log.cleaner.dedupe.buffer.size") / cleaners > 1024 * 1024,
        "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.",
    )?;
    let fetch_wait = values.long("replica.fetch.wait.max.ms");
    require(
        fetch_wait <= values.long("replica.socket.timeout.ms"),
        "replica.socket.timeout.ms should always be at least replica.fetch.wait.max.ms to prevent unnecessary socket \
         timeouts",
    )?;
    require(
        fetch_wait <= values.long("replica.lag.time.max.ms"),
        "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent \
         changes in ISR",
    )?;
    let queued = values.long("queued.max.request.bytes");
    require(
        queued <= 0 || queued >= values.long("socket.request.max.bytes"),
        "queued.max.request.bytes must be larger or equal to socket.request.max.bytes",
    )?;
    require(
        values.long("max.connections.per.ip") != 0 || !values.text("max.connections.per.ip.overrides").is_empty(),
        "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set.",
    )?;
    let codec = values.long("offsets.topic.compression.codec");
    require((0..=4).contains(&codec), &format!("Unknown compression type id: {codec}"))?;
    cordoned_log_dirs(values)?;
    match contradictions(values, "consumer").into_iter().next() {
        Some(reason) => Err(ConfigError::Invalid(reason)),
        None => Ok(()),
    }
}

fn cordoned_log_dirs(values: &Values) -> Result<(), ConfigError> {
    let cordoned = values.list("cordoned.log.dirs");
    if cordoned.iter().any(|dir| dir == "*") {
        return if cordoned.len() == 1 {
            Ok(())
        } else {
            Err(ConfigError::Requirement(
                "When cordoned.log.dirs is set to *, it must not contain other values".to_owned(),
            ))
        };
    }

    // DescribeLogDirs reports absolute paths, even if `log.dirs` has relative ones.
    let absolute = |dir: &String| path::absolute(dir).unwrap_or_else(|_| dir.into());
    let known: BTreeSet<PathBuf> =
        values.optional_list("log.dirs").unwrap_or_else(|| values.list("log.dir")).iter().map(absolute).collect();
    let missing: Vec<&str> =
        cordoned.iter().filter(|dir| !known.contains(&absolute(dir))).map(String::as_str).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(ConfigError::Requirement(format!(
        "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : {}",
        missing.join(", ")
    )))
}

/// Returns Kafka's reasons to refuse the settings of one group type (`GroupCoordinatorConfig` and `ShareGroupConfig`).
/// Each value must be within its bounds. The heartbeat interval must be shorter than the session timeout, or members
/// would be fenced again and again.
fn contradictions(values: &Values, kind: &str) -> Vec<String> {
    let mut reasons = Vec::new();
    for name in ["session.timeout.ms", "heartbeat.interval.ms", "assignment.interval.ms"] {
        let [value, min, max] = ["", "min.", "max."].map(|bound| format!("group.{kind}.{bound}{name}"));
        let between = [
            (&max, values.long(&max) >= values.long(&min), "greater", &min),
            (&value, values.long(&value) >= values.long(&min), "greater", &min),
            (&value, values.long(&value) <= values.long(&max), "less", &max),
        ];
        let broken = between.into_iter().find(|(_, holds, _, _)| !holds);
        reasons.extend(broken.map(|(key, _, how, bound)| format!("{key} must be {how} than or equal to {bound}")));
    }
    let [heartbeat, session] =
        ["heartbeat.interval.ms", "session.timeout.ms"].map(|name| format!("group.{kind}.{name}"));
    if values.long(&heartbeat) >= values.long(&session) {
        reasons.push(format!("{heartbeat} must be less than {session}"));
    }
    reasons
}

/// Kafka's reasons to refuse values with which this broker can still run.
pub(super) fn tolerated_violations(values: &Values) -> Vec<String> {
    let mut reasons: Vec<String> = ["share", "streams"].iter().flat_map(|kind| contradictions(values, kind)).collect();
    reasons.extend(
        [
            ("group.streams.num.standby.replicas", "group.streams.max.standby.replicas"),
            ("group.streams.num.warmup.replicas", "group.streams.max.warmup.replicas"),
            ("group.streams.min.task.offset.interval.ms", "group.streams.task.offset.interval.ms"),
            ("group.share.max.size", "group.share.max.share.sessions"),
            ("group.share.min.record.lock.duration.ms", "group.share.record.lock.duration.ms"),
            ("group.share.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
            ("group.share.min.delivery.count.limit", "group.share.delivery.count.limit"),
            ("group.share.delivery.count.limit", "group.share.max.delivery.count.limit"),
            ("group.share.min.partition.max.record.locks", "group.share.partition.max.record.locks"),
            ("group.share.partition.max.record.locks", "group.share.max.partition.max.record.locks"),
        ]
        .into_iter()
        .filter(|(less, more)| values.long(less) > values.long(more))
        .map(|(less, more)| format!("{more} must be greater than or equal to {less}")),
    );
    let (delay, idle) =
        (values.long("connection.failed.authentication.delay.ms"), values.long("connections.max.idle.ms"));
    if idle >= 0 && delay >= idle {
        reasons.push(format!(
            "connection.failed.authentication.delay.ms={delay} should always be less than connections.max.idle.ms={idle} \
             to prevent failed authentication responses from timing out"
        ));
    }
    if !values.list("group.coordinator.rebalance.protocols").iter().any(|protocol| protocol == "classic") {
        reasons.push("Disabling the 'classic' protocol is not supported.".to_owned());
    }
    let assignors = values.list("group.consumer.assignors").iter().filter_map(|name| Assignor::named(name));
    let mut names = BTreeSet::new();
    if let Some(name) = assignors.map(Assignor::name).find(|name| !names.insert(*name)) {
        reasons.push(format!("group.consumer.assignors lists the assignor {name} twice"));
    }
    reasons
}
