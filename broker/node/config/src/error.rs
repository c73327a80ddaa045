//! The errors of a configuration. Each message is one line for the operator.

use std::path::PathBuf;

use super::properties::PropertiesError;

/// Why a [`ServerConfig`](super::ServerConfig) cannot be built. The message is one line, and is Kafka's own where Kafka
/// refuses the same thing.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The properties file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Unreadable {
        /// The path as the user gave it.
        path: PathBuf,
        source: std::io::Error,
    },
    /// The file does not have the properties format.
    #[error("cannot read the configuration file {path}: {source}")]
    Malformed {
        /// The path as the user gave it.
        path: PathBuf,
        source: PropertiesError,
    },
    /// A line of the properties file may mean two things.
    #[error("line {line} of {path} is ambiguous: {reason}")]
    Unclear {
        /// The path as the user gave it.
        path: PathBuf,
        /// The natural line, counted from 1.
        line: usize,
        /// The two meanings, and how to choose one.
        reason: &'static str,
    },
    /// The file has keys, but no broker key. The broker would start with defaults that the user has not chosen.
    #[error("{path} contains no broker configuration (line {line} sets {key}): {remedy}")]
    NoBrokerKeys {
        /// The path as the user gave it.
        path: PathBuf,
        /// The first line that sets a key.
        line: usize,
        key: String,
        remedy: &'static str,
    },
    /// The file has no keys, and nothing else sets one.
    #[error(
        "{0} is empty, and a broker without configuration would listen on all interfaces: copy Kafka's \
         config/server.properties into it, or start without a file to listen on localhost only"
    )]
    EmptyFile(PathBuf),
    /// Another error, with the locations of the keys that it names.
    #[error("{error} ({locations})")]
    Located {
        error: Box<ConfigError>,
        /// Where the keys are set.
        locations: String,
    },
    /// A value that Kafka also refuses, with Kafka's message.
    #[error("{0}")]
    Invalid(String),
    /// A rule between keys that Kafka checks with `require`. In a response to a client, Kafka adds the prefix
    /// "requirement failed: ".
    #[error("{0}")]
    Requirement(String),
    /// A value that Kafka accepts, and that this broker cannot honour safely.
    #[error("{key}={value} is not supported: {reason}")]
    NotSupported {
        /// The configuration key.
        key: String,
        value: String,
        /// Why the broker must not start with it.
        reason: String,
    },
}

impl ConfigError {
    /// Kafka's `ConfigException(name, value, message)`.
    pub(crate) fn invalid_value(key: &str, value: &str, reason: &str) -> Self {
        if reason.is_empty() {
            Self::Invalid(format!("Invalid value {value} for configuration {key}"))
        } else {
            Self::Invalid(format!("Invalid value {value} for configuration {key}: {reason}"))
        }
    }
}
