//! Why an identity provider gave no token. Source: `HttpJwtRetriever`.

use serde_json::Value;

/// The HTTP statuses after which Kafka's clients do not retry.
const FINAL_STATUSES: [u16; 17] = [400, 401, 402, 403, 404, 405, 406, 407, 409, 410, 411, 412, 413, 414, 415, 501, 505];
/// Maximum characters of a provider's text in a message.
const TEXT_CHARS_MAX: usize = 500;

/// A failed request to an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    /// One line for the user.
    pub reason: String,
    /// Whether the same request may succeed later.
    pub is_retriable: bool,
}

impl Failure {
    /// Reads a response with an error status. Its body has no secret (RFC 6749, section 5.2).
    pub fn from_response(status: u16, body: &[u8]) -> Self {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        // The last two are Okta's.
        let fields = ["error", "error_description", "errorCode", "errorSummary"];
        let parts: Vec<&str> = fields.iter().filter_map(|field| json[field].as_str()).collect();
        let text = if parts.is_empty() { String::from_utf8_lossy(body).into_owned() } else { parts.join(": ") };
        let line: String = text.replace(char::is_control, " ").trim().chars().take(TEXT_CHARS_MAX).collect();
        let reason =
            if line.is_empty() { format!("HTTP status {status}") } else { format!("HTTP status {status}: {line}") };
        Self { reason, is_retriable: !FINAL_STATUSES.contains(&status) }
    }
}
