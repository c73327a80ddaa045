//! The ECDSA that ring lacks: P-521, and SHA-512 with any curve.

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use pkcs8::PrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};

use crate::stores::der;

/// The signature scheme of P-521. In TLS 1.2 it means SHA-512 with any curve.
pub(crate) const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// Whether the key with this uncompressed point has signed a hash. The length of the point identifies the curve.
pub(crate) fn verify(point: &[u8], hash: &[u8], signature: &[u8]) -> bool {
    macro_rules! with {
        ($curve:ident, $hash:expr) => {
            $curve::ecdsa::VerifyingKey::from_sec1_bytes(point)
                .and_then(|key| key.verify_prehash($hash, &$curve::ecdsa::Signature::from_der(signature)?))
                .is_ok()
        };
    }
    match point.len() {
        65 => with!(p256, hash),
        97 => with!(p384, hash),
        // The library refuses a hash that is much shorter than the curve. Leading zeros keep its value.
        _ => with!(p521, &[&[0; 64][hash.len()..], hash].concat()),
    }
}

/// A private key of P-521.
#[derive(Debug, Clone)]
pub(crate) struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    /// `None` unless it is a key of this curve that belongs to `point`.
    pub(crate) fn new(key: &PrivateKeyDer<'_>, point: &[u8]) -> Option<Self> {
        let info = PrivateKeyInfoRef::try_from(key.secret_der()).ok();
        let scalar = der::field(info.as_ref().map_or(key.secret_der(), |info| info.private_key.as_bytes()), 1)?;
        let key = p521::ecdsa::SigningKey::from_slice(scalar).ok()?;
        (*key.verifying_key() == p521::ecdsa::VerifyingKey::from_sec1_bytes(point).ok()?).then_some(Self(key))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signed: Result<p521::ecdsa::Signature, _> = self.0.try_sign(message);
        Ok(signed.map_err(|error| rustls::Error::General(error.to_string()))?.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
