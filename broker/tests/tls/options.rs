//! The options of Kafka's JVM in a whole node and its tools.

use std::fs;
use std::net::TcpStream;

use milena_test_nodes::free_port;

use super::node::{ADMIN, MUTUAL, Node, fails, milena, nodes, printed, tool};

const NO_TRUSTSTORE: &str = "ssl.client.auth=required and no truststore";

/// Lists the topics with a client certificate and without a key for the truststore.
fn list(node: &Node, certificate: &str, options: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, format!("security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={certificate}"))
        .unwrap();
    let mut command = milena();
    command.args(["topics", "--list", "--bootstrap-server", &node.broker, "--command-config"]).arg(file.path());
    printed(command.env("_JAVA_OPTIONS", options))
}

#[test]
fn a_posix_class_in_a_principal_mapping_rule_gets_a_warning() {
    let [mut node] = nodes();
    node.start(&[MUTUAL, "ssl.principal.mapping.rules=RULE:^CN=([[:alnum:]]+)$/$1/,DEFAULT"])
        .logs("seems to use a POSIX class");
}

#[test]
fn nodes_and_tools_trust_the_truststore_of_the_jvm() {
    let trust = "-Djavax.net.ssl.trustStore=ca.p12 -Djavax.net.ssl.trustStorePassword=store-secret";
    let revocation = format!("{trust} -Dcom.sun.net.ssl.checkRevocation=true");
    let [mut node] = nodes();
    node.settings = node.settings.replace("ssl.truststore.location=ca.jks | ", "");

    node.variables = vec![("KAFKA_JMX_OPTS", trust.to_owned())];
    node.start(&[MUTUAL]).serves();
    list(&node, "alice.pem", trust).unwrap();
    fails(list(&node, "foreign.pem", trust), "SSL handshake failed");
    fails(list(&node, "alice.pem", ""), "SSL handshake failed");
    fails(list(&node, "alice.pem", &revocation), "checkRevocation is not supported");
    assert!(!node.log().contains("public certificate authorities") && !node.log().contains("store-secret"));

    node.variables = vec![("KAFKA_OPTS", revocation)];
    node.refuses(&[MUTUAL], "checkRevocation is not supported");
    node.variables = vec![("KAFKA_OPTS", trust.replace("ca.p12", "missing.p12"))];
    node.refuses(&[MUTUAL], "missing.p12 of type JKS (-Djavax.net.ssl.trustStore)");
}

#[test]
fn a_new_node_refuses_to_require_certificates_without_a_truststore() {
    let [mut node] = nodes();
    node.settings = node.settings.replace("ssl.truststore.location=ca.jks | ", "");
    node.format(&[MUTUAL], "--ignore-formatted");
    for _ in 0..2 {
        fails(node.check(&[MUTUAL]), NO_TRUSTSTORE);
        node.refuses(&[MUTUAL], NO_TRUSTSTORE);
    }
    let line = node.log().split('"').find(|it| it.starts_with("ssl.")).unwrap().to_owned();
    let https = format!("ssl.client.auth=required | metrics.listener=https://127.0.0.1:{}", free_port());
    let plaintext = "listener.security.protocol.map=BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT";
    fails(node.check(&[plaintext, &https]), "The port in metrics.listener");

    node.start(&[MUTUAL, &line]).serves();
    assert!(!node.log().contains(NO_TRUSTSTORE));
    node.start(&[MUTUAL]).serves();
    assert!(node.log().contains(NO_TRUSTSTORE) && node.check(&[MUTUAL]).unwrap().contains(NO_TRUSTSTORE));
}

/// The broker has a metadata log before it can know its dynamic configs, and must still count as new.
#[test]
fn a_new_broker_may_get_its_truststore_from_the_cluster() {
    let ([mut first], [mut added]) = (nodes(), nodes());
    let map = "listener.security.protocol.map=BROKER:SSL,CONTROLLER:PLAINTEXT | ssl.client.auth=required";
    first.start(&[map]).serves();
    added.settings = added.settings.replace("ssl.truststore.location=ca.jks | ", "");
    let broker = format!(
        "{map} | node.id=1 | process.roles=broker | listeners=BROKER://{} | controller.quorum.voters=0@{}",
        added.broker, first.controller
    );
    for _ in 0..2 {
        added.refuses(&[&broker], NO_TRUSTSTORE);
    }

    let at = format!("--bootstrap-controller={}", first.controller);
    let change = "configs --broker 1 --alter --add-config listener.name.broker.ssl.truststore.location=ca.jks";
    tool(&at, "security.protocol=PLAINTEXT", change, "").unwrap();
    added.start(&[&broker]).serves();
    added.tool(ADMIN, "topics --list").unwrap();
    assert!(!added.log().contains(NO_TRUSTSTORE));
}

#[test]
fn a_node_that_prefers_ipv4_does_not_listen_on_ipv6() {
    let [mut node] = nodes();
    let port: u16 = node.broker.rsplit(':').next().unwrap().parse().unwrap();
    let listeners = format!("listeners=BROKER://:{port},CONTROLLER://{}", node.controller);
    node.variables = vec![("EXTRA_ARGS", "-name kafkaServer -Djava.net.preferIPv4Stack=true".to_owned())];
    node.start(&[MUTUAL, &listeners]).serves();
    assert!(TcpStream::connect(("127.0.0.1", port)).is_ok() && TcpStream::connect(("::1", port)).is_err());
}
