//! OAUTHBEARER (RFC 7628, KIP-255, KIP-768): the client shows a JSON Web Token.
//!
//! ```text
//! client: n,[a=<user>],^Aauth=Bearer <token>^A{<key>=<value>^A}^A
//! server: nothing, or an error as JSON
//! client: ^A, after an error
//! ```
//!
//! Kafka accepts unsigned tokens if no handler is configured. Here its development handler must be named for that.

mod claim;
mod endpoint;
mod failure;
mod groups;
mod jwks;
mod jwt;
pub mod openid;
mod provider;
mod signed;
pub(crate) mod strimzi;
pub(crate) mod unsigned;
mod user;

pub use endpoint::Endpoint;
pub use failure::Failure;
pub use groups::GROUPS_CLAIM;
pub use jwks::Jwks;
pub(crate) use jwks::UNKNOWN_KEY;
pub(crate) use jwt::Rejection;
pub(crate) use provider::URL as TOKEN_URL;
pub use provider::{Need, Provider};
pub use user::UserClaims;

use milena_protocol::principal::Groups;

use crate::jaas::Modules;
use crate::mechanism::{Identity, MechanismError, split_gs2_header};
use crate::settings::{ConfigError, SERVER_HANDLER, STRIMZIS_VALIDATOR, Settings, UNSECURED_VALIDATOR};
use groups::GroupsClaim;
use jwt::Jwt;

/// The rules for the tokens of one listener.
#[derive(Debug)]
pub(crate) struct Validator {
    pub(crate) rules: Rules,
    /// `None` if this listener does not read the groups in tokens.
    groups: Option<GroupsClaim>,
}

/// The checks that decide whether a token is valid, and who its user is.
#[derive(Debug)]
pub(crate) enum Rules {
    Signed(signed::Rules),
    Strimzi(strimzi::Rules),
    Unsigned(unsigned::Rules),
}

impl Validator {
    pub(crate) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, ConfigError> {
        let mut groups = GroupsClaim::configure(settings)?;
        let rules = match settings.text(SERVER_HANDLER) {
            Some(UNSECURED_VALIDATOR) => Rules::Unsigned(unsigned::Rules::configure(modules)?),
            Some(STRIMZIS_VALIDATOR) => Rules::Strimzi(strimzi::Rules::configure(modules, groups.as_mut())?),
            _ => Rules::Signed(signed::Rules::configure(settings, modules)?),
        };
        Ok(Self { rules, groups })
    }

    /// The groups that a token claims. This does not check the token.
    pub(crate) fn groups_in(&self, token: &str) -> Groups {
        Jwt::parse(token).and_then(|jwt| self.groups_of(&jwt)).unwrap_or(Groups::Unknown)
    }

    fn groups_of(&self, jwt: &Jwt<'_>) -> Result<Groups, Rejection> {
        Ok(self.groups.as_ref().map_or(Ok(Groups::Unknown), |claim| claim.read(&jwt.claims))?)
    }

    /// Checks the client's first message. A [`Rejection`] is sent as a challenge before the authentication fails.
    pub(crate) fn check(&self, message: &[u8], now_ms: i64) -> Result<Result<Identity, Rejection>, MechanismError> {
        let (requested, token) =
            parse(message).ok_or(MechanismError::Hidden("the OAUTHBEARER message is malformed"))?;
        let checked = Jwt::parse(token).and_then(|jwt| {
            let identity = match &self.rules {
                Rules::Signed(rules) => rules.check(&jwt, now_ms)?,
                Rules::Strimzi(rules) => rules.check(&jwt, now_ms)?,
                Rules::Unsigned(rules) => rules.check(&jwt, now_ms)?,
            };
            Ok(Identity { groups: self.groups_of(&jwt)?, ..identity })
        });
        match checked {
            Ok(Identity { user, .. }) if !requested.is_empty() && requested != user => {
                Err(MechanismError::failed(&format!(
                    "Client requested an authorization id ({requested:.1000}) that is different from the token's principal \
                 name ({user:.1000})"
                )))
            }
            checked => Ok(checked),
        }
    }
}

/// The client's first message.
pub(crate) fn message(token: &str) -> String {
    format!("n,,\x01auth=Bearer {token}\x01\x01")
}

/// The authorization id and the token.
fn parse(message: &[u8]) -> Option<(&str, &str)> {
    let (authorization_id, pairs) = split_gs2_header(message)?;
    let mut pairs = pairs.strip_prefix('\x01')?.strip_suffix("\x01\x01")?.split('\x01');
    let (scheme, token) = pairs.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    let token = token.trim_start();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some((authorization_id, token))
}
