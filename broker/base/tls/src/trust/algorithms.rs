//! The keys and signatures that certificates may have: neither SHA-1 nor short RSA keys.
//!
//! A fault is the rest of a sentence that begins with "it" or "its issuer".

use ring::digest;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::asn1_rs::Oid;
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::AlgorithmIdentifier;

use crate::ecdsa;
use crate::names::dotted;

/// How to replace a key that is not supported. No command can convert a key to another kind.
pub(crate) const NEW_KEY: &str =
    "`openssl req -new -newkey rsa:2048` creates a new key and a certificate signing request";
const NEW_SIGNATURE: &str = "`openssl x509 -x509toreq -in CERTIFICATE -key KEY -copy_extensions copy | openssl x509 -req \
                             -CA ISSUER -CAkey ISSUER_KEY -copy_extensions copy -days 365 -sha256` signs it again";

const RSA: &str = "1.2.840.113549.1.1.1";
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const MGF1: &str = "1.2.840.113549.1.1.8";
const EC: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";
const UNCOMPRESSED_POINT: u8 = 4;

/// A public key of a supported kind.
pub(crate) struct Key<'c> {
    kind: Kind,
    bytes: &'c [u8],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

#[derive(Clone, Copy)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

enum Signature {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
}

pub(crate) fn key_of<'c>(certificate: &'c X509Certificate<'_>) -> Result<Key<'c>, String> {
    let key = certificate.public_key();
    let bytes = &*key.subject_public_key.data;
    let curve = key.algorithm.parameters().and_then(|curve| Oid::try_from(curve).ok()).map(|id| dotted(&id));
    let is_uncompressed = |length| bytes.first() == Some(&UNCOMPRESSED_POINT) && bytes.len() == length;
    let kind = match (dotted(&key.algorithm.algorithm).as_str(), curve.as_deref()) {
        (RSA, _) => match key.parsed() {
            Ok(PublicKey::RSA(key)) => match key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8 {
                2048..=8192 => Ok(Kind::Rsa),
                bits => Err(format!("an RSA key of {bits} bits")),
            },
            _ => Err("a malformed RSA key".to_owned()),
        },
        (EC, Some("1.2.840.10045.3.1.7")) if is_uncompressed(65) => Ok(Kind::P256),
        (EC, Some("1.3.132.0.34")) if is_uncompressed(97) => Ok(Kind::P384),
        (EC, Some("1.3.132.0.35")) if is_uncompressed(133) => Ok(Kind::P521),
        (ED25519, _) => Ok(Kind::Ed25519),
        (EC, _) => Err("an EC key with an unusual curve or encoding".to_owned()),
        (RSA_PSS, _) => Err("an RSA-PSS key".to_owned()),
        ("1.3.101.113", _) => Err("an Ed448 key".to_owned()),
        ("1.2.840.10040.4.1", _) => Err("a DSA key".to_owned()),
        (other, _) => Err(format!("a key of the type {other}")),
    };
    kind.map(|kind| Key { kind, bytes }).map_err(|what| format!("has {what}, which is not supported; {NEW_KEY}"))
}

