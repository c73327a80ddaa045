//! Delegation tokens (KIP-48): short-lived passwords that authenticate a client as the token's owner.
//!
//! The password is the HMAC of the token's id under `delegation.token.secret.key`. The metadata contains neither of the two.

use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::principal::Principal;
use ring::hmac;

/// A token without its password. Times are milliseconds since the epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The user name with which a client presents the token.
    pub token_id: Arc<str>,
    /// The principal of a client that presents the token.
    pub owner: Principal,
    /// The principal that created the token.
    pub requester: Principal,
    /// Principals that may renew and expire the token, besides its owner.
    pub renewers: Vec<Principal>,
    /// When the token was created.
    pub issue_timestamp: i64,
    /// No renewal extends the token beyond this time.
    pub max_timestamp: i64,
    /// The token is valid up to and including this time.
    pub expiry_timestamp: i64,
}

impl DelegationToken {
    /// The password of the token.
    pub fn hmac(&self, secret_key: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&key(secret_key), self.token_id.as_bytes()).as_ref())
    }

    /// Whether `candidate` is the password of the token. The comparison takes constant time.
    pub fn has_hmac(&self, secret_key: &str, candidate: &[u8]) -> bool {
        hmac::verify(&key(secret_key), self.token_id.as_bytes(), candidate).is_ok()
    }

    /// Whether the token is no longer valid.
    pub fn is_expired(&self, now: i64) -> bool {
        self.max_timestamp.min(self.expiry_timestamp) < now
    }
}

fn key(secret_key: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA512, secret_key.as_bytes())
}
