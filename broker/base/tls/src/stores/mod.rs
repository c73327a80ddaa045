//! Keystores and truststores: one module for each format, and what they all contain.

pub(crate) mod der;
mod jks;
mod pem;
mod pkcs12;

use std::fs;
use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Error;
use crate::settings::{Secret, Source};

/// Fifty times the size of Java's own truststore.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Where Linux distributions keep the authorities that they trust.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

const CONVERT_STORE: &str =
    "`keytool -importkeystore -srckeystore OLD -destkeystore NEW -deststoretype PKCS12` converts it";

pub(crate) type Certificates = Vec<CertificateDer<'static>>;

/// A private key with its certificate and those of its issuers, in this order.
pub(crate) struct KeyEntry {
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) chain: Certificates,
}

/// The content of a store, by its format.
enum Content<'a> {
    Pem(&'a str),
    Jks(&'a [u8], Option<&'a str>),
    Pkcs12(&'a [u8], Option<&'a str>),
}

/// The keys of a keystore; at least one.
pub(crate) fn keys(source: &Source, key_password: Option<&str>) -> Result<Vec<KeyEntry>, Error> {
    open(source, |content| {
        let keys = match content {
            Content::Pem(text) => pem::keys(text, key_password),
            Content::Jks(bytes, password) => jks::keys(bytes, password, key_password),
            Content::Pkcs12(bytes, password) => pkcs12::keys(bytes, password.unwrap_or_default()),
        }?;
        if keys.is_empty() { Err("it has no private key".into()) } else { Ok(keys) }
    })
}

/// The certificates that a truststore trusts. As in Java, the certificate of a private key is among them.
pub(crate) fn trusted(source: &Source) -> Result<Certificates, Error> {
    open(source, |content| match content {
        Content::Pem(text) => pem::certificates(text),
        Content::Jks(bytes, password) => jks::trusted(bytes, password),
        Content::Pkcs12(bytes, Some(password)) => pkcs12::trusted(bytes, password),
        // Without the password, Java finds no certificates and goes on.
        Content::Pkcs12(bytes, None) => Ok(pkcs12::trusted(bytes, "").unwrap_or_default()),
    })
}

/// The authorities that the operating system trusts. They replace Java's `cacerts`.
pub(crate) fn trusted_by_system() -> Certificates {
    SYSTEM_BUNDLES.iter().find_map(|path| trusted(&Source::PemFile(path.into())).ok()).unwrap_or_default()
}

fn open<T>(source: &Source, parse: impl FnOnce(Content<'_>) -> Result<T, Error>) -> Result<T, Error> {
    let (parsed, what) = match source {
        Source::PemText(text) => (parse(Content::Pem(text.expose())), "Invalid PEM keystore configs".to_owned()),
        Source::PemFile(path) => (
            read(path).and_then(|bytes| parse(Content::Pem(&String::from_utf8_lossy(&bytes)))),
            format!("Failed to load PEM SSL keystore {}", path.display()),
        ),
        Source::File { path, kind, password } => {
            let parsed = read(path).and_then(|bytes| binary(&bytes, password.as_ref()).and_then(parse));
            (parsed, format!("Failed to load SSL keystore {} of type {kind}", path.display()))
        }
        Source::Contents { key, bytes, is_pem, password } => {
            let parsed = if *is_pem {
                parse(Content::Pem(&String::from_utf8_lossy(&bytes.0)))
            } else {
                binary(&bytes.0, password.as_ref()).and_then(parse)
            };
            (parsed, format!("Failed to load the file of {key}"))
        }
    };
    parsed.map_err(|error| format!("{what}: {error}").into())
}

/// Tells JKS from PKCS12.
fn binary<'a>(bytes: &'a [u8], password: Option<&'a Secret>) -> Result<Content<'a>, Error> {
    let password = password.map(Secret::expose);
    match bytes.first() {
        _ if bytes.starts_with(&jks::MAGIC) => Ok(Content::Jks(bytes, password)),
        Some(&der::SEQUENCE) => Ok(Content::Pkcs12(bytes, password)),
        _ if bytes.starts_with(&JCEKS_MAGIC) => Err(format!("JCEKS is not supported; {CONVERT_STORE}").into()),
        _ => Err("it is neither JKS nor PKCS12; for a PEM file, set the keystore or truststore type to PEM".into()),
    }
}

/// Reads only a regular file of limited size. An administrator can name any path at run time, and a device or a pipe
/// would never end.
fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let metadata = fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() || !(1..=FILE_BYTES_MAX).contains(&metadata.len()) {
        return Err(format!("the file is empty, larger than {FILE_BYTES_MAX} bytes, or not a regular file").into());
    }
    Ok(fs::read(path).map_err(|error| error.to_string())?)
}
