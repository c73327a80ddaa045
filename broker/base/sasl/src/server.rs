//! The SASL configuration of one listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_jvm::JvmOptions;
use milena_metadata::MetadataImage;
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_protocol::principal::Groups;
use subtle::ConstantTimeEq as _;

use crate::jaas::{JaasFile, Modules};
use crate::jvm::{check_mechanism, check_url};
use crate::kerberos::{server::Acceptor, unusable};
use crate::mechanism::{Identity, Mechanism};
use crate::oauth::{self, GROUPS_CLAIM, Jwks, Rejection, Rules, UserClaims, Validator};
use crate::plain;
use crate::scram::token_credentials::TokenCredentials;
use crate::secret::Secret;
use crate::settings::{ConfigError, Settings, configured_mechanism, list};

const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// The mechanisms of a listener, and its limits for peers that have not authenticated.
#[derive(Debug)]
pub struct Server {
    pub(crate) enabled: Vec<Arc<Enabled>>,
    receive_bytes_max: usize,
    failure_delay: Duration,
}

/// One of `sasl.enabled.mechanisms`.
#[derive(Debug)]
pub(crate) struct Enabled {
    pub(crate) mechanism: Mechanism,
    pub(crate) check: Check,
    /// `connections.max.reauth.ms`, if it is positive.
    pub(crate) lifetime_ms_max: Option<i64>,
}

/// What a mechanism needs to check a client.
#[derive(Debug)]
pub(crate) enum Check {
    Plain { users: BTreeMap<String, Secret> },
    Scram { hash: ScramMechanism, tokens: Option<TokenCredentials> },
    OAuthBearer(Validator),
    Gssapi(Acceptor),
}

impl Server {
    /// Reads the keys as this listener sees them: without `listener.name.<listener>.` in front.
    pub fn configure(
        listener: &str,
        keys: &BTreeMap<String, String>,
        file: Option<&JaasFile>,
        jvm: &JvmOptions,
    ) -> Result<Self, ConfigError> {
        let common = Settings { keys, mechanism: None };
        let named = list(common.text(MECHANISMS).unwrap_or("GSSAPI"));
        let named = named.map(|name| configured_mechanism(MECHANISMS, name)).collect::<Result<Vec<_>, _>>()?;
        let mut enabled = Vec::new();
        for mechanism in Mechanism::ALL.into_iter().filter(|mechanism| named.contains(mechanism)) {
            check_mechanism(mechanism, jvm)?;
            let settings = Settings::of(keys, mechanism)?;
            let modules = Modules::of_listener(listener, settings, file, jvm);
            let check = match mechanism {
                Mechanism::Plain => Check::Plain { users: modules?.with_prefix(mechanism, "user_") },
                Mechanism::Scram(hash) => {
                    modules?;
                    let key = common.text("delegation.token.secret.key");
                    Check::Scram { hash, tokens: key.map(|key| TokenCredentials::new(hash, key)) }
                }
                Mechanism::OAuthBearer => Check::OAuthBearer(Validator::configure(settings, &modules?)?),
                Mechanism::Gssapi => {
                    let acceptor = modules.map_err(|error| error.0).and_then(|it| Acceptor::configure(settings, &it));
                    Check::Gssapi(acceptor.map_err(|reason| unusable(&reason, MECHANISMS, keys))?)
                }
            };
            if let Check::OAuthBearer(Validator { rules: Rules::Signed(rules), .. }) = &check {
                check_url(&rules.jwks.endpoint.url, jvm)?;
            }
            let lifetime_ms_max = Some(settings.number("connections.max.reauth.ms", 0)?).filter(|ms| *ms > 0);
            enabled.push(Arc::new(Enabled { mechanism, check, lifetime_ms_max }));
        }
        Ok(Self {
            enabled,
            receive_bytes_max: common.number("sasl.server.max.receive.size", 512 * 1024)?,
            failure_delay: Duration::from_millis(common.number("connection.failed.authentication.delay.ms", 100)?),
        })
    }

