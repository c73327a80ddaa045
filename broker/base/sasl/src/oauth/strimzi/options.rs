//! The options `oauth.*`. Here they are named without that prefix. Source: `Config`, `ServerConfig`, `ClientConfig`.

use std::collections::BTreeMap;

use crate::jaas::Modules;
use crate::mechanism::Mechanism::OAuthBearer;
use crate::oauth::Endpoint;
use crate::secret::Secret;
use crate::settings::{ConfigError, number};

/// The prefix of the options that a login sends as SASL extensions.
pub(super) const EXTENSION: &str = "sasl.extension.";

const HONOURED: [&str; 31] = [
    "access.token.is.jwt",
    "access.token.location",
    "audience",
    "check.access.token.type",
    "check.audience",
    "check.issuer",
    "client.credentials.grant.type",
    "client.id",
    "client.secret",
    "fail.fast",
    "fallback.username.claim",
    "fallback.username.prefix",
    "force.jsonpath.username.extraction",
    "groups.claim",
    "groups.claim.delimiter",
    "jwks.endpoint.uri",
    "jwks.expiry.seconds",
    "jwks.ignore.key.use",
    "jwks.refresh.min.pause.seconds",
    "jwks.refresh.seconds",
    "scope",
    "server.bearer.token",
    "server.bearer.token.location",
    "ssl.endpoint.identification.algorithm",
    "ssl.truststore.type",
    "token.endpoint.uri",
    "tokens.not.jwt",
    "username.claim",
    "username.prefix",
    "valid.issuer.uri",
    "validation.skip.type.check",
];
const TRUSTSTORE: [&str; 3] = ["ssl.truststore.certificates", "ssl.truststore.location", "ssl.truststore.password"];

/// These do not decide who may log in.
const WITHOUT_EFFECT: [&str; 10] = [
    "config.id",
    "connect.timeout.seconds",
    "crypto.provider.bouncycastle",
    "crypto.provider.bouncycastle.position",
    "enable.metrics",
    "http.retries",
    "http.retry.pause.millis",
    "include.accept.header",
    "read.timeout.seconds",
    "ssl.secure.random.implementation",
];

/// The options that one handler refuses, with the remedy. The other handler does not read them.
pub(super) type Refused = (&'static [&'static str], &'static str);

pub(super) const NOT_IN_A_LISTENER: Refused = (
    &[
        "custom.claim.check",
        "introspection.endpoint.uri",
        "introspection.token.param.name",
        "userinfo.endpoint.uri",
        "valid.token.type",
    ],
    "Milena only checks a token's signature (oauth.jwks.endpoint.uri), issuer, audience, type and expiry",
);
pub(super) const NOT_IN_A_LOGIN: Refused = (
    &[
        "access.token",
        "client.assertion",
        "client.assertion.location",
        "client.assertion.type",
        "max.token.expiry.seconds",
        "password.grant.password",
        "password.grant.username",
        "refresh.token",
        "refresh.token.location",
    ],
    "Milena logs in with oauth.client.secret, or with the token in the file oauth.access.token.location",
);

/// The options of a login module, with those of the JVM and the environment on top.
pub(super) struct Options<'a> {
    modules: &'a Modules,
    values: BTreeMap<String, Secret>,
}

