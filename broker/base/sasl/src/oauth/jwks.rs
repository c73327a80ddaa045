//! The public keys of an identity provider: a JSON Web Key Set (RFC 7517).
//!
//! The type of a key decides which algorithms it verifies. `none` and HMAC match no key.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::Endpoint;
use super::jwt::{Jwt, decode};
use crate::settings::{ConfigError, Settings};

pub(crate) const UNKNOWN_KEY: &str = "the token is signed with an unknown key";

/// The keys of one listener. The owner of the listener fetches them and calls [`replace`](Self::replace).
#[derive(Debug)]
pub struct Jwks {
    /// Where they are published.
    pub endpoint: Endpoint,
    /// How often to fetch them.
    pub refresh: Duration,
    /// The first pause after a failed fetch.
    pub backoff: Duration,
    /// The longest such pause.
    pub backoff_max: Duration,
    /// Whether the listener refuses to start if the first fetch fails.
    pub is_needed_at_start: bool,
    /// Removes the keys of a document that the listener must not use.
    pub(super) select: fn(&mut Vec<Value>),
    /// The wall clock at the last fetch that has succeeded.
    fetched_ms: AtomicI64,
    keys: RwLock<KeySet>,
    /// The numbers of the last fetch that has begun, and of the last that has ended.
    begun: AtomicU64,
    ended: AtomicU64,
    /// The number of the first fetch that begins after the last token with an unknown key.
    wanted: AtomicU64,
}

impl Jwks {
    /// Has Kafka's defaults, and no keys yet.
    pub(super) fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            refresh: Duration::from_hours(1),
            backoff: Duration::from_millis(100),
            backoff_max: Duration::from_secs(10),
            is_needed_at_start: true,
            select: |_| {},
            fetched_ms: AtomicI64::new(0),
            keys: RwLock::default(),
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
        }
    }

    pub(super) fn configure(endpoint: Endpoint, settings: Settings<'_>) -> Result<Self, ConfigError> {
        let duration = |key, default: Duration| {
            settings.number(key, default.as_millis() as u64).map(|ms| Duration::from_millis(ms.max(1)))
        };
        let jwks = Self::new(endpoint);
        Ok(Self {
            refresh: duration("sasl.oauthbearer.jwks.endpoint.refresh.ms", jwks.refresh)?,
            backoff: duration("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", jwks.backoff)?,
            backoff_max: duration("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", jwks.backoff_max)?,
            ..jwks
        })
    }

    /// Takes the keys of a document and returns how many are usable. After an error the old keys stay. A set without usable
    /// keys is no error: as in Kafka, a provider can withdraw all its keys.
    pub fn replace(&self, document: &[u8], now_ms: i64) -> Result<usize, &'static str> {
        let keys = KeySet::parse(document, self.select)?;
        let count = keys.0.len();
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
        self.fetched_ms.store(now_ms, Ordering::SeqCst);
        Ok(count)
    }

    /// The time since the last fetch that has succeeded.
    pub(super) fn age_ms(&self, now_ms: i64) -> i64 {
        now_ms.saturating_sub(self.fetched_ms.load(Ordering::SeqCst))
    }

    /// Runs `fetch`, which calls [`replace`](Self::replace), and counts it. One runs at a time.
    pub fn count_fetch<T>(&self, fetch: impl FnOnce() -> T) -> T {
        self.begun.fetch_add(1, Ordering::SeqCst);
        let outcome = fetch();
        self.ended.fetch_add(1, Ordering::SeqCst);
        outcome
    }

    /// The number of the fetch that tokens with an unknown key need. The provider may have a new key.
    pub fn wanted_fetch(&self) -> u64 {
        self.wanted.load(Ordering::SeqCst)
    }

    /// Whether the fetch with this number has ended, with or without success.
    pub fn has_fetched(&self, number: u64) -> bool {
        self.ended.load(Ordering::SeqCst) >= number
    }

    pub(super) fn verify(&self, jwt: &Jwt<'_>) -> Result<(), &'static str> {
        let verdict = self.keys.read().unwrap_or_else(PoisonError::into_inner).verify(jwt);
        if verdict == Err(UNKNOWN_KEY) {
            self.wanted.fetch_max(self.begun.load(Ordering::SeqCst) + 1, Ordering::SeqCst);
        }
        verdict
    }
}

/// The usable keys of one document.
#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<Key>);

impl KeySet {
    pub(super) fn parse(document: &[u8], select: fn(&mut Vec<Value>)) -> Result<Self, &'static str> {
        let mut document: Value = serde_json::from_slice(document).unwrap_or_default();
        let keys = document.get_mut("keys").and_then(Value::as_array_mut).ok_or("it is not a JSON Web Key Set")?;
        select(keys);
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    pub(super) fn verify(&self, jwt: &Jwt<'_>) -> Result<(), &'static str> {
        let id = jwt.header["kid"].as_str();
        let mut named = self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id).peekable();
        named.peek().ok_or(UNKNOWN_KEY)?;
        named.any(|key| key.verifies(jwt)).then_some(()).ok_or("the token has no valid signature")
    }
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm for this key, if the provider names one.
    algorithm: Option<String>,
    public: Public,
}

#[derive(Debug)]
enum Public {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Point { curve: String, bytes: Vec<u8> },
}

impl Public {
    fn is_supported(&self) -> bool {
        match self {
            Self::Rsa(key) => (2048..=8192).contains(&(key.n.len() * 8)),
            Self::Point { curve, .. } => matches!(curve.as_str(), "P-256" | "P-384" | "Ed25519"),
        }
    }
}

impl Key {
    /// `None` for a key of another type, size or use.
    fn parse(json: &Value) -> Option<Self> {
        let text = |name: &str| json[name].as_str().map(str::to_owned);
        let bytes = |name: &str| decode(json[name].as_str()?);
        // Some providers write the sign byte of Java's `BigInteger`.
        let integer = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect());
        const UNCOMPRESSED: u8 = 4;
        let public = match json["kty"].as_str()? {
            "RSA" => Public::Rsa(RsaPublicKeyComponents { n: integer("n")?, e: integer("e")? }),
            "EC" => {
                Public::Point { curve: text("crv")?, bytes: [vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat() }
            }
            "OKP" => Public::Point { curve: text("crv")?, bytes: bytes("x")? },
            _ => return None,
        };
        let is_for_signatures = text("use").is_none_or(|usage| usage == "sig")
            && json["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|it| it == "verify"));
        (is_for_signatures && public.is_supported()).then(|| Self { id: text("kid"), algorithm: text("alg"), public })
    }

    fn verifies(&self, jwt: &Jwt<'_>) -> bool {
        let name = jwt.header["alg"].as_str().unwrap_or_default();
        if self.algorithm.as_ref().is_some_and(|only| only != name) {
            return false;
        }
        match &self.public {
            Public::Rsa(key) => {
                let algorithm = match name {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(algorithm, jwt.signed.as_bytes(), &jwt.signature).is_ok()
            }
            Public::Point { curve, bytes } => {
                let algorithm: &dyn VerificationAlgorithm = match (name, curve.as_str()) {
                    ("ES256", "P-256") => &signature::ECDSA_P256_SHA256_FIXED,
                    ("ES384", "P-384") => &signature::ECDSA_P384_SHA384_FIXED,
                    ("EdDSA", "Ed25519") => &signature::ED25519,
                    _ => return false,
                };
                UnparsedPublicKey::new(algorithm, bytes).verify(jwt.signed.as_bytes(), &jwt.signature).is_ok()
            }
        }
    }
}
