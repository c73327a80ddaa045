//! The cases with certificates and passwords. Their clients are Milena's tools, kcat, curl and OpenSSL, outside all pods.

use std::fs;

use serde_json::{Value, json};

use super::{
    api::{self, string, until},
    control_plane::{certificate, certificate_of},
    kcat,
    network::{NODES, node_address},
    site::{BOOTSTRAP, IN_POD, Pods, Site, pod, until_ready},
    watcher::VOTERS,
};
use crate::{Outcome, zookeeper::setup::require};

const CONSOLE: &str = "https://kafka-console.streams.svc";
const PODS: &str = "kafka-nodes.streams.svc.cluster.local";
const FIRST_NODE_PORT: usize = 31000;
const SCRAM: (&str, &str) = ("SCRAM-SHA-512", "org.apache.kafka.common.security.scram.ScramLoginModule");
const PLAIN: (&str, &str) = ("PLAIN", "org.apache.kafka.common.security.plain.PlainLoginModule");

/// Everything that the chart can add to three nodes.
pub(super) fn values() -> Value {
    json!({
        "tls": {"secretName": "tls"},
        "sasl": {"secretName": "sasl"},
        "external": {"type": "nodePort"},
        "metrics": {"enabled": true},
        "schemaRegistry": {"enabled": true},
        "console": {"enabled": true, "url": format!("{CONSOLE}/")},
    })
}

/// TLS, SASL, node ports, metrics and the console work from outside, also after a renewal and a rolling restart.
pub(super) fn secured(site: &Site) -> Outcome {
    create_passwords()?;
    api::call("POST", "secrets", &new_certificate()?)?;
    site.install(&values())?;

    let login = |password: &str| client_options(&node_port(0)?, "SASL_SSL", SCRAM, "admin", password);
    require_failure(site.run(&format!("milena topics --list {}", login("wrong")?)), "Authentication failed")?;
    let admin = login("admin-secret")?;
    site.run(&format!("milena topics --create --topic orders --partitions 3 {admin}"))?;
    site.run(&format!(
        "milena producer-perf-test --topic orders --num-records 30 --record-size 9 --throughput -1 {admin}"
    ))?;
    require(site.exec("kafka-1", &format!("milena topics --list {IN_POD}"))?.contains("orders"), "a pod's tool works")?;

    let curl =
        |arguments: &str| site.run(&format!("curl --silent --show-error --location --cacert ca.crt {arguments}"));
    require(curl(&format!("https://kafka-0.{PODS}:9404/metrics"))?.contains("kafka_server_"), "there are metrics")?;
    require(!curl(&format!("{CONSOLE}/topics"))?.contains("orders"), "the console shows nothing without a login")?;
    let subjects = "https://kafka.streams.svc.cluster.local:8081/subjects";
    require(curl(subjects)?.contains("401"), "the registry needs a login")?;
    until("the registry answers", || {
        require(curl(&format!("--user admin:admin-secret {subjects}"))? == "[]", "no subjects")
    })?;
    let form = "user=admin&password=admin-secret&next=topics";
    let page = curl(&format!("--cookie-jar cookies --header Origin:{CONSOLE} --data {form} {CONSOLE}/login"))?;
    require(page.contains("orders"), &format!("the console shows the topic: {page}"))?;

    let before = Pods::now()?;
    api::call("PATCH", "secrets/tls", &new_certificate()?)?;
    let renewed = fs::read_to_string("node.crt")?;
    for id in 0..VOTERS.len() {
        until("the node has the new certificate", || {
            require(
                site.run(&format!("openssl s_client -connect {}", node_port(id)?))?.contains(&renewed),
                "it shows it",
            )
        })?;
    }
    before.require_replaced(&[])?;

    let mut next = values();
    next["image"] = json!({"tag": "next"});
    site.run(&format!("milena topics --create --topic {} --partitions 3 {admin}", kcat::TOPIC))?;
    kcat::under_load(site, kcat_options, || site.upgrade(&next))?;
    before.require_replaced(&VOTERS)?;
    let all = "--topic orders --from-beginning --max-messages 30 --timeout-ms 120000";
    let read = site.run(&format!("milena console-consumer {all} {}", login("admin-secret")?))?;
    require(read.lines().filter(|line| line.len() == 9).count() == 30, &format!("30 records: {read}"))
}

/// A node reads a password from the API server, and does not start while RBAC forbids that.
pub(super) fn secret_provider(site: &Site) -> Outcome {
    create_passwords()?;
    api::call("POST", "secrets", &json!({"metadata": {"name": "shop"}, "stringData": {"password": "shop-secret"}}))?;
    let users = format!("{} required user_shop=\"${{strimzisecrets:streams/shop:password}}\";", PLAIN.1);
    let config = json!({
        "config.providers": "strimzisecrets",
        "config.providers.strimzisecrets.class": "io.strimzi.kafka.KubernetesSecretConfigProvider",
        "listener.name.client.sasl.enabled.mechanisms": "SCRAM-SHA-512,PLAIN",
        "listener.name.client.plain.sasl.jaas.config": users,
    });
    let account = json!({"mountToken": true});
    let (sasl, hooks) = (json!({"secretName": "sasl"}), json!({"waitForInstall": false}));
    site.helm("install", &json!({"sasl": sasl, "serviceAccount": account, "config": config, "hooks": hooks}))?;
    until("a node is refused", || require(site.logs("kafka-0")?.contains("is forbidden"), "its log says so"))?;

    site.run("kubectl create role shop --verb=get --resource=secrets --resource-name=shop")?;
    site.run("kubectl create rolebinding shop --role=shop --serviceaccount=streams:kafka")?;
    until_ready(&VOTERS)?;
    let list = |password: &str| {
        site.run(&format!(
            "milena topics --list {}",
            client_options(BOOTSTRAP, "SASL_PLAINTEXT", PLAIN, "shop", password)?
        ))
    };
    list("shop-secret")?;
    require_failure(list("wrong"), "Authentication failed")?;
    require(!site.logs("")?.contains("shop-secret"), "no log has the password")
}

