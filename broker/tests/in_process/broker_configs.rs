//! Broker configs while the broker runs: how they are described, altered, and take effect. The answers in `data` are
//! those of Apache Kafka.

use milena::config::{
    AlterOperation, Alteration, BrokerScope, ConfigEntry, InvalidAlteration, LiveConfig, ServerConfig, describe_broker,
    describe_default_broker, validate_broker_alter,
};
use milena_metadata::{
    ConfigResourceType, ConfigType, MetadataImage, Record, record::ConfigRecord, topic_config::ConfigSource,
};

use crate::config::keys;

/// A broker with the static keys that produced `data/describe_broker.txt`.
fn described_config() -> ServerConfig {
    ServerConfig::from_properties(keys(
        "process.roles=broker,controller | node.id=1 | controller.quorum.voters=1@localhost:39093 | \
         listeners=PLAINTEXT://:39092,CONTROLLER://:39093 | advertised.listeners=PLAINTEXT://localhost:39092 | \
         controller.listener.names=CONTROLLER | log.dirs=/tmp/kafka-data | log.retention.hours=100 | \
         log.roll.hours=50 | offsets.topic.replication.factor=1 | transaction.state.log.replication.factor=1 | \
         transaction.state.log.min.isr=1 | super.users=User:x | some.unknown=1 | sasl.jaas.config=secretstuff | \
         ssl.keystore.password=pw",
    ))
    .unwrap()
}

/// An image with these dynamic configs: (resource name, keys).
fn image(configs: &[(&str, &str)]) -> MetadataImage {
    let records: Vec<Record> = configs
        .iter()
        .flat_map(|(resource, text)| keys(text).into_iter().map(move |(key, value)| (*resource, key, value)))
        .map(|(resource, key, value)| {
            Record::Config(ConfigRecord {
                resource_type: ConfigResourceType::Broker.id(),
                resource_name: resource.into(),
                name: key.into(),
                value: Some(value.into()),
            })
        })
        .collect();
    MetadataImage::from_records(&records, 1, 1)
}

fn shown(resource: &str, entry: &ConfigEntry) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let source = |source: ConfigSource| match source {
        ConfigSource::DynamicBrokerConfig => "DYNAMIC_BROKER_CONFIG",
        ConfigSource::DynamicDefaultBrokerConfig => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        ConfigSource::StaticBrokerConfig => "STATIC_BROKER_CONFIG",
        ConfigSource::DefaultConfig => "DEFAULT_CONFIG",
        other => panic!("a broker's config has no source {other:?}"),
    };
    let synonyms: Vec<String> = entry
        .synonyms
        .iter()
        .map(|synonym| format!("{{{}={} {}}}", synonym.name, text(&synonym.value), source(synonym.source)))
        .collect();
    format!(
        "D{resource}\t{}\t{}\t{}\t{}\t{}\t{}\t[{}]",
        entry.name,
        text(&entry.value),
        source(entry.source),
        entry.read_only,
        entry.sensitive,
        entry.kind.map_or("UNKNOWN", ConfigType::name),
        synonyms.join(" ")
    )
}

#[test]
fn broker_configs_are_described_as_kafka_does() {
    let config = described_config();
    let image = image(&[
        (
            "1",
            "message.max.bytes=2000001 | listener.name.plaintext.ssl.keystore.location=/x | \
             listener.name.plaintext.max.connections=5 | num.io.threads=16 | log.retention.ms=1000 | \
             log.cleanup.policy=compact | listeners=PLAINTEXT://:39092,CONTROLLER://:39093 | \
             max.connections.per.ip.overrides=nosuchhost.invalid:5 | leader.replication.throttled.rate=100 | \
             log.message.timestamp.type=LogAppendTime | unclean.leader.election.enable=true | \
             log.flush.interval.ms=500 | super.users=User:z | listener.name.foo.num.partitions=1 | \
             sasl.jaas.config=x | listener.name.plaintext.plain.sasl.jaas.config=x | remote.fetch.max.wait.ms=1000 | \
             group.share.assignment.interval.ms=500 | transaction.partition.verification.enable=false | \
             max.connections.per.ip=0",
        ),
        (
            "",
            "listener.name.plaintext.max.connections=5 | log.retention.ms=2000 | \
             leader.replication.throttled.rate=100 | min.insync.replicas=1",
        ),
    ]);
    let own = describe_broker(&image, 1, &config.static_config);
    let default = describe_default_broker(&image);
    assert_eq!(own.len(), 357);
    let ours: Vec<String> =
        own.iter().map(|entry| shown("1", entry)).chain(default.iter().map(|entry| shown("", entry))).collect();
    let kafkas: Vec<&str> =
        include_str!("../data/describe_broker.txt").lines().filter(|line| !line.starts_with('#')).collect();
    for (ours, kafkas) in ours.iter().zip(&kafkas) {
        if kafkas.contains("broker.heartbeat.interval.ms") {
            assert_eq!(*ours, kafkas.replace("2000", "500"), "a default of our own");
        } else {
            assert_eq!(ours, kafkas);
        }
    }
    assert_eq!(ours.len(), kafkas.len());
}

