//! The SASL configuration of a client: a tool, or a node that connects to another one.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_jvm::JvmOptions;

use crate::aws::{self, NodeKey, Signer};
use crate::jaas::{JaasFile, Modules};
use crate::jvm::{check_mechanism, check_url};
use crate::kerberos::{Initiator, unusable};
use crate::mechanism::Mechanism;
use crate::mirror::{Grants, confine};
use crate::oauth::openid::Bearer;
use crate::oauth::unsigned::Template;
use crate::oauth::{Provider, strimzi};
use crate::scram::client::Account;
use crate::secret::Secret;
use crate::settings::{ConfigError, LOGIN_HANDLER, STRIMZIS_LOGIN, Settings, UNSECURED_LOGIN, configured_mechanism};

/// A mechanism, and the credentials for it.
#[derive(Debug, Clone)]
pub struct Login {
    pub(crate) mechanism: Mechanism,
    pub(crate) proof: Proof,
}

#[derive(Debug, Clone)]
pub(crate) enum Proof {
    Plain { user: String, password: Secret },
    Scram(Account),
    UnsignedToken(Template),
    ProvidedToken(Arc<Provider>),
    Bearer(Bearer),
    Kerberos(Arc<Initiator>),
    Aws(Arc<Signer>),
}

impl Login {
    /// Reads a client's properties.
    pub fn of_client(
        keys: &BTreeMap<String, String>,
        file: Option<&JaasFile>,
        jvm: &JvmOptions,
    ) -> Result<Self, ConfigError> {
        if aws::is_chosen(keys) {
            return Self::for_msk(keys, jvm, || Err("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned()));
        }
        Self::new(keys, "sasl.mechanism", |settings| Modules::of_client(settings, file, jvm))
    }

    /// Reads the [resolved](crate::mirror::resolved) keys of a mirror, which may use only the resources that the node
    /// grants. `limits` are the [limits](JvmOptions::only_limits) among the node's options.
    pub fn of_mirror(
        keys: &BTreeMap<String, String>,
        limits: &JvmOptions,
        grants: &dyn Grants,
    ) -> Result<Self, ConfigError> {
        if aws::is_chosen(keys) {
            return Self::for_msk(keys, limits, || grants.aws_key());
        }
        Self::new(keys, "sasl.mechanism", |settings| {
            let mut modules = Modules::of_client(settings, None, limits)?;
            confine(settings, &mut modules, grants)?;
            Ok(modules)
        })
    }

    /// The login of a node at the `listener` of other nodes. `keys` are as for [`Server`](crate::Server), and
    /// `mechanism_key` is the one that names the mechanism.
    pub fn of_node(
        listener: &str,
        keys: &BTreeMap<String, String>,
        mechanism_key: &str,
        file: Option<&JaasFile>,
        jvm: &JvmOptions,
    ) -> Result<Self, ConfigError> {
        Self::new(keys, mechanism_key, |settings| Modules::of_listener(listener, settings, file, jvm))
    }

    /// The login of a person who has a token.
    pub fn of_bearer(token: Bearer) -> Self {
        Self { mechanism: Mechanism::OAuthBearer, proof: Proof::Bearer(token) }
    }

    /// Returns the identity provider if this login gets its tokens from one.
    pub fn provider(&self) -> Option<&Arc<Provider>> {
        if let Proof::ProvidedToken(provider) = &self.proof { Some(provider) } else { None }
    }

    /// Returns the source of tickets if this login uses Kerberos.
    pub fn kerberos(&self) -> Option<&Arc<Initiator>> {
        if let Proof::Kerberos(initiator) = &self.proof { Some(initiator) } else { None }
    }

    /// Returns the signer of tokens if this login uses the IAM of Amazon MSK.
    pub fn aws(&self) -> Option<&Arc<Signer>> {
        if let Proof::Aws(signer) = &self.proof { Some(signer) } else { None }
    }

    fn for_msk(
        keys: &BTreeMap<String, String>,
        jvm: &JvmOptions,
        of_node: impl FnOnce() -> Result<Arc<dyn NodeKey>, String>,
    ) -> Result<Self, ConfigError> {
        let signer = Signer::configure(keys, jvm, of_node)?;
        Ok(Self { mechanism: Mechanism::OAuthBearer, proof: Proof::Aws(Arc::new(signer)) })
    }

    fn new(
        keys: &BTreeMap<String, String>,
        mechanism_key: &str,
        modules: impl FnOnce(Settings<'_>) -> Result<Modules, ConfigError>,
    ) -> Result<Self, ConfigError> {
        let mechanism =
            configured_mechanism(mechanism_key, keys.get(mechanism_key).map_or("GSSAPI", |name| name.trim()))?;
        let settings = Settings::of(keys, mechanism)?;
        let explained = |reason: String| match mechanism {
            Mechanism::Gssapi => unusable(&reason, mechanism_key, keys),
            _ => ConfigError(reason),
        };
        let modules = modules(settings).map_err(|error| explained(error.0))?;
        check_mechanism(mechanism, &modules.1)?;
        let option = |name| {
            let missing = || ConfigError(format!("the JAAS configuration is missing the option {name}"));
            modules.option(mechanism, name).ok_or_else(missing)
        };
        let (user, password) = (option("username").map(str::to_owned), option("password").map(Secret::new));
        let proof = match mechanism {
            Mechanism::Plain => Proof::Plain { user: user?, password: password? },
            Mechanism::Scram(hash) => {
                let is_token = option("tokenauth").is_ok_and(|value| value.eq_ignore_ascii_case("true"));
                Proof::Scram(Account { hash, user: user?, password: password?, is_token })
            }
            Mechanism::OAuthBearer if settings.text(LOGIN_HANDLER) == Some(STRIMZIS_LOGIN) => {
                Proof::ProvidedToken(Arc::new(strimzi::provider(settings, &modules)?))
            }
            Mechanism::OAuthBearer if settings.text(LOGIN_HANDLER).is_some_and(|class| class != UNSECURED_LOGIN) => {
                let provider = Provider::configure(settings, &modules)?;
                check_url(&provider.endpoint.url, &modules.1)?;
                Proof::ProvidedToken(Arc::new(provider))
            }
            Mechanism::OAuthBearer => Proof::UnsignedToken(Template::configure(&modules)?),
            Mechanism::Gssapi => {
                Proof::Kerberos(Arc::new(Initiator::configure(settings, &modules).map_err(explained)?))
            }
        };
        Ok(Self { mechanism, proof })
    }
}
