//! The keys and certificates that this side shows in a handshake.

use std::sync::Arc;

use pkcs8::PrivateKeyInfoRef;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::asn1_rs::FromDer;
use x509_parser::x509::X509Name;

use crate::ecdsa::P521Key;
use crate::stores::KeyEntry;
use crate::stores::der::{self, BIT_STRING, EXPLICIT_1, INTEGER, OCTET_STRING, SEQUENCE};
use crate::trust::algorithms::{self, NEW_KEY};
use crate::{Error, names};

/// The usable entries of a keystore; none without a keystore.
#[derive(Debug, Default)]
pub(crate) struct Identity(Vec<Arc<CertifiedKey>>);

impl Identity {
    /// Fails if no entry can be used.
    pub(crate) fn new(entries: Vec<KeyEntry>) -> Result<Self, Error> {
        let (usable, failed): (Vec<_>, Vec<_>) = entries.into_iter().map(certified).partition(Result::is_ok);
        let keys = if usable.is_empty() { failed } else { usable };
        keys.into_iter().collect::<Result<_, _>>().map(Self)
    }

    /// The certificate of each key, with the certificates of its issuers.
    pub(crate) fn chains(&self) -> impl Iterator<Item = (&CertificateDer<'static>, &[CertificateDer<'static>])> {
        self.0.iter().filter_map(|entry| entry.cert.split_first())
    }

    fn signing_with(&self, schemes: &[SignatureScheme]) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.0.iter().filter(|entry| entry.key.choose_scheme(schemes).is_some())
    }
}

impl ResolvesServerCert for Identity {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.signing_with(hello.signature_schemes()).next().cloned()
    }
}

impl ResolvesClientCert for Identity {
    /// As in Java, if the server names issuers, a client presents only a certificate chain with one of them.
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let parsed = issuers.iter().filter_map(|issuer| X509Name::from_der(issuer).ok());
        let wanted: Vec<_> = parsed.map(|(_, issuer)| names::canonical(&issuer)).collect();
        let is_wanted = |certificate: &CertificateDer<'_>| {
            names::parse(certificate).is_ok_and(|parsed| wanted.contains(&names::canonical(parsed.issuer())))
        };
        self.signing_with(schemes).find(|entry| issuers.is_empty() || entry.cert.iter().any(is_wanted)).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

fn certified(KeyEntry { key, chain }: KeyEntry) -> Result<Arc<CertifiedKey>, Error> {
    let certificate = names::parse(chain.first().ok_or("a private key has no certificate")?)?;
    let (name, public) = (names::subject(&certificate), certificate.public_key());
    algorithms::key_of(&certificate).map_err(|fault| format!("the certificate of {name} {fault}"))?;
    let signing = signing_key(&key, &public.subject_public_key.data).ok_or_else(|| {
        let kinds = "RSA with 2048, 3072 or 4096 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";
        format!(
            "the private key of {name} must belong to its certificate, and be of a supported type: {kinds}; {NEW_KEY}"
        )
    })?;
    if signing.public_key().is_some_and(|own| own.as_ref() != public.raw) {
        return Err(format!("the private key does not belong to the certificate of {name}").into());
    }
    Ok(Arc::new(CertifiedKey::new(chain.clone(), signing)))
}

/// Reads the key of a certificate with the public key `point`.
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>, point: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let completed = || any_supported_type(&with_public_point(key, point)?).ok();
    any_supported_type(key).ok().or_else(completed).or_else(|| Some(Arc::new(P521Key::new(key, point)?)))
}

/// Java writes an EC key without its public point (RFC 5915), which ring needs. The certificate has it.
fn with_public_point(key: &PrivateKeyDer<'_>, point: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let info = PrivateKeyInfoRef::try_from(key.secret_der()).ok()?;
    let scalar = der::field(info.private_key.as_bytes(), 1)?;
    let padding = vec![0; (point.len() / 2).checked_sub(scalar.len())?];
    let private = der::value(OCTET_STRING, &[&padding, scalar]);
    let public = der::value(EXPLICIT_1, &[&der::value(BIT_STRING, &[&[0], point])]);
    Some(PrivateKeyDer::Sec1(der::value(SEQUENCE, &[&der::value(INTEGER, &[&[1]]), &private, &public]).into()))
}
