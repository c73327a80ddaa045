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
    ssl_options: BTreeMap<String, Secret>,
}

impl Endpoint {
    pub(super) fn new(url: &str, modules: &Modules) -> Self {
        Self {
            url: url.to_owned(),
            jvm: modules.1.clone(),
            ssl_options: modules.with_prefix(Mechanism::OAuthBearer, "ssl."),
        }
    }

    /// The path, if it is a file.
    pub fn path(&self) -> Option<&str> {
        self.url.strip_prefix("file:")
    }

    /// The `ssl.*` options of the login module, which are for the connection to the provider.
    pub fn ssl_options(&self) -> BTreeMap<String, String> {
        self.ssl_options.iter().map(|(name, value)| (format!("ssl.{name}"), value.expose().to_owned())).collect()
    }
}
