//! Classifies the keys: those that this broker honours, those that it accepts without effect (with the reason), and
//! those that prevent startup.
//!
//! Kafka's plug-ins are Java classes, so a file that names one is refused. A security setting is refused unless it is
//! implemented. A key that is set to its default causes no warning.

use std::collections::BTreeMap;

use milena_coordinator::group::consumer::assignor::Assignor;

use super::{
    ConfigError,
    broker_keys::{base_name, broker_key},
    legacy, remote, rules,
    sasl_keys::{self, sasl_key},
    settings::{DEFAULT_PERSISTER, RACK_AWARE_REPLICA_SELECTOR, is_listener_limit},
    tls,
    values::Values,
};

const DEFAULT_PRINCIPAL_BUILDER: &str = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

const LEADER_SELECTOR: &str = "org.apache.kafka.common.replica.LeaderSelector";

/// The keys that name a Java class, each with the classes whose behaviour is built in.
const PLUG_INS: [(&str, &[&str]); 12] = [
    (
        "group.share.persister.class.name",
        &[DEFAULT_PERSISTER, "org.apache.kafka.server.share.persister.NoOpStatePersister"],
    ),
    ("create.topic.policy.class.name", &[]),
    ("alter.config.policy.class.name", &[]),
    ("client.quota.callback.class", &[]),
    ("principal.builder.class", &[DEFAULT_PRINCIPAL_BUILDER, milena_sasl::STRIMZIS_PRINCIPAL_BUILDER]),
    ("sasl.server.callback.handler.class", milena_sasl::BUILT_IN_CLASSES),
    ("sasl.client.callback.handler.class", &[]),
    ("sasl.login.callback.handler.class", milena_sasl::BUILT_IN_CLASSES),
    ("sasl.login.class", &[]),
    ("ssl.engine.factory.class", &[]),
    (
        "remote.log.metadata.manager.class.name",
        &["org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"],
    ),
    ("remote.log.storage.manager.class.name", remote::MANAGERS),
];

