//! What a configuration becomes, and in which words it is refused. The texts are those of Apache Kafka 4.4.0's
//! `KafkaConfig`, without the "requirement failed: " that a reader of a terminal has no use for.

mod as_saved;
mod refusals;

use std::path::PathBuf;

use milena::config::{Advertised, Bind, Endpoint, Loaded, ServerConfig, Sources, load};

/// A combined node as Kafka's own file describes it; a case adds to it or replaces.
const BASE: &str = "process.roles=broker,controller | node.id=1 | controller.listener.names=CONTROLLER | \
                    listeners=PLAINTEXT://:9092,CONTROLLER://:9093 | controller.quorum.voters=1@localhost:9093";

/// A file that Kafka starts with, too; a case puts its own lines before it or after it.
const COMPLETE: &str = "node.id=7
listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=localhost:9093
process.roles=broker,controller
log.dirs=/data/a
";

pub(crate) fn keys(text: &str) -> Vec<(String, String)> {
    text.split(" | ")
        .filter(|line| !line.is_empty())
        .map(|line| {
            let (key, value) = line.split_once('=').expect("key=value");
            (key.trim().to_owned(), value.to_owned())
        })
        .collect()
}

fn with_base(text: &str) -> Result<ServerConfig, String> {
    let mut all = keys(BASE);
    all.extend(keys(text));
    ServerConfig::from_properties(all).map_err(|error| error.to_string())
}

#[track_caller]
fn refused(text: &str, expected: &str) {
    match with_base(text) {
        Ok(_) => panic!("accepted: {text}"),
        Err(message) => assert_eq!(message, expected, "{text}"),
    }
}

#[track_caller]
fn accepted(text: &str) -> ServerConfig {
    with_base(text).unwrap_or_else(|message| panic!("{text}: {message}"))
}

fn endpoint(host: &str, port: u16) -> Advertised {
    Advertised::Endpoint(Endpoint { host: host.to_owned(), port })
}

/// (name, bind, port, advertised) of every client listener.
fn listeners(config: &ServerConfig) -> Vec<(&str, Bind, u16, Advertised)> {
    config
        .listeners
        .iter()
        .map(|listener| (listener.name.as_str(), listener.bind.clone(), listener.port, listener.advertised.clone()))
        .collect()
}

fn sources(environment: &str, overrides: &str) -> Sources {
    Sources { file: None, environment: keys(environment), overrides: keys(overrides) }
}

/// What a file becomes; messages call it FILE.
fn with_file(bytes: impl AsRef<[u8]>, environment: &str) -> Result<Loaded, String> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    std::fs::write(&file, bytes).unwrap();
    let shown = file.display().to_string();
    let loaded = load(&Sources { file: Some(file), environment: keys(environment), overrides: Vec::new() });
    let mut loaded = loaded.map_err(|error| error.to_string().replace(&shown, "FILE"))?;
    for message in loaded.warnings.iter_mut().chain(&mut loaded.notes) {
        *message = message.replace(&shown, "FILE");
    }
    Ok(loaded)
}

#[test]
fn a_listener_with_tls_needs_a_certificate() {
    let text = format!("{COMPLETE}listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT");
    assert!(with_file(text, "").unwrap_err().contains("the listener has no certificate"));
}

#[test]
fn never_starts_open_where_security_was_asked_for() {
    for text in [
        "listener.name.plaintext.principal.builder.class=com.example.Builder",
        "authorizer.class.name=com.example.Authorizer",
        "principal.builder.class=com.example.Builder",
        "sasl.server.callback.handler.class=com.example.Handler",
        "create.topic.policy.class.name=com.example.Policy",
        "client.quota.callback.class=com.example.Quota",
        "remote.log.storage.manager.class.name=com.example.Manager",
        "config.providers=env | broker.rack=${env:RACK}",
    ] {
        let message = with_base(text).expect_err(text);
        assert!(message.contains(" is not supported: ") && !message.contains('\n'), "{text}: {message}");
    }
}

#[test]
fn the_reporter_of_cruise_control_gets_advice() {
    let reporter = "metric.reporters=com.linkedin.kafka.cruisecontrol.metricsreporter.CruiseControlMetricsReporter";
    assert!(load(&sources("", reporter)).unwrap().warnings.join("\n").contains("milena rebalance"));
}

