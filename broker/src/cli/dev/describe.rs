//! Tells a command or a fixture where the cluster is, and how to log in.

use std::{collections::BTreeMap, fs, io, path::Path};

use milena_client::defaults;
use milena_config::properties;
use serde_json::{Value, json};

use super::{
    HOST,
    security::{self, Security},
    socket,
};
use crate::cli::local::{Cluster, Node, Port};

/// The variable with the path of the CA's certificate.
pub(super) const CA_FILE: &str = "MILENA_DEV_CA_FILE";

/// What the clients of a cluster need.
pub(super) struct Description {
    /// The environment variables of the command.
    pub(super) variables: BTreeMap<&'static str, String>,
    /// The line that says that the cluster is ready.
    pub(super) ready: Value,
}

impl Description {
    /// Also writes the properties file for clients.
    pub(super) fn write(cluster: &Cluster, security: Security, socket: &Path) -> io::Result<Self> {
        let servers = cluster.nodes.iter().map(address).collect::<Vec<_>>().join(",");
        let (dir, registry) = (cluster.dir(), url(&cluster.nodes[0], Port::Registry));
        let [mut librdkafka, mut java] = [security.librdkafka_keys(dir), security.java_keys(dir)];
        for keys in [&mut librdkafka, &mut java] {
            keys.insert("bootstrap.servers".to_owned(), servers.clone());
        }
        // The prefix keeps us from overwriting a user's `client.properties` in `--dir`.
        let file = dir.join("milena-client.properties");
        let mut in_file = java.clone();
        in_file.extend(security.registry_keys());
        fs::write(&file, properties::write(&in_file) + "\n")?;

        let ca_file = security.tls.then(|| security::ca_file(dir));
        let mut variables = BTreeMap::from([
            ("KAFKA_BOOTSTRAP_SERVERS", servers.clone()),
            ("SCHEMA_REGISTRY_URL", registry.clone()),
            (defaults::DEV_BOOTSTRAP_SERVERS, servers.clone()),
            (defaults::DEV_REGISTRY_URL, registry.clone()),
            (defaults::DEV_CLIENT_CONFIG, file.display().to_string()),
            (socket::VARIABLE, socket.display().to_string()),
        ]);
        variables.extend(ca_file.clone().map(|file| (CA_FILE, file)));
        let ready = json!({
            "bootstrap_servers": servers,
            "schema_registry_url": registry,
            "dir": dir.to_string_lossy(),
            "nodes": cluster.nodes.iter().map(describe_node).collect::<Vec<_>>(),
            "env": variables,
            "security_protocol": security.protocol(),
            "ca_file": ca_file,
            "users": security.users().into_iter().collect::<BTreeMap<_, _>>(),
            "client_config": librdkafka,
            "java_client_config": java,
        });
        Ok(Self { variables, ready })
    }
}

pub(super) fn describe_node(node: &Node) -> Value {
    json!({
        "id": node.id,
        "pid": node.pid(),
        "address": address(node),
        "schema_registry_url": url(node, Port::Registry),
        "console_url": url(node, Port::Console),
        "metrics_url": url(node, Port::Metrics) + "/metrics",
        "log": node.log.to_string_lossy(),
    })
}

fn address(node: &Node) -> String {
    format!("{HOST}:{}", node.port(Port::Broker))
}

fn url(node: &Node, port: Port) -> String {
    format!("http://{HOST}:{}", node.port(port))
}
