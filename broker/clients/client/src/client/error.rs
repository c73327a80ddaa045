//! Errors as Kafka's Java clients show them: a class and a message.

use std::fmt;

use kafka_protocol::{ResponseError, protocol::StrBytes};
use milena_protocol::errors;

/// The failure of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Kafka's error code; `None` for an error that did not come from a broker.
    pub code: Option<ResponseError>,
    /// Name of Kafka's exception, with its package.
    pub class: String,
    /// The exception's message.
    pub message: String,
    /// Whether the same request may succeed a moment later.
    pub is_retriable: bool,
}

/// A broker's decision about one item of a request. The request itself has succeeded.
pub type Outcome<T = ()> = Result<T, Error>;

impl Error {
    /// The error for this code, with the broker's message or Kafka's default message.
    pub fn new(code: ResponseError, message: Option<&str>) -> Self {
        let known = errors::of_code(code.code());
        let package = if known.class.contains('.') { "" } else { "org.apache.kafka.common.errors." };
        Self {
            code: Some(code),
            class: format!("{package}{}", known.class),
            message: message.unwrap_or(known.message).to_owned(),
            is_retriable: known.is_retriable,
        }
    }

    /// Like [`Self::new`], for the number in a response. It must not be 0.
    pub(crate) fn of_code(code: i16, message: Option<&str>) -> Self {
        Self::new(ResponseError::try_from_code(code).unwrap_or(ResponseError::UnknownServerError), message)
    }

    /// An error that did not come from a broker. `class` is in the package `org.apache.kafka.common.errors`.
    pub fn local(class: &str, message: impl Into<String>) -> Self {
        let class = format!("org.apache.kafka.common.errors.{class}");
        Self { code: None, class, message: message.into(), is_retriable: false }
    }

    /// Like [`Self::local`], but `class` includes its package.
    pub fn of_class(class: &str, message: impl Into<String>) -> Self {
        Self { class: class.to_owned(), ..Self::local("", message) }
    }

    /// The retriable error for a connection that could not be opened or was lost.
    pub(super) fn disconnected(message: impl Into<String>) -> Self {
        Self { is_retriable: true, ..Self::local("DisconnectException", message) }
    }

    /// Marks the error as not retriable, so that an operation fails at once.
    #[must_use]
    pub fn at_once(self) -> Self {
        Self { is_retriable: false, ..self }
    }

    /// Makes a broker's error final, unless the controller has moved. Kafka's tools retry a change only then, or if it
    /// has not reached its node.
    #[must_use]
    pub fn unless_moved(self) -> Self {
        if self.code.is_none() || self.is(ResponseError::NotController) { self } else { self.at_once() }
    }

    /// Replaces a broker's message with Kafka's default message for the code.
    #[must_use]
    pub fn with_default_message(self) -> Self {
        self.code.map_or(self, |code| Self::new(code, None))
    }

    /// Whether the error has this code.
    pub fn is(&self, code: ResponseError) -> bool {
        self.code == Some(code)
    }

    /// Whether the node lacks the request, or the cluster lacks its feature level.
    pub fn is_unsupported_version(&self) -> bool {
        self.class.ends_with(".UnsupportedVersionException")
    }

    /// Class and message, as Java prints an exception.
    pub fn with_class(&self) -> String {
        format!("{}: {}", self.class, self.message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// `Ok` for code 0, otherwise the error.
pub fn check(code: i16, message: Option<&StrBytes>) -> Result<(), Error> {
    check_text(code, message.map(|message| &**message))
}

/// As [`check`], for the messages of `milena-protocol`.
pub(crate) fn check_text(code: i16, message: Option<&str>) -> Result<(), Error> {
    if code == 0 { Ok(()) } else { Err(Error::of_code(code, message)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_class_and_message_of_kafka() {
        let error = Error::new(ResponseError::GroupIdNotFound, None);
        assert_eq!(
            error.with_class(),
            "org.apache.kafka.common.errors.GroupIdNotFoundException: The group id does not exist."
        );
        assert!(!error.is_retriable);
        assert!(Error::new(ResponseError::NotController, Some("moved")).is_retriable);
        assert_eq!(
            Error::new(ResponseError::InvalidRecord, None).class,
            "org.apache.kafka.common.InvalidRecordException"
        );
    }

    #[test]
    fn a_code_of_a_newer_broker_is_an_unknown_error() {
        assert_eq!(Error::of_code(9999, None).class, "org.apache.kafka.common.errors.UnknownServerException");
    }
}
