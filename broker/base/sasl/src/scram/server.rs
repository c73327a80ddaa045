//! The server's two steps. Source: `ScramSaslServer`.

use base64::prelude::{BASE64_STANDARD, Engine};
use milena_metadata::MetadataImage;
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_protocol::principal::Groups;
use subtle::ConstantTimeEq;

use super::token_credentials::TokenCredentials;
use super::{attributes, xor};
use crate::mechanism::{Identity, MechanismError, check_authorization_id, split_gs2_header};

/// The first message is kept until the second one arrives. Real ones have about 100 bytes.
const FIRST_MESSAGE_BYTES_MAX: usize = 4096;

const MALFORMED: MechanismError = MechanismError::Hidden("the SCRAM message is malformed");

/// Where the credential of a client is found.
pub(crate) struct Lookup<'a> {
    pub(crate) hash: ScramMechanism,
    pub(crate) image: &'a MetadataImage,
    /// `None` without `delegation.token.secret.key`.
    pub(crate) tokens: Option<&'a TokenCredentials>,
    pub(crate) now_ms: i64,
}

impl Lookup<'_> {
    fn user(&self, name: &str) -> Result<(Identity, ScramCredential), MechanismError> {
        let credential = self.image.scram.get(name, self.hash).cloned();
        Ok((
            Identity::user(name),
            credential.ok_or(MechanismError::Hidden("the user has no credential for this mechanism"))?,
        ))
    }

    fn token(&self, token_id: &str) -> Result<(Identity, ScramCredential), MechanismError> {
        let tokens = self.tokens.ok_or(MechanismError::Hidden("delegation tokens are disabled"))?;
        let token = self.image.delegation_tokens.get(token_id).filter(|token| !token.is_expired(self.now_ms));
        let token = token.ok_or(MechanismError::Hidden("the delegation token is unknown or has expired"))?;
        if token.owner.principal_type() != "User" {
            return Err(MechanismError::Hidden("the owner of the delegation token is not a user"));
        }
        let identity = Identity {
            user: token.owner.name().to_owned(),
            expiry_ms: Some(token.expiry_timestamp),
            token_id: Some(token_id.to_owned()),
            groups: Groups::Unknown,
        };
        Ok((identity, tokens.of(token, self.image)))
    }
}

/// A server that waits for the client's proof.
pub(crate) struct Challenge {
    hash: ScramMechanism,
    claimed: Identity,
    credential: ScramCredential,
    client_nonce: String,
    nonce: String,
    /// The first message of each side, which the proof covers.
    transcript: String,
}

impl Challenge {
    /// Handles the client's first message, and returns the server's first message.
    pub(crate) fn new(
        message: &[u8],
        lookup: &Lookup<'_>,
        server_nonce: &str,
    ) -> Result<(Self, String), MechanismError> {
        let (authorization_id, bare) = split_gs2_header(message).ok_or(MALFORMED)?;
        let [name, client_nonce] = attributes(bare, ["n=", "r="]).ok_or(MALFORMED)?;
        if message.len() > FIRST_MESSAGE_BYTES_MAX || client_nonce.is_empty() {
            return Err(MALFORMED);
        }
        let name = unescaped(name)?;
        let is_token = bare.split(',').any(|extension| extension.eq_ignore_ascii_case("tokenauth=true"));
        let (claimed, credential) = if is_token { lookup.token(&name) } else { lookup.user(&name) }?;
        check_authorization_id(&unescaped(authorization_id)?, &name)?;
        let nonce = format!("{client_nonce}{server_nonce}");
        let server_first =
            format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(&credential.salt), credential.iterations);
        let (client_nonce, transcript) = (client_nonce.to_owned(), format!("{bare},{server_first}"));
        Ok((Self { hash: lookup.hash, claimed, credential, client_nonce, nonce, transcript }, server_first))
    }

    /// Checks the client's final message, and returns the server's final message.
    pub(crate) fn verify(self, message: &[u8]) -> Result<(Identity, String), MechanismError> {
        let Self { hash, credential, .. } = self;
        let (covered, proof) =
            str::from_utf8(message).ok().and_then(|text| text.rsplit_once(",p=")).ok_or(MALFORMED)?;
        let [_, nonce] = attributes(covered, ["c=", "r="]).ok_or(MALFORMED)?;
        // CVE-2024-56128. librdkafka before 2.6.1 repeats its own nonce in front, which Kafka 3.9 accepts, too.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(MechanismError::Hidden("the nonce does not match this exchange of SCRAM messages"));
        }
        let transcript = format!("{},{covered}", self.transcript);
        let signature = hash.hmac(&credential.stored_key, transcript.as_bytes());
        let proof =
            BASE64_STANDARD.decode(proof).ok().filter(|proof| proof.len() == signature.len()).ok_or(MALFORMED)?;
        if !bool::from(hash.hash(&xor(&proof, &signature)).ct_eq(&credential.stored_key)) {
            return Err(MechanismError::Hidden("the password is wrong"));
        }
        Ok((
            self.claimed,
            format!("v={}", BASE64_STANDARD.encode(hash.hmac(&credential.server_key, transcript.as_bytes()))),
        ))
    }
}

fn unescaped(name: &str) -> Result<String, MechanismError> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "=")).ok_or(MALFORMED)
}
