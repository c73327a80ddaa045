//! PKCS12 (RFC 7292): what `keytool` writes since Java 9, also into files named `.jks`.

use p12_keystore::{Certificate, CertificateBag, Pkcs12Archive, PrivateKey};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{self, EXPLICIT_0, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE};
use super::{CONVERT_STORE, Certificates, KeyEntry};
use crate::trust::algorithms;
use crate::{Error, names};

/// 1.2.840.113549.1.7.1
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
/// 1.2.840.113549.1.12.10.1.2
const SHROUDED_KEY_BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];

/// Kafka on Java 17 cannot read OpenSSL's default cipher, so the command names one that both read.
const CONVERT_KEY: &str =
    "`openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -provider legacy -provider default -in OLD -out NEW` converts the key";

/// The keys that have a certificate, in the order of their aliases.
pub(super) fn keys(bytes: &[u8], password: &str) -> Result<Vec<KeyEntry>, Error> {
    let store = Pkcs12Archive::from_pkcs12(bytes, password).map_err(unreadable)?;
    let mut entries = Vec::new();
    for bag in &store.keys {
        let Some(id) = &bag.local_key_id else { continue };
        let Some(own) = store.certs.iter().find(|it| it.local_key_id.as_deref() == Some(id.as_ref())) else { continue };
        let mut chain = vec![certificate(&own.cert)];
        while let Some(issuer) = issuer(&chain[chain.len() - 1], &store.certs).filter(|it| !chain.contains(it)) {
            chain.push(issuer);
        }
        entries
            .push((bag.friendly_name.as_deref().unwrap_or(own.cert.subject()), KeyEntry { key: key(&bag.key), chain }));
    }
    entries.sort_by_key(|(alias, _)| *alias);
    Ok(entries.into_iter().map(|(_, entry)| entry).collect())
}

/// An authority can get a new key and keep its name, so the signature decides among certificates of one name.
fn issuer(child: &[u8], bags: &[CertificateBag]) -> Option<CertificateDer<'static>> {
    let child = names::parse(child).ok()?;
    let parsed = bags.iter().filter(|bag| !bag.trusted).filter_map(|bag| names::parse(bag.cert.as_der()).ok());
    let named: Vec<_> = parsed.filter(|it| names::are_equal(it.subject(), child.issuer())).collect();
    let has_signed = |issuer| algorithms::key_of(issuer).and_then(|key| key.has_signed(&child)) == Ok(true);
    if names::is_self_issued(&child) && has_signed(&child) {
        return None;
    }
    named.iter().find(|issuer| has_signed(issuer)).or(named.first()).map(|issuer| issuer.as_raw().to_vec().into())
}

/// The issuers in the chain of a key are not trusted. Unlike Java, we trust every certificate of a store without keys,
/// because OpenSSL marks none as trusted.
pub(super) fn trusted(bytes: &[u8], password: &str) -> Result<Certificates, Error> {
    let store = Pkcs12Archive::from_pkcs12(bytes, password).map_err(unreadable)?;
    let bags = store.certs.iter().filter(|bag| bag.trusted || bag.local_key_id.is_some() || store.keys.is_empty());
    Ok(bags.map(|bag| certificate(&bag.cert)).collect())
}

/// Decrypts a PKCS#8 key. Keys for Kafka often use PBE-SHA1-3DES, which only the PKCS12 library knows, so the key is
/// given to it as a store with one entry.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Error> {
    let typed = |id: &[u8], content: &[u8]| {
        der::value(SEQUENCE, &[&der::value(OBJECT_ID, &[id]), &der::value(EXPLICIT_0, &[content])])
    };
    let list_of = |item: &[u8]| typed(DATA, &der::value(OCTET_STRING, &[&der::value(SEQUENCE, &[item])]));
    let safes = list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted)));
    let store = der::value(SEQUENCE, &[&der::value(INTEGER, &[&[3]]), &safes]);
    let store = Pkcs12Archive::from_pkcs12(&store, password).map_err(|error| match error {
        error if is_about_cipher(&error) => format!("the cipher of the private key is not supported; {CONVERT_KEY}"),
        error => format!("ssl.key.password does not decrypt the private key ({error})"),
    })?;
    store.keys.first().map(|bag| key(&bag.key)).ok_or_else(|| "the private key is corrupt".into())
}

fn key(key: &PrivateKey) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(key.as_der().to_vec().into())
}

fn certificate(certificate: &Certificate) -> CertificateDer<'static> {
    certificate.as_der().to_vec().into()
}

fn unreadable(error: p12_keystore::error::Error) -> Error {
    match error {
        p12_keystore::error::Error::MacError(_) => "keystore password was incorrect".into(),
        error if is_about_cipher(&error) => format!("its cipher is not supported; {CONVERT_STORE}").into(),
        other => other.to_string().into(),
    }
}

fn is_about_cipher(error: &p12_keystore::error::Error) -> bool {
    use p12_keystore::error::Error::{UnsupportedEncryptionScheme, UnsupportedMacAlgorithm};
    matches!(error, UnsupportedEncryptionScheme | UnsupportedMacAlgorithm)
}
