//! Classifies a request by its cost, from the first bytes of its frame.

use kafka_protocol::messages::ApiKey;

/// The first version of Fetch whose response has the records as file ranges. Older versions need a conversion.
const FIRST_UNCONVERTED_FETCH_VERSION: i16 = 4;

/// The cost class of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Weight {
    /// The request writes records, and its response is small.
    Append,
    /// The response takes little memory.
    Light,
    /// The response may be far larger than the request.
    LargeResponse,
}

/// Classifies a frame. The result is irrelevant for a frame that is too short for an API key and a version.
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
        // A transaction marker must not wait for memory. It could be written after the coordinator's retry, and end the
        // next transaction.
        Ok(ApiKey::ApiVersions | ApiKey::Heartbeat | ApiKey::WriteTxnMarkers | ApiKey::AddPartitionsToTxn) => {
            Weight::Light
        }
        // A Fetch waits for memory later, and only if it turns out to need much.
        Ok(ApiKey::Fetch) if version >= FIRST_UNCONVERTED_FETCH_VERSION => Weight::Light,
        Ok(ApiKey::ShareFetch | ApiKey::ShareAcknowledge) => Weight::Light,
        _ => Weight::LargeResponse,
    }
}

/// Whether the request reads the committed offsets at once. As in Kafka, it must see the earlier commits of its
/// connection, so it waits for the earlier responses.
pub(super) fn reads_offsets(frame: &[u8]) -> bool {
    key(frame) == Some(ApiKey::OffsetFetch)
}

/// Whether the request must be cancelled as soon as its peer disconnects. A ShareFetch would otherwise lock records
/// that no consumer receives.
pub(super) fn is_cancelled_on_disconnect(frame: &[u8]) -> bool {
    key(frame) == Some(ApiKey::ShareFetch)
}

fn key(frame: &[u8]) -> Option<ApiKey> {
    frame.first_chunk().and_then(|key| ApiKey::try_from(i16::from_be_bytes(*key)).ok())
}