/// The session was 3 s whatever the interval was, and was described as 9 s.
#[test]
fn the_session_outlasts_the_heartbeats_and_is_described_as_it_is() {
    for (set, interval_ms, session_ms) in [
        ("node.id=1", 500, 9_000),
        ("broker.heartbeat.interval.ms=4000", 4_000, 9_000),
        ("broker.heartbeat.interval.ms=10000", 10_000, 21_000),
        ("broker.heartbeat.interval.ms=100 | broker.session.timeout.ms=700", 100, 700),
    ] {
        let config = ServerConfig::from_properties(keys(set)).unwrap();
        let described = describe_broker(&image(&[]), 1, &config.static_config);
        for (key, in_force, expected) in [
            ("broker.heartbeat.interval.ms", config.quorum.heartbeat_interval, interval_ms),
            ("broker.session.timeout.ms", config.quorum.session_timeout, session_ms),
        ] {
            let entry = described.iter().find(|entry| entry.name == key).unwrap();
            assert_eq!(in_force.as_millis(), expected, "{key} with {set}");
            assert_eq!(entry.value, Some(expected.to_string()), "{key} with {set}");
            assert_eq!(entry.synonyms[0].value, entry.value);
        }
    }
}

#[test]
fn alterations_of_a_broker_are_checked_as_kafka_does() {
    use AlterOperation::{Append, Set, Subtract};
    use BrokerScope::{ClusterDefault, ThisBroker};
    let config = described_config();
    let image = image(&[]);
    let alter = |scope, operation, text: &str| {
        let altered = keys(text);
        let alterations: Vec<Alteration<'_>> =
            altered.iter().map(|(name, value)| Alteration { name, operation, value: Some(value) }).collect();
        validate_broker_alter(&config, &image, scope, &alterations)
    };
    let refused = |scope, text: &str, message: &str| {
        assert_eq!(alter(scope, Set, text), Err(InvalidAlteration::InvalidRequest(message.to_owned())), "{text}");
    };
    let dynamic = |text: &str, message: &str| {
        let message = format!(
            "Invalid value org.apache.kafka.common.config.ConfigException: {message} for configuration Invalid dynamic \
             configuration"
        );
        refused(ThisBroker, text, &message);
    };
    refused(ThisBroker, "num.partitions=3", "Cannot update these configs dynamically: [num.partitions]");
    refused(
        ThisBroker,
        "num.partitions=3 | auto.create.topics.enable=false",
        "Cannot update these configs dynamically: [num.partitions, auto.create.topics.enable]",
    );
    refused(
        ThisBroker,
        "ssl.keystore.location=/x",
        "These security configs can be dynamically updated only per-listener using the listener prefix: \
         [ssl.keystore.location]",
    );
    for (text, keys) in
        [("listeners=PLAINTEXT://:39092", "[listeners]"), ("cordoned.log.dirs=*", "[cordoned.log.dirs]")]
    {
        let message =
            format!("Cannot update these configs at default cluster level, broker id must be specified: {keys}");
        refused(ClusterDefault, text, &message);
    }
    refused(
        ThisBroker,
        "group.share.assignment.interval.ms=15001",
        "group.share.assignment.interval.ms must be less than or equal to group.share.max.assignment.interval.ms",
    );
    refused(
        ThisBroker,
        "message.max.bytes=abc",
        "Invalid value abc for configuration message.max.bytes: Not a number of type INT",
    );
    refused(
        ThisBroker,
        "log.retention.ms=0",
        "requirement failed: log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
    );
    refused(
        ThisBroker,
        "leader.replication.throttled.rate=abc",
        "Invalid value abc for configuration leader.replication.throttled.rate: Not a number of type LONG",
    );
    refused(
        ThisBroker,
        "principal.builder.class=foo",
        "Invalid value foo for configuration principal.builder.class: Class foo could not be found.",
    );
    refused(
        ThisBroker,
        "group.consumer.assignment.interval.ms=99999",
        "group.consumer.assignment.interval.ms must be less than or equal to \
         group.consumer.max.assignment.interval.ms",
    );
    refused(
        ThisBroker,
        "listeners=PLAINTEXT://:39094",
        "requirement failed: controller.listener.names must contain at least one value appearing in the 'listeners' \
         configuration when running the KRaft controller role",
    );
    dynamic(
        "num.io.threads=17",
        "Dynamic thread count update validation failed for num.io.threads=17, value should not be greater than double \
         the current value 8",
    );
    dynamic(
        "num.io.threads=3",
        "Dynamic thread count update validation failed for num.io.threads=3, value should be at least half the current \
         value 8",
    );
    dynamic("max.connections=0", "Invalid max.connections 0");
    dynamic("listener.name.plaintext.max.connection.creation.rate=0", "Invalid max.connection.creation.rate 0");
    dynamic("log.cleaner.threads=3", "Log cleaner threads cannot be increased to more than double the current value 1");
    refused(ThisBroker, "log.cleaner.threads=0", "requirement failed: log.cleaner.threads must be at least 1");
    dynamic(
        "remote.log.reader.threads=3",
        "Dynamic thread count update validation failed for remote.log.reader.threads=3, value should be at least half \
         the current value 10",
    );
    dynamic(
        "log.local.retention.ms=-1",
        "Invalid value -1 for configuration log.local.retention.ms: Value must not be -1 as log.retention.ms value is \
         set as 360000000.",
    );
    dynamic(
        "log.local.retention.ms=360000001",
        "Invalid value 360000001 for configuration log.local.retention.ms: Value must not be more than \
         log.retention.ms property value: 360000000",
    );
    dynamic(
        "log.remote.copy.lag.ms=360000001",
        "Invalid value 360000001 for configuration log.remote.copy.lag.ms: Value must not exceed \
         log.local.retention.ms (effective value: 360000000)",
    );
    dynamic(
        "log.retention.bytes=5 | log.remote.copy.lag.bytes=6",
        "Invalid value 6 for configuration log.remote.copy.lag.bytes: Value must not exceed \
         log.local.retention.bytes (effective value: 5)",
    );
    dynamic(
        "metric.reporters=foo.Bar",
        "Validation of dynamic config update of Set(metric.reporters) failed with class class \
         kafka.server.DynamicMetricsReporters",
    );
    assert_eq!(
        alter(ThisBroker, Append, "message.max.bytes=5"),
        Err(InvalidAlteration::InvalidConfig(
            "Config value append is not allowed for config key: message.max.bytes".to_owned()
        ))
    );
    assert_eq!(
        alter(ThisBroker, Append, "retention.ms=5"),
        Err(InvalidAlteration::InvalidConfig("Unknown config name: retention.ms".to_owned()))
    );
    for (scope, operation, text) in [
        (ClusterDefault, Set, "message.max.bytes=2000000"),
        (ThisBroker, Set, "foo.bar=1"),
        (ThisBroker, Set, "super.users=User:z"),
        (ThisBroker, Set, "num.io.threads=16"),
        (ThisBroker, Set, "log.local.retention.ms=360000000"),
        (ThisBroker, Set, "log.local.retention.bytes=-1"),
        (ThisBroker, Set, "log.remote.copy.lag.ms=360000000 | log.remote.copy.lag.bytes=6"),
        (ThisBroker, Set, "metric.reporters=org.apache.kafka.common.metrics.JmxReporter"),
        (ThisBroker, Set, "listeners=PLAINTEXT://:39092,CONTROLLER://:39093"),
        (ThisBroker, Set, "group.share.assignment.interval.ms=15000"),
        (ThisBroker, Set, "listener.name.plaintext.ssl.keystore.location=/x"),
        (ClusterDefault, Set, "listener.name.plaintext.max.connections=5"),
        (ThisBroker, Append, "log.cleanup.policy=compact"),
        (ThisBroker, Subtract, "log.cleanup.policy=delete"),
    ] {
        assert_eq!(alter(scope, operation, text), Ok(()), "{text}");
    }
}

