//! Errors of requests to the source. Each message names the cause and, where possible, the key to fix. No message
//! contains a secret.

use std::{fmt, io};

use milena_net::TlsFailure;
use milena_net::address::Address;
use milena_net::kafka::RequestError;
use milena_sasl::ClientError;

/// Maximum characters of the source's own text in a message.
const TEXT_CHARS_MAX: usize = 400;

/// A failed request to the source. If several addresses fail, the smallest error in sort order is the most informative.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{message}")]
pub(crate) struct SourceError {
    kind: Kind,
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// The keys cannot be used, or one side does not accept the other.
    Refused,
    /// An address of `bootstrap.servers` does not respond.
    NoResponse,
    /// An address from the source's Metadata does not respond.
    NoResponseFromBroker,
    Unsupported,
}

/// The other end of a connection.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    /// `None` for an address of `bootstrap.servers`.
    pub(super) broker: Option<i32>,
    pub(super) address: Address,
}

/// The stage at which a connection failed. A server that expects another protocol just closes the connection, so this
/// is the only hint.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// TCP, TLS, SASL and ApiVersions.
    Greeting { has_tls: bool },
    /// The first request that a listener with SASL rejects before authentication.
    FirstWithoutSasl,
    /// Any later request.
    Request,
}

impl SourceError {
    pub(super) fn of_keys(message: String) -> Self {
        Self { kind: Kind::Refused, message }
    }

    pub(super) fn absent(broker: i32) -> Self {
        Self { kind: Kind::NoResponseFromBroker, message: format!("broker {broker} of the source is not running") }
    }

    /// Whether the source does not support the request.
    pub(crate) fn is_unsupported(&self) -> bool {
        self.kind == Kind::Unsupported
    }

    /// Whether the mirror's keys are unusable, or one side rejects the other.
    pub(crate) fn is_refusal(&self) -> bool {
        self.kind == Kind::Refused
    }
}

impl Peer {
    /// `what` continues a sentence about this peer.
    pub(super) fn refused(&self, what: &str) -> SourceError {
        self.error(Kind::Refused, what)
    }

    pub(super) fn of_other_cluster(&self, found: &str, expected: &str) -> SourceError {
        let (found, expected, key) = (line(found), line(expected), self.key());
        self.refused(&format!("has the cluster id {found}, but the mirror expects {expected}: check {key}"))
    }

    pub(super) fn of_controller(&self) -> SourceError {
        self.refused(&format!(
            "does not support Metadata requests, so this may be a controller's port: check {}",
            self.key()
        ))
    }

    pub(super) fn failed(&self, step: Step, error: &RequestError) -> SourceError {
        let what = match error {
            RequestError::Broken(cause) => match refusal(cause) {
                Some(what) => return self.refused(&what),
                None => self.breakage(step, cause),
            },
            RequestError::Unsupported(reason) => {
                return self.error(Kind::Unsupported, &format!("does not support a required request: {reason}"));
            }
            RequestError::UnexpectedResponse | RequestError::Unreadable(_) => {
                format!("sent an invalid Kafka response ({}): check {}", line(&error.to_string()), self.key())
            }
        };
        self.error(if self.broker.is_some() { Kind::NoResponseFromBroker } else { Kind::NoResponse }, &what)
    }

    fn breakage(&self, step: Step, cause: &io::Error) -> String {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, TimedOut, UnexpectedEof};

        let is_rejected = matches!(cause.kind(), UnexpectedEof | ConnectionReset | BrokenPipe | InvalidData);
        let (text, key) = (line(&cause.to_string()), self.key());
        match step {
            Step::Greeting { has_tls: true } if is_rejected => format!(
                "closed the connection during the handshake ({text}): if that port does not use TLS, correct \
                 security.protocol; if it requires a client certificate, set ssl.keystore.location"
            ),
            Step::Greeting { has_tls: false } if is_rejected => format!(
                "closed the connection during the handshake ({text}): if that port uses TLS, set security.protocol to \
                 SSL or SASL_SSL; otherwise check {key}"
            ),
            Step::Greeting { .. } => {
                format!("cannot be reached ({text}): check {key} and any firewalls between the clusters")
            }
            Step::FirstWithoutSasl if is_rejected => {
                "closed the connection at the first request: if that port requires SASL, set security.protocol to \
                 SASL_PLAINTEXT or SASL_SSL"
                    .to_owned()
            }
            _ if cause.kind() == TimedOut => "did not respond within request.timeout.ms".to_owned(),
            _ => format!("closed the connection ({text})"),
        }
    }

    /// The config key from which this address comes.
    fn key(&self) -> &'static str {
        if self.broker.is_some() { "advertised.listeners of the source" } else { "bootstrap.servers" }
    }

    fn error(&self, kind: Kind, what: &str) -> SourceError {
        SourceError { kind, message: format!("{self} {what}") }
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = line(&self.address.to_string());
        match self.broker {
            Some(broker) => write!(formatter, "broker {broker} of the source at {address}"),
            None => write!(formatter, "the source at {address}"),
        }
    }
}

/// Explains a failure of TLS or SASL.
fn refusal(cause: &io::Error) -> Option<String> {
    let (reason, advice) = if let Some(failure) = TlsFailure::find_in(cause) {
        let reason = failure.to_string();
        let advice_by_text = [
            ("does not speak TLS", "set security.protocol to PLAINTEXT or SASL_PLAINTEXT"),
            (
                "No name matching",
                "use a host name that the certificate contains, or see ssl.endpoint.identification.algorithm",
            ),
            (
                "the certificate of",
                "the certificate must be valid, and ssl.truststore.location must contain its certificate authority",
            ),
        ];
        let advice = advice_by_text.into_iter().find(|(words, _)| reason.contains(words)).map(|(_, advice)| advice);
        (reason, advice.unwrap_or("check ssl.keystore.location, ssl.truststore.location and ssl.enabled.protocols"))
    } else {
        let refusal = cause.get_ref()?.downcast_ref::<ClientError>()?;
        let advice = match refusal {
            ClientError::UnsupportedMechanism(_) => "correct sasl.mechanism",
            ClientError::IllegalState(_) => "if that port does not use SASL, correct security.protocol",
            ClientError::Failed(_) => "check the credentials in sasl.jaas.config and the other sasl.* keys",
        };
        (refusal.to_string(), advice)
    };
    Some(format!("failed authentication ({}): {advice}", line(&reason)))
}

/// The beginning of the first line. Later lines of an error of AWS may repeat the signed request.
fn line(text: &str) -> String {
    text.trim_start().chars().take_while(|char| !char.is_control()).take(TEXT_CHARS_MAX).collect()
}
