//! The tokens of a person who has signed in with OpenID Connect.

use std::sync::{Arc, Mutex, PoisonError};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::digest::{SHA256, digest};

use super::UserClaims;
use super::jwks::KeySet;
use super::jwt::Jwt;
use crate::secret::Secret;

const CLOCK_SKEW_MS: i64 = 60_000;

/// A token that its owner replaces before it expires. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Bearer(Arc<Mutex<Secret>>);

impl Bearer {
    /// Every later login uses this token.
    pub fn replace(&self, token: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Secret::new(token);
    }

    /// The present token.
    pub fn expose(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).expose().to_owned()
    }
}

/// What an ID token must say (OpenID Connect Core 3.1.3.7).
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    /// The provider.
    pub issuer: &'a str,
    /// The client that has requested the token.
    pub client_id: &'a str,
    /// The nonce of the request. A refreshed token needs none.
    pub nonce: Option<&'a str>,
}

impl Expected<'_> {
    /// Checks an ID token with the provider's JSON Web Key Set, and returns its subject.
    pub fn check(&self, token: &str, key_set: &[u8], now_ms: i64) -> Result<String, &'static str> {
        let jwt = Jwt::parse(token).map_err(|rejection| rejection.reason)?;
        KeySet::parse(key_set, |_| {})?.verify(&jwt)?;
        if jwt.repeats_a_name() || jwt.header.get("crit").is_some() {
            return Err("the token has a duplicate claim, or its crit header requires an unsupported extension");
        }
        if jwt.claims["iss"] != self.issuer {
            return Err("the token is from another issuer: its iss claim does not match the configured issuer");
        }
        let has_other_audiences = jwt.claims["aud"].as_array().is_some_and(|all| all.len() > 1);
        let is_of_other_client = jwt.claims.get("azp").map_or(has_other_audiences, |party| party != self.client_id);
        if !jwt.contains("aud", self.client_id) || is_of_other_client {
            return Err("the token is for another audience: it was not issued for the configured client id");
        }
        if self.nonce.is_some_and(|nonce| jwt.claims["nonce"] != nonce) {
            return Err("the token has the nonce of another sign-in attempt");
        }
        let identity = jwt.identity(&UserClaims::named("sub"), "nbf", now_ms, CLOCK_SKEW_MS);
        identity.map(|identity| identity.user).map_err(|rejection| rejection.reason)
    }
}

/// The user that a broker would read from a token, and the token's expiry. It does not check the signature.
pub fn user_and_expiry(token: &str, user_claims: &UserClaims, now_ms: i64) -> Result<(String, i64), &'static str> {
    let identity = Jwt::parse(token).and_then(|jwt| jwt.identity(user_claims, "nbf", now_ms, CLOCK_SKEW_MS));
    identity.map(|it| (it.user, it.expiry_ms.unwrap_or(0))).map_err(|rejection| rejection.reason)
}

/// The code challenge of PKCE with the method S256 (RFC 7636).
pub fn challenge(verifier: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}