impl Key<'_> {
    /// Whether this key has signed the certificate. Fails if the signature is of a kind that is not supported.
    pub(crate) fn has_signed(&self, certificate: &X509Certificate<'_>) -> Result<bool, String> {
        let unsupported = |what: &str| format!("is signed with {what}, which is not supported; {NEW_SIGNATURE}");
        let named = signature_of(&certificate.tbs_certificate.signature).map_err(unsupported)?;
        let (message, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
        let algorithm: &dyn VerificationAlgorithm = match (self.kind, named) {
            (Kind::Rsa, Signature::Pkcs1(Hash::Sha256)) => &signature::RSA_PKCS1_2048_8192_SHA256,
            (Kind::Rsa, Signature::Pkcs1(Hash::Sha384)) => &signature::RSA_PKCS1_2048_8192_SHA384,
            (Kind::Rsa, Signature::Pkcs1(Hash::Sha512)) => &signature::RSA_PKCS1_2048_8192_SHA512,
            (Kind::Rsa, Signature::Pss(Hash::Sha256)) => &signature::RSA_PSS_2048_8192_SHA256,
            (Kind::Rsa, Signature::Pss(Hash::Sha384)) => &signature::RSA_PSS_2048_8192_SHA384,
            (Kind::Rsa, Signature::Pss(Hash::Sha512)) => &signature::RSA_PSS_2048_8192_SHA512,
            (Kind::P256, Signature::Ecdsa(Hash::Sha256)) => &signature::ECDSA_P256_SHA256_ASN1,
            (Kind::P256, Signature::Ecdsa(Hash::Sha384)) => &signature::ECDSA_P256_SHA384_ASN1,
            (Kind::P384, Signature::Ecdsa(Hash::Sha256)) => &signature::ECDSA_P384_SHA256_ASN1,
            (Kind::P384, Signature::Ecdsa(Hash::Sha384)) => &signature::ECDSA_P384_SHA384_ASN1,
            (_, Signature::Ecdsa(hash)) => return Ok(self.has_signed_with_ecdsa(hash, message, signature)),
            (Kind::Ed25519, Signature::Ed25519) => &signature::ED25519,
            _ => return Ok(false),
        };
        Ok(UnparsedPublicKey::new(algorithm, self.bytes).verify(message, signature).is_ok())
    }

    pub(crate) fn is_p521(&self) -> bool {
        self.kind == Kind::P521
    }

    /// Verifies an ECDSA signature with any supported curve and hash. It is slower than ring.
    pub(crate) fn has_signed_with_ecdsa(&self, hash: Hash, message: &[u8], signature: &[u8]) -> bool {
        let hash = match hash {
            Hash::Sha256 => &digest::SHA256,
            Hash::Sha384 => &digest::SHA384,
            Hash::Sha512 => &digest::SHA512,
        };
        matches!(self.kind, Kind::P256 | Kind::P384 | Kind::P521)
            && ecdsa::verify(self.bytes, digest::digest(hash, message).as_ref(), signature)
    }
}

fn signature_of(identifier: &AlgorithmIdentifier<'_>) -> Result<Signature, &'static str> {
    match dotted(&identifier.algorithm).as_str() {
        "1.2.840.113549.1.1.11" => Ok(Signature::Pkcs1(Hash::Sha256)),
        "1.2.840.113549.1.1.12" => Ok(Signature::Pkcs1(Hash::Sha384)),
        "1.2.840.113549.1.1.13" => Ok(Signature::Pkcs1(Hash::Sha512)),
        "1.2.840.10045.4.3.2" => Ok(Signature::Ecdsa(Hash::Sha256)),
        "1.2.840.10045.4.3.3" => Ok(Signature::Ecdsa(Hash::Sha384)),
        "1.2.840.10045.4.3.4" => Ok(Signature::Ecdsa(Hash::Sha512)),
        ED25519 => Ok(Signature::Ed25519),
        RSA_PSS => pss_hash(identifier).map(Signature::Pss).ok_or("RSA-PSS and an unusual salt length or hash"),
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => Err("SHA-1"),
        "1.2.840.113549.1.1.4" => Err("MD5"),
        _ => Err("an unusual algorithm"),
    }
}

/// ring verifies PSS only with one hash for message and mask, and a salt as long as that hash.
fn pss_hash(identifier: &AlgorithmIdentifier<'_>) -> Option<Hash> {
    let parameters = RsaSsaPssParams::try_from(identifier.parameters()?).ok()?;
    let hash = parameters.hash_algorithm_oid();
    let mask = parameters.mask_gen_algorithm().ok()?;
    if dotted(&mask.mgf) != MGF1 || mask.hash != *hash || parameters.trailer_field() != 1 {
        return None;
    }
    match (dotted(hash).as_str(), parameters.salt_length()) {
        ("2.16.840.1.101.3.4.2.1", 32) => Some(Hash::Sha256),
        ("2.16.840.1.101.3.4.2.2", 48) => Some(Hash::Sha384),
        ("2.16.840.1.101.3.4.2.3", 64) => Some(Hash::Sha512),
        _ => None,
    }
}
