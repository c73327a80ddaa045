//! OffsetCommit (key 8), versions 2 to 10. v10 names topics by their ids (KIP-848); the crate writes its answer, but reads requests
//! only up to v9.

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest};
use kafka_protocol::protocol::{Decodable, StrBytes};
use uuid::Uuid;

use super::{MessageError, crate_error, flexible};
use crate::flexible_structs;
use crate::wire::Encoding;

/// The highest version that the crate reads.
const CRATE_MAX: i16 = 9;

// The fields of v10.
flexible_structs! {
    impl OffsetCommitRequest {
        group_id: GroupId,
        generation_id_or_member_epoch: i32,
        member_id: StrBytes,
        group_instance_id: Option<StrBytes>,
        topics: Vec<OffsetCommitRequestTopic>,
    }

    impl OffsetCommitRequestTopic {
        topic_id: Uuid,
        partitions: Vec<OffsetCommitRequestPartition>,
    }

    impl OffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32,
        committed_metadata: Option<StrBytes>,
    }
}

/// Read a request's body.
///
/// # Errors
/// [`MessageError`] if the body is cut off or malformed.
pub fn decode_request(body: &mut Bytes, version: i16) -> Result<OffsetCommitRequest, MessageError> {
    if version <= CRATE_MAX {
        return OffsetCommitRequest::decode(body, version).map_err(crate_error);
    }
    let (request, _) = flexible::decode(body, version, Encoding::Flexible)?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::golden_message;

    #[test]
    fn reads_the_version_10_that_kafka_writes() {
        let mut body = Bytes::from(golden_message("offset-commit-10"));
        let request = decode_request(&mut body, 10).unwrap();
        assert_eq!((&**request.group_id, request.generation_id_or_member_epoch), ("g", 7));
        assert_eq!((&*request.member_id, request.group_instance_id.as_deref()), ("m", Some("i")));
        let topic = &request.topics[0];
        assert_eq!((topic.topic_id.as_u128(), topic.partitions.len()), (5 << 64 | 6, 2));
        let [one, two] = &topic.partitions[..] else { panic!("two partitions") };
        assert_eq!((one.partition_index, one.committed_offset, one.committed_leader_epoch), (3, 42, 1));
        assert_eq!((one.committed_metadata.as_deref(), two.committed_metadata.as_deref()), (Some("x"), None));
    }
}
