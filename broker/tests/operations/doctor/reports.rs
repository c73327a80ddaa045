//! Thirty situations from public reports, each named by its GitHub repository and issue. Each test lists all findings
//! in the order of the report, so the first one is the doctor's answer, and a false one fails the test.

use std::{fs, io::Read as _, net::TcpListener, thread};

use milena_doctor::Diagnosis;
use milena_protocol::coordinator_key::partition_for;
use milena_test_nodes::{Nodes, Process, Voters, free_port};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

use super::{
    access::SHOP,
    assert_evidence,
    cluster::commit,
    cure,
    lone_node::produce,
    security::{authority, tls_listener},
    until_diagnosis_as,
    way::unknown_host,
};

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    super.users=User:ANONYMOUS";
const SCRAM: &str = r#"security.protocol=SASL_PLAINTEXT
    sasl.mechanism=SCRAM-SHA-512
    sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="shop" password="secret";"#;

#[track_caller]
fn expect(words: &str, client_properties: &str, expected: &[&str]) -> Diagnosis {
    until_diagnosis_as(words, client_properties, |diagnosis| {
        diagnosis.report.findings.iter().map(|finding| finding.id).eq(expected.iter().copied())
    })
}

/// Starts a node with a topic `orders` that has three records, and returns the options that ask about it.
fn with_orders(properties: &str) -> (Nodes, String) {
    let nodes = Nodes::started(1, properties);
    nodes.run("topics --create --topic orders");
    (0..3).for_each(|_| produce(&nodes, "orders", None, 30));
    let words = format!("{} --topic orders", nodes.address(1));
    (nodes, words)
}

#[test]
fn addresses() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let [named, published] = ["NAMED", "PUBLISHED"].map(|name| nodes.add_listener(1, name, "PLAINTEXT"));
    let (own, host, port) = (nodes.address(1), unknown_host(), free_port());
    nodes.set_all(&format!("advertised.listeners=PLAINTEXT://{own},NAMED://{host}:9092,PUBLISHED://127.0.0.1:{port}"));
    nodes.start_all();

    // confluentinc/confluent-kafka-go 70: the broker advertises the name of its container.
    expect(&named, "", &["advertised-name-unknown"]);
    // provectus/kafka-ui 2021: it advertises loopback to a client from elsewhere.
    expect(&own.replace("127.0.0.1", "0.0.0.0"), "", &["advertised-localhost"]);
    // bitnami/bitnami-docker-kafka 265: it advertises the port inside the container.
    expect(&published, "", &["advertised-unreachable"]);

    // dpkp/kafka-python 1431: the port is ZooKeeper's, which reads and closes.
    let zookeeper = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = zookeeper.local_addr().unwrap().to_string();
    thread::spawn(move || zookeeper.incoming().for_each(|it| drop(it.and_then(|mut it| it.read(&mut [0; 64])))));
    expect(&address, "", &["not-kafka"]);
}