    /// The names of the enabled mechanisms.
    pub fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.enabled.iter().map(|enabled| enabled.mechanism.name())
    }

    /// Whether a user of PLAIN has this password.
    pub fn has_plain_password(&self, password: &str) -> bool {
        self.enabled.iter().any(|enabled| match &enabled.check {
            Check::Plain { users } => users.values().any(|secret| secret.matches(password.as_bytes())),
            _ => false,
        })
    }

    /// Whether a user of PLAIN or SCRAM has this password, for a login outside of SASL. SCRAM takes milliseconds.
    pub fn accepts_password(&self, user: &str, password: &str, image: &MetadataImage) -> bool {
        self.enabled.iter().any(|enabled| match &enabled.check {
            Check::Plain { users } => {
                plain::check(users, plain::message(user, &Secret::new(password)).as_bytes()).is_ok()
            }
            Check::Scram { hash, .. } => image.scram.get(user, *hash).is_some_and(|known| {
                let salted = hash.salted_password(password.as_bytes(), &known.salt, known.iterations);
                let given = ScramCredential::new(*hash, &known.salt, &salted, known.iterations);
                bool::from(given.stored_key[..].ct_eq(&known.stored_key[..]))
            }),
            Check::OAuthBearer(_) | Check::Gssapi(_) => false,
        })
    }

    /// The user and the groups of a token that OAUTHBEARER accepts, for a login outside of SASL. `now_ms` is the wall
    /// clock.
    pub fn user_of_token(&self, token: &str, now_ms: i64) -> Option<(String, Groups)> {
        self.check_token(token, now_ms)?.ok().map(|identity| (identity.user, identity.groups))
    }

    /// The groups that a login with this token would have. This does not check the token.
    pub fn groups_in(&self, token: &str) -> Groups {
        self.validator().map(|validator| validator.groups_in(token)).unwrap_or_default()
    }

    /// Whether a token is refused because the listener does not know its key.
    pub fn lacks_key_of(&self, token: &str, now_ms: i64) -> bool {
        matches!(self.check_token(token, now_ms), Some(Err(Rejection { reason: oauth::UNKNOWN_KEY, .. })))
    }

    fn check_token(&self, token: &str, now_ms: i64) -> Option<Result<Identity, Rejection>> {
        self.validator()?.check(oauth::message(token).as_bytes(), now_ms).ok()
    }

    fn validator(&self) -> Option<&Validator> {
        self.enabled.iter().find_map(|enabled| match &enabled.check {
            Check::OAuthBearer(validator) => Some(validator),
            _ => None,
        })
    }

    /// The claims that name the user in a signed token.
    pub fn user_claims(&self) -> Option<&UserClaims> {
        match &self.validator()?.rules {
            Rules::Signed(rules) => Some(&rules.user_claims),
            Rules::Strimzi(rules) => Some(&rules.user_claims),
            Rules::Unsigned(_) => None,
        }
    }

    /// The largest frame that a peer may send while it authenticates.
    pub fn receive_bytes_max(&self) -> usize {
        self.receive_bytes_max
    }

    /// How long a peer waits until it learns that it has failed.
    pub fn failure_delay(&self) -> Duration {
        self.failure_delay
    }

    /// The claims of signed tokens that `sasl.oauthbearer.allow.unverified.*` leaves unchecked: `issuer`, `audience`.
    pub fn unverified_claims(&self) -> Vec<&'static str> {
        match self.validator().map(|validator| &validator.rules) {
            Some(Rules::Signed(rules)) => rules.unverified().collect(),
            _ => Vec::new(),
        }
    }

    /// What an operator should know about the options of Strimzi's handler. Each text continues "The listener".
    pub fn option_warnings(&self) -> &[String] {
        match self.validator().map(|validator| &validator.rules) {
            Some(Rules::Strimzi(rules)) => &rules.warnings,
            _ => &[],
        }
    }

    /// The keys of the identity provider, if OAUTHBEARER is enabled for signed tokens.
    pub fn jwks(&self) -> Option<&Arc<Jwks>> {
        match &self.validator()?.rules {
            Rules::Signed(rules) => Some(&rules.jwks),
            Rules::Strimzi(rules) => Some(&rules.jwks),
            Rules::Unsigned(_) => None,
        }
    }
}

/// Whether a listener with these keys reads the groups in tokens. `None` if it does not enable OAUTHBEARER.
pub fn reads_groups(keys: &BTreeMap<String, String>) -> Option<bool> {
    let mechanism = Mechanism::OAuthBearer;
    let has_oauth = list(Settings { keys, mechanism: None }.text(MECHANISMS)?).any(|name| name == mechanism.name());
    has_oauth.then(|| Settings { keys, mechanism: Some(mechanism) }.text(GROUPS_CLAIM).is_some())
}