#[test]
fn a_store_without_the_switch_of_tiered_storage_causes_a_warning() {
    let warnings = |overrides| load(&sources("", overrides)).unwrap().warnings.join("\n");
    assert!(warnings("rsm.config.dir=/shared").contains("remote.log.storage.system.enable is false"));
    assert!(!warnings("rsm.config.dir=/shared | remote.log.storage.system.enable=true").contains("rsm.config.dir"));
}

#[test]
fn separate_roles_have_their_own_listeners_and_places_in_the_quorum() {
    let controller = accepted("process.roles=controller | listeners=CONTROLLER://:9093");
    assert!(controller.listeners.is_empty());
    assert_eq!(controller.controller_listeners.len(), 1);
    let found = "controller.quorum.voters= | controller.quorum.bootstrap.servers=localhost:9093";
    for more in ["node.id=2", &format!("node.id=2 | {found}")] {
        let broker = accepted(&format!("process.roles=broker | listeners=PLAINTEXT://:9092 | {more}"));
        assert_eq!((broker.listeners.len(), broker.controller_listeners.len()), (1, 0));
    }
    for (text, message) in [
        ("process.roles=controller", "The listeners config must only contain KRaft controller listeners"),
        (
            "process.roles=controller | listeners=CONTROLLER://:9093 | inter.broker.listener.name=CONTROLLER",
            "controller.listener.names must not contain an explicitly set inter.broker.listener.name",
        ),
        ("process.roles=broker | node.id=2", "controller.listener.names must not contain a value appearing in"),
        (
            "process.roles=broker | listeners=PLAINTEXT://:9092",
            "If process.roles contains just the 'broker' role, the node id 1 must not be included in the set of voters \
             controller.quorum.voters=Set(1)",
        ),
        (
            "process.roles=broker | listeners=PLAINTEXT://:9092 | controller.quorum.voters=",
            "If using process.roles, either controller.quorum.bootstrap.servers must contain",
        ),
    ] {
        let refused = with_base(text).expect_err(text);
        assert!(refused.contains(message), "{text}: {refused}");
    }
}

#[test]
fn several_plaintext_listeners_keep_their_names_and_addresses() {
    let config = accepted(
        "listeners=internal://127.0.0.1:9092,EXTERNAL://:9094,V6://[::1]:9095,CONTROLLER://:9093 | \
         listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:plaintext,V6:PLAINTEXT,CONTROLLER:PLAINTEXT | \
         inter.broker.listener.name=INTERNAL | \
         advertised.listeners=INTERNAL://a:9092,EXTERNAL://kafka.example.com:19094,V6://[::1]:9095",
    );
    assert_eq!(
        listeners(&config),
        [
            ("INTERNAL", Bind::Host("127.0.0.1".to_owned()), 9092, endpoint("a", 9092)),
            ("EXTERNAL", Bind::Wildcard, 9094, endpoint("kafka.example.com", 19094)),
            ("V6", Bind::Host("::1".to_owned()), 9095, endpoint("::1", 9095)),
        ]
    );
    assert_eq!(config.inter_broker_listener_name, "INTERNAL");
    assert_eq!(config.controller_listeners.len(), 1);
}

#[test]
fn an_unadvertised_wildcard_is_advertised_as_the_client_reached_it() {
    for host in ["", "0.0.0.0", "[::]"] {
        let config = accepted(&format!("listeners=PLAINTEXT://{host}:9092,CONTROLLER://:9093"));
        assert_eq!(config.listeners[0].advertised, Advertised::AsReached, "{host}");
    }
    let named = accepted("listeners=PLAINTEXT://h:9092,CONTROLLER://:9093");
    assert_eq!(named.listeners[0].advertised, endpoint("h", 9092));
}

#[test]
fn empty_list_items_are_dropped() {
    let config = accepted("advertised.listeners=PLAINTEXT://h:1, | log.dirs=/a,, /b ,/a");
    assert_eq!(config.listeners[0].advertised, endpoint("h", 1));
    assert_eq!(config.log_dirs, [PathBuf::from("/a"), PathBuf::from("/b")]);
}

