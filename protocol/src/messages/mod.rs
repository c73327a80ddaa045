//! Messages written by hand: versions that Kafka 4.3.1 serves and the `kafka-protocol` crate does not reach. Those that
//! are too old for it are rewritten by [`crate::legacy`].
//!
//! One file per API. Each offers the same functions for every version, so that a handler need not know which ones the
//! crate reaches. Bodies must have passed the guard: what is left to the crate here trusts the counts in them.
//! The messages of share and streams groups are declared with [`flexible`], and have the traits of the crate.

pub mod add_raft_voter;
pub mod describe_log_dirs;
pub mod flexible;
pub mod list_offsets;
pub mod offset_commit;
pub mod offset_fetch;
pub mod share_fetch;
pub mod share_offsets;
pub mod share_state;
pub mod streams_group;
pub mod write_txn_markers;

use kafka_protocol::protocol::StrBytes;

pub use crate::legacy::LegacyError;
pub use crate::wire::WireError;

/// A body that could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// By the code in this module.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// By the rewriting of a version that is older than the crate's.
    #[error(transparent)]
    Legacy(#[from] LegacyError),
    /// By the `kafka-protocol` crate, whose errors have no type.
    #[error("{0}")]
    Crate(String),
}

pub(crate) fn crate_error(error: impl std::fmt::Display) -> MessageError {
    MessageError::Crate(error.to_string())
}

/// Text that may not be null, copied out of the frame.
pub(crate) fn text(text: Option<&str>) -> Result<StrBytes, WireError> {
    text.map(|text| StrBytes::from_string(text.to_owned())).ok_or(WireError::UnexpectedNull)
}