#[test]
fn cordoned_log_dirs_are_compared_by_their_absolute_paths() {
    let absolute = std::path::absolute("data").unwrap();
    let absolute = absolute.to_str().unwrap();
    for (log_dir, cordoned, is_accepted) in
        [("data", absolute, true), (absolute, "data", true), ("/data", "/data/", true), ("data", "other", false)]
    {
        let config = ServerConfig::from_properties([("log.dirs", log_dir), ("cordoned.log.dirs", cordoned)]);
        assert_eq!(config.is_ok(), is_accepted, "{cordoned} in {log_dir}");
    }
}

#[test]
fn the_tls_write_buffer_of_a_listener_may_be_set_for_all_brokers() {
    let name = "listener.name.plaintext.ssl.max.net.write.buffer.bytes";
    for (value, is_accepted) in [("65536", true), ("1", false)] {
        let set = Alteration { name, operation: AlterOperation::Set, value: Some(value) };
        let result = validate_broker_alter(&described_config(), &image(&[]), BrokerScope::ClusterDefault, &[set]);
        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
    }
}

#[test]
fn dynamic_values_take_effect_at_once_and_go_back_when_deleted() {
    let config = described_config();
    let live = LiveConfig::new(&config);
    assert_eq!(live.settings().max_connections, i32::MAX);
    live.on_image(&image(&[("", "max.connections=7 | fetch.max.bytes=5000 | log.retention.ms=9")]));
    assert_eq!(live.settings().max_connections, 7);
    assert_eq!(live.settings().log.retention_ms, 9);
    assert_eq!(live.settings().fetch_max_bytes, 57_671_680, "a read-only key stays what the file says");
    live.on_image(&image(&[("", "max.connections=7"), ("1", "max.connections=8"), ("2", "max.connections=9")]));
    assert_eq!(live.settings().max_connections, 8);
    live.on_image(&image(&[]));
    assert_eq!(live.settings().max_connections, i32::MAX);
    live.on_image(&image(&[("", "listener.name.plaintext.max.connections=5"), ("1", "max.connections=9")]));
    assert_eq!(live.settings().listener_limits["PLAINTEXT"].max_connections, Some(5));
    assert_eq!(live.settings().max_connections, 9);
}

