//! Real clients over SASL_SSL with SCRAM and over mutual TLS: what they read, and which errors they show.

use std::{fs, process::Command};

use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, alter_user_scram_credentials_request::ScramCredentialUpsertion,
};
use milena_metadata::scram::ScramMechanism;
use serde_json::json;

use super::SCRAM_MODULE;
use crate::{
    Outcome,
    cluster::{Config, Release, SOURCES},
    context::{Context, run_with_input},
    daemon::Daemon,
    raw::text,
    scenarios::{Scenario, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("secured/java-2.8.2", SECURED, |context| java(context, "2.8.2", "secured-2")).with_clients(),
    with("secured/java-4.4.0", SECURED, |context| java(context, "4.4.0", "secured-4")).with_clients(),
    with("secured/java-3.9.1-as-logstash", SECURED, |context| java(context, "3.9.1", "secured-logstash"))
        .with_clients(),
    with("secured/kafka-python", SECURED, |context| python(context, "kafka-python-3.0.12", "python")).with_clients(),
    with("secured/librdkafka", SECURED, |context| python(context, "confluent-kafka-2.16.2", "librdkafka"))
        .with_clients(),
    with("secured/kafkajs", SECURED, kafkajs).with_clients(),
    with("secured/telegraf", SECURED, telegraf).with_clients(),
    // Kafka 4 refuses the SCRAM of librdkafka before 2.6.1.
    Scenario { reference: Release::V3_9_1, ..with("secured/kcat", SECURED, kcat).with_clients() },
];

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../broker/base/tls/testdata");

const SECURED: Config = &[
    ("(listeners)", "USERS:SASL_SSL,MUTUAL:SSL"),
    ("inter.broker.listener.name", "MUTUAL"),
    ("ssl.keystore.type", "PEM"),
    ("ssl.keystore.location", "(sources)/broker/base/tls/testdata/broker.pem"),
    ("ssl.truststore.location", "(sources)/broker/base/tls/testdata/ca.jks"),
    ("ssl.client.auth", "required"),
    ("ssl.principal.mapping.rules", "RULE:CN=([a-z]+).*/$1/"),
    ("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512"),
    ("listener.name.users.scram-sha-256.sasl.jaas.config", SCRAM_MODULE),
    ("listener.name.users.scram-sha-512.sasl.jaas.config", SCRAM_MODULE),
    ("connection.failed.authentication.delay.ms", "0"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:broker;User:alice"),
];

/// A name, a listener, and a user with its password or a certificate.
const LOGINS: [(&str, &str, &str); 8] = [
    ("scram", "USERS", "alice,pencil"),
    ("certificate", "MUTUAL", "alice.pem"),
    ("wrong-password", "USERS", "alice,pen"),
    ("unknown-user", "USERS", "dave,pencil"),
    ("no-permission", "USERS", "bob,pencil"),
    ("certificate-without-permission", "MUTUAL", "v1.pem"),
    ("expired-certificate", "MUTUAL", "expired.pem"),
    ("foreign-certificate", "MUTUAL", "foreign.pem"),
];

/// Creates `alice` and `bob`, then the topic. Each node leads one partition of it, and so knows the users, too.
pub(super) fn create_users_and_topic(context: &Context<'_>, topic: &str) -> Outcome {
    for mechanism in ScramMechanism::ALL {
        let credential = ScramCredentialUpsertion::default()
            .with_mechanism(mechanism.id())
            .with_iterations(4096)
            .with_salt("salt".into())
            .with_salted_password(mechanism.salted_password(b"pencil", b"salt", 4096).into());
        let users = ["alice", "bob"].map(|name| credential.clone().with_name(text(name)));
        context.demand(0, &AlterUserScramCredentialsRequest::default().with_upsertions(users.into()))?;
    }
    context.create_topic(topic, 3, &[]).map(drop)
}

/// Prepares the cluster, and returns the arguments that the programs in Java, Python and JavaScript take.
fn prepare(context: &Context<'_>, topic: &str) -> Outcome<Vec<String>> {
    create_users_and_topic(context, topic)?;
    let logins =
        LOGINS.map(|(name, listener, proof)| format!("{name},{},{proof}", context.cluster.listener(listener)[0]));
    Ok([STORES.to_owned(), topic.to_owned()].into_iter().chain(logins).collect())
}

fn java(context: &mut Context<'_>, version: &str, topic: &str) -> Outcome {
    let arguments = prepare(context, topic)?;
    context.java_client(
        version,
        &["SecureClient", "LogstashPair"],
        &arguments.iter().map(String::as_str).collect::<Vec<_>>(),
    )
}

fn python(context: &mut Context<'_>, package: &str, name: &str) -> Outcome {
    let mut command = Command::new(context.tools.dir.join(package).join("bin/python"));
    command
        .arg(format!("{SOURCES}/compat-tests/python/secure_{name}.py"))
        .args(prepare(context, &format!("secured-{name}"))?);
    context.program("printed", &mut command, "").map(drop)
}

fn kafkajs(context: &mut Context<'_>) -> Outcome {
    let mut command = Command::new("node");
    command.env("NODE_PATH", context.tools.dir.join("kafkajs-2.2.4/node_modules"));
    command.arg(format!("{SOURCES}/compat-tests/javascript/secure_kafkajs.js")).args(prepare(context, "secured-js")?);
    context.program("printed", &mut command, "").map(drop)
}

fn kcat(context: &mut Context<'_>) -> Outcome {
    create_users_and_topic(context, "secured-kcat")?;
    for (name, listener, proof) in LOGINS {
        let login = match proof.split_once(',') {
            Some((user, password)) => {
                format!("SASL_SSL -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username={user} -X sasl.password={password}")
            }
            None => format!("SSL -X ssl.key.location={proof} -X ssl.certificate.location={proof}"),
        };
        let server = &context.cluster.listener(listener)[0];
        let command = |mode: &str| {
            let words = format!(
                "{mode} -b {server} -t secured-kcat -p 0 -X ssl.ca.location=ca.pem -X security.protocol={login}"
            );
            let mut command = Command::new("kcat");
            command.current_dir(STORES).args(words.split(' '));
            command
        };
        if record_error(context, name, &mut command("-P"))? == 0 {
            context.program(&format!("{name}:read"), &mut command("-C -m 60 -o -1 -c 1"), "")?;
        }
    }
    Ok(())
}

fn telegraf(context: &mut Context<'_>) -> Outcome {
    create_users_and_topic(context, "secured-telegraf")?;
    let [config, metric] = ["secured.conf", "secured.metric"].map(|name| context.cluster.scratch_dir().join(name));
    let program = context.tools.dir.join("telegraf/bin/telegraf").canonicalize()?;
    let telegraf = |settings: String| {
        let mut command = Command::new(&program);
        command.current_dir(STORES).arg("--config").arg(&config);
        fs::write(&config, settings).map(|()| command)
    };
    for (name, listener, proof) in LOGINS {
        fs::write(&metric, format!("{name} value=1i\n"))?;
        let login = match proof.split_once(',') {
            Some((user, password)) => {
                format!("sasl_mechanism='SCRAM-SHA-512'\nsasl_username='{user}'\nsasl_password='{password}'")
            }
            None => format!("tls_key='{proof}'\ntls_cert='{proof}'"),
        };
        let (server, metric) = (&context.cluster.listener(listener)[0], metric.display());
        let settings = format!(
            "[[inputs.file]]\nfiles=['{metric}']\ndata_format='influx'\n\
             [[outputs.kafka]]\nbrokers=['{server}']\ntopic='secured-telegraf'\ntls_ca='ca.pem'\n\
             startup_error_behavior='ignore'\nmetadata_retry_max=1\nmetadata_retry_backoff='1ms'\n{login}\n"
        );
        if !["scram", "certificate"].contains(&name) {
            // With `--once` it would end only after another attempt, 15 seconds later.
            let agent = "[agent]\nround_interval=false\nflush_interval='100ms'\n";
            let mut producer = Daemon::start(&mut telegraf(settings + agent)?)?;
            context.record(name, producer.until("an error", |it| Ok(complaint(&it.errors())))?.into());
            continue;
        }
        record_error(context, name, telegraf(settings)?.arg("--once"))?;
        let mut consumer = Daemon::start(&mut telegraf(format!(
            "[agent]\nflush_interval='100ms'\n[[outputs.file]]\n[[inputs.kafka_consumer]]\nbrokers=['{server}']\n\
             topics=['secured-telegraf']\nconsumer_group='telegraf-{name}'\nkafka_version='3.6.0'\ntls_ca='ca.pem'\n{login}\n"
        ))?)?;
        consumer.until("the metric", |it| Ok(it.lines().into_iter().find(|line| line.starts_with(name))))?;
    }
    let mut read = Command::new("kcat");
    read.args("-C -e -m 60 -X fetch.wait.max.ms=10 -t secured-telegraf -f record\\n -b".split(' '));
    context.program("read", read.arg(context.cluster.bootstrap()), "").map(drop)
}

/// Runs a client with the step as its input. Records its exit code and its first complaint about a login or a permission.
fn record_error(context: &mut Context<'_>, step: &str, command: &mut Command) -> Outcome<i32> {
    let (exit, _, stderr) = run_with_input(command, step)?;
    context.record(step, json!({"exit": exit, "error": complaint(&stderr)}));
    Ok(exit)
}

fn complaint(stderr: &str) -> Option<String> {
    let pattern = r"(SASL authentication error|Broker|kafka server): [^(;\n]*\w|(alert|tls:) [a-z ]*[a-z]";
    Some(regex::Regex::new(pattern).expect("it is valid").find(stderr)?.as_str().to_owned())
}
