//! How a tool ends early: with an error, its help or its version.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use milena_client::Error;

/// The early exit of a tool: its exit code and its final messages.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) exit_code: u8,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) unknown: Option<Unknown>,
}

/// A name that made a tool fail, and that may be misspelt.
#[derive(Debug, PartialEq, Eq)]
pub enum Unknown {
    /// An option, without its dashes.
    Option(String),
    /// A topic config that the broker has rejected.
    TopicConfig(String),
}

impl Unknown {
    /// The topic config that a broker's error message calls unknown.
    pub(crate) fn topic_config(message: &str) -> Option<Self> {
        message.strip_prefix("Unknown topic config name: ").map(|name| Self::TopicConfig(name.to_owned()))
    }
}

impl End {
    /// A message on standard error and exit code 1.
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self { exit_code: 1, stdout: String::new(), stderr: message.into(), unknown: None }
    }

    /// An error with the name of its class on standard error and exit code 1.
    pub(crate) fn of_class(error: Error) -> Self {
        Self::failed(error.with_class())
    }

    /// A message on standard output and exit code 1.
    pub(crate) fn failed_aloud(message: impl Into<String>) -> Self {
        Self { exit_code: 1, stdout: message.into(), stderr: String::new(), unknown: None }
    }

    /// A message on standard output and exit code 0.
    pub(crate) fn said(message: impl Into<String>) -> Self {
        Self { exit_code: 0, stdout: message.into(), stderr: String::new(), unknown: None }
    }

    /// Adds the name that has caused the failure.
    pub(crate) fn about(self, unknown: impl Into<Option<Unknown>>) -> Self {
        Self { unknown: unknown.into(), ..self }
    }

    /// Prints the final messages, and returns the exit code.
    pub(crate) fn print(&self) -> ExitCode {
        if !self.stdout.is_empty() {
            let _ = writeln!(io::stdout(), "{}", self.stdout);
        }
        if !self.stderr.is_empty() {
            let _ = writeln!(io::stderr(), "{}", self.stderr);
        }
        self.exit_code.into()
    }
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::failed(error.message)
    }
}
