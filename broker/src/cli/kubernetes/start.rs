//! `milena kubernetes start`: adds the values that only the pod knows to the chart's keys, and starts the node.
//!
//! The keys come as JSON in a variable. They are thus part of the pod's revision: a container that restarts keeps its
//! configuration, where a ConfigMap would give it that of an upgrade that may have failed.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
    time::Duration,
};

use clap::Args;
use milena_config::{Sources, environment, properties};
use milena_jvm::percent;
use milena_metadata::scram::ScramMechanism;
use milena_net::kubernetes::Api;

use super::node_id;
use crate::{
    cli::{RunMode, provision::User, serve},
    monitoring::Defaults,
};

/// A volume in memory, for the files that this command writes.
const FILES: &str = "/run/milena";
const SERVER_FILE: &str = "server.properties";
/// How often to look for a renewed certificate.
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// The users that the chart names in `super.users`.
const NODE_USER: &str = "milena-node";
const ADMIN_USER: &str = "admin";

type Keys = BTreeMap<String, String>;

#[derive(Debug, Args)]
pub(in crate::cli) struct Arguments {
    /// The name of the Helm release
    #[arg(long, value_name = "name")]
    release: String,
    /// The node port of node 0; each node adds its id
    #[arg(long, value_name = "port", default_value_t = 0)]
    first_node_port: u16,
    /// Take broker.rack from this label of the Kubernetes node
    #[arg(long, value_name = "label")]
    rack_label: Option<String>,
    /// A mounted Secret with tls.key, tls.crt and ca.crt
    #[arg(long, value_name = "dir")]
    tls: Option<PathBuf>,
    /// A mounted Secret with node-password and admin-password
    #[arg(long, value_name = "dir")]
    sasl: Option<PathBuf>,
}

