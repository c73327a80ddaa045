//! The variables of bitnami's image beside `KAFKA_CFG_*`: values in files, the folder of certificates, users and passwords.
//!
//! Absent: the `producer.properties` and `consumer.properties` that the image writes, and TLS or SASL towards ZooKeeper.

use milena_config::{broker_keys::broker_key, environment, given};
use milena_metadata::scram::ScramMechanism;
use milena_server::sasl::DEFAULT_PASSWORD;

use super::{listeners, setup::Setup};
use crate::cli::provision::User;

/// Where users mount certificates and JAAS files.
const CONFIG_DIRS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];

const JAAS_OPTION: &str = "-Djava.security.auth.login.config";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

/// The variable with the user names, the variable with the passwords, and the default user name.
type Account = (&'static str, &'static str, &'static str);
const CLIENTS: Account = ("KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS", "user");
const BROKER: Account = ("KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD", "user");
const CONTROLLER: Account = ("KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD", "controller_user");

/// `KAFKA_CLIENT_PASSWORDS_FILE` names a file with the value of `KAFKA_CLIENT_PASSWORDS`, and so on.
pub(super) fn read_files(setup: &mut Setup) -> Result<(), String> {
    for (name, file) in setup.variables.clone() {
        let Some(meant) = name.strip_suffix("_FILE").filter(|meant| environment::is_of_bitnami(meant)) else {
            continue;
        };
        let is_key = environment::key(&name, &file).is_some_and(|key| broker_key(&key).is_some());
        if !is_key && !file.is_empty() && !meant.ends_with("_TRUSTSTORE") {
            let value = setup.read(&file).map_err(|error| format!("{name}: {error}"))?;
            setup.variables.remove(&name);
            setup.variables.insert(meant.to_owned(), value);
        }
    }
    Ok(())
}

/// That image copies its mounted folder into Kafka's, so a path may name the copy of a file.
pub(super) fn find_copied_files(setup: &mut Setup) -> Result<(), String> {
    let [mounted, copy] = CONFIG_DIRS;
    let original = |path: &str| -> Result<Option<String>, String> {
        let Some(original) = path.strip_prefix(copy).map(|below| format!("{mounted}{below}")) else { return Ok(None) };
        Ok((setup.find(path)?.is_none() && setup.find(&original)?.is_some()).then_some(original))
    };
    let mut moved = Vec::new();
    for (key, value) in given(&setup.sources()).map_err(|error| error.to_string())? {
        moved.extend(original(value.trim())?.map(|path| (key, path)));
    }
    let jaas_file = named_jaas_file(setup).map(original).transpose()?.flatten();

    for (key, path) in moved {
        setup.set(&key, &path);
    }
    if jaas_file.is_some() {
        name_jaas_file(setup, jaas_file.as_deref());
    }
    Ok(())
}

/// Takes `kafka.keystore.*` and `kafka.truststore.*` from the folder `certs`.
pub(super) fn certificates(setup: &mut Setup) -> Result<(), String> {
    let secured = listeners::with(setup, "SSL");
    if secured.is_empty() {
        return Ok(());
    }
    let kind =
        setup.variable("KAFKA_TLS_TYPE").or(setup.variable("KAFKA_CFG_TLS_TYPE")).unwrap_or("JKS").to_uppercase();
    let store = |name: &str| mounted(setup, &format!("certs/kafka.{name}.{}", kind.to_lowercase()));
    let keystore = store("keystore")?;
    let truststore = setup.variable("KAFKA_TLS_TRUSTSTORE_FILE").map(str::to_owned).or(store("truststore")?);
    let password = setup.variable("KAFKA_CERTIFICATE_PASSWORD").map(str::to_owned);
    let client_auth = setup.variable("KAFKA_TLS_CLIENT_AUTH").or(keystore.is_some().then_some("required"));
    let mut keys = vec![("ssl.client.auth", client_auth.map(str::to_owned)), ("ssl.key.password", password.clone())];
    match keystore {
        Some(chain) if kind == "PEM" => keys.extend([
            ("ssl.keystore.type", Some(kind.clone())),
            ("ssl.keystore.certificate.chain", Some(setup.read(&chain)?)),
            ("ssl.keystore.key", Some(setup.read(&chain.replace(".pem", ".key"))?)),
            ("ssl.truststore.type", Some(kind)),
            ("ssl.truststore.location", truststore),
        ]),
        Some(_) => keys.extend([
            ("ssl.keystore.location", keystore),
            ("ssl.keystore.password", password.clone()),
            ("ssl.truststore.password", password.filter(|_| truststore.is_some())),
            ("ssl.truststore.location", truststore),
        ]),
        None => {}
    }
    for (key, value) in keys.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        setup.set_default(key, &value);
    }
    for listener in secured {
        if let Some(value) = setup.variable(&format!("KAFKA_TLS_{listener}_CLIENT_AUTH")).map(str::to_owned) {
            setup.set_default(&of_listener(&listener, "ssl.client.auth"), &value);
        }
    }
    Ok(())
}

