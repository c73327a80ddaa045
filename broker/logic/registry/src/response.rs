//! Responses, and the errors that several routes share. Clients depend on the error codes, and some on the message texts.

use std::fmt::Display;

use milena_schema::Json;

use crate::members::{number, object};

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// JSON, except for the bare text of a Protobuf schema.
    pub body: String,
}

impl Response {
    /// An error in the form that clients parse.
    pub fn error(status: u16, error_code: i32, message: impl Display) -> Self {
        let body = object([("error_code", number(error_code)), ("message", Json::String(message.to_string()))]);
        Self { status, body: body.to_string() }
    }

    pub(crate) fn ok(body: impl Display) -> Self {
        Self { status: 200, body: body.to_string() }
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::error(404, 40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: i32) -> Self {
        Self::error(404, 40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Self::error(404, 40403, "Schema not found")
    }

    pub(crate) fn invalid_schema(reason: impl Display) -> Self {
        Self::error(422, 42201, format!("Invalid schema: {reason}"))
    }

    pub(crate) fn not_permitted(message: impl Display) -> Self {
        Self::error(422, 42205, message)
    }

    pub(crate) fn unprocessable(message: impl Display) -> Self {
        Self::error(422, 422, message)
    }
}
