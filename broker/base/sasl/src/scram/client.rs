//! The client's steps. Source: `ScramSaslClient`.

use base64::prelude::{BASE64_STANDARD, Engine};
use milena_metadata::scram::{ITERATIONS, ScramCredential, ScramMechanism};

use super::{attributes, xor};
use crate::secret::Secret;

/// A user and its password, or a delegation token's id and HMAC.
#[derive(Debug, Clone)]
pub(crate) struct Account {
    pub(crate) hash: ScramMechanism,
    pub(crate) user: String,
    pub(crate) password: Secret,
    pub(crate) is_token: bool,
}

impl Account {
    pub(crate) fn first_message(&self, nonce: &str) -> String {
        format!("n,,{}", self.bare(nonce))
    }

    fn bare(&self, nonce: &str) -> String {
        let extension = if self.is_token { ",tokenauth=true" } else { "" };
        format!("n={},r={nonce}{extension}", self.user.replace('=', "=3D").replace(',', "=2C"))
    }

    /// Returns the client's final message, and the expected response with which the server proves that it knows the
    /// credential.
    pub(crate) fn prove(&self, own_nonce: &str, challenge: &[u8]) -> Result<(String, Secret), &'static str> {
        const MALFORMED: &str = "Invalid SCRAM server first message format";
        let challenge = str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        let [nonce, salt, iterations] = attributes(challenge, ["r=", "s=", "i="]).ok_or(MALFORMED)?;
        if !nonce.starts_with(own_nonce) {
            return Err("Invalid server nonce: does not start with client nonce");
        }
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| MALFORMED)?;
        // Too few weaken the proof, and too many block this thread (CVE-2026-10143).
        let iterations = iterations.parse().ok().filter(|count| ITERATIONS.contains(count));
        let iterations = iterations.ok_or("Requested iterations are not between 4096 and 16384")?;
        let hash = self.hash;
        let salted = hash.salted_password(self.password.expose().as_bytes(), &salt, iterations);
        let credential = ScramCredential::new(hash, &salt, &salted, iterations);
        let covered = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{covered}", self.bare(own_nonce));
        let proof = xor(&hash.hmac(&salted, b"Client Key"), &hash.hmac(&credential.stored_key, transcript.as_bytes()));
        let signature = BASE64_STANDARD.encode(hash.hmac(&credential.server_key, transcript.as_bytes()));
        Ok((format!("{covered},p={}", BASE64_STANDARD.encode(proof)), Secret::new(&format!("v={signature}"))))
    }
}
