//! SCRAM (RFC 5802, RFC 7677), and Kafka's delegation tokens, which use it (KIP-48).
//!
//! ```text
//! client: n,,n=<user>,r=<client nonce>[,tokenauth=true]
//! server: r=<client nonce><server nonce>,s=<salt>,i=<iterations>
//! client: c=biws,r=<both nonces>,p=<proof>
//! server: v=<signature>
//! ```
//!
//! As in Kafka there is no channel binding, and passwords are not normalised.

pub(crate) mod client;
pub(crate) mod server;

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::rand::SystemRandom;
use ring::{digest, hmac, pbkdf2};

/// The iterations that Kafka allows.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

impl Hash {
    /// `Hi(password, salt, iterations)` of the RFC.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], text: &str) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), text.as_bytes()).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, "Client Key")
    }
}

/// What a server keeps instead of a password.
#[derive(Clone)]
pub struct Credential {
    /// The salt of the password.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's last message.
    pub server_key: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
}

impl Credential {
    /// Derives the keys from the result of [`Hash::salted_password`].
    pub fn of_salted_password(hash: Hash, salted: &[u8], salt: &[u8], iterations: u32) -> Self {
        let (stored_key, server_key) = (hash.digest(&hash.client_key(salted)), hash.hmac(salted, "Server Key"));
        Self { salt: salt.to_vec(), stored_key, server_key, iterations }
    }

    /// With a new salt and the fewest iterations.
    pub(crate) fn of_password(hash: Hash, password: &str) -> Self {
        let (salt, iterations) = (random_text().into_bytes(), *ITERATIONS.start());
        Self::of_salted_password(hash, &hash.salted_password(password.as_bytes(), &salt, iterations), &salt, iterations)
    }
}

/// What authentication needs to know of a delegation token.
#[derive(Debug, Clone)]
pub struct Token {
    /// The name of the user for whom the token's holder acts.
    pub owner: String,
    /// When it expires, by the wall clock.
    pub expiry_ms: i64,
}

/// The users and delegation tokens of a cluster.
pub trait Credentials {
    /// A user's credential for one mechanism.
    fn user(&self, name: &str, hash: Hash) -> Option<Credential>;
    /// The token with this id.
    fn token(&self, token_id: &str) -> Option<Token>;
}

/// No users and no tokens.
#[derive(Debug, Clone, Copy)]
pub struct NoCredentials;

impl Credentials for NoCredentials {
    fn user(&self, _: &str, _: Hash) -> Option<Credential> {
        None
    }

    fn token(&self, _: &str) -> Option<Token> {
        None
    }
}

/// The HMAC of a delegation token. Its Base64 form is the token's password.
pub fn token_hmac(secret_key: &str, token_id: &str) -> Vec<u8> {
    Hash::Sha512.hmac(secret_key.as_bytes(), token_id)
}

/// A nonce or a salt: 144 random bits as text.
pub fn random_text() -> String {
    let random = ring::rand::generate::<[u8; 18]>(&SystemRandom::new());
    BASE64_URL_SAFE_NO_PAD.encode(random.expect("the operating system has random bytes").expose())
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// The values of the attributes with which a message must begin, given with their `=`.
fn attributes<'a, const N: usize>(message: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let values = message.split(',').zip(names).map_while(|(attribute, name)| attribute.strip_prefix(name));
    values.collect::<Vec<_>>().try_into().ok()
}
