//! Reads the keys that the metrics, the console and the schema registry have in common.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_config::{ServerConfig, of_listener};
use milena_http::Address;
use milena_tls::{Role, Settings, Tls};

/// The default for ports that are not configured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Defaults {
    /// The ports stay closed. This applies to a node that has a configuration.
    #[default]
    Closed,
    /// The ports open on loopback, with free port numbers if necessary. This applies to a node without a configuration.
    Loopback,
    /// Only the port for the probes and the hooks of the Helm chart opens. This applies to `milena kubernetes start`.
    Pod,
}

/// Whether the node has SASL, client certificates or an authorizer anywhere.
pub(crate) fn is_secured(config: &ServerConfig) -> bool {
    let requests_certificates = |keys: BTreeMap<String, String>| {
        keys.get("ssl.client.auth").is_some_and(|value| !value.trim().eq_ignore_ascii_case("none"))
    };
    let mut with_tls = config.listeners.iter().chain(&config.controller_listeners).filter(|it| it.protocol.uses_tls());
    config.authorizer.is_some()
        || config.sasl_listeners().next().is_some()
        || with_tls.any(|listener| requests_certificates(of_listener(&config.static_config, &listener.name)))
}

/// Builds the TLS settings for an `https` address from the `ssl.*` keys. Returns `None` for an `http` address.
pub(crate) fn tls(config: &ServerConfig, address: &Address, key: &str) -> Result<Option<Arc<Tls>>, String> {
    if !address.secure {
        return Ok(None);
    }
    let refused = |reason: String| invalid(key, &address.to_string(), &reason);
    let settings = Settings::read_under(&config.static_config, &config.jvm, Role::Listener);
    let settings = settings.map_err(|error| refused(error.to_string()))?;
    if !settings.has_keystore() {
        return Err(refused("https needs ssl.keystore.location or ssl.keystore.key".to_owned()));
    }

    let tls = Tls::new(settings);
    tls.configs().map_err(|error| refused(error.to_string()))?;
    Ok(Some(Arc::new(tls)))
}

/// Returns the trimmed value of a key, or `None` if it is missing or empty.
pub(crate) fn value<'a>(config: &'a ServerConfig, key: &str) -> Option<&'a str> {
    config.static_config.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(crate) fn flag(config: &ServerConfig, key: &str) -> Result<Option<bool>, String> {
    choice(config, key, &[("true", true), ("false", false)])
}

pub(crate) fn choice<T: Copy>(config: &ServerConfig, key: &str, choices: &[(&str, T)]) -> Result<Option<T>, String> {
    let Some(text) = value(config, key) else { return Ok(None) };
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, chosen)| Some(*chosen));
    let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    chosen.ok_or_else(|| invalid(key, text, &format!("expected one of {}", names.join(", "))))
}

pub(crate) fn invalid(key: &str, value: &str, reason: &str) -> String {
    format!("Invalid value {value} for configuration {key}: {reason}")
}
