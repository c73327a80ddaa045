//! Kafka's `ssl.*` keys, made into configurations of rustls.
//!
//! [`Settings`] has the keys of one listener or client. [`Tls`] reads the keystore and the truststore that they name, and
//! reads them again when they change. `trust` decides which certificates count, `names` reads their names, and
//! [`PrincipalRules`] makes a principal of a name.
//!
//! Absent: sockets. `milena-net` runs the handshakes.

mod configs;
mod ecdsa;
mod identity;
mod jvm;
mod names;
mod principal;
mod reloading;
mod settings;
mod stores;
#[cfg(test)]
mod tests;
mod trust;
mod verifier;

use rustls::{CertificateError, InvalidMessage, PeerMisbehaved};

pub use configs::Configs;
pub use jvm::Role;
pub use principal::PrincipalRules;
pub use reloading::{Files, Tls};
pub use settings::Settings;

/// Why settings, a store or a certificate cannot be used. The text contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

/// Puts the common failures of a handshake into plain words.
impl From<rustls::Error> for Error {
    fn from(error: rustls::Error) -> Self {
        Self(match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                "the peer does not speak TLS".to_owned()
            }
            rustls::Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
                "the client connects to a host name that is malformed or whose last part is a number (such as \
                 kafka.1), which is not supported; put another host name or the IP address in advertised.listeners and \
                 bootstrap.servers"
                    .to_owned()
            }
            other => other.to_string(),
        })
    }
}