/// The Secret gets another authority, and a certificate with another subject and fewer names. A pod then restarts.
pub(super) fn new_issuer(site: &Site) -> Outcome {
    api::call("POST", "secrets", &new_certificate()?)?;
    site.install(&json!({"tls": {"secretName": "tls"}}))?;
    site.exec("kafka-0", &format!("milena topics --create --topic orders {IN_POD}"))?;

    certificate("issuer", "")?;
    certificate_of("issuer", "other", &format!("DNS:*.{PODS},DNS:kafka.streams.svc.cluster.local"))?;
    api::call("PATCH", "secrets/tls", &secret_of("issuer", "other")?)?;
    let renewed = fs::read_to_string("other.crt")?;
    for name in VOTERS {
        until("the node has the new certificate", || {
            require(
                site.run(&format!("openssl s_client -connect {name}.{PODS}:9092"))?.contains(&renewed),
                "it shows it",
            )
        })?;
    }
    site.run("kubectl delete pod kafka-1")?;
    until_ready(&VOTERS)?;
    require(site.exec("kafka-1", &format!("milena topics --list {IN_POD}"))?.contains("orders"), "a pod's tool works")
}

/// After an installation on the old volumes with new passwords, the nodes warn, and the manual's command lets `admin` in.
pub(super) fn new_passwords(site: &Site) -> Outcome {
    let (values, list) = (json!({"sasl": {"secretName": "sasl"}}), format!("milena topics --list {IN_POD}"));
    create_passwords()?;
    site.install(&values)?;
    until("admin can log in", || site.exec("kafka-0", &list))?;
    site.run("helm uninstall kafka")?;
    until("the pods are gone", || require(VOTERS.into_iter().all(|name| pod(name).is_err()), "none is left"))?;

    api::call("PATCH", "secrets/sasl", &json!({"stringData": {"node-password": "new", "admin-password": "newer"}}))?;
    site.install(&values)?;
    until("a node warns", || {
        require(site.logs("kafka-0")?.contains("admin already exists with a different password"), "its log")
    })?;
    require_failure(site.exec("kafka-0", &list), "Authentication failed")?;
    site.exec(
        "kafka-0",
        &format!(
            "milena configs --bootstrap-server kafka-0.{PODS}:9091 --command-config /run/milena/node.properties \
             --alter --user admin --add-config SCRAM-SHA-512=[password=newer]"
        ),
    )?;
    until("admin can log in", || site.exec("kafka-0", &list)).map(drop)
}

pub(super) fn require_failure(outcome: Outcome<String>, words: &str) -> Outcome {
    match outcome {
        Ok(output) => Err(format!("expected a failure with \"{words}\", and got: {output}").into()),
        Err(error) => require(error.to_string().contains(words), &format!("\"{words}\" in: {error}")),
    }
}

fn create_passwords() -> Outcome {
    let passwords = json!({"node-password": "node-secret", "admin-password": "admin-secret"});
    api::call("POST", "secrets", &json!({"metadata": {"name": "sasl"}, "stringData": passwords})).map(drop)
}

/// Writes `node.crt`, and returns the Secret with it.
fn new_certificate() -> Outcome<Value> {
    let mut names =
        vec![format!("DNS:*.{PODS},DNS:kafka.streams.svc.cluster.local"), CONSOLE.replace("https://", "DNS:")];
    names.extend(NODES.map(|number| format!("IP:{}", node_address(&format!("node-{number}")))));
    certificate("node", &names.join(","))?;
    secret_of("ca", "node")
}

fn secret_of(authority: &str, name: &str) -> Outcome<Value> {
    let (key, chain) = (fs::read_to_string(format!("{name}.key"))?, fs::read_to_string(format!("{name}.crt"))?);
    let authority = fs::read_to_string(format!("{authority}.crt"))?;
    Ok(json!({"metadata": {"name": "tls"}, "stringData": {"tls.key": key, "tls.crt": chain, "ca.crt": authority}}))
}

/// The external address of a voter.
fn node_port(id: usize) -> Outcome<String> {
    Ok(format!("{}:{}", string(&pod(VOTERS[id])?["status"]["hostIP"]), FIRST_NODE_PORT + id))
}

/// The options of kcat as `admin`, with the present external addresses.
fn kcat_options() -> Outcome<String> {
    let servers = (0..VOTERS.len()).map(node_port).collect::<Outcome<Vec<_>>>()?.join(",");
    Ok(format!(
        "-b {servers} -Xsecurity.protocol=SASL_SSL -Xssl.ca.location=ca.crt -Xsasl.mechanism=SCRAM-SHA-512 \
         -Xsasl.username=admin -Xsasl.password=admin-secret"
    ))
}

/// Writes a client's properties, and returns the options of a tool that uses them.
fn client_options(server: &str, protocol: &str, login: (&str, &str), user: &str, password: &str) -> Outcome<String> {
    let (mechanism, module) = login;
    let properties = format!(
        "security.protocol={protocol}\nssl.truststore.type=PEM\nssl.truststore.location=ca.crt\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\";\n"
    );
    fs::write("client.properties", properties)?;
    Ok(format!("--bootstrap-server {server} --command-config client.properties"))
}
