//! Helpers for building responses: error codes with their messages, and numbers from the static configuration.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;

use super::{Context, MAX_RECORDS_PER_USER_OP};

/// A Kafka error code with its message (Kafka's `ApiError`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) code: i16,
    pub(super) message: Option<String>,
}

impl ApiError {
    pub(super) fn new(error: ResponseError, message: impl Into<String>) -> Self {
        ApiError { code: error.code(), message: Some(message.into()) }
    }

    pub(super) fn invalid_request(message: impl Into<String>) -> Self {
        ApiError::new(ResponseError::InvalidRequest, message)
    }

    pub(super) fn without_message(error: ResponseError) -> Self {
        ApiError { code: error.code(), message: None }
    }

    /// The message, truncated to the protocol's maximum string length, because it may quote a string of the request.
    pub(super) fn message(&self) -> Option<StrBytes> {
        self.message.as_deref().map(|message| text(&message[..message.floor_char_boundary(i16::MAX as usize)]))
    }
}

/// Refuses an operation that would make too many records.
pub(super) fn check_record_count(records: usize) -> Result<(), ApiError> {
    if records > MAX_RECORDS_PER_USER_OP {
        let message = "Unable to perform excessively large batch operation.";
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

/// Copies `text` for a response.
pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Reads a number from the static configuration. Returns `default` if the key is not set or is not a number.
pub(super) fn static_number<T: std::str::FromStr>(context: &Context<'_>, key: &str, default: T) -> T {
    number_in(context.static_config, key, default)
}

/// As [`static_number`], for any map of keys.
pub(super) fn number_in<T: std::str::FromStr>(keys: &BTreeMap<String, String>, key: &str, default: T) -> T {
    keys.get(key).and_then(|value| value.trim().parse().ok()).unwrap_or(default)
}