/// Keys without effect, by the reason that is given. A name ending in `.` stands for all keys that start with it.
const WITHOUT_EFFECT: [(&str, &[&str]); 25] = [
    (
        "this broker sizes its own threads and queues",
        &[
            "num.network.threads",
            "num.io.threads",
            "background.threads",
            "group.coordinator.threads",
            "group.coordinator.background.threads",
            "group.coordinator.append.linger.ms",
            "group.coordinator.cached.buffer.max.bytes",
            "group.consumer.assignor.offload.enable",
            "group.share.assignor.offload.enable",
            "group.streams.assignor.offload.enable",
            "share.coordinator.threads",
            "share.coordinator.append.linger.ms",
            "share.coordinator.cached.buffer.max.bytes",
            "queued.max.requests",
            "fetch.purgatory.purge.interval.requests",
            "producer.purgatory.purge.interval.requests",
            "delete.records.purgatory.purge.interval.requests",
            "share.fetch.purgatory.purge.interval.requests",
            "server.max.startup.time.ms",
        ],
    ),
    (
        "this broker has its own limits for the memory of fetch sessions, requests and connections",
        &["max.partitions.per.fetch.session", "message.max.array.length", "ssl.max.net.write.buffer.bytes"],
    ),
    ("segment files are never preallocated and always grow as records are appended", &["log.preallocate"]),
    ("all listeners open at the same time", &["early.start.listeners"]),
    (
        "the group, transaction and share coordinators choose the buffer size for loading their state",
        &["offsets.load.buffer.size", "transaction.state.log.load.buffer.size", "share.coordinator.load.buffer.size"],
    ),
    ("two-phase commit is not supported", &["transaction.two.phase.commit.enable"]),
    ("share groups always use the simple assignor", &["group.share.assignors"]),
    ("streams groups always use the sticky assignor", &["group.streams.assignors"]),
    (
        "as in Kafka, no warm-up tasks are assigned to the members of streams groups",
        &["group.streams.num.warmup.replicas", "group.streams.max.warmup.replicas"],
    ),
    (
        "this broker runs no Java plug-ins",
        &["group.share.dlq.manager.class.name", "group.streams.topology.description.plugin.class"],
    ),
    ("followers always fetch with a minimum response size of one byte", &["replica.fetch.min.bytes"]),
    ("a broker always attempts a controlled shutdown", &["controlled.shutdown.enable"]),
    ("the controllers replicate their log with a different protocol than Kafka's", &["controller.quorum."]),
    ("each kind of request between nodes has its own timeout", &["controller.socket.timeout.ms", "request.timeout.ms"]),
    ("a broker has no deadline for reporting a failed log dir to the controller", &["log.dir.failure.timeout.ms"]),
    ("Kafka 4 has no such key for the traffic between brokers", &["inter.broker."]),
    (
        "the metadata log has a different format than Kafka's",
        &["metadata.log.segment.", "metadata.max.", "internal.metadata."],
    ),
    ("this broker has no switch for unstable APIs or features", &["unstable."]),
    ("the throttle for replica moves between log dirs uses no sampling window", &["alter.log.dirs.replication.quota."]),
    ("this broker does not use Kafka's Java metrics library", &["metric.reporters", "metrics.", "kafka.metrics."]),
    ("the controller does not log its slowest events", &["controller.performance."]),
    (
        "tiered storage is built in, with its own metadata, caches, threads and throttles",
        &[
            "rsm.config.",
            "rlmm.config.",
            "remote.log.metadata.",
            "remote.log.index.",
            "remote.log.storage.manager.class.path",
            "remote.log.manager.thread.pool.size",
            "remote.log.manager.follower.thread.pool.size",
            "remote.log.manager.copy.quota.",
            "remote.log.manager.fetch.quota.",
            "remote.log.manager.task.retry.jitter",
        ],
    ),
    (
        "this broker uses rustls instead of Java's TLS providers",
        &[
            "ssl.protocol",
            "ssl.provider",
            "ssl.keymanager.algorithm",
            "ssl.trustmanager.algorithm",
            "ssl.secure.random.implementation",
            "security.providers",
        ],
    ),
    ("only connection limits, TLS and SASL can be set per listener", &["listener.name."]),
    (
        "Kafka 4 removed these keys",
        &[
            "zookeeper.",
            "inter.broker.protocol.version",
            "log.message.format.version",
            "log.message.downconversion.enable",
            "offsets.commit.required.acks",
            "password.encoder.",
            "control.plane.listener.name",
            "leader.imbalance.per.broker.percentage",
            "controlled.shutdown.max.retries",
            "controlled.shutdown.retry.backoff.ms",
            "auto.include.jmx.reporter",
            "eligible.leader.replicas.enable",
            "broker.id.generation.enable",
            "reserved.broker.max.id",
            "max.reserved.broker.id",
        ],
    ),
];

/// Keys for which `legacy` has already warned, or that are honoured although Kafka's table lacks them.
const HANDLED_ELSEWHERE: [&str; 18] = [
    legacy::TIMESTAMP_DIFFERENCE,
    milena_sasl::oauth::GROUPS_CLAIM,
    milena_metadata::authorizer::OMITTED_IF_EMPTY,
    "adoption.from.zookeeper",
    "adoption.gone.nodes",
    "adoption.join",
    "mirror.aws.node.credentials.enable",
    "super.users",
    "allow.everyone.if.no.acl.found",
    "host.name",
    "port",
    "advertised.host.name",
    "advertised.port",
    "delegation.token.master.key",
    "zookeeper.connect",
    "zookeeper.connection.timeout.ms",
    "zookeeper.session.timeout.ms",
    "zookeeper.ssl.client.enable",
];

