//! Why a command has failed.

use std::fmt::Display;

use milena_backup::object::ObjectError;

use crate::output::warn;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Error {
    /// Another attempt would fail in the same way.
    #[error("{0}")]
    Refused(String),
    /// The store or the cluster may work again later.
    #[error("{0}")]
    Failed(String),
    /// The store works, but an object in it cannot be used.
    #[error("The object {path} {error}.")]
    Object { path: String, error: ObjectError },
    /// A message, and lines of advice below it.
    #[error("{message}")]
    Advised { message: String, lines: Vec<String> },
}

impl Error {
    pub(crate) fn refused(message: impl Display) -> Self {
        Self::Refused(message.to_string())
    }

    pub(crate) fn failed(message: impl Display) -> Self {
        Self::Failed(message.to_string())
    }

    /// Adds a sentence to the message, or a line if advice follows the message.
    pub(crate) fn and(self, advice: impl Display) -> Self {
        if matches!(self, Self::Advised { .. }) {
            return self.line(advice);
        }
        let message = format!("{}. {advice}", self.to_string().trim_end_matches('.'));
        if matches!(self, Self::Failed(_)) { Self::Failed(message) } else { Self::Refused(message) }
    }

    /// Adds a line below the message, such as a command.
    pub(crate) fn line(self, line: impl Display) -> Self {
        let (message, mut lines) = match self {
            Self::Advised { message, lines } => (message, lines),
            other => (other.to_string(), Vec::new()),
        };
        lines.push(line.to_string());
        Self::Advised { message, lines }
    }

    /// Prints the message and its advice.
    pub(crate) fn report(&self) {
        warn(self);
        if let Self::Advised { lines, .. } = self {
            lines.iter().for_each(warn);
        }
    }
}

impl From<milena_client::Error> for Error {
    fn from(error: milena_client::Error) -> Self {
        let may_pass = error.is_retriable || error.class.ends_with(".TimeoutException");
        if may_pass { Self::Failed(error.message) } else { Self::Refused(error.message) }
    }
}