#[test]
fn cve_2026_82266_without_any_configuration_the_shipped_values_hold_on_loopback() {
    let Loaded { config, warnings, .. } = load(&sources("", "")).unwrap();
    assert_eq!(listeners(&config), [("PLAINTEXT", Bind::Loopback, 9092, endpoint("localhost", 9092))]);
    assert_eq!(config.node_id, 1);
    assert_eq!(config.log_dirs, [PathBuf::from("./milena-data")]);
    assert_eq!(config.settings.offsets_topic_replication_factor, 1);
    assert_eq!(config.static_config["transaction.state.log.min.isr"], "1");
    assert_eq!(config.settings.min_insync_replicas, 1);
    assert_eq!(warnings, Vec::<String>::new());
}

#[test]
fn the_first_rebalance_waits_as_in_kafka_unless_there_is_no_file() {
    let delay_ms = |environment, overrides| {
        load(&sources(environment, overrides)).unwrap().config.settings.groups.group_initial_rebalance_delay_ms
    };
    assert_eq!(delay_ms("", ""), 0);
    assert_eq!(delay_ms("KAFKA_HEAP_OPTS=-Xmx1g | CLUSTER_ID=abc", "num.partitions=3"), 0);
    assert_eq!(delay_ms("", "group.initial.rebalance.delay.ms=7"), 7);
    assert_eq!(delay_ms("KAFKA_LISTENERS=PLAINTEXT://:9092", ""), 0);
    assert_eq!(delay_ms("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=5", ""), 5);
    let file = with_file(COMPLETE, "").unwrap().config;
    assert_eq!(file.settings.groups.group_initial_rebalance_delay_ms, 3000);
}

#[test]
fn the_environment_lies_over_the_shipped_values_and_overrides_over_both() {
    let environment = "KAFKA_NUM_PARTITIONS=3 | KAFKA_LOG_DIR=/x | CLUSTER_ID=abc | KAFKA_HEAP_OPTS=-Xmx1g";
    let config = load(&sources(environment, "num.partitions=5")).unwrap().config;
    assert_eq!(config.static_config["num.partitions"], "5");
    assert_eq!(config.log_dirs, [PathBuf::from("/x")]);
    assert_eq!(config.cluster_id.as_deref(), Some("abc"));
    assert_eq!(config.settings.offsets_topic_replication_factor, 1);
    assert_eq!(config.listeners[0].bind, Bind::Loopback);
}

#[test]
fn listeners_from_the_environment_leave_loopback() {
    let config = load(&sources("KAFKA_LISTENERS=PLAINTEXT://:19092", "")).unwrap().config;
    assert_eq!(listeners(&config), [("PLAINTEXT", Bind::Wildcard, 19092, Advertised::AsReached)]);
    let advertised = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://example.com:9092 | KAFKA_HOST_NAME=0.0.0.0";
    let config = load(&sources(advertised, "")).unwrap().config;
    assert_eq!(listeners(&config), [("PLAINTEXT", Bind::Loopback, 9092, endpoint("example.com", 9092))]);
}

#[test]
fn a_file_means_what_kafka_makes_of_it() {
    let text = "process.roles=broker,controller\nnode.id=7\nlisteners=PLAINTEXT://:9092\n";
    let Loaded { config, .. } = with_file(text, "KAFKA_NUM_PARTITIONS=2").unwrap();
    assert_eq!(config.node_id, 7);
    assert_eq!(config.static_config["num.partitions"], "2");
    assert_eq!(config.settings.offsets_topic_replication_factor, 3);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kafka-logs")]);
    assert_eq!(config.listeners[0].bind, Bind::Wildcard);
}

/// `config/server.properties` of Kafka 4.3.1 without its comments.
const SHIPPED: &str = "process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/tmp/kraft-combined-logs
num.partitions=1
num.recovery.threads.per.data.dir=2
offsets.topic.replication.factor=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
#log.flush.interval.messages=10000
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

#[test]
fn kafkas_own_file_starts_as_it_is() {
    let Loaded { config, .. } = with_file(SHIPPED, "").unwrap();
    assert_eq!(listeners(&config), [("PLAINTEXT", Bind::Wildcard, 9092, endpoint("localhost", 9092))]);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/kraft-combined-logs")]);
}

#[test]
fn a_receive_buffer_that_nobody_chose_is_the_systems() {
    let receive_buffer = |text: &str| with_base(text).unwrap().settings.socket_receive_buffer_bytes;
    assert_eq!(receive_buffer(""), -1);
    assert_eq!(receive_buffer("socket.receive.buffer.bytes=102400"), -1);
    assert_eq!(receive_buffer("socket.receive.buffer.bytes=-1"), -1);
    assert_eq!(receive_buffer("socket.receive.buffer.bytes=65536"), 65_536);
}

