//! Finds the user's name in the claims of a token.

use serde_json::Value;

use super::claim::Claim;

/// The claims that may name the user. The first one that is not missing or empty counts.
#[derive(Debug, Clone)]
pub struct UserClaims(pub(super) Vec<UserClaim>);

#[derive(Debug, Clone)]
pub(super) struct UserClaim {
    pub(super) claim: Claim,
    /// The text in front of the claim's value.
    pub(super) prefix: String,
    /// Whether blanks around the value are removed.
    pub(super) is_trimmed: bool,
}

impl UserClaims {
    /// One claim at the top level, as Kafka's handlers read it.
    pub fn named(name: &str) -> Self {
        Self(vec![UserClaim { claim: Claim::named(name), prefix: String::new(), is_trimmed: true }])
    }

    /// The names of the claims whose value is the whole user name.
    pub fn without_prefix(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|user| user.prefix.is_empty()).map(|user| user.claim.to_string())
    }

    /// `None` if no claim names a user, or if a claim is not a string.
    pub(super) fn read(&self, claims: &Value) -> Option<String> {
        for UserClaim { claim, prefix, is_trimmed } in &self.0 {
            let name = claim.value(claims).map_or(Some(""), Value::as_str)?;
            let name = if *is_trimmed { name.trim_ascii() } else { name };
            if !name.is_empty() {
                return Some(format!("{prefix}{name}"));
            }
        }
        None
    }
}

impl std::fmt::Display for UserClaims {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0.iter().map(|user| user.claim.to_string()).collect::<Vec<_>>().join(" or "))
    }
}
