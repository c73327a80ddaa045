//! The failures of a request to a registry.

use std::fmt;

/// The registry's code for an id that names no schema.
const SCHEMA_NOT_FOUND: i64 = 40403;

/// Why a registry gave no usable response. The error contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryError {
    /// The HTTP status; `None` if there was no response.
    pub status: Option<u16>,
    /// The `error_code` of the response, such as 40401.
    pub error_code: Option<i64>,
    /// The registry's message, or a description of the invalid response.
    pub message: String,
}

impl RegistryError {
    pub(super) fn new(status: Option<u16>, message: impl Into<String>) -> Self {
        Self { status, error_code: None, message: message.into() }
    }

    /// The registry's response cannot be used.
    pub(super) fn unusable(message: impl Into<String>) -> Self {
        Self::new(Some(200), message)
    }

    pub(super) fn unknown_schema(message: &str) -> Self {
        Self { error_code: Some(SCHEMA_NOT_FOUND), ..Self::new(Some(404), message) }
    }

    /// Whether the registry has said that the id names no schema.
    pub fn is_unknown_schema(&self) -> bool {
        self.error_code == Some(SCHEMA_NOT_FOUND)
    }

    /// Whether every other request would fail in the same way. Status 500 may concern only one schema.
    pub(super) fn is_outage(&self) -> bool {
        self.status.is_none_or(|status| matches!(status, 300..=399 | 401 | 429 | 501..))
    }
}

impl fmt::Display for RegistryError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)?;
        self.error_code.map_or(Ok(()), |code| write!(formatter, " (error {code})"))
    }
}

impl std::error::Error for RegistryError {}