/// Writes the JAAS text of every SASL listener, and notes the users that need SCRAM credentials.
pub(super) fn users(setup: &mut Setup) -> Result<(), String> {
    let secured = listeners::with(setup, "SASL");
    if secured.is_empty() {
        return Ok(());
    }
    let has_jaas_file = choose_jaas_file(setup)?;
    if setup.file_of_bitnami().is_some() {
        if setup.variable(CLIENTS.0).or(setup.variable(CLIENTS.1)).is_some() {
            setup.extras.warnings.push(format!(
                "{} has no effect when a server.properties file is used. Bitnami's image ignores it too",
                CLIENTS.0
            ));
        }
        return Ok(());
    }
    if !setup.is_for_bitnami() {
        return Ok(());
    }
    // The image's default user must not appear beside users that were configured in Kafka's way.
    let has_own_users = has_jaas_file || setup.has_key_ending("sasl.jaas.config");
    let has_only_own_users = has_own_users && setup.variable(CLIENTS.0).is_none();
    if has_jaas_file || !has_only_own_users {
        setup.set_default("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    }
    if has_only_own_users {
        return Ok(());
    }
    complete_broker_login(setup, &secured)?;
    for listener in secured {
        let is_named = |key: &str| setup.list(key).iter().any(|name| name.eq_ignore_ascii_case(&listener));
        let enabled = of_listener(&listener, "sasl.enabled.mechanisms");
        // The user with which this node logs in on this listener, and the other users.
        let (account, own, clients) = if is_named("controller.listener.names") {
            let mechanism = setup.key("sasl.mechanism.controller.protocol").unwrap_or("PLAIN").to_owned();
            setup.set_default("sasl.mechanism.controller.protocol", &mechanism);
            setup.set_default(&enabled, &mechanism);
            (CONTROLLER, accounts(setup, CONTROLLER)?, Vec::new())
        } else if is_named("inter.broker.listener.name") || is_named("security.inter.broker.protocol") {
            setup.set_default("sasl.mechanism.inter.broker.protocol", "PLAIN");
            (BROKER, accounts(setup, BROKER)?, accounts(setup, CLIENTS)?)
        } else {
            (BROKER, Vec::new(), accounts(setup, CLIENTS)?)
        };
        let mechanisms = setup.key(&enabled).or(setup.key("sasl.enabled.mechanisms")).unwrap_or_default().to_owned();
        for mechanism in mechanisms.split(',').map(str::trim) {
            let Some(text) = jaas(mechanism, own.first(), &clients) else { continue };
            let key = of_listener(&listener, &format!("{mechanism}.sasl.jaas.config"));
            if !has_jaas_file && setup.key(&key).is_none() {
                setup.set(&key, &text);
                if mechanism == "PLAIN" {
                    check_passwords(setup, account, &own);
                    check_passwords(setup, CLIENTS, &clients);
                }
            }
            if let Some(scram) = ScramMechanism::from_name(mechanism) {
                let logs_in = setup.key("sasl.mechanism.inter.broker.protocol") == Some(mechanism);
                let is_meant = !has_own_users || setup.variable(BROKER.1).is_some();
                let own = if logs_in && is_meant { &own[..] } else { &[] };
                check_passwords(setup, account, own);
                check_passwords(setup, CLIENTS, &clients);
                setup.extras.scram_users.extend(own.iter().chain(&clients).map(|user| (scram, user.clone())));
            }
        }
    }
    Ok(())
}

/// If no inter-broker listener is named, brokers log in as the first of `KAFKA_CLIENT_USERS`. If the inter-broker user
/// is also a client, it gets that client's password instead of the default.
fn complete_broker_login(setup: &mut Setup, secured: &[String]) -> Result<(), String> {
    if setup.variable(CLIENTS.1).is_none() {
        return Ok(());
    }
    let clients = accounts(setup, CLIENTS)?;
    let has_name = setup.key("inter.broker.listener.name").is_some();
    let has_protocol = setup.key("security.inter.broker.protocol").is_some();
    let is_alone = setup.list("listeners").len() == 1 && setup.key("controller.listener.names").is_none();
    let only = secured.first().filter(|listener| is_alone && !has_name && !has_protocol && *listener != "PLAINTEXT");
    if let Some(listener) = only {
        setup.set("inter.broker.listener.name", listener);
    }
    if let Some(first) = clients.first()
        && (only.is_some() || (has_protocol && !has_name))
        && setup.variable(BROKER.1).is_none()
    {
        setup.variables.insert(BROKER.0.to_owned(), first.name.clone());
    }
    let name = setup.variable(BROKER.0).unwrap_or(BROKER.2);
    if let Some(client) = clients.iter().find(|client| client.name == name)
        && setup.variable(BROKER.1).is_none()
    {
        setup.variables.insert(BROKER.1.to_owned(), client.password.clone());
    }
    Ok(())
}

/// Puts the JAAS file that the original image would read into `KAFKA_OPTS`. Returns whether there is one.
fn choose_jaas_file(setup: &mut Setup) -> Result<bool, String> {
    let named = named_jaas_file(setup).map(str::to_owned);
    let is_of_bitnami = setup.is_for_bitnami() || setup.file_of_bitnami().is_some();
    if named.is_some() && !is_of_bitnami {
        return Ok(true);
    }
    if let Some(file) = mounted(setup, "kafka_jaas.conf")? {
        name_jaas_file(setup, Some(&file));
        return Ok(true);
    }
    match named {
        // Bitnami's image writes a JAAS config for each listener, so Kafka never opens the file. The passwords must be
        // set, so that a forgotten mount does not enable the default password.
        Some(file) if setup.variable(CLIENTS.1).is_some() && setup.find(&file)?.is_none() => {
            setup.extras.warnings.push(format!(
                "KAFKA_OPTS refers to {file}, which does not exist. The users in {} are used instead",
                CLIENTS.0
            ));
            name_jaas_file(setup, None);
            Ok(false)
        }
        named => Ok(named.is_some()),
    }
}

pub(super) fn named_jaas_file(setup: &Setup) -> Option<&str> {
    let mut words = setup.variable("KAFKA_OPTS")?.split_whitespace();
    Some(words.rfind(|word| word.contains(JAAS_OPTION))?.rsplit('=').next()?.trim_matches(['"', '\'']))
}

fn name_jaas_file(setup: &mut Setup, file: Option<&str>) {
    let words = setup.variable("KAFKA_OPTS").unwrap_or_default().split_whitespace();
    let others = words.filter(|word| !word.contains(JAAS_OPTION)).map(str::to_owned);
    let options: Vec<String> = others.chain(file.map(|file| format!("{JAAS_OPTION}={file}"))).collect();
    setup.variables.insert("KAFKA_OPTS".to_owned(), options.join(" "));
}

fn accounts(setup: &Setup, account: Account) -> Result<Vec<User>, String> {
    let (of_names, of_passwords, default_name) = account;
    let items = |name: &str, default: &str| -> Vec<String> {
        let items = setup.variable(name).unwrap_or(default).split(|char| account == CLIENTS && ",; ".contains(char));
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    let (names, passwords) = (items(of_names, default_name), items(of_passwords, DEFAULT_PASSWORD));
    if names.len() != passwords.len() {
        return Err(format!("{of_passwords} must have one password for each user in {of_names}"));
    }
    Ok(names.into_iter().zip(passwords).map(|(name, password)| User { name, password }).collect())
}

/// Keeps a new node from accepting these users with the default password.
fn check_passwords(setup: &mut Setup, (_, of_passwords, _): Account, users: &[User]) {
    let message = format!(
        "{of_passwords} is not set, so anybody can log in with the default password of Bitnami's image. Set a \
         password, or keep the default with \"{of_passwords}={DEFAULT_PASSWORD}\""
    );
    if !users.is_empty() && setup.variable(of_passwords).is_none() && !setup.extras.refused_if_new.contains(&message) {
        setup.extras.refused_if_new.push(message);
    }
}

/// `None` for a mechanism without passwords.
fn jaas(mechanism: &str, own: Option<&User>, clients: &[User]) -> Option<String> {
    let option = |name: &str, value: &str| format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
    let login = own.map(|own| option("username", &own.name) + &option("password", &own.password)).unwrap_or_default();
    if mechanism != "PLAIN" {
        return mechanism.starts_with("SCRAM").then(|| format!("{SCRAM_MODULE} required{login};"));
    }
    let users = clients.iter().chain(own).map(|user| option(&format!("user_{}", user.name), &user.password));
    Some(format!("{PLAIN_MODULE} required{login}{};", users.collect::<String>()))
}

fn of_listener(listener: &str, key: &str) -> String {
    format!("listener.name.{listener}.{key}").to_lowercase()
}

fn mounted(setup: &Setup, file: &str) -> Result<Option<String>, String> {
    for path in CONFIG_DIRS.map(|dir| format!("{dir}/{file}")) {
        if setup.find(&path)?.is_some() {
            return Ok(Some(path));
        }
    }
    Ok(None)
}