pub(super) fn run(arguments: &Arguments, environment: Vec<(String, String)>) -> Result<ExitCode, String> {
    let files = Path::new(FILES);
    let mut server = keys_of_pod(arguments, &environment)?;
    let mut client = Keys::new();
    let mut extras = serve::Extras { ports: Defaults::Pod, ..serve::Extras::default() };

    if let Some(label) = &arguments.rack_label {
        set(&mut server, "broker.rack", &rack(label, variable(&environment, "NODE_NAME")?, &files.join("rack"))?);
    }
    if let Some(secret) = &arguments.tls {
        let keystore = files.join("keystore.pem");
        join_keystore(secret, &keystore)?;
        read(&secret.join("ca.crt"))?;
        for keys in [&mut server, &mut client] {
            set(keys, "ssl.keystore.type", "PEM");
            set(keys, "ssl.keystore.location", &keystore.to_string_lossy());
            set(keys, "ssl.truststore.type", "PEM");
            set(keys, "ssl.truststore.location", &secret.join("ca.crt").to_string_lossy());
        }
        set(&mut client, "security.protocol", "SSL");
        keep_renewing(secret.clone(), keystore);
    }
    if let Some(secret) = &arguments.sasl {
        let admin = password(&secret.join("admin-password"))?;
        set(&mut client, "security.protocol", if arguments.tls.is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" });
        let as_node = add_logins(&mut server, &mut client, &password(&secret.join("node-password"))?, &admin);
        write(&files.join("node.properties"), &properties::write(&as_node))?;
        // Only a broker has current metadata when it has started, and so knows whether the user exists.
        if server.get("process.roles").is_some_and(|roles| roles.contains("broker")) {
            extras.scram_users.push((ScramMechanism::Sha512, User { name: ADMIN_USER.to_owned(), password: admin }));
        }
    }

    let file = files.join(SERVER_FILE);
    write(&file, &properties::write(&server))?;
    write(&files.join("client.properties"), &properties::write(&client))?;
    Ok(serve::run(&Sources { file: Some(file), environment, overrides: Vec::new() }, &RunMode::Foreground, extras))
}

/// The file of the node, if this process runs in a pod of the chart.
pub(in crate::cli) fn file_of_pod(environment: &[(String, String)]) -> Option<PathBuf> {
    environment::value(environment, "MILENA_CONFIG").map(|_| Path::new(FILES).join(SERVER_FILE))
}

/// Returns the chart's keys with `node.id`, and with the placeholders in `advertised.listeners` replaced.
fn keys_of_pod(arguments: &Arguments, environment: &[(String, String)]) -> Result<Keys, String> {
    // The parser's message may quote a value, which may be a secret.
    let mut keys: Keys = serde_json::from_str(variable(environment, "MILENA_CONFIG")?)
        .map_err(|_| "MILENA_CONFIG is not a JSON object of strings")?;
    let pod = variable(environment, "POD_NAME")?;
    let id = node_id(&arguments.release, pod).ok_or_else(|| format!("{pod} is not a pod of {}", arguments.release))?;
    set(&mut keys, "node.id", &id.to_string());

    if let Some(listeners) = keys.get_mut("advertised.listeners") {
        let node_port = (i32::from(arguments.first_node_port) + id).to_string();
        *listeners = listeners.replace("{pod}", pod).replace("{id}", &id.to_string()).replace("{nodePort}", &node_port);
        if listeners.contains("{hostIP}") {
            let address = variable(environment, "HOST_IP")?;
            let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
            *listeners = listeners.replace("{hostIP}", &host);
        }
    }
    Ok(keys)
}

/// Returns a label of the pod's machine. It is kept in `file`, so that a restart of the container needs no API server.
fn rack(label: &str, machine: &str, file: &Path) -> Result<String, String> {
    if let Ok(rack) = fs::read_to_string(file) {
        return Ok(rack);
    }
    let node = Api::in_pod()?.get(&format!("/api/v1/nodes/{}", percent::encode(machine)));
    let node = node.map_err(|error| format!("cannot read the labels of the Kubernetes node {machine}: {error}"))?;
    let rack = node["metadata"]["labels"][label].as_str().filter(|rack| !rack.is_empty());
    let rack = rack.ok_or_else(|| format!("the Kubernetes node {machine} has no label {label}"))?;
    write(file, rack).map(|()| rack.to_owned())
}

/// Joins the key and the certificates of a Secret into one file, which the node loads again when it changes.
fn join_keystore(secret: &Path, keystore: &Path) -> Result<(), String> {
    // The kubelet swaps this link for an update. Resolving it once gives a key and a certificate that belong together.
    let version = fs::canonicalize(secret.join("..data")).unwrap_or_else(|_| secret.to_owned());
    let joined = format!("{}\n{}", read(&version.join("tls.key"))?, read(&version.join("tls.crt"))?);
    if fs::read_to_string(keystore).is_ok_and(|present| present == joined) { Ok(()) } else { write(keystore, &joined) }
}

/// Starts a thread that ends with the process.
fn keep_renewing(secret: PathBuf, keystore: PathBuf) {
    thread::spawn(move || {
        let mut had_failed = false;
        loop {
            thread::sleep(RENEW_EVERY);
            let failure = join_keystore(&secret, &keystore).err();
            if let Some(reason) = failure.as_ref().filter(|_| !had_failed) {
                tracing::warn!(
                    target: "milena",
                    "cannot renew the TLS certificate, so the node keeps the current one and retries: {reason}"
                );
            }
            had_failed = failure.is_some();
        }
    });
}

fn password(file: &Path) -> Result<String, String> {
    let password = read(file)?;
    if password.is_empty() || password.contains(char::is_control) {
        return Err(format!(
            "the password in {} is empty, or contains a line break or another control character",
            file.display()
        ));
    }
    Ok(password)
}

/// Nodes log in by PLAIN, because SCRAM between new controllers needs a format step. Tools log in by SCRAM.
/// Returns the keys of a client that logs in as a node, for an operator who has lost the password of `admin`.
fn add_logins(server: &mut Keys, client: &mut Keys, node_password: &str, admin_password: &str) -> Keys {
    let (node, admin) = (quoted(node_password), quoted(admin_password));
    let plain = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"{NODE_USER}\" password={node} \
         user_{NODE_USER}={node};"
    );
    set(server, "listener.name.internal.plain.sasl.jaas.config", &plain);
    set(server, "listener.name.controller.plain.sasl.jaas.config", &plain);

    let scram = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{ADMIN_USER}\" password={admin};"
    );
    set(client, "sasl.mechanism", "SCRAM-SHA-512");
    set(client, "sasl.jaas.config", &scram);

    let mut as_node = client.clone();
    set(&mut as_node, "sasl.mechanism", "PLAIN");
    set(&mut as_node, "sasl.jaas.config", &plain);
    as_node
}

