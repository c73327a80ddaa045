//! The options of Kafka's JVM in a whole node and its tools.

use std::fs;
use std::net::TcpStream;

use super::node::{MUTUAL, Node, fails, milena, nodes, printed};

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
    node.start(&[MUTUAL]).logs("accepts client certificates from all public certificate authorities");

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
fn a_node_that_prefers_ipv4_does_not_listen_on_ipv6() {
    let [mut node] = nodes();
    let port: u16 = node.broker.rsplit(':').next().unwrap().parse().unwrap();
    let listeners = format!("listeners=BROKER://:{port},CONTROLLER://{}", node.controller);
    node.variables = vec![("EXTRA_ARGS", "-name kafkaServer -Djava.net.preferIPv4Stack=true".to_owned())];
    node.start(&[MUTUAL, &listeners]).serves();
    assert!(TcpStream::connect(("127.0.0.1", port)).is_ok() && TcpStream::connect(("::1", port)).is_err());
}
