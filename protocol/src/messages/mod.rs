//! Messages for which the structs of the `kafka-protocol` crate do not suffice. Each module says why. All are declared with
//! [`flexible`]. Versions that are too old for the crate are rewritten by [`crate::legacy`].
//!
//! Bodies must have passed the guard. Fetch and Produce are not here: their codecs are written by hand, for speed.

pub mod api_versions;
pub mod flexible;
pub mod share_fetch;
pub mod share_state;
pub mod streams_group;
pub mod write_txn_markers;

pub use crate::legacy::LegacyError;
pub use crate::wire::WireError;

/// A body that could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// An error of this module's codecs.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// An error in converting a version that is older than the crate's.
    #[error(transparent)]
    Legacy(#[from] LegacyError),
    /// An error of the `kafka-protocol` crate, whose errors have no type.
    #[error("{0}")]
    Crate(String),
}

pub(crate) fn crate_error(error: impl std::fmt::Display) -> MessageError {
    MessageError::Crate(error.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::messages::{
        ApiVersionsRequest, DescribeLogDirsResponse, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest,
        TxnOffsetCommitRequest,
    };
    use kafka_protocol::protocol::{Decodable, Encodable};

    use crate::test_support::golden_message;

    fn check<T: Decodable + Encodable>(name: &str, version: i16) {
        let (golden, mut written) = (golden_message(&format!("{name}-{version}")), Vec::new());
        T::decode(&mut Bytes::from(golden.clone()), version).unwrap().encode(&mut written, version).unwrap();
        assert_eq!(written, golden, "{name}");
    }

    #[test]
    fn the_crate_writes_back_the_newest_versions_that_kafka_writes() {
        check::<ApiVersionsRequest>("api-versions", 5);
        check::<DescribeLogDirsResponse>("describe-log-dirs", 5);
        check::<ListOffsetsRequest>("list-offsets", 11);
        check::<OffsetCommitRequest>("offset-commit", 10);
        check::<OffsetFetchRequest>("offset-fetch", 10);
        check::<TxnOffsetCommitRequest>("txn-offset-commit", 6);
    }
}
