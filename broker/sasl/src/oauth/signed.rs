//! Tokens that an identity provider has signed. Source: `BrokerJwtValidator`.

use std::sync::Arc;

use super::jwks::Jwks;
use super::jwt::{Jwt, Rejection};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::settings::{ConfigError, SERVER_HANDLER, Settings, UNSECURED_VALIDATOR, list};

#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) jwks: Arc<Jwks>,
    issuer: String,
    audiences: Vec<String>,
    user_claim: String,
    skew_ms: i64,
}

impl Rules {
    /// Keys, issuer and audience are required: a missing setting must not switch a check off (CVE-2026-33557).
    pub(super) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, ConfigError> {
        let required = |key| {
            settings.text(key).ok_or_else(|| {
                ConfigError(format!(
                    "OAUTHBEARER needs {key} to check tokens; for development only, \
                     {SERVER_HANDLER}={UNSECURED_VALIDATOR} accepts unsigned tokens from anybody"
                ))
            })
        };
        Ok(Self {
            jwks: Arc::new(Jwks::configure(required("sasl.oauthbearer.jwks.endpoint.url")?, settings, modules)?),
            issuer: required("sasl.oauthbearer.expected.issuer")?.to_owned(),
            audiences: list(required("sasl.oauthbearer.expected.audience")?).map(str::to_owned).collect(),
            user_claim: settings.text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub").to_owned(),
            skew_ms: i64::from(settings.number("sasl.oauthbearer.clock.skew.seconds", 30_u32)?) * 1000,
        })
    }

    pub(super) fn check(&self, jwt: &Jwt<'_>, now_ms: i64) -> Result<Identity, Rejection> {
        self.jwks.verify(jwt)?;
        if jwt.header.get("crit").is_some() {
            return Err("the token needs an unknown extension".into());
        }
        if jwt.claims["iss"] != self.issuer {
            return Err("the token is of another issuer".into());
        }
        if !self.audiences.iter().any(|audience| jwt.contains("aud", audience)) {
            return Err("the token is for another audience".into());
        }
        jwt.time_ms("iat")?.ok_or("the token has no time of issue")?;
        jwt.identity(&self.user_claim, "nbf", now_ms, self.skew_ms)
    }
}
