//! Why a configuration was refused; each is one line for a person.

use std::path::PathBuf;

use super::properties::PropertiesError;

/// Why no [`ServerConfig`](super::ServerConfig) could be made. The text is one line, Kafka's own where Kafka refuses
/// the same thing.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The properties file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Unreadable {
        /// The file as it was named.
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The properties file is not a properties file.
    #[error("cannot read the configuration file {path}: {source}")]
    Malformed {
        /// The file as it was named.
        path: PathBuf,
        /// Where and why.
        source: PropertiesError,
    },
    /// A line of the properties file may mean two things.
    #[error("line {line} of {path} is ambiguous: {reason}")]
    Unclear {
        /// The file as it was named.
        path: PathBuf,
        /// The natural line, counted from 1.
        line: usize,
        /// The two meanings, and how to choose one.
        reason: &'static str,
    },
    /// The file has keys, and none that a broker knows: starting would mean defaults that nobody chose.
    #[error("{path} contains no broker configuration (line {line} sets {key}): {remedy}")]
    NoBrokerKeys {
        /// The file as it was named.
        path: PathBuf,
        /// The first line that sets a key.
        line: usize,
        key: String,
        /// What to do about it.
        remedy: &'static str,
    },
    /// The file has no keys, and nothing else sets one.
    #[error(
        "{0} is empty, and a broker without configuration would listen on all interfaces: copy Kafka's \
         config/server.properties into it, or start without a file to listen on localhost only"
    )]
    EmptyFile(PathBuf),
    /// Another error, with the places of the keys that it names.
    #[error("{error} ({locations})")]
    Located {
        /// What is wrong.
        error: Box<ConfigError>,
        /// Where the keys are set.
        locations: String,
    },
    /// A value that Kafka refuses too, in Kafka's words.
    #[error("{0}")]
    Invalid(String),
    /// A rule between keys that Kafka checks with `require`; where clients see it, Kafka says "requirement failed: " first.
    #[error("{0}")]
    Requirement(String),
    /// A value that Kafka takes and this broker cannot honour safely.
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
