//! The SCRAM credentials of delegation tokens.
//!
//! Each credential is derived only once: the derivation takes milliseconds, and a peer can trigger it with only the
//! token's id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine};
use milena_metadata::MetadataImage;
use milena_metadata::delegation_token::DelegationToken;
use milena_metadata::scram::{ITERATIONS, ScramCredential, ScramMechanism};

use super::random_text;
use crate::secret::Secret;

/// The token credentials for one mechanism, by token id.
#[derive(Debug)]
pub(crate) struct TokenCredentials {
    hash: ScramMechanism,
    secret_key: Secret,
    derived: Mutex<BTreeMap<Arc<str>, ScramCredential>>,
}

impl TokenCredentials {
    pub(crate) fn new(hash: ScramMechanism, secret_key: &str) -> Self {
        Self { hash, secret_key: Secret::new(secret_key), derived: Mutex::default() }
    }

    /// The credential of a token. Deriving one drops those of tokens that `image` no longer has.
    pub(crate) fn of(&self, token: &DelegationToken, image: &MetadataImage) -> ScramCredential {
        let derived = || self.derived.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(credential) = derived().get(&token.token_id) {
            return credential.clone();
        }
        let password = BASE64_STANDARD.encode(token.hmac(self.secret_key.expose()));
        let (salt, iterations) = (random_text().into_bytes(), *ITERATIONS.start());
        let salted = self.hash.salted_password(password.as_bytes(), &salt, iterations);
        let credential = ScramCredential::new(self.hash, &salt, &salted, iterations);
        derived().retain(|token_id, _| image.delegation_tokens.get(token_id).is_some());
        derived().insert(Arc::clone(&token.token_id), credential.clone());
        credential
    }
}
