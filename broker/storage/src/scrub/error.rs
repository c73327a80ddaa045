//! Why a scrub or a mending has ended early.

use crate::error::{DiskError, ReadError};

/// Why a scrub or a mending could not finish. None of these errors means that the log is damaged.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    /// Its pace said so.
    #[error("the operation was stopped")]
    Stopped,
    /// A truncation, retention or compaction has changed the log.
    #[error("the log changed during the operation")]
    Changed,
    /// The batches of another replica do not fit into this log, or an answer would be too large.
    #[error("{0}")]
    Unfit(String),
    /// The disk refuses, or records cannot be decoded.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<DiskError> for ScrubError {
    fn from(error: DiskError) -> ScrubError {
        ScrubError::Read(error.into())
    }
}