#[test]
fn logins_and_acls() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let (issuer, truststore) = authority(nodes.dir(), "own");
    let [both, mutual] = ["BOTH", "MUTUAL"].map(|name| tls_listener(&mut nodes, &issuer, name, "127.0.0.1", 100));
    let plain = nodes.add_listener(1, "LOGIN", "SASL_PLAINTEXT");
    let module = "sasl.jaas.config=org.apache.kafka.common.security";
    nodes.set(1, &format!(
        "{AUTHORIZER}\n{truststore}
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,BOTH:SASL_SSL,MUTUAL:SSL,LOGIN:SASL_PLAINTEXT
         ssl.keystore.type=PEM
         listener.name.mutual.ssl.client.auth=required
         listener.name.both.sasl.enabled.mechanisms=SCRAM-SHA-512
         listener.name.both.scram-sha-512.{module}.scram.ScramLoginModule required;
         listener.name.login.sasl.enabled.mechanisms=PLAIN
         listener.name.login.plain.{module}.plain.PlainLoginModule required user_shop=secret;"
    ));
    nodes.start_all();
    nodes.run("topics --create --topic orders");

    let (mut parameters, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "shop");
    parameters.distinguished_name.push(DnType::CommonName, "ui");
    let keystore = nodes.dir().join("ui.pem");
    fs::write(&keystore, key.serialize_pem() + &parameters.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    let ui = format!(
        "security.protocol=SSL\n{truststore}\nssl.keystore.type=PEM\nssl.keystore.location={}",
        keystore.display()
    );

    // tulios/kafkajs 249: the client has SASL without TLS.
    expect(&both, SCRAM, &["tls-required"]);
    // strimzi/strimzi-kafka-operator 3036: the certificate has the address, and lacks the name.
    expect(&mutual.replace("127.0.0.1", "localhost"), &ui, &["tls-wrong-name"]);
    // bitnami/charts 25129: the client has no SASL.
    expect(&plain, "", &["sasl-required"]);
    // lectra-tech/kapoeira 13: the client has another mechanism.
    expect(&plain, SCRAM, &["sasl-wrong-mechanism"]);

    // confluentinc/kafka 1617: the ACL names only a part of the subject.
    nodes.run("acls --add --allow-principal User:CN=ui --operation All --topic *");
    let diagnosis = expect(&format!("{mutual} --topic orders"), &ui, &["topic-denied"]);
    assert_evidence(&diagnosis, "topic-denied", "to User:CN=ui,O=shop");

    // kafka-ops/julie 111: the ACL for all groups is prefixed.
    nodes.run("acls --add --allow-principal User:shop --operation All --topic *");
    nodes.run("acls --add --allow-principal User:shop --operation Read --group * --resource-pattern-type prefixed");
    expect(&format!("{plain} --topic orders --group billing"), SHOP, &["group-denied"]);
    // MaterializeInc/materialize 26136: there is no ACL for the transactional id.
    expect(&format!("{plain} --topic orders"), &format!("{SHOP}\ntransactional.id=sink"), &["transactional-id-denied"]);
    // provectus/kafka-ui 2947: the tool may not describe the cluster.
    expect(&plain, SHOP, &["cluster-denied"]);
}

#[test]
fn one_broker_with_the_defaults_for_three() {
    // spreedly/kaffe 43: the group has no coordinator.
    let (_nodes, words) = with_orders("offsets.topic.replication.factor=3");
    expect(&format!("{words} --group billing"), "auto.offset.reset=earliest", &["groups-impossible"]);

    // Apicurio/apicurio-registry 1147: a transactional producer does not start.
    let (_nodes, words) = with_orders("transaction.state.log.replication.factor=3");
    expect(&words, "transactional.id=app", &["transactions-impossible"]);
}

#[test]
fn a_broker_is_gone() {
    let mut nodes = Nodes::new(3, Voters::Fixed);
    nodes.start_all();
    nodes.run("topics --create --topic orders --replica-assignment 1:2:3");
    nodes.run("topics --create --topic metrics --replica-assignment 1:3");
    nodes.stop(3);

    // cruise-control-for-kafka/cruise-control 1821: the topic has too few replicas for its minimum. The doctor names that later.
    let expected =
        ["broker-down", "partitions-under-min-isr", "voter-down", "partitions-under-replicated", "min-isr-all"];
    expect(&format!("{} --topic metrics", nodes.address(1)), "", &expected);

    // confluentinc/librdkafka 2136: the only replica of the group's offsets is on that broker.
    nodes.start(3);
    nodes.run("topics --delete --topic metrics");
    nodes.run("topics --create --topic __consumer_offsets --replica-assignment 1,2,3");
    let group = (0..9).map(|number| format!("billing-{number}")).find(|group| partition_for(group, 3) == 2).unwrap();
    commit(&nodes, &group, "orders", 0);
    nodes.stop(3);
    let errors = ["coordinator-offline", "broker-down", "partitions-offline"];
    let warnings = ["voter-down", "partitions-under-replicated", "internal-topic-one-replica"];
    expect(&format!("{} --topic orders --group {group}", nodes.address(1)), "", &[errors, warnings].concat());
}

#[test]
fn a_broker_returns_with_another_id() {
    // wurstmeister/kafka-docker 446: the container was made again.
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_broker();
    nodes.start_all();
    nodes.run("topics --create --topic orders --replica-assignment 2");
    nodes.stop(2);
    let id = nodes.add_broker();
    nodes.start(id);
    let expected = ["broker-down", "partitions-offline", "too-few-voters", "topic-one-replica"];
    expect(&format!("{} --topic orders", nodes.address(id)), "", &expected);
}

