//! SCRAM credentials (RFC 5802), with which a server checks a password without knowing it.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use bytes::Bytes;
use ring::{digest, hmac, pbkdf2};

/// The iteration counts that Kafka accepts. The lowest is the default.
pub const ITERATIONS: RangeInclusive<i32> = 4096..=16384;

/// The hash function of a credential, with Kafka's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    /// `SCRAM-SHA-256`
    Sha256 = 1,
    /// `SCRAM-SHA-512`
    Sha512 = 2,
}

impl ScramMechanism {
    /// Both mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The mechanism with this number.
    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.id() == id)
    }

    /// The mechanism with this SASL name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Kafka's number.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// The SASL name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length in bytes of a hash, and so of a salted password.
    pub(crate) fn hash_length(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    /// `H(data)` of the RFC.
    pub fn hash(self, data: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), data).as_ref().to_vec()
    }

    /// `HMAC(key, data)` of the RFC.
    pub fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), data).as_ref().to_vec()
    }

    /// `Hi(password, salt, iterations)` of the RFC, with at least one iteration.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.max(0) as u32).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.hash_length()];
        pbkdf2::derive(algorithm, iterations, salt, password, &mut salted);
        salted
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }
}

/// The credential of one user for one mechanism. `Debug` hides its contents.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The salt of the password.
    pub salt: Bytes,
    /// Checks the client's proof.
    pub stored_key: Bytes,
    /// Makes the server's signature.
    pub server_key: Bytes,
    /// How often the password was hashed.
    pub iterations: i32,
}

impl ScramCredential {
    /// Derives the keys from a salted password.
    pub fn new(mechanism: ScramMechanism, salt: &[u8], salted_password: &[u8], iterations: i32) -> Self {
        Self {
            salt: Bytes::copy_from_slice(salt),
            stored_key: mechanism.hash(&mechanism.hmac(salted_password, b"Client Key")).into(),
            server_key: mechanism.hmac(salted_password, b"Server Key").into(),
            iterations,
        }
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[hidden]")
    }
}
