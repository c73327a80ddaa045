//! The `ssl.*` keys of one listener or client, checked without reading a file.
//!
//! Source of the rules and their messages: Kafka's `DefaultSslEngineFactory`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use rustls::crypto::ring::cipher_suite;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::Error;

/// Java's names. AES-128 is first because it is the fastest.
pub(crate) static CIPHER_SUITES: [(&str, &SupportedCipherSuite); 9] = [
    ("TLS_AES_128_GCM_SHA256", &cipher_suite::TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", &cipher_suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", &cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", &cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", &cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", &cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", &cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", &cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", &cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
];

/// Old configurations list these. Java accepts the names and does not speak the protocols either.
const RETIRED_PROTOCOLS: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

/// How one listener or client uses TLS.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    pub(crate) keystore: Option<Source>,
    pub(crate) key_password: Option<Secret>,
    /// `None` stands for the authorities that the operating system trusts.
    pub(crate) truststore: Option<Source>,
    pub(crate) client_auth: ClientAuth,
    pub(crate) verifies_host: bool,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    pub(crate) cipher_suites: Vec<SupportedCipherSuite>,
    pub(crate) allows_dn_changes: bool,
    pub(crate) allows_san_changes: bool,
}

/// Where a keystore or a truststore is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    PemText(Secret),
    PemFile(PathBuf),
    /// JKS or PKCS12. As in Java, the content decides, whichever of the two `kind` names.
    File {
        path: PathBuf,
        kind: String,
        password: Option<Secret>,
    },
    /// The contents of a file, which have come in the value of `key`.
    Contents {
        key: &'static str,
        bytes: Secret<Vec<u8>>,
        is_pem: bool,
        password: Option<Secret>,
    },
}

/// `ssl.client.auth`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientAuth {
    None,
    Requested,
    Required,
}

/// A value that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret<T = String>(pub(crate) T);

impl Secret {
    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[hidden]")
    }
}

impl Settings {
    /// Reads the `ssl.*` keys and ignores all others.
    ///
    /// # Errors
    /// A value is not known, or keys contradict each other.
    pub fn read(properties: &BTreeMap<String, String>) -> Result<Self, Error> {
        let keys = Keys(properties);
        if keys.get("ssl.engine.factory.class").is_some_and(|class| !class.is_empty()) {
            return Err(keys.invalid("ssl.engine.factory.class", "a plug-in written in Java cannot run here"));
        }
        let versions = keys.versions()?;
        let is_true = |key| keys.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self {
            keystore: keys.keystore()?,
            key_password: keys.secret("ssl.key.password"),
            truststore: keys.truststore()?,
            client_auth: match keys.one_of("ssl.client.auth", &["none", "requested", "required"])? {
                "required" => ClientAuth::Required,
                "requested" => ClientAuth::Requested,
                _ => ClientAuth::None,
            },
            // Kafka starts with any value, such as `none`, and only an empty one turns the check off.
            verifies_host: keys.get("ssl.endpoint.identification.algorithm").is_none_or(|name| !name.is_empty()),
            cipher_suites: keys.cipher_suites(&versions)?,
            versions,
            allows_dn_changes: is_true("ssl.allow.dn.changes"),
            allows_san_changes: is_true("ssl.allow.san.changes"),
        })
    }

    /// Whether there is a certificate to show. A listener needs one.
    pub fn has_keystore(&self) -> bool {
        self.keystore.is_some()
    }

    /// Whether a listener refuses clients without a certificate.
    pub fn requires_client_certificate(&self) -> bool {
        self.client_auth == ClientAuth::Required
    }

    /// Calls `contents` with the key and the value that name each store's file. If it returns bytes, the file is never opened.
    ///
    /// # Errors
    /// The first error of `contents`.
    pub fn replace_files(
        &mut self,
        contents: impl Fn(&str, &str) -> Result<Option<Vec<u8>>, String>,
    ) -> Result<(), String> {
        let stores = [("ssl.keystore.location", &mut self.keystore), ("ssl.truststore.location", &mut self.truststore)];
        for (key, store) in stores {
            let (path, is_pem, password) = match &*store {
                Some(Source::PemFile(path)) => (path, true, None),
                Some(Source::File { path, password, .. }) => (path, false, password.clone()),
                Some(Source::PemText(_) | Source::Contents { .. }) | None => continue,
            };
            let bytes = contents(key, &path.to_string_lossy())?;
            if let Some(bytes) = bytes {
                *store = Some(Source::Contents { key, bytes: Secret(bytes), is_pem, password });
            }
        }
        Ok(())
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &Path> {
        self.keystore.iter().chain(&self.truststore).filter_map(|source| match source {
            Source::PemText(_) | Source::Contents { .. } => None,
            Source::PemFile(path) | Source::File { path, .. } => Some(path.as_path()),
        })
    }
}

struct Keys<'a>(&'a BTreeMap<String, String>);