#[test]
fn limits_of_the_broker() {
    let (nodes, words) =
        with_orders("auto.create.topics.enable=false\nmessage.max.bytes=32768\ngroup.min.session.timeout.ms=30000");
    let within = "batch.size=32768\nsession.timeout.ms=30000\ntransactional.id=a\ntransaction.timeout.ms=900000";
    assert_eq!(expect(&words, within, &[]).exit_code(), 0);

    // confluentinc/confluent-kafka-dotnet 2065: the client expects the broker to create its topic.
    expect(&format!("{words}-2"), "allow.auto.create.topics=true", &["topic-unknown", "auto-creation-off"]);
    // Aiven-Open/karapace 106: the session timeout is too short.
    expect(&words, "session.timeout.ms=10000", &["session-timeout-refused"]);
    // j3-signalroom/apache_flink-kickstarter 787: the transaction timeout is too long.
    expect(&words, "transactional.id=flink\ntransaction.timeout.ms=3600000", &["transaction-timeout-refused"]);
    // confluentinc/librdkafka 1716: each record is small, and the batch is not.
    cure(&expect(&words, "message.max.bytes=1000000", &["batches-too-large"]).report.findings[0].commands);
    expect(&words, "message.max.bytes=1000000", &[]);

    // confluentinc/confluent-kafka-go 116: the records for a compacted topic have no key.
    nodes.run("topics --create --topic orders-2 --config cleanup.policy=compact");
    expect(&format!("{words}-2"), "", &["keys-required"]);
    // confluentinc/schema-registry 698: its topic is not compacted.
    nodes.run("topics --create --topic _schemas");
    cure(&expect(&words, "kafkastore.topic=_schemas", &["state-topic-not-compacted"]).report.findings[0].commands);
    expect(&words, "", &[]);
}

#[test]
fn offsets() {
    let (nodes, words) = with_orders("log.retention.check.interval.ms=100\nlog.initial.task.delay.ms=0");
    let words = format!("{words} --group billing");

    // confluentinc/confluent-kafka-python 1158: a new group reads nothing.
    cure(&expect(&words, "", &["group-starts-at-end"]).report.findings[0].commands);
    expect(&words, "", &[]);
    // confluentinc/confluent-kafka-go 748: the offset is from an earlier topic of this name.
    commit(&nodes, "billing", "orders", 2_707_875);
    cure(&expect(&words, "", &["offsets-ahead"]).report.findings[0].commands);
    expect(&words, "", &[]);
    // criteo/kafka-sharp 27: retention has passed the consumer.
    nodes.run("configs --alter --topic orders --add-config retention.ms=1680000");
    expect(&words, "", &["offsets-deleted"]);

    // Parsely/pykafka 504: the offsets have expired, which leaves no trace of the group.
    let (_nodes, words) = with_orders("offsets.retention.minutes=1440");
    expect(&format!("{words} --group billing"), "auto.offset.reset=earliest", &["offsets-expire-first"]);
}

#[test]
fn members() {
    let (nodes, words) = with_orders("");
    nodes.run("topics --create --topic invoices");
    let consumer = |group: &str, topic: &str| {
        Process::spawn("consumer", &mut nodes.command(&format!("console-consumer --group {group} --topic {topic}")))
    };
    let _members = [("one", "orders"), ("app", "orders"), ("app", "invoices"), ("two", "orders"), ("two", "orders")]
        .map(|(group, topic)| consumer(group, topic));

    // logstash-plugins/logstash-integration-kafka 76: the new consumer has another assignor.
    let strategy = "partition.assignment.strategy=org.apache.kafka.clients.consumer";
    expect(&format!("{words} --group one"), &format!("{strategy}.RoundRobinAssignor"), &["assignor-differs"]);
    expect(&format!("{words} --group one"), &format!("{strategy}.RangeAssignor"), &[]);
    // tulios/kafkajs 699: two applications share a group.
    expect(&format!("{words} --group app"), "", &["subscriptions-differ"]);
    // zendesk/ruby-kafka 338: the group has more members than partitions.
    expect(&format!("{words} --group two"), "", &["members-idle"]);
}
