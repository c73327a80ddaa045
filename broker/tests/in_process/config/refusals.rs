//! The values and combinations that Kafka refuses, with its words.

use super::refused;

#[test]
fn refuses_bad_values_in_kafkas_words() {
    let invalid = |key: &str, value: &str, reason: &str| {
        refused(&format!("{key}={value}"), &format!("Invalid value {value} for configuration {key}: {reason}"));
    };
    invalid("num.partitions", "abc", "Not a number of type INT");
    invalid("num.partitions", "", "Not a number of type INT");
    invalid("num.partitions", "99999999999", "Not a number of type INT");
    invalid("num.partitions", "0", "Value must be at least 1");
    invalid("node.id", "-3", "Value must be at least 0");
    invalid("auto.create.topics.enable", "yes", "Expected value to be either true or false");
    invalid("log.cleanup.policy", "foo", "String must be one of: compact, delete");
    invalid("compression.type", "foo", "String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer");
    invalid("compression.gzip.level", "0", "Value must be between 1 and 9 or equal to -1");
    invalid("compression.zstd.level", "99", "Value must be no more than 22");
    invalid("log.cleaner.min.cleanable.ratio", "2.0", "Value must be no more than 1");
    invalid("transaction.state.log.replication.factor", "70000", "Not a number of type SHORT");
    invalid("log.cleaner.io.max.bytes.per.second", "x", "Not a number of type DOUBLE");
    invalid("log.flush.interval.ms", "x", "Not a number of type LONG");
    invalid("log.segment.bytes", "100", "Value must be at least 1048576");
    invalid("fetch.max.bytes", "1", "Value must be at least 1024");
    invalid("process.roles", "zebra", "String must be one of: broker, controller");
    invalid(
        "group.consumer.migration.policy",
        "x",
        "String must be one of (case insensitive): DISABLED, DOWNGRADE, UPGRADE, BIDIRECTIONAL",
    );
    refused("log.dirs=", "Configuration 'log.dirs' must not be empty. Valid values include: any non-empty value");
    refused(
        "process.roles=",
        "Configuration 'process.roles' must not be empty. Valid values include: [broker, controller]",
    );
    refused("offsets.topic.compression.codec=7", "Unknown compression type id: 7");
}

#[test]
fn refuses_what_two_keys_together_forbid() {
    refused(
        "broker.id=2",
        "`node.id` and `broker.id` must be set to the same value. `broker.id` is deprecated, please use `node.id` \
         instead.",
    );
    refused("log.retention.ms=0", "log.retention.ms must be unlimited (-1) or, greater than or equal to 1");
    refused("log.retention.hours=0", "log.retention.ms must be unlimited (-1) or, greater than or equal to 1");
    refused(
        "max.connections.per.ip=0",
        "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides property is set.",
    );
    refused(
        "queued.max.request.bytes=5",
        "queued.max.request.bytes must be larger or equal to socket.request.max.bytes",
    );
    refused(
        "replica.lag.time.max.ms=100",
        "replica.fetch.wait.max.ms should always be less than or equal to replica.lag.time.max.ms to prevent frequent \
         changes in ISR",
    );
    refused(
        "log.cleaner.dedupe.buffer.size=100",
        "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.",
    );
    refused(
        "group.consumer.session.timeout.ms=1",
        "group.consumer.session.timeout.ms must be greater than or equal to group.consumer.min.session.timeout.ms",
    );
    refused(
        "cordoned.log.dirs=/zz",
        "All entries in cordoned.log.dirs must be present in log.dirs or log.dir. Missing entries : /zz",
    );
    refused(
        "controller.quorum.voters=2@localhost:9093",
        "If process.roles contains the 'controller' role, the node id 1 must be included in the set of voters \
         controller.quorum.voters=Set(2)",
    );
    refused(
        "controller.quorum.voters=1@localhost",
        "Failed to parse host name from entry 1@localhost for the configuration controller.quorum.voters. Each entry \
         should be in the form `{id}@{host}:{port}`.",
    );
}

#[test]
fn refuses_listeners_as_kafka_does() {
    refused(
        "advertised.listeners=PLAINTEXT://0.0.0.0:9092",
        "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0. Use a routable IP address.",
    );
    let creating = |listeners: &str, reason: &str| {
        let list = format!("[{}]", listeners.replace(',', ", "));
        let reason = reason.replace("LIST", &list);
        refused(
            &format!(
                "listeners={listeners} | \
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT,CONTROLLER:PLAINTEXT"
            ),
            &format!("Error creating broker listeners from '{list}': {reason}"),
        );
    };
    creating("PLAINTEXT://:9092,CONTROLLER://:9092", "Each listener must have a different port, listeners: LIST");
    creating(
        "PLAINTEXT://:9092,PLAINTEXT://:9094,CONTROLLER://:9093",
        "Each listener must have a different name, listeners: LIST",
    );
    creating(
        "PLAINTEXT://127.0.0.1:9092,B://127.0.0.2:9092,CONTROLLER://:9093",
        "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6, listeners: LIST, \
         port: 9092",
    );
    creating("INTERNAL://:9092,CONTROLLER://:9093", "No security protocol defined for listener INTERNAL");
    creating("PLAINTEXT:9092", "Unable to parse PLAINTEXT:9092 to a broker endpoint");
    refused(
        "listeners=PLAINTEXT://:9092",
        "controller.listener.names must contain at least one value appearing in the 'listeners' configuration when \
         running the KRaft controller role",
    );
    refused(
        "controller.listener.names=CONTROLLER,FOO",
        "controller.listener.names must only contain values appearing in the 'listeners' configuration when running \
         the KRaft controller role",
    );
    refused(
        "listeners=CONTROLLER://:9093",
        "There must be at least one broker advertised listener. Perhaps all listeners appear in \
         controller.listener.names?",
    );
    let named = "listeners=INTERNAL://:9092,EXTERNAL://:9094,CONTROLLER://:9093 | \
                 listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT";
    refused(
        named,
        "inter.broker.listener.name must be a listener name defined in advertised.listeners. The valid options based \
         on currently configured listeners are INTERNAL,EXTERNAL",
    );
    refused(
        &format!("{named} | inter.broker.listener.name=OTHER"),
        "Listener with name OTHER defined in inter.broker.listener.name not found in listener.security.protocol.map.",
    );
    refused(
        "inter.broker.listener.name=PLAINTEXT | security.inter.broker.protocol=PLAINTEXT",
        "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set.",
    );
    refused(
        "listener.security.protocol.map=OTHER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT | \
         advertised.listeners=PLAINTEXT://b:19092,OTHER://c:1",
        "advertised.listeners listener names must be equal to or a subset of the ones defined in listeners. Found \
         PLAINTEXT,OTHER. The valid options based on the current configuration are PLAINTEXT,CONTROLLER",
    );
    refused(
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXTX,CONTROLLER:PLAINTEXT",
        "Invalid security protocol `PLAINTEXTX` defined in listener.security.protocol.map",
    );
}