/// The keys of the metrics and the console, which `monitoring` reads. Kafka does not have them.
pub(super) const OF_MONITORING: [&str; 11] = [
    "metrics.listener",
    "metrics.partitions",
    "metrics.exporter.enable",
    "prometheus.metrics.reporter.listener",
    "prometheus.metrics.reporter.listener.enable",
    "prometheus.metrics.reporter.allowlist",
    "console.listener",
    "console.listener.name",
    "console.url",
    "console.anonymous.access",
    "console.read.only",
];

/// The keys of the schema registry. Kafka does not have them.
pub(super) const OF_REGISTRY: [&str; 6] = [
    "schema.registry.listener",
    "schema.registry.listener.name",
    "schema.registry.topic",
    "schema.registry.group.id",
    "schema.registry.compatibility.level",
    "schema.registry.anonymous.access",
];

/// The package prefix of Strimzi's Metrics Reporter.
pub const STRIMZIS_REPORTER: &str = "io.strimzi.kafka.metrics.";

/// Keys that are honoured though a prefix above covers them.
const HONOURED: [&str; 6] = [
    "inter.broker.listener.name",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.auto.join.enable",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.timeout.ms",
];

/// Refuses keys that prevent startup. Returns one warning for each reason, with the keys that it concerns.
pub(super) fn check(
    set: &BTreeMap<String, String>,
    shipped: &BTreeMap<String, String>,
    values: &Values,
) -> Result<Vec<String>, ConfigError> {
    refuse(set, values)?;
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut unknown = Vec::new();
    for (name, value) in set {
        let is_reporter = name.ends_with(".reporters") && value.contains(STRIMZIS_REPORTER);
        if HANDLED_ELSEWHERE.contains(&name.as_str()) || OF_MONITORING.contains(&name.as_str()) || is_reporter {
            continue;
        }
        if OF_REGISTRY.contains(&name.as_str()) {
            continue;
        }
        if remote::is_read(name, values) {
            if !values.boolean("remote.log.storage.system.enable") {
                by_reason.entry("remote.log.storage.system.enable is false").or_default().push(name);
            }
            continue;
        }
        if shipped.get(name) == Some(value) {
            continue;
        }
        if broker_key(name).is_some_and(|key| key.definition.default == Some(value.trim())) {
            continue;
        }
        match reason(name) {
            Some(_) if has_lost_underscore(name, values) => by_reason.entry(LOST_UNDERSCORE).or_default().push(name),
            Some(reason) => by_reason.entry(reason).or_default().push(name),
            None if !is_known(name) => unknown.push(name.as_str()),
            None => {}
        }
    }
    let mut warnings: Vec<String> = by_reason
        .iter()
        .map(|(reason, keys)| format!("these keys are accepted without effect, since {reason}: {}", keys.join(", ")))
        .collect();
    if set.get("metric.reporters").is_some_and(|classes| classes.contains("CruiseControlMetricsReporter")) {
        warnings.push(
            "Cruise Control gets no metrics from this broker, so it cannot work; use milena rebalance to balance \
             replicas and leaders"
                .to_owned(),
        );
    }
    if !unknown.is_empty() {
        warnings.push(format!(
            "these keys are ignored, since Kafka has no such broker configuration: {}",
            unknown.join(", ")
        ));
    }
    warnings.extend(
        rules::tolerated_violations(values).iter().map(|reason| format!("Kafka refuses this configuration: {reason}")),
    );
    Ok(warnings)
}

const LOST_UNDERSCORE: &str =
    "the listener's name has an underscore, which must be doubled in the name of an environment variable";

/// Whether a key names a listener such as `FROM_HOST` as `from.host`.
fn has_lost_underscore(key: &str, values: &Values) -> bool {
    let protocols = values.optional_text("listener.security.protocol.map").unwrap_or_default().to_lowercase();
    let names = protocols.split(',').filter_map(|entry| entry.split(':').next()).filter(|name| name.contains('_'));
    names.map(|name| format!("listener.name.{}.", name.trim().replace('_', "."))).any(|start| key.starts_with(&start))
}

