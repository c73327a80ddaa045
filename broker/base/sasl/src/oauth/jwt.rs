//! A JSON Web Token (RFC 7519) in its compact form: `header.claims.signature`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::Value;

use super::UserClaims;
use crate::mechanism::Identity;

/// Bounds the memory that the JSON of an unauthenticated client takes.
const TOKEN_BYTES_MAX: usize = 128 * 1024;

/// Why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// For the client.
    pub(crate) json: String,
    /// For the log.
    pub(crate) reason: &'static str,
}

impl From<&'static str> for Rejection {
    fn from(reason: &'static str) -> Self {
        Self { json: r#"{"status":"invalid_token"}"#.to_owned(), reason }
    }
}

/// A token that was read, but not checked.
pub(super) struct Jwt<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    /// The part that the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, Rejection> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err("the token is too long".into());
        }
        let json = |part| serde_json::from_slice(&decode(part)?).ok();
        let parsed = token.rsplit_once('.').and_then(|(signed, signature)| {
            let (header, claims) = signed.split_once('.')?;
            Some(Self { header: json(header)?, claims: json(claims)?, signed, signature: decode(signature)? })
        });
        Ok(parsed.ok_or("the token is not a JSON Web Token")?)
    }

    /// Refuses a signed token that another reader could understand differently.
    pub(super) fn check_unambiguous(&self) -> Result<(), Rejection> {
        if self.repeats_a_name() {
            return Err("the token has a duplicate claim".into());
        }
        if self.header.get("crit").is_some() {
            return Err("the token's crit header requires an unsupported extension".into());
        }
        Ok(())
    }

    /// Whether an object of the header or the claims has a name twice. Parsing keeps only the last of its values.
    pub(super) fn repeats_a_name(&self) -> bool {
        let mut parts = self.signed.split('.').map(decode).zip([&self.header, &self.claims]);
        parts.any(|(text, parsed)| count_names(&text.unwrap_or_default()) != count_names(parsed.to_string().as_bytes()))
    }

    /// A claim that is a time.
    pub(super) fn time_ms(&self, claim: &str) -> Result<Option<i64>, Rejection> {
        let Some(value) = self.claims.get(claim) else { return Ok(None) };
        Ok(Some((value.as_f64().ok_or("a time claim in the token is not a number")? * 1000.0).round() as i64))
    }

    /// Whether a claim is this text, or a list that contains it.
    pub(super) fn contains(&self, claim: &str, text: &str) -> bool {
        let value = &self.claims[claim];
        value == text || value.as_array().is_some_and(|items| items.iter().any(|item| item == text))
    }

    /// The user that `user_claims` name, if `now_ms` is between the claim `start_claim` and the expiry.
    pub(super) fn identity(
        &self,
        user_claims: &UserClaims,
        start_claim: &str,
        now_ms: i64,
        skew_ms: i64,
    ) -> Result<Identity, Rejection> {
        let expiry_ms = self.time_ms("exp")?.ok_or("the token has no expiry")?;
        if expiry_ms <= now_ms - skew_ms {
            return Err("the token has expired".into());
        }
        if self.time_ms(start_claim)?.is_some_and(|start_ms| start_ms > expiry_ms.min(now_ms + skew_ms)) {
            return Err("the token is not valid yet".into());
        }
        let user = user_claims.read(&self.claims).ok_or("the token contains no user name")?;
        Ok(Identity { expiry_ms: Some(expiry_ms), ..Identity::user(&user) })
    }
}

/// Counts the names in valid JSON: a colon outside of strings follows each.
fn count_names(json: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut count) = (json.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b':' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Base64 for URLs, with or without padding.
pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}
