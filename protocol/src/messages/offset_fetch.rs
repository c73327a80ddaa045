//! OffsetFetch (key 9), versions 1 to 10. v10 names topics by their ids (KIP-848); the crate writes its answer, but reads requests
//! only up to v9.

use bytes::Bytes;
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};
use kafka_protocol::protocol::{Decodable, StrBytes};
use uuid::Uuid;

use super::{MessageError, crate_error, flexible};
use crate::flexible_structs;
use crate::wire::Encoding;

/// The highest version that the crate reads.
const CRATE_MAX: i16 = 9;

// The fields of v10.
flexible_structs! {
    impl OffsetFetchRequest {
        groups: Vec<OffsetFetchRequestGroup>,
        require_stable: bool,
    }

    impl OffsetFetchRequestGroup {
        group_id: GroupId,
        member_id: Option<StrBytes>,
        member_epoch: i32,
        topics: Option<Vec<OffsetFetchRequestTopics>>,
    }

    impl OffsetFetchRequestTopics {
        topic_id: Uuid,
        partition_indexes: Vec<i32>,
    }
}

/// Read a request's body.
///
/// # Errors
/// [`MessageError`] if the body is cut off or malformed.
pub fn decode_request(body: &mut Bytes, version: i16) -> Result<OffsetFetchRequest, MessageError> {
    if version <= CRATE_MAX {
        return OffsetFetchRequest::decode(body, version).map_err(crate_error);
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
        let mut body = Bytes::from(golden_message("offset-fetch-10"));
        let request = decode_request(&mut body, 10).unwrap();
        assert!(request.require_stable);
        let [some, all] = &request.groups[..] else { panic!("two groups") };
        assert_eq!((&**some.group_id, some.member_id.as_deref(), some.member_epoch), ("g", Some("m"), 4));
        let topics = some.topics.as_ref().unwrap();
        assert_eq!((topics[0].topic_id.as_u128(), &topics[0].partition_indexes[..]), (5 << 64 | 6, &[0, 8][..]));
        assert_eq!((&**all.group_id, &all.member_id, &all.topics), ("all", &None, &None));
    }
}
