//! Unsigned tokens, for development. Source: Kafka's package `oauthbearer.internals.unsecured`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Map, Value};

use super::UserClaims;
use super::jwt::{Jwt, Rejection};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::mechanism::Mechanism::OAuthBearer;
use crate::settings::{ConfigError, number};

/// The JAAS options `unsecuredValidator…`.
#[derive(Debug)]
pub(crate) struct Rules {
    user_claims: UserClaims,
    scope_claim: String,
    required_scopes: Vec<String>,
    skew_ms: u32,
}

impl Rules {
    pub(super) fn configure(modules: &Modules) -> Result<Self, ConfigError> {
        const SKEW: &str = "unsecuredValidatorAllowableClockSkewMs";
        let option = |name| modules.option(OAuthBearer, name).map(str::trim).filter(|value| !value.is_empty());
        let scopes = option("unsecuredValidatorRequiredScope").unwrap_or_default();
        Ok(Self {
            user_claims: UserClaims::named(option("unsecuredValidatorPrincipalClaimName").unwrap_or("sub")),
            scope_claim: option("unsecuredValidatorScopeClaimName").unwrap_or("scope").to_owned(),
            required_scopes: scopes.split_whitespace().map(str::to_owned).collect(),
            skew_ms: number(SKEW, option(SKEW), 0)?,
        })
    }

    pub(super) fn check(&self, jwt: &Jwt<'_>, now_ms: i64) -> Result<Identity, Rejection> {
        if jwt.header["alg"] != "none" || !jwt.signature.is_empty() {
            return Err("the listener uses the unsecured OAUTHBEARER handler (for development), which accepts only \
                unsigned tokens"
                .into());
        }
        let identity = jwt.identity(&self.user_claims, "iat", now_ms, self.skew_ms.into())?;
        if !self.required_scopes.iter().all(|scope| jwt.contains(&self.scope_claim, scope)) {
            let json = format!(r#"{{"status":"insufficient_scope", "scope":"[{}]"}}"#, self.required_scopes.join(", "));
            return Err(Rejection { json, reason: "the token lacks a required scope" });
        }
        Ok(identity)
    }
}

/// The JAAS options `unsecuredLogin…`, from which a client makes its own tokens.
#[derive(Debug, Clone)]
pub(crate) struct Template {
    claims: Map<String, Value>,
    lifetime_seconds: u32,
}

impl Template {
    pub(crate) fn configure(modules: &Modules) -> Result<Self, ConfigError> {
        const LIFETIME: &str = "unsecuredLoginLifetimeSeconds";
        let mut claims = Map::new();
        for (option, value) in modules.with_prefix(OAuthBearer, "unsecuredLogin") {
            let Some((kind, claim)) = option.split_once("Claim_") else { continue };
            let text = value.expose();
            let value = match (kind, text.chars().next()) {
                ("Number", _) => number(&option, Some(text), 0.0)?.into(),
                ("List", Some(delimiter)) => text.split(delimiter).skip(1).collect(),
                _ => text.into(),
            };
            claims.insert(claim.to_owned(), value);
        }
        if claims.is_empty() {
            return Err(ConfigError(
                "the JAAS configuration is missing the option unsecuredLoginStringClaim_sub".to_owned(),
            ));
        }
        Ok(Self { claims, lifetime_seconds: number(LIFETIME, modules.option(OAuthBearer, LIFETIME), 3600)? })
    }

    pub(crate) fn token(&self, now_ms: i64) -> String {
        let mut claims = Value::Object(self.claims.clone());
        claims["iat"] = (now_ms / 1000).into();
        claims["exp"] = (now_ms / 1000 + i64::from(self.lifetime_seconds)).into();
        [r#"{"alg":"none"}"#, &claims.to_string(), ""].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".")
    }
}
