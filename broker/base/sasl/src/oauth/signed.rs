//! Tokens that an identity provider has signed. Source: `BrokerJwtValidator`.

use std::sync::Arc;

use super::jwks::Jwks;
use super::jwt::{Jwt, Rejection};
use super::{Endpoint, UserClaims};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::settings::{ConfigError, SERVER_HANDLER, Settings, UNSECURED_VALIDATOR, list};

#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) jwks: Arc<Jwks>,
    /// `None` accepts every issuer.
    issuer: Option<String>,
    /// `None` accepts every audience.
    audiences: Option<Vec<String>>,
    pub(crate) user_claims: UserClaims,
    skew_ms: i64,
}

impl Rules {
    /// Keys, issuer and audience are required: a missing setting must not switch a check off (CVE-2026-33557). Only
    /// `sasl.oauthbearer.allow.unverified.*` waives a setting, and one that is there is still checked.
    pub(super) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, ConfigError> {
        const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
        let url = settings.text(URL).ok_or_else(|| {
            ConfigError(format!(
                "OAUTHBEARER needs {URL} to check tokens; for development only, \
                 {SERVER_HANDLER}={UNSECURED_VALIDATOR} accepts unsigned tokens from anybody"
            ))
        })?;
        let expected = |claim: &str, key: &str, waiver: &str| {
            let is_waived = settings.text(waiver).is_some_and(|value| value.eq_ignore_ascii_case("true"));
            match settings.text(key) {
                None if !is_waived => Err(ConfigError(format!(
                    "OAUTHBEARER needs {key} to check tokens; alternatively, {waiver}=true accepts tokens with any \
                     {claim}"
                ))),
                value => Ok(value),
            }
        };
        let issuer =
            expected("issuer", "sasl.oauthbearer.expected.issuer", "sasl.oauthbearer.allow.unverified.issuer")?;
        let audiences =
            expected("audience", "sasl.oauthbearer.expected.audience", "sasl.oauthbearer.allow.unverified.audience")?;
        Ok(Self {
            jwks: Arc::new(Jwks::configure(Endpoint::new(URL, url, modules), settings)?),
            issuer: issuer.map(str::to_owned),
            audiences: audiences.map(|audiences| list(audiences).map(str::to_owned).collect()),
            user_claims: UserClaims::named(settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub")),
            skew_ms: i64::from(settings.number("sasl.oauthbearer.clock.skew.seconds", 30_u32)?) * 1000,
        })
    }

    /// The claims that are not compared with an expected value.
    pub(crate) fn unverified(&self) -> impl Iterator<Item = &'static str> {
        [self.issuer.is_none().then_some("issuer"), self.audiences.is_none().then_some("audience")]
            .into_iter()
            .flatten()
    }

    pub(super) fn check(&self, jwt: &Jwt<'_>, now_ms: i64) -> Result<Identity, Rejection> {
        self.jwks.verify(jwt)?;
        jwt.check_unambiguous()?;
        if self.issuer.as_ref().is_some_and(|issuer| jwt.claims["iss"] != *issuer) {
            return Err("the token is from another issuer than sasl.oauthbearer.expected.issuer".into());
        }
        if self.audiences.as_ref().is_some_and(|all| !all.iter().any(|audience| jwt.contains("aud", audience))) {
            return Err("the token is for another audience than sasl.oauthbearer.expected.audience".into());
        }
        let issued_ms = jwt.time_ms("iat")?.ok_or("the token has no time of issue (claim iat)")?;
        let identity = jwt.identity(&self.user_claims, "nbf", now_ms, self.skew_ms)?;
        if issued_ms < 0 || Some(issued_ms) > identity.expiry_ms {
            return Err(
                "the token has an impossible time of issue: the claim iat is negative or later than the expiry".into(),
            );
        }
        self.check_form(jwt)?;
        Ok(identity)
    }

    /// Refuses what Kafka cannot read, although these claims grant nothing here. The scope is not read: providers write an empty
    /// one for a client without scopes, and such clients of earlier releases must still log in.
    fn check_form(&self, jwt: &Jwt<'_>) -> Result<(), Rejection> {
        let content_type = jwt.header["cty"].as_str().unwrap_or_default();
        if ["jwt", "application/jwt"].iter().any(|nested| content_type.eq_ignore_ascii_case(nested)) {
            return Err(
                "the token claims to contain another token (header cty), and nested tokens are not supported".into()
            );
        }
        let audiences = jwt.claims["aud"].as_array().filter(|_| self.audiences.is_some()).into_iter().flatten();
        let mut texts = ["iss", "sub", "jti"].into_iter().map(|claim| &jwt.claims[claim]).chain(audiences);
        if texts.any(|value| !value.is_string() && !value.is_null()) {
            return Err("the claim iss, sub, jti or aud in the token is not a string".into());
        }
        Ok(())
    }
}
