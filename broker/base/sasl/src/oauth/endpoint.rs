//! An address of an identity provider, or a file in its place.

use std::collections::BTreeMap;

use milena_jvm::JvmOptions;

use crate::jaas::Modules;
use crate::mechanism::Mechanism;
use crate::secret::Secret;

/// Where keys or tokens are fetched.
#[derive(Debug)]
pub struct Endpoint {
    /// With the scheme `https`, `http` or `file`.
    pub url: String,
    /// The JVM options, which may name a proxy and a truststore.
    pub jvm: JvmOptions,
    /// The key or the option that sets the URL, for messages.
    pub setting: &'static str,
    /// A file with the bearer token for a request of keys. It is read for each request.
    pub bearer_file: Option<String>,
    pub(super) authorization: Option<Secret>,
    pub(super) ssl_options: BTreeMap<String, Secret>,
}

impl Endpoint {
    pub(super) fn new(setting: &'static str, url: &str, modules: &Modules) -> Self {
        Self {
            url: url.to_owned(),
            jvm: modules.1.clone(),
            setting,
            bearer_file: None,
            authorization: None,
            ssl_options: modules.with_prefix(Mechanism::OAuthBearer, "ssl."),
        }
    }

    /// The path, if it is a file.
    pub fn path(&self) -> Option<&str> {
        self.url.strip_prefix("file:")
    }

    /// The `Authorization` header for a request of keys.
    pub fn authorization(&self) -> Option<&str> {
        self.authorization.as_ref().map(Secret::expose)
    }

    /// The `ssl.*` options of the login module, which are for the connection to the provider.
    pub fn ssl_options(&self) -> BTreeMap<String, String> {
        self.ssl_options.iter().map(|(name, value)| (format!("ssl.{name}"), value.expose().to_owned())).collect()
    }
}