/// Quotes a value for JAAS. `$` gets its octal escape, so that no config provider takes it for a reference.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\044"))
}

fn set(keys: &mut Keys, key: &str, value: &str) {
    keys.insert(key.to_owned(), value.to_owned());
}

fn variable<'a>(variables: &'a [(String, String)], name: &str) -> Result<&'a str, String> {
    environment::value(variables, name)
        .ok_or_else(|| format!("{name} is not set: this command must run in a pod of the Helm chart"))
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Replaces a file in one step. Only this user can read it.
fn write(file: &Path, text: &str) -> Result<(), String> {
    let replace = || -> io::Result<()> {
        let new = file.with_extension("new");
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&new)?
            .write_all(text.as_bytes())?;
        fs::rename(new, file)
    };
    replace().map_err(|error| format!("cannot write {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_pod_fills_in_its_id_and_its_addresses_and_nothing_else() {
        let arguments =
            Arguments { release: "kafka".to_owned(), first_node_port: 31000, rack_label: None, tls: None, sasl: None };
        let config =
            r#"{"advertised.listeners":"A://{pod}.n:1,B://{hostIP}:{nodePort},C://k{id}:2","own":"{id}\u0024"}"#;
        let variables = [("MILENA_CONFIG", config), ("POD_NAME", "kafka-broker-2"), ("HOST_IP", "fd00::1")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));

        let keys = keys_of_pod(&arguments, &variables).unwrap();
        assert_eq!(keys["advertised.listeners"], "A://kafka-broker-2.n:1,B://[fd00::1]:31102,C://k102:2");
        assert_eq!((keys["node.id"].as_str(), keys["own"].as_str()), ("102", "{id}$"));
        assert!(keys_of_pod(&arguments, &variables[..2]).unwrap_err().contains("HOST_IP"));
    }

    #[test]
    fn the_keystore_follows_the_kubelets_swap_of_the_data_link() {
        let dir = tempfile::tempdir().unwrap();
        let (secret, keystore) = (dir.path(), dir.path().join("keystore.pem"));
        for version in ["..1", "..2"] {
            fs::create_dir(secret.join(version)).unwrap();
            fs::write(secret.join(version).join("tls.key"), format!("key{version}")).unwrap();
            fs::write(secret.join(version).join("tls.crt"), format!("crt{version}")).unwrap();
            symlink(version, secret.join("..data_tmp")).unwrap();
            fs::rename(secret.join("..data_tmp"), secret.join("..data")).unwrap();
            join_keystore(secret, &keystore).unwrap();
            assert_eq!(read(&keystore).unwrap(), format!("key{version}\ncrt{version}"));
        }
        assert_eq!(fs::metadata(&keystore).unwrap().permissions().mode() & 0o777, 0o600);

        fs::remove_file(secret.join("..2/tls.crt")).unwrap();
        assert!(join_keystore(secret, &keystore).is_err());
        assert_eq!(read(&keystore).unwrap(), "key..2\ncrt..2");
    }

    #[test]
    fn a_password_is_quoted_or_refused() {
        assert_eq!(quoted(r#"a"b\n${env:X}1; ä"#), r#""a\"b\\n\044{env:X}1; ä""#);

        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, is_accepted) in [(" hunter2 ", true), ("hunter2\n", false), ("", false)] {
            fs::write(&file, text).unwrap();
            match password(file.path()) {
                Ok(password) => assert!(is_accepted && password == text),
                Err(reason) => assert!(!is_accepted && !reason.contains("hunter2")),
            }
        }
    }
}