#[test]
fn a_stored_value_that_cannot_be_read_costs_no_other_and_is_named() {
    let config = described_config();
    let live = LiveConfig::new(&config);
    let stored = image(&[
        ("", "log.retention.ms=9 | max.connections.per.ip.overrides=nobody | message.max.bytes=5000"),
        ("1", "log.retention.ms=a week | max.connections=8 | listener.name.plaintext.max.connections=many"),
    ]);
    let log = tempfile::NamedTempFile::new().unwrap();
    let writer = std::sync::Mutex::new(log.reopen().unwrap());
    let subscriber = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false).with_writer(writer);
    tracing::subscriber::with_default(subscriber.finish(), || live.on_image(&stored));

    assert_eq!(live.settings().max_connections, 8);
    assert_eq!(live.settings().log.max_message_bytes, 5000);
    assert_eq!(live.settings().log.retention_ms, 9, "what the value would have covered holds");
    assert_eq!(
        std::fs::read_to_string(log.path()).unwrap().lines().map(str::trim).collect::<Vec<_>>(),
        [
            "ERROR The dynamic broker config max.connections.per.ip.overrides is ignored: Invalid value nobody for \
             configuration max.connections.per.ip.overrides: nobody is not of the form host:limit. Set it again, or \
             delete it",
            "ERROR The dynamic broker config listener.name.plaintext.max.connections is ignored: Invalid value many \
             for configuration max.connections: Not a number of type INT. Set it again, or delete it",
            "ERROR The dynamic broker config log.retention.ms is ignored: Invalid value a week for configuration \
             log.retention.ms: Not a number of type LONG. Set it again, or delete it",
        ]
    );
}