impl<'a> Options<'a> {
    /// Fails for an option that is unknown or refused. No error quotes a value, which may be a secret.
    pub(super) fn read(modules: &'a Modules, (refused, remedy): Refused) -> Result<Self, ConfigError> {
        let known = [&HONOURED[..], &TRUSTSTORE, &WITHOUT_EFFECT, NOT_IN_A_LISTENER.0, NOT_IN_A_LOGIN.0].concat();
        let mut values = modules.with_prefix(OAuthBearer, "oauth.");
        if let Some(name) = values.keys().find(|name| !known.contains(&name.as_str()) && !name.starts_with(EXTENSION)) {
            return Err(unsupported(name, "release 0.18.1 of Strimzi's OAuth library has no such option"));
        }
        for name in known {
            if let Some(value) = modules.1.oauth_option(&format!("oauth.{name}")) {
                values.insert(name.to_owned(), Secret::new(value));
            }
        }

        let options = Self { modules, values };
        let names: Vec<&str> = refused.iter().copied().filter(|name| options.text(name).is_some()).collect();
        match names[..] {
            [] => {}
            [name] => return Err(unsupported(name, remedy)),
            _ => {
                return Err(ConfigError(format!(
                    "the options oauth.{} are not supported: {remedy}",
                    names.join(", oauth.")
                )));
            }
        }
        if !options.flag_or_reverse("access.token.is.jwt", "tokens.not.jwt")? {
            let name = if options.text("tokens.not.jwt").is_some() { "tokens.not.jwt" } else { "access.token.is.jwt" };
            return Err(unsupported(name, "every token must be a JSON Web Token"));
        }
        if options.text("ssl.endpoint.identification.algorithm") == Some("") {
            let reason = "the identity provider's host name is always verified, so the value cannot be empty";
            return Err(unsupported("ssl.endpoint.identification.algorithm", reason));
        }
        Ok(options)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(Secret::expose)
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, ConfigError> {
        self.text(name).ok_or_else(|| ConfigError(format!("Strimzi's callback handler needs the option oauth.{name}")))
    }

    pub(super) fn seconds(&self, name: &str, default: u32) -> Result<u32, ConfigError> {
        number(&format!("oauth.{name}"), self.text(name), default)
    }

    pub(super) fn flag(&self, name: &str, default: bool) -> Result<bool, ConfigError> {
        match self.text(name).map(str::to_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "yes" | "y" | "1") => Ok(true),
            Some("false" | "no" | "n" | "0") => Ok(false),
            Some(_) => Err(ConfigError(format!("the option oauth.{name} must be true or false"))),
        }
    }

    /// A flag whose default is `true`, and that replaces an older flag with the reverse meaning.
    pub(super) fn flag_or_reverse(&self, name: &str, reverse: &str) -> Result<bool, ConfigError> {
        if self.text(name).is_some() && self.text(reverse).is_some() {
            return Err(ConfigError(format!("the options oauth.{name} and oauth.{reverse} cannot both be set")));
        }
        Ok(self.flag(name, true)? && !self.flag(reverse, false)?)
    }

    /// The full names of the options that are set, and have no effect.
    pub(super) fn without_effect(&self) -> Vec<String> {
        WITHOUT_EFFECT.iter().filter(|name| self.text(name).is_some()).map(|name| format!("oauth.{name}")).collect()
    }

    /// An address of the provider, with the truststore for it. Source: `SSLUtil`.
    pub(super) fn endpoint(&self, setting: &'static str, url: &str) -> Endpoint {
        let [certificates, location, password] = TRUSTSTORE;
        let store_type = self.text("ssl.truststore.type").map(str::to_uppercase);
        let used = match store_type.as_deref() {
            Some("PEM") if self.text(certificates).is_some() => &[certificates][..],
            _ if self.text(location).is_none() => &[],
            Some("PEM") => &[location],
            _ => &[location, password],
        };
        let entry = |name: &&str| Some((name.strip_prefix("ssl.")?.to_owned(), self.values.get(*name)?.clone()));
        let mut ssl_options: BTreeMap<String, Secret> = used.iter().filter_map(entry).collect();
        if !used.is_empty() {
            ssl_options.insert("truststore.type".to_owned(), Secret::new(store_type.as_deref().unwrap_or("PKCS12")));
        }
        Endpoint { ssl_options, ..Endpoint::new(setting, url, self.modules) }
    }
}

pub(super) fn unsupported(name: &str, reason: &str) -> ConfigError {
    ConfigError(format!("the option oauth.{name} is not supported: {reason}"))
}