impl Keys<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim())
    }

    fn secret(&self, key: &str) -> Option<Secret> {
        self.get(key).map(|text| Secret(text.to_owned()))
    }

    fn list(&self, key: &str) -> Vec<&str> {
        self.get(key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// The first of `allowed` is the default.
    fn one_of(&self, key: &str, allowed: &[&'static str]) -> Result<&'static str, Error> {
        let value = self.get(key).unwrap_or(allowed[0]);
        let found = allowed.iter().copied().find(|name| name.eq_ignore_ascii_case(value));
        found.ok_or_else(|| self.invalid(key, &format!("String must be one of: {}", allowed.join(", "))))
    }

    fn invalid(&self, key: &str, reason: &str) -> Error {
        format!("Invalid value {} for configuration {key}: {reason}", self.get(key).unwrap_or_default()).into()
    }

    fn keystore(&self) -> Result<Option<Source>, Error> {
        let kind = self.one_of("ssl.keystore.type", &["JKS", "PKCS12", "PEM"])?;
        let (path, password) = (self.get("ssl.keystore.location"), self.secret("ssl.keystore.password"));
        let text = match (self.get("ssl.keystore.key"), self.get("ssl.keystore.certificate.chain")) {
            (Some(_), _) if kind != "PEM" => {
                Err(format!("SSL private key can be specified only for PEM, but key store type is {kind}."))?
            }
            (Some(_), None) => Err("SSL private key is specified, but certificate chain is not specified.")?,
            (None, Some(_)) => Err("SSL certificate chain is specified, but private key is not specified")?,
            (Some(key), Some(chain)) => Some(Secret(format!("{key}\n{chain}"))),
            (None, None) => None,
        };
        let source = match (text, path, password) {
            (None, None, None) => return Ok(None),
            (None, None, Some(_)) => Err("SSL key store is not specified, but key store password is specified."),
            (Some(_), Some(_), _) => Err("Both SSL key store location and separate private key are specified."),
            (_, _, Some(_)) if kind == "PEM" => {
                Err("SSL key store password cannot be specified with PEM format, only key password may be specified")
            }
            (Some(text), None, _) => Ok(Source::PemText(text)),
            (None, Some(_), None) if kind != "PEM" => {
                Err("SSL key store is specified, but key store password is not specified.")
            }
            (None, Some(path), password) => Ok(file(path, kind, password)),
        };
        Ok(Some(source?))
    }

    fn truststore(&self) -> Result<Option<Source>, Error> {
        let kind = self.one_of("ssl.truststore.type", &["JKS", "PKCS12", "PEM"])?;
        let (path, password) = (self.get("ssl.truststore.location"), self.secret("ssl.truststore.password"));
        let source = match (self.secret("ssl.truststore.certificates"), path, password) {
            (None, None, None) => return Ok(None),
            (None, None, Some(_)) => Err("SSL trust store is not specified, but trust store password is specified."),
            (Some(_), ..) if kind != "PEM" => {
                Err(format!("SSL trust store certs can be specified only for PEM, but trust store type is {kind}."))?
            }
            (Some(_), Some(_), _) => {
                Err("Both SSL trust store location and separate trust certificates are specified.")
            }
            (_, _, Some(_)) if kind == "PEM" => Err("SSL trust store password cannot be specified for PEM format."),
            (Some(text), None, _) => Ok(Source::PemText(text)),
            (None, Some(path), password) => Ok(file(path, kind, password)),
        };
        Ok(Some(source?))
    }

    fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
        let key = "ssl.enabled.protocols";
        let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)];
        let names = self.list(key);
        let is_known = |name: &&str| RETIRED_PROTOCOLS.contains(name) || known.iter().any(|(known, _)| known == name);
        let enabled = known.iter().filter(|(name, _)| names.is_empty() || names.contains(name));
        let versions: Vec<_> = enabled.map(|(_, version)| *version).collect();
        if versions.is_empty() || !names.iter().all(is_known) {
            return Err(self.invalid(key, "the supported protocols are TLSv1.2 and TLSv1.3"));
        }
        Ok(versions)
    }

    /// The key is an allowlist, so it is safe to skip the suites that rustls lacks.
    fn cipher_suites(&self, versions: &[&SupportedProtocolVersion]) -> Result<Vec<SupportedCipherSuite>, Error> {
        let key = "ssl.cipher.suites";
        let usable = || CIPHER_SUITES.iter().filter(|(_, suite)| versions.contains(&suite.version()));
        let all: Vec<&str> = usable().map(|(name, _)| *name).collect();
        let names = Some(self.list(key)).filter(|names| !names.is_empty()).unwrap_or_else(|| all.clone());
        let found = names.iter().filter_map(|name| usable().find(|(known, _)| known == name));
        let suites: Vec<_> = found.map(|(_, suite)| **suite).collect();
        if suites.is_empty() {
            return Err(self.invalid(
                key,
                &format!(
                    "no listed cipher suite works with the enabled TLS versions; list at \
                least one of these cipher suites: {}",
                    all.join(", ")
                ),
            ));
        }
        Ok(suites)
    }
}

fn file(path: &str, kind: &str, password: Option<Secret>) -> Source {
    match kind {
        "PEM" => Source::PemFile(path.into()),
        _ => Source::File { path: path.into(), kind: kind.to_owned(), password },
    }
}
