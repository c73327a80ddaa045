//! The JVM options with which Kafka limits SASL.

use milena_jvm::JvmOptions;

use crate::mechanism::Mechanism;
use crate::settings::{ConfigError, list};

const ALLOWED_MODULES: &str = "org.apache.kafka.allowed.login.modules";
const DISALLOWED_MODULES: &str = "org.apache.kafka.disallowed.login.modules";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const DISABLED_MECHANISMS: &str = "jdk.sasl.disabledMechanisms";

/// Source: `JaasContext`. The list of allowed modules wins.
pub(crate) fn check_module(class: &str, jvm: &JvmOptions) -> Result<(), ConfigError> {
    match (is_listed(class, ALLOWED_MODULES, jvm), is_listed(class, DISALLOWED_MODULES, jvm)) {
        (Some(false), _) => Err(not_allowed(class, ALLOWED_MODULES)),
        (None, Some(true)) => Err(not_allowed(class, DISALLOWED_MODULES)),
        _ => Ok(()),
    }
}

/// Without the option, Kafka allows no URL. Milena then allows all, because only a configuration file can set them.
pub(crate) fn check_url(url: &str, jvm: &JvmOptions) -> Result<(), ConfigError> {
    match is_listed(url, ALLOWED_URLS, jvm) {
        Some(false) => Err(not_allowed(url, ALLOWED_URLS)),
        _ => Ok(()),
    }
}

/// A request sets the address of a mirror's provider, so the option must list it. A file is never allowed.
pub(crate) fn check_url_of_mirror(key: &str, url: &str, jvm: &JvmOptions) -> Result<(), ConfigError> {
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(ConfigError(format!("{key} of a mirror must begin with https:// or http://")));
    }
    if is_listed(url, ALLOWED_URLS, jvm) != Some(true) {
        return Err(ConfigError(format!("{key} is not allowed: list it in -D{ALLOWED_URLS} on every broker")));
    }
    Ok(())
}

pub(crate) fn check_mechanism(mechanism: Mechanism, jvm: &JvmOptions) -> Result<(), ConfigError> {
    let properties = jvm.security_properties().map_err(|error| ConfigError(error.to_string()))?;
    let name = mechanism.name();
    if properties.get(DISABLED_MECHANISMS).is_some_and(|disabled| disabled.contains(&name)) {
        return Err(ConfigError(format!(
            "the SASL mechanism {name} is disabled by {DISABLED_MECHANISMS} in the file of -Djava.security.properties"
        )));
    }
    Ok(())
}

/// `None` if the property is not set.
fn is_listed(item: &str, property: &str, jvm: &JvmOptions) -> Option<bool> {
    jvm.get(property).map(|items| list(items.trim_matches(['"', '\''])).any(|it| it == item))
}

fn not_allowed(item: &str, property: &str) -> ConfigError {
    ConfigError(format!("{item} is not allowed by the JVM option -D{property}"))
}
