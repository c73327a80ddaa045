//! What serving a request may cost, told from the first bytes of its frame.

use kafka_protocol::messages::ApiKey;

/// First version of Fetch whose answer is file ranges only; older ones are converted.
const FIRST_UNCONVERTED_FETCH_VERSION: i16 = 4;

/// What a request may cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Weight {
    /// It writes records; its answer is small.
    Append,
    /// Its answer takes little memory.
    Light,
    /// Its answer may be far larger than itself.
    LargeResponse,
}

/// The weight of a frame that holds at least an API key and a version; of any other it does not matter.
pub(super) fn weight(frame: &[u8]) -> Weight {
    let Some(&[a, b, c, d]) = frame.first_chunk() else { return Weight::Light };
    let (key, version) = (i16::from_be_bytes([a, b]), i16::from_be_bytes([c, d]));
    match ApiKey::try_from(key) {
        Ok(
            ApiKey::Produce
            | ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::SyncGroup
            | ApiKey::LeaveGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::InitProducerId
            | ApiKey::AddOffsetsToTxn
            | ApiKey::EndTxn,
        ) => Weight::Append,
        // A marker that waited here could come after the coordinator's next attempt, and end the next transaction.
        Ok(ApiKey::ApiVersions | ApiKey::Heartbeat | ApiKey::WriteTxnMarkers | ApiKey::AddPartitionsToTxn) => {
            Weight::Light
        }
        Ok(ApiKey::Fetch) if version >= FIRST_UNCONVERTED_FETCH_VERSION => Weight::Light,
        Ok(ApiKey::ShareFetch | ApiKey::ShareAcknowledge) => Weight::Light,
        _ => Weight::LargeResponse,
    }
}

/// Whether the request is answered at once with what is replicated. It must see what its connection has written before, as in Kafka,
/// so it waits for the earlier answers.
pub(super) fn reads_offsets(frame: &[u8]) -> bool {
    key(frame) == Some(ApiKey::OffsetFetch)
}

/// Whether the request must end as soon as its peer has gone. A ShareFetch would otherwise lock records for nobody.
pub(super) fn is_cancelled_on_disconnect(frame: &[u8]) -> bool {
    key(frame) == Some(ApiKey::ShareFetch)
}

fn key(frame: &[u8]) -> Option<ApiKey> {
    frame.first_chunk().and_then(|key| ApiKey::try_from(i16::from_be_bytes(*key)).ok())
}