#[test]
fn stored_values_that_cannot_be_read_are_deleted_one_by_one() {
    let config = described_config();
    let stored = image(&[
        ("", "log.retention.ms=a week | max.connections=many"),
        ("1", "log.segment.bytes=large | log.cleaner.threads=few"),
    ]);
    let alter = |scope, name, operation, value| {
        validate_broker_alter(&config, &stored, scope, &[Alteration { name, operation, value }])
    };
    for (scope, name) in [
        (BrokerScope::ClusterDefault, "log.retention.ms"),
        (BrokerScope::ClusterDefault, "max.connections"),
        (BrokerScope::ThisBroker, "log.segment.bytes"),
        (BrokerScope::ThisBroker, "log.cleaner.threads"),
    ] {
        assert_eq!(alter(scope, name, AlterOperation::Delete, None), Ok(()), "{name}");
        assert!(alter(scope, name, AlterOperation::Set, Some("none")).is_err(), "{name}");
    }
}

#[test]
fn configs_that_an_older_kafka_stored_can_be_deleted_and_block_nothing() {
    let config = described_config();
    let stored = "log.message.format.version=2.8 | log.segment.bytes=1024 | metric.reporters=com.example.Reporter | \
                  advertised.listeners=PLAINTEXT://old:1 | listeners=PLAINTEXT://:1 | ssl.keystore.type=JKS | \
                  principal.builder.class=com.example.Builder";
    let image = image(&[("1", stored), ("", "log.message.downconversion.enable=false | log.dirs=/old")]);
    let check = |scope, name: &str, operation, value| {
        let alterations = [Alteration { name, operation, value }];
        assert_eq!(validate_broker_alter(&config, &image, scope, &alterations), Ok(()), "{name}");
    };

    for scope in [BrokerScope::ThisBroker, BrokerScope::ClusterDefault, BrokerScope::AtController(Some(1))] {
        check(scope, "log.retention.ms", AlterOperation::Set, Some("5"));
    }
    for (name, _) in keys(stored) {
        check(BrokerScope::ThisBroker, &name, AlterOperation::Delete, None);
    }
}

/// Milena 0.6.0 stored the keys of Kafka 4.4 unchecked.
#[test]
fn a_stored_copy_lag_above_the_retention_blocks_no_change_that_leaves_the_logs_alone() {
    let stored = image(&[("", "log.remote.copy.lag.ms=999999999999 | max.decompressed.message.bytes=0")]);
    let alter = |name, operation, value| {
        let alterations = [Alteration { name, operation, value }];
        validate_broker_alter(&described_config(), &stored, BrokerScope::ClusterDefault, &alterations)
    };
    assert_eq!(alter("max.connections", AlterOperation::Set, Some("5")), Ok(()));
    assert_eq!(alter("log.remote.copy.lag.ms", AlterOperation::Delete, None), Ok(()));
}

#[test]
fn the_removed_limit_of_timestamps_acts_in_each_layer() {
    let file = keys("log.message.timestamp.difference.max.ms=5 | log.message.timestamp.before.max.ms=6");
    let live = LiveConfig::new(&ServerConfig::from_properties(file).unwrap());
    let limits = || {
        let log = live.settings().log.clone();
        (log.message_timestamp_before_max_ms, log.message_timestamp_after_max_ms)
    };
    assert_eq!(limits(), (6, 5));

    let default = ("", "log.message.timestamp.difference.max.ms=7");
    live.on_image(&image(&[default, ("1", "log.message.timestamp.after.max.ms=8")]));
    assert_eq!(limits(), (7, 8));
}
