//! Reads the keys of one mechanism.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::mechanism::Mechanism;

pub(crate) const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
pub(crate) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";

pub(crate) const UNSECURED_VALIDATOR: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
pub(crate) const UNSECURED_LOGIN: &str =
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler";
pub(crate) const STRIMZIS_VALIDATOR: &str = "io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";
pub(crate) const STRIMZIS_LOGIN: &str = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
/// It gives a connection the same principal as Kafka's own builder.
pub const STRIMZIS_PRINCIPAL_BUILDER: &str = "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";

/// The classes of Kafka and Strimzi that a configuration may name. Those in `secured` are the names of Kafka 3.
pub const BUILT_IN_CLASSES: &[&str] = &[
    UNSECURED_VALIDATOR,
    UNSECURED_LOGIN,
    STRIMZIS_VALIDATOR,
    STRIMZIS_LOGIN,
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
    "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
];

const CLASS_KEYS: [&str; 6] = [
    SERVER_HANDLER,
    LOGIN_HANDLER,
    "sasl.client.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.jwt.validator.class",
    "principal.builder.class",
];
const DEFAULT_PRINCIPAL_BUILDER: &str = "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// Why a SASL configuration cannot be used, in one line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// The keys of a listener or a client. `<mechanism>.<key>` overrides `<key>`.
#[derive(Clone, Copy)]
pub(crate) struct Settings<'a> {
    pub(crate) keys: &'a BTreeMap<String, String>,
    pub(crate) mechanism: Option<Mechanism>,
}

impl<'a> Settings<'a> {
    /// The keys of a mechanism, unless they name a Java class that is not built in.
    pub(crate) fn of(keys: &'a BTreeMap<String, String>, mechanism: Mechanism) -> Result<Self, ConfigError> {
        let settings = Self { keys, mechanism: Some(mechanism) };
        let builders = [DEFAULT_PRINCIPAL_BUILDER, STRIMZIS_PRINCIPAL_BUILDER];
        let is_foreign = |class: &&str| !BUILT_IN_CLASSES.contains(class) && !builders.contains(class);
        for key in CLASS_KEYS {
            for (class, own_key) in [(STRIMZIS_VALIDATOR, SERVER_HANDLER), (STRIMZIS_LOGIN, LOGIN_HANDLER)] {
                let is_of_other_mechanism = mechanism != Mechanism::OAuthBearer && settings.prefixed(key).is_some();
                if settings.text(key) == Some(class) && (key != own_key || is_of_other_mechanism) {
                    return Err(ConfigError(format!("{class} works only as the {own_key} of OAUTHBEARER")));
                }
            }
            if let Some(class) = settings.text(key).filter(is_foreign) {
                return Err(ConfigError(format!(
                    "{key}={class} is not supported: a plug-in written in Java cannot run in this program"
                )));
            }
        }
        Ok(settings)
    }

    /// The value of `<mechanism>.<key>` alone.
    pub(crate) fn prefixed(self, key: &str) -> Option<&'a str> {
        self.exactly(&format!("{}.{key}", self.mechanism?.name().to_lowercase()))
    }

    pub(crate) fn text(self, key: &str) -> Option<&'a str> {
        self.prefixed(key).or_else(|| self.exactly(key))
    }

    pub(crate) fn number<T: FromStr>(self, key: &str, default: T) -> Result<T, ConfigError> {
        number(key, self.text(key), default)
    }

    fn exactly(self, key: &str) -> Option<&'a str> {
        self.keys.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }
}

/// The mechanism that the configuration key `key` names.
pub(crate) fn configured_mechanism(key: &str, name: &str) -> Result<Mechanism, ConfigError> {
    Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name).ok_or_else(|| {
        ConfigError(format!(
            "the SASL mechanism {name} is not supported: set {key} to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, \
             OAUTHBEARER or GSSAPI"
        ))
    })
}

pub(crate) fn number<T: FromStr>(key: &str, text: Option<&str>, default: T) -> Result<T, ConfigError> {
    let Some(text) = text else { return Ok(default) };
    text.trim().parse().map_err(|_| ConfigError(format!("Invalid value {text} for configuration {key}")))
}

pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}
