//! Java clients and kcat on listeners with TLS. On three nodes, the brokers use mutual TLS between them, too.

use std::process::Command;

use serde_json::json;

use super::{Scenario, with};
use crate::{
    Outcome,
    cluster::{Config, STORES},
    context::{Context, run_with_input},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("tls/java-4.4.0", LISTENERS, |context| java(context, "4.4.0")).with_clients(),
    with("tls/java-2.8.2", LISTENERS, |context| java(context, "2.8.2")).with_clients(),
    with("tls/kcat", LISTENERS, kcat).with_clients(),
];

/// `ssl.client.auth` does not count for the listener with SASL.
const LISTENERS: Config = &[
    ("(listeners)", "MUTUAL:SSL,USERS:SASL_SSL"),
    ("inter.broker.listener.name", "MUTUAL"),
    ("ssl.client.auth", "required"),
    ("ssl.truststore.location", "(stores)/ca.jks"),
    ("listener.name.mutual.ssl.keystore.type", "PEM"),
    ("listener.name.mutual.ssl.keystore.location", "(stores)/broker-3des.pem"),
    ("listener.name.users.ssl.keystore.location", "(stores)/v1.jks"),
    ("listener.name.users.ssl.keystore.password", "store-secret"),
    ("ssl.key.password", "key-secret"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.users.plain.sasl.jaas.config",
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";"#,
    ),
];

fn java(context: &mut Context<'_>, version: &str) -> Outcome {
    let topic = format!("tls-java-{version}");
    context.create_topic(&topic, 1, &[])?;
    let at = |listener, protocol| {
        let servers = context.cluster.listener(listener).join(",");
        format!("bootstrap.servers={servers}\nsecurity.protocol={protocol}\nssl.truststore.location={STORES}/ca.jks\n")
    };
    let showing =
        |name| format!("{}ssl.keystore.type=PEM\nssl.keystore.location={STORES}/{name}.pem", at("MUTUAL", "SSL"));
    let pkcs12 =
        format!("{}ssl.keystore.location={STORES}/v1.p12\nssl.keystore.password=store-secret", at("MUTUAL", "SSL"));
    let login = "ssl.endpoint.identification.algorithm=\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
                 org.apache.kafka.common.security.plain.PlainLoginModule required username=ann password=secret;";
    let mut clients = vec![
        ("tls-1.2", format!("{pkcs12}\nssl.enabled.protocols=TLSv1.2")),
        ("tls-1.3", pkcs12),
        ("sasl", at("USERS", "SASL_SSL") + login),
    ];
    // Older clients cannot read a PEM file whose key has no password.
    if version.starts_with('4') {
        clients.extend(["chained-v1", "expired", "foreign", "signed-by-leaf-v1"].map(|name| (name, showing(name))));
        clients.push(("no-certificate", at("MUTUAL", "SSL")));
    }
    let mut arguments = vec![topic.as_str()];
    arguments.extend(clients.iter().flat_map(|(name, properties)| [*name, properties]));
    context.java_client(version, &["TlsClient"], &arguments)
}

fn kcat(context: &mut Context<'_>) -> Outcome {
    context.create_topic("tls-kcat", 1, &[])?;
    let servers = context.cluster.listener("MUTUAL").join(",");
    let kcat = |name: &str, words: &str| {
        let keys =
            format!("-X ssl.ca.location=ca.pem -X ssl.key.location={name}.pem -X ssl.certificate.location={name}.pem");
        let mut command = Command::new("kcat");
        command.current_dir(STORES).args(["-b", &servers, "-t", "tls-kcat", "-X", "security.protocol=ssl"]);
        command.args(keys.split(' ')).args(words.split(' '));
        command
    };
    context.program("produce", &mut kcat("alice", "-P"), "one\ntwo\n")?;
    for name in ["expired", "foreign"] {
        let (exit, _, stderr) = run_with_input(&mut kcat(name, "-P"), "refused\n")?;
        context.record(name, json!({"exit": exit, "alert": stderr.contains("alert certificate unknown")}));
    }
    context.program("consume", &mut kcat("v1", "-C -o beginning -e -q"), "").map(drop)
}