/// Returns the documentation of a key, with the reason if it has no effect. `None` for a key that Kafka does not
/// define.
pub fn documentation(name: &str) -> Option<String> {
    let text = broker_key(name)?.definition.documentation;
    // The effect of these keys depends on the class that they name, and their own text says how.
    let explains_itself = name == "metric.reporters" || PLUG_INS.iter().any(|(key, _)| *key == name);
    Some(match reason(name) {
        Some(reason) if !explains_itself => format!("{text} This broker accepts it without effect, since {reason}."),
        _ => text.to_owned(),
    })
}

/// Why a key has no effect; the longest name that matches decides.
fn reason(name: &str) -> Option<&'static str> {
    let name = tls::of_single_listener(name).unwrap_or(name);
    if HONOURED.contains(&name) || is_listener_limit(name) {
        return None;
    }
    if let Some(key) = sasl_key(name) {
        return sasl_keys::reason(key);
    }
    WITHOUT_EFFECT
        .iter()
        .flat_map(|(reason, patterns)| patterns.iter().map(move |pattern| (*reason, *pattern)))
        .filter(|(_, pattern)| if pattern.ends_with('.') { name.starts_with(pattern) } else { name == *pattern })
        .max_by_key(|(_, pattern)| pattern.len())
        .map(|(reason, _)| reason)
}

fn refuse(set: &BTreeMap<String, String>, values: &Values) -> Result<(), ConfigError> {
    let refused = |key: &str, value: &str, reason: &str| {
        Err(ConfigError::NotSupported { key: key.to_owned(), value: value.to_owned(), reason: reason.to_owned() })
    };
    for (key, class) in set.iter().map(|(key, class)| (key, class.trim())).filter(|(_, class)| !class.is_empty()) {
        if PLUG_INS.iter().any(|(name, harmless)| *name == base_name(key) && !harmless.contains(&class)) {
            return refused(key, class, "a Java plug-in cannot run in this broker; remove the key");
        }
    }
    if let Some(class) = values.list("group.consumer.assignors").iter().find(|name| Assignor::named(name).is_none()) {
        let reason = format!("Class {class} cannot be found; this broker supports the uniform and range assignors");
        return refused("group.consumer.assignors", &values.list("group.consumer.assignors").join(","), &reason);
    }
    let selector = values.optional_text("replica.selector.class").map(str::trim).unwrap_or_default();
    if ![RACK_AWARE_REPLICA_SELECTOR, LEADER_SELECTOR, ""].contains(&selector) {
        let reason = format!(
            "a custom Java selector cannot run in this broker. Use {RACK_AWARE_REPLICA_SELECTOR} to let consumers \
             read from a replica in their rack, or remove the key to let them read from leaders"
        );
        return refused("replica.selector.class", selector, &reason);
    }
    let refers =
        |value: &str| values.list("config.providers").iter().any(|name| value.contains(&format!("${{{name}:")));
    if let Some((key, _)) = set.iter().find(|(_, value)| refers(value)) {
        return refused(
            key,
            "[hidden]",
            "a reference to a config provider is resolved only if it is in the configuration at startup",
        );
    }
    Ok(())
}

/// Whether a key is known: Kafka has or once had it, or it is one of Milena's own.
pub fn is_known(name: &str) -> bool {
    let name = sasl_key(name).or(tls::of_single_listener(name)).unwrap_or(name);
    broker_key(name).is_some()
        || reason(name).is_some()
        || OF_REGISTRY.contains(&name)
        || HANDLED_ELSEWHERE.contains(&name)
        || OF_MONITORING.contains(&name)
        || is_listener_limit(name)
        || [
            "console.schema.registry.",
            "console.basic.auth.",
            "console.bearer.auth.",
            "console.oidc.",
            "console.connect.",
        ]
        .iter()
        .any(|start| name.starts_with(start))
}
