//! The limits of a mirror's login.
//!
//! The creator of a mirror chooses the address that receives the credentials. So the login takes nothing of the node that its
//! operator has not granted: no JAAS file, ticket cache, keytab, token file, keystore or cloud credentials.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::aws::NodeKey;
use crate::jaas::Modules;
use crate::jvm::check_url_of_mirror;
use crate::kerberos;
use crate::mechanism::Mechanism;
use crate::oauth::TOKEN_URL;
use crate::settings::{ConfigError, LOGIN_HANDLER, STRIMZIS_LOGIN, Settings};

/// The JAAS options that may be references. Their values never appear in errors.
const CREDENTIALS: [&str; 7] = [
    "username",
    "password",
    "clientId",
    "clientSecret",
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.truststore.password",
];

/// The secrets, files and credentials that a node lets mirrors use.
pub trait Grants {
    /// Resolves a reference to a secret; `None` if `value` is not a reference. An error contains neither the reference
    /// nor the secret.
    fn resolve(&self, value: &str) -> Result<Option<String>, String>;
    /// Fails unless mirrors may use this file.
    fn check_file(&self, path: &str) -> Result<(), String>;
    /// The node's credentials for MSK. An error says how to grant them, and continues the sentence "set this key, or".
    fn aws_key(&self) -> Result<Arc<dyn NodeKey>, String>;
}

/// Returns the keys with their references resolved. Only keys whose values never appear in errors may have references.
pub fn resolved(keys: &BTreeMap<String, String>, grants: &dyn Grants) -> Result<BTreeMap<String, String>, ConfigError> {
    const SECRETS: [&str; 12] = [
        "sasl.aws.access.key.id",
        "sasl.aws.secret.access.key",
        "sasl.aws.session.token",
        "sasl.jaas.config",
        "sasl.oauthbearer.client.credentials.client.id",
        "sasl.oauthbearer.client.credentials.client.secret",
        "ssl.key.password",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.key",
        "ssl.keystore.password",
        "ssl.truststore.certificates",
        "ssl.truststore.password",
    ];
    let mut keys = keys.clone();
    for key in SECRETS {
        let Some(value) = keys.get_mut(key) else { continue };
        if let Some(found) = grants.resolve(value).map_err(|reason| unresolved(key, &reason))? {
            *value = found;
        }
    }
    Ok(keys)
}

/// Replaces the references in the JAAS options, and refuses what the node does not grant. It opens no keytab.
pub(crate) fn confine(settings: Settings<'_>, modules: &mut Modules, grants: &dyn Grants) -> Result<(), ConfigError> {
    for name in CREDENTIALS {
        let setting = format!("the JAAS option {name}");
        modules.replace(name, |value| grants.resolve(value)).map_err(|reason| unresolved(&setting, &reason))?;
    }

    let check_file = |name: &str, path: &str| {
        grants.check_file(path).map_err(|reason| ConfigError(format!("the JAAS option {name}: {reason}")))
    };
    match settings.mechanism {
        Some(Mechanism::Gssapi) => check_file("keyTab", &kerberos::only_keytab(modules).map_err(ConfigError)?),
        // Its options name files and addresses, which a node has no way to grant.
        Some(Mechanism::OAuthBearer) if settings.text(LOGIN_HANDLER) == Some(STRIMZIS_LOGIN) => Err(ConfigError(
            format!("a mirror cannot use {STRIMZIS_LOGIN}: use Kafka's OAuthBearerLoginCallbackHandler"),
        )),
        Some(Mechanism::OAuthBearer) => {
            for (name, path) in modules.with_prefix(Mechanism::OAuthBearer, "") {
                if ["ssl.keystore.location", "ssl.truststore.location"].contains(&name.as_str()) {
                    check_file(&name, path.expose().trim())?;
                }
            }
            settings.text(TOKEN_URL).map_or(Ok(()), |url| check_url_of_mirror(TOKEN_URL, url, &modules.1))
        }
        _ => Ok(()),
    }
}

fn unresolved(setting: &str, reason: &str) -> ConfigError {
    ConfigError(format!("cannot resolve the reference to a secret in {setting}: {reason}"))
}
