//! The SASL of this node: how its listeners check peers, and how it authenticates at other nodes.
//!
//! `milena-sasl` decides. This module reads the JAAS file and the keys of identity providers for it.

mod jwks;

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_sasl::{ConfigError, JaasFile, Login, Server};

use crate::config::{Listener, ServerConfig, of_listener};

/// The key that names the mechanism between brokers.
pub const INTER_BROKER_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
/// The key that names the mechanism towards controllers.
pub const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// The listeners that use SASL, by name.
#[derive(Debug)]
pub struct Sasl(BTreeMap<String, Arc<Server>>);

impl Sasl {
    /// Configures every listener whose protocol asks for SASL. Blocks while it fetches the keys of identity providers.
    pub fn load(config: &ServerConfig) -> Result<Self, ConfigError> {
        let mut servers = BTreeMap::new();
        for listener in config.sasl_listeners() {
            let server = server(config, listener).map_err(|error| about(&listener.name, &error))?;
            servers.insert(listener.name.clone(), Arc::new(server));
        }
        if servers.is_empty() && config.static_config.keys().any(|key| key.ends_with("sasl.enabled.mechanisms")) {
            tracing::warn!("sasl.enabled.mechanisms has no effect, since no listener uses SASL_PLAINTEXT or SASL_SSL");
        }
        Ok(Self(servers))
    }

    /// `None` for a listener without SASL.
    pub fn server(&self, listener: &str) -> Option<&Arc<Server>> {
        self.0.get(listener)
    }

    /// How this node authenticates at the `listener` of other nodes.
    pub fn login(&self, config: &ServerConfig, listener: &str, mechanism_key: &str) -> Result<Login, ConfigError> {
        let keys = of_listener(&config.static_config, listener);
        if let (Some(server), Some(mechanism)) = (self.server(listener), keys.get(mechanism_key))
            && !server.mechanisms().any(|enabled| enabled == mechanism.trim())
        {
            return Err(about(listener, &format!("{mechanism_key} must be included in sasl.enabled.mechanisms")));
        }
        Login::of_node(listener, &keys, mechanism_key, jaas_file(config)?.as_ref(), &config.jvm)
            .map_err(|error| about(listener, &error))
    }
}

fn server(config: &ServerConfig, listener: &Listener) -> Result<Server, ConfigError> {
    let name = &listener.name;
    let server =
        Server::configure(name, &of_listener(&config.static_config, name), jaas_file(config)?.as_ref(), &config.jvm)?;
    let has = |mechanism| server.mechanisms().any(|enabled| enabled == mechanism);
    match server.jwks() {
        Some(jwks) => jwks::follow(jwks)?,
        None if has("OAUTHBEARER") => {
            tracing::warn!("Listener {name} accepts unsigned tokens: anybody can be any user");
        }
        None => {}
    }
    if !listener.protocol.uses_tls() && (has("PLAIN") || has("OAUTHBEARER")) {
        tracing::warn!("Listener {name} receives passwords or tokens without encryption; SASL_SSL protects them");
    }
    Ok(server)
}

fn jaas_file(config: &ServerConfig) -> Result<Option<JaasFile>, ConfigError> {
    let Some(path) = milena_sasl::jaas::path_in(&config.jvm) else { return Ok(None) };
    let unreadable = |error: &dyn std::fmt::Display| ConfigError(format!("cannot read the JAAS file {path}: {error}"));
    let text = match std::fs::read(path) {
        // Kafka's images demand the option even if keys hold all JAAS text, and Kafka then does not open the file.
        Err(error) if config.static_config.keys().any(|key| key.ends_with(".sasl.jaas.config")) => {
            tracing::warn!("{}", unreadable(&error));
            return Ok(None);
        }
        text => text.map_err(|error| unreadable(&error))?,
    };
    Ok(Some(JaasFile::parse(&text).map_err(|error| unreadable(&error))?.with_properties(&config.jvm)))
}

fn about(listener: &str, error: &dyn std::fmt::Display) -> ConfigError {
    ConfigError(format!("listener {listener}: {error}"))
}
