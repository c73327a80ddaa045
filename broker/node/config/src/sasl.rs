//! Reads the SASL settings of each listener from the keys and the JAAS file. It never contacts an identity provider
//! or a KDC.

use std::collections::BTreeMap;

use milena_sasl::{ConfigError, JaasFile, Login, Server};

use super::{ServerConfig, of_listener};

/// The key that names the mechanism between brokers.
pub const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
/// The key that names the mechanism towards controllers.
pub const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// The dynamic configs that take effect at the broker's next start. As in Kafka, other SASL configs are only stored.
pub const AT_NEXT_START: [&str; 4] = [
    "sasl.enabled.mechanisms",
    INTER_BROKER_MECHANISM,
    "sasl.kerberos.principal.to.local.rules",
    "sasl.kerberos.service.name",
];

impl ServerConfig {
    /// Whether ACLs apply to the groups in the OAuth tokens of this node's clients.
    pub fn reads_groups(&self) -> bool {
        self.sasl_listeners().any(|listener| milena_sasl::reads_groups(&keys(self, &listener.name)) == Some(true))
    }

    /// Whether a listener accepts OAuth tokens, and ignores their groups.
    pub fn ignores_groups(&self) -> bool {
        self.sasl_listeners().any(|listener| milena_sasl::reads_groups(&keys(self, &listener.name)) == Some(false))
    }
}

/// The settings with which a listener authenticates its peers.
pub fn server(config: &ServerConfig, listener: &str) -> Result<Server, ConfigError> {
    let keys = keys(config, listener);
    let server = || Server::configure(listener, &keys, jaas_file(config)?.as_ref(), &config.jvm);
    server().map_err(|error| about(listener, &error))
}

/// How this node authenticates at the `listener` of other nodes.
pub fn login(config: &ServerConfig, listener: &str, mechanism_key: &str) -> Result<Login, ConfigError> {
    let keys = keys(config, listener);
    let value = |key| keys.get(key).map_or("GSSAPI", |value| value.trim());
    let mechanism = value(mechanism_key);
    if config.sasl_listeners().any(|it| it.name == listener)
        && !value("sasl.enabled.mechanisms").split(',').any(|enabled| enabled.trim() == mechanism)
    {
        let note = if keys.contains_key(mechanism_key) { "" } else { "; its default is GSSAPI" };
        return Err(about(listener, &format!("{mechanism_key} must be included in sasl.enabled.mechanisms{note}")));
    }
    Login::of_node(listener, &keys, mechanism_key, jaas_file(config)?.as_ref(), &config.jvm)
        .map_err(|error| about(listener, &error))
}

/// Checks that the broker could restart with these keys.
pub(super) fn validate(config: &ServerConfig, set: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let next = ServerConfig { dynamic_sasl: at_next_start(set), ..config.clone() };
    for listener in config.listeners.iter().filter(|listener| listener.protocol.uses_sasl()) {
        server(&next, &listener.name)?;
        // A lone broker may have started without a login.
        if listener.name == config.inter_broker_listener_name
            && login(config, &listener.name, INTER_BROKER_MECHANISM).is_ok()
        {
            login(&next, &listener.name, INTER_BROKER_MECHANISM)?;
        }
    }
    Ok(())
}

/// The part of `set` that [`AT_NEXT_START`] names.
pub(super) fn at_next_start(set: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    AT_NEXT_START.into_iter().filter_map(|key| Some((key.to_owned(), set.get(key)?.clone()))).collect()
}

/// Adds the listener's name to an error.
pub fn about(listener: &str, error: &dyn std::fmt::Display) -> ConfigError {
    ConfigError(format!("listener {listener}: {error}"))
}

/// As in Kafka, controller listeners ignore dynamic configs.
fn keys(config: &ServerConfig, listener: &str) -> BTreeMap<String, String> {
    let mut set = (*config.static_config).clone();
    if config.listeners.iter().any(|it| it.name == listener) {
        set.extend(config.dynamic_sasl.clone());
    }
    of_listener(&set, listener)
}

fn jaas_file(config: &ServerConfig) -> Result<Option<JaasFile>, ConfigError> {
    let Some(path) = milena_sasl::jaas::path_in(&config.jvm) else { return Ok(None) };
    let unreadable = |error: &dyn std::fmt::Display| ConfigError(format!("cannot read the JAAS file {path}: {error}"));
    let text = match std::fs::read(path) {
        // Kafka's images require the option even if keys hold the whole JAAS configuration. Kafka then does not open
        // the file.
        Err(error) if config.static_config.keys().any(|key| key.ends_with(".sasl.jaas.config")) => {
            tracing::warn!("{}", unreadable(&error));
            return Ok(None);
        }
        text => text.map_err(|error| unreadable(&error))?,
    };
    Ok(Some(JaasFile::parse(&text).map_err(|error| unreadable(&error))?.with_properties(&config.jvm)))
}