/// What Kafka refuses and what harms nobody here goes on with Kafka's reason in a warning.
#[test]
fn a_relation_between_keys_that_kafka_refuses_is_refused_where_it_harms_and_told_where_not() {
    refused(
        "group.consumer.heartbeat.interval.ms=45000 | group.consumer.max.heartbeat.interval.ms=45000",
        "group.consumer.heartbeat.interval.ms must be less than group.consumer.session.timeout.ms",
    );
    accepted("group.consumer.heartbeat.interval.ms=44999 | group.consumer.max.heartbeat.interval.ms=44999");
    for (overrides, reason) in [
        (
            "group.share.heartbeat.interval.ms=45000 | group.share.max.heartbeat.interval.ms=45000",
            "group.share.heartbeat.interval.ms must be less than group.share.session.timeout.ms",
        ),
        (
            "group.streams.heartbeat.interval.ms=45000 | group.streams.max.heartbeat.interval.ms=45000",
            "group.streams.heartbeat.interval.ms must be less than group.streams.session.timeout.ms",
        ),
        (
            "connections.max.idle.ms=100",
            "connection.failed.authentication.delay.ms=100 should always be less than connections.max.idle.ms=100 to \
             prevent failed authentication responses from timing out",
        ),
        (
            "group.share.max.share.sessions=100",
            "group.share.max.share.sessions must be greater than or equal to group.share.max.size",
        ),
        (
            "group.share.session.timeout.ms=1000",
            "group.share.session.timeout.ms must be greater than or equal to group.share.min.session.timeout.ms",
        ),
        (
            "group.streams.max.assignment.interval.ms=500",
            "group.streams.assignment.interval.ms must be less than or equal to group.streams.max.assignment.interval.ms",
        ),
        ("group.coordinator.rebalance.protocols=consumer", "Disabling the 'classic' protocol is not supported."),
        (
            "group.streams.task.offset.interval.ms=1",
            "group.streams.task.offset.interval.ms must be greater than or equal to \
             group.streams.min.task.offset.interval.ms",
        ),
        (
            "group.consumer.assignors=range,org.apache.kafka.coordinator.group.assignor.RangeAssignor",
            "group.consumer.assignors lists the assignor range twice",
        ),
    ] {
        let warnings = load(&sources("", overrides)).unwrap().warnings;
        let expected = format!("Kafka refuses this configuration: {reason}");
        assert!(warnings.contains(&expected), "{overrides}: {warnings:#?}");
    }
    let idle_for_ever = load(&sources("", "connections.max.idle.ms=-1")).unwrap();
    assert_eq!(idle_for_ever.warnings, Vec::<String>::new());
}

/// An older Kafka ignores these keys, whatever their values are.
#[test]
fn no_value_of_a_key_that_kafka_4_4_added_prevents_a_start() {
    for (key, value, warning) in [
        ("max.decompressed.message.bytes", "0", "is ignored"),
        ("log.remote.copy.lag.ms", "an hour", "is ignored"),
        ("sasl.oauthbearer.allow.unverified.issuer", "yes", "is ignored"),
        ("group.streams.assignors", "", "is ignored"),
        ("group.streams.assignors", "com.example.Assignor", "without effect"),
        ("group.streams.topology.description.plugin.class", "com.example.Store", "without effect"),
        ("group.streams.rack.aware.assignment.tags", "zone,zone", "twice"),
        ("max.partitions.per.fetch.session", "1", "without effect"),
        ("message.max.array.length", "1", "without effect"),
        ("ssl.max.net.write.buffer.bytes", "65536", "without effect"),
        ("ssl.max.net.write.buffer.bytes", "65535", "is ignored"),
    ] {
        let Loaded { config, warnings, .. } = with_file(format!("{COMPLETE}{key}={value}\n"), "").unwrap();
        assert!(warnings.iter().any(|line| line.contains(key) && line.contains(warning)), "{key}: {warnings:#?}");
        assert_eq!(config.static_config.contains_key(key), warning != "is ignored", "{key}");
    }
}

