//! Messages and versions that the `kafka-protocol` crate lacks. All are declared with [`flexible`]. Versions that are too old
//! for the crate are rewritten by [`crate::legacy`].
//!
//! Bodies must have passed the guard. Fetch and Produce are not here: their codecs are written by hand, for speed.

pub mod add_raft_voter;
pub mod api_versions;
pub mod delete_groups;
pub mod describe_log_dirs;
pub mod flexible;
pub mod offset_commit;
pub mod offset_fetch;
pub mod share_fetch;
pub mod share_offsets;
pub mod share_state;
pub mod streams_group;
pub mod txn_offset_commit;
pub mod unregister_controller;
pub mod write_txn_markers;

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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::ListOffsetsRequest;
    use kafka_protocol::protocol::Decodable as _;

    use crate::test_support::golden_message;

    #[test]
    fn list_offsets_11_is_version_10_on_the_wire() {
        let mut body = Bytes::from(golden_message("list-offsets-11"));
        let request = ListOffsetsRequest::decode(&mut body, 10).unwrap();
        assert!(body.is_empty());
        assert_eq!((request.isolation_level, request.timeout_ms), (1, 7));
        let partition = &request.topics[0].partitions[0];
        assert_eq!((partition.partition_index, partition.timestamp), (2, -6));
    }
}
