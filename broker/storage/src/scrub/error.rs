//! Why a scrub or a repair has ended early.

use crate::error::{DiskError, ReadError};

/// Why a scrub or a repair could not finish. None of these errors means that the log is corrupt.
#[derive(Debug, thiserror::Error)]
pub enum ScrubError {
    /// The [`Pace`](crate::compaction::Pace) callback returned false.
    #[error("the operation was stopped")]
    Stopped,
    /// A truncation, retention or compaction has changed the log.
    #[error("the log changed during the operation")]
    Changed,
    /// The batches of another replica do not fit into this log, or a response would be too large.
    #[error("{0}")]
    Unfit(String),
    /// A disk operation failed, or records cannot be decoded.
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl From<DiskError> for ScrubError {
    fn from(error: DiskError) -> ScrubError {
        ScrubError::Read(error.into())
    }
}