#[test]
fn only_kafkas_own_assignors_are_accepted() {
    accepted("group.consumer.assignors=range,org.apache.kafka.coordinator.group.assignor.UniformAssignor");
    for (assignors, class) in [("uniform,com.example.Sticky", "com.example.Sticky"), ("UNIFORM", "UNIFORM")] {
        refused(
            &format!("group.consumer.assignors={assignors}"),
            &format!(
                "group.consumer.assignors={assignors} is not supported: Class {class} cannot be found; this broker \
                 supports the uniform and range assignors"
            ),
        );
    }
}

#[test]
fn a_file_of_the_zookeeper_era_starts_combined_with_warnings() {
    let text = "broker.id=4\nport=19092\nhost.name=127.0.0.1\nadvertised.host.name=kafka.example.com\n\
                zookeeper.connect=zk:2181\nzookeeper.connection.timeout.ms=6000\nlog.dirs=/tmp/kafka-logs\n\
                log.message.format.version=2.8\nmy.own.key=1\n";
    let Loaded { config, warnings, .. } = with_file(text, "").unwrap();
    assert_eq!(config.node_id, 4);
    assert!(config.process_roles.broker && config.process_roles.controller);
    assert_eq!(
        listeners(&config),
        [("PLAINTEXT", Bind::Host("127.0.0.1".to_owned()), 19092, endpoint("kafka.example.com", 19092))]
    );
    let zookeeper = config.quorum.zookeeper.unwrap();
    assert_eq!((&*zookeeper.connect, zookeeper.connection_timeout.as_millis()), ("zk:2181", 6000));
    let with_roles = with_file(format!("{text}process.roles=broker,controller"), "").unwrap();
    assert_eq!(with_roles.config.quorum.zookeeper, None);
    assert!(with_roles.warnings.iter().any(|warning| warning.starts_with("zookeeper.connect")));
    for key in ["port", "advertised.host.name", "log.message.format.version", "my.own.key"] {
        let names = |warning: &&String| warning.split([' ', ',', ':', ';']).any(|word| word == key);
        assert_eq!(warnings.iter().filter(names).count(), 1, "{key} in {warnings:#?}");
    }
}

#[test]
fn the_environment_of_testcontainers_is_a_configuration() {
    let environment = "KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094 | \
                       KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT | \
                       KAFKA_INTER_BROKER_LISTENER_NAME=BROKER | KAFKA_PROCESS_ROLES=broker,controller | \
                       KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER | KAFKA_NODE_ID=1 | \
                       KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 | KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 | \
                       KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807 | KAFKA_JMX_PORT=9101 | \
                       KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 | CLUSTER_ID=4L6g3nShT-eMCtK--X86sw | \
                       KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:32768,BROKER://172.17.0.2:9093,";
    let Loaded { config, warnings, .. } = load(&sources(environment, "")).unwrap();
    let any = || Bind::Host("0.0.0.0".to_owned());
    assert_eq!(
        listeners(&config),
        [
            ("PLAINTEXT", any(), 9092, endpoint("localhost", 32768)),
            ("BROKER", any(), 9093, endpoint("172.17.0.2", 9093)),
        ]
    );
    assert_eq!(config.static_config["offsets.topic.num.partitions"], "1");
    assert_eq!(config.settings.groups.group_initial_rebalance_delay_ms, 0);
    assert_eq!(
        warnings,
        ["advertised.listeners in the variable KAFKA_ADVERTISED_LISTENERS has a comma without a value, which Kafka \
             refuses; remove the comma"]
    );
}

#[test]
fn users_of_an_authorizer_that_is_not_there_are_named_with_that_reason() {
    let loaded = with_file(format!("{COMPLETE}super.users=User:admin\nssl.client.auth=required"), "").unwrap();
    assert_eq!(
        loaded.warnings,
        [
            "these keys are accepted without effect, since authorizer.class.name is not set: super.users",
            "these keys are accepted without effect, since no listener uses TLS: ssl.client.auth",
        ]
    );
}

#[test]
fn a_missing_or_broken_file_is_one_line() {
    let missing = load(&Sources { file: Some("/does/not/exist".into()), ..Sources::default() }).unwrap_err();
    assert_eq!(
        missing.to_string(),
        "cannot read the configuration file /does/not/exist: No such file or directory (os error 2)"
    );
    let broken = with_file("a=1\nb=\\u12", "").unwrap_err();
    assert!(broken.ends_with("malformed \\uxxxx encoding in line 2; write \\\\ for a backslash"), "{broken}");
}
