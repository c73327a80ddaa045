//! The SASL servers of this node's listeners.
//!
//! `milena-sasl` authenticates, and `milena_config::sasl` reads the configuration. This module fetches the signing keys
//! of identity providers.

mod default_password;
mod jwks;
mod super_users;

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_config::{Listener, ServerConfig, sasl};
use milena_sasl::oauth::UserClaims;
use milena_sasl::{ConfigError, Server};

pub use default_password::DEFAULT_PASSWORD;

/// The listeners that use SASL.
#[derive(Debug)]
pub struct Sasl {
    servers: BTreeMap<String, Arc<Server>>,
    checked: default_password::CheckedCredentials,
}

impl Sasl {
    /// Configures every listener whose protocol asks for SASL. Blocks while it fetches the keys of identity providers.
    pub fn load(config: &ServerConfig) -> Result<Self, ConfigError> {
        let mut servers = BTreeMap::new();
        for listener in config.sasl_listeners() {
            servers.insert(listener.name.clone(), Arc::new(server(config, listener)?));
        }
        if servers.is_empty() && config.static_config.keys().any(|key| key.ends_with("sasl.enabled.mechanisms")) {
            tracing::warn!("sasl.enabled.mechanisms has no effect, since no listener uses SASL_PLAINTEXT or SASL_SSL");
        }
        Ok(Self { servers, checked: default_password::CheckedCredentials::default() })
    }

    /// `None` for a listener without SASL.
    pub fn server(&self, listener: &str) -> Option<&Arc<Server>> {
        self.servers.get(listener)
    }
}

fn server(config: &ServerConfig, listener: &Listener) -> Result<Server, ConfigError> {
    let name = &listener.name;
    let server = sasl::server(config, name)?;
    let user_claims = server.user_claims().into_iter().flat_map(UserClaims::without_prefix);
    let of_claims = user_claims.filter_map(|claim| super_users::warning(config.authorizer.as_deref(), &claim));
    for warning in of_claims.chain(server.option_warnings().iter().cloned()) {
        tracing::warn!("Listener {name} {warning}");
    }
    let has = |mechanism| server.mechanisms().any(|enabled| enabled == mechanism);
    match server.jwks() {
        Some(jwks) => jwks::follow(jwks).map_err(|error| sasl::about(name, &error))?,
        None if has("OAUTHBEARER") => {
            tracing::warn!("Listener {name} accepts unsigned OAuth tokens, so anybody can log in as any user");
        }
        None => {}
    }
    for claim in server.unverified_claims() {
        tracing::warn!("Listener {name} accepts OAuth tokens with any {claim}: set sasl.oauthbearer.expected.{claim}");
    }
    if !listener.protocol.uses_tls() && (has("PLAIN") || has("OAUTHBEARER")) {
        tracing::warn!("Listener {name} receives passwords or tokens without encryption; use SASL_SSL to protect them");
    }
    Ok(server)
}
