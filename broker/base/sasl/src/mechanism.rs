//! The mechanisms, and the outcomes that all of them share.

use milena_metadata::scram::ScramMechanism;
use milena_protocol::principal::Groups;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
    Gssapi,
}

impl Mechanism {
    /// In the order of Kafka's SaslHandshake response, which clients print.
    pub(crate) const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha512),
        Self::Gssapi,
        Self::Scram(ScramMechanism::Sha256),
        Self::OAuthBearer,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.name(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// The class that JAAS names for it.
    pub(crate) fn login_module(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
            Self::Gssapi => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }
}

/// The user that a client has proved to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) user: String,
    pub(crate) groups: Groups,
    /// When the credential expires, by the wall clock.
    pub(crate) expiry_ms: Option<i64>,
    /// Set if the credential is a delegation token.
    pub(crate) token_id: Option<String>,
}

impl Identity {
    pub(crate) fn user(name: &str) -> Self {
        Self { user: name.to_owned(), groups: Groups::NONE, expiry_ms: None, token_id: None }
    }
}

/// Why a mechanism refuses a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MechanismError {
    /// The client gets this text.
    Told(String),
    /// Only the log gets this text. The client is told that its credentials are invalid.
    Hidden(&'static str),
    /// As `Hidden`, with a text from Kerberos, which may name the client.
    Kerberos(String),
    /// A text for the client, and one for the log.
    Both(String, &'static str),
}

impl MechanismError {
    pub(crate) fn failed(reason: &str) -> Self {
        Self::Told(format!("Authentication failed: {reason}"))
    }
}

/// A client cannot act for another user (CVE-2017-12610).
pub(crate) fn check_authorization_id(requested: &str, user: &str) -> Result<(), MechanismError> {
    if requested.is_empty() || requested == user {
        return Ok(());
    }
    Err(MechanismError::failed("Client requested an authorization id that is different from username"))
}

/// Splits `n,[a=<authorization id>],<rest>` (RFC 5801, without channel binding). An absent id is empty.
pub(crate) fn split_gs2_header(message: &[u8]) -> Option<(&str, &str)> {
    let (id, rest) = str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(',')?;
    Some((if id.is_empty() { id } else { id.strip_prefix("a=")? }, rest))
}
