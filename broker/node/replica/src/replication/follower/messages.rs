//! Fetch (key 1, version 17 or 18): encodes a follower's requests, and decodes the leader's responses.
//!
//! Milena brokers extend Kafka's messages:
//! * Every partition response names the position that it was read for, and where a gap before its records ends.
//! * A partition response with OFFSET_OUT_OF_RANGE has the bounds of the leader's log. The log end offset replaces the
//!   high watermark.
//! * A partition response with only offsets says that the follower need not request its partition again.
//! * A partition response in a stream names the position of the next one.
//! * A request says which partitions have consumers at the follower, and proves that it comes from that broker.
//! * Requests and responses say how far replicas have compacted.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiKey;
use milena_partition_core::{FetchOutcome, FetchPosition, FollowerFetch};
use milena_protocol::fetch_request::{FetchPartition, FetchRequest, FetchTopic, Replica, Stream};
use milena_protocol::fetch_response::{
    CLEANED_EVERYWHERE, CONTINUATION, Continuation, GAP_END, KEEPS_WAITING, READ_FOR,
};
use milena_protocol::wire::{Encoding, Reader, WireError};
use milena_protocol::{Offset, TopicIdPartition};
use milena_storage::leader_epochs::EpochEndOffset;
use uuid::Uuid;

use crate::brokers::Program;
use crate::fetch::session::{INITIAL_EPOCH, NO_SESSION};

/// Buffer capacity for a request without its partitions, and for each partition with its topic.
const REQUEST_BYTES: usize = 96;
const PARTITION_BYTES: usize = 80;

/// Limits of a fetch, from the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// `replica.fetch.wait.max.ms`
    pub(super) wait_ms: i32,
    /// How long a leader may wait if nothing has changed; 0 means `wait_ms`.
    pub(super) idle_wait_ms: i32,
    /// `replica.fetch.response.max.bytes`
    pub(super) response_bytes: i32,
    /// `replica.fetch.max.bytes`
    pub(super) partition_bytes: i32,
}

/// The follower's identity, and the state of its fetch session.
#[derive(Debug)]
pub(super) struct Session {
    replica: Replica,
    /// The encoded request header, which is the same in all requests.
    header: BytesMut,
    version: i16,
    pub(super) id: i32,
    pub(super) epoch: i32,
}

impl Session {
    /// The first request asks the leader for a new session.
    pub(super) fn new(replica: Replica, leader: &Program) -> io::Result<Self> {
        let version = leader.version(ApiKey::Fetch, FetchRequest::FOLLOWERS_VERSION);
        let header = milena_net::kafka::request_frame(replica.id, ApiKey::Fetch as i16, version, &[])?;
        Ok(Self { replica, header, version, id: NO_SESSION, epoch: INITIAL_EPOCH })
    }
}

/// One partition of a follower's Fetch request.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartitionRequest {
    pub(super) key: TopicIdPartition,
    pub(super) fetch: FollowerFetch,
    /// The high watermark that the follower knows.
    pub(super) high_watermark: Offset,
    /// Whether consumers read from the follower.
    pub(super) has_readers: bool,
    pub(super) stream: Stream,
}

/// Encodes a Fetch request. The frame is shortest if the partitions of each topic are adjacent.
pub(super) fn encode_request(
    session: &Session,
    limits: Limits,
    requests: &[PartitionRequest],
    forgotten: &[TopicIdPartition],
) -> Vec<u8> {
    let partition =
        |&PartitionRequest { key, fetch, high_watermark, has_readers, stream }: &PartitionRequest| FetchPartition {
            index: key.partition,
            current_leader_epoch: fetch.leader_epoch,
            fetch_offset: fetch.fetch_offset,
            last_fetched_epoch: fetch.last_fetched_epoch,
            log_start_offset: fetch.log_start_offset,
            max_bytes: limits.partition_bytes,
            high_watermark,
            cleaned: fetch.cleaned,
            has_readers,
            stream,
        };
    let topic = |of_topic: &[PartitionRequest]| FetchTopic {
        name: Arc::default(),
        id: of_topic[0].key.topic_id,
        partitions: of_topic.iter().map(partition).collect(),
    };
    let forget = |of_topic: &[TopicIdPartition]| FetchTopic {
        name: Arc::default(),
        id: of_topic[0].topic_id,
        partitions: of_topic.iter().map(|key| key.partition).collect(),
    };
    let request = FetchRequest {
        replica: Replica { idle_wait_ms: limits.idle_wait_ms, ..session.replica },
        max_wait_ms: limits.wait_ms,
        min_bytes: 1,
        max_bytes: limits.response_bytes,
        isolation_level: 0,
        session_id: session.id,
        session_epoch: session.epoch,
        topics: requests.chunk_by(|one, next| one.key.topic_id == next.key.topic_id).map(topic).collect(),
        forgotten: forgotten.chunk_by(|one, next| one.topic_id == next.topic_id).map(forget).collect(),
        rack_id: Arc::default(),
    };

    let mut frame = Vec::with_capacity(REQUEST_BYTES + requests.len() * PARTITION_BYTES);
    frame.extend_from_slice(&session.header);
    request.encode(&mut frame, session.version);
    frame
}

/// One partition of the leader's Fetch response.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct PartitionResponse {
    pub(super) key: TopicIdPartition,
    /// The position that the leader has read from. Kafka does not send it.
    pub(super) read_for: Option<FetchPosition>,
    /// Whether the fetch of this partition is still pending at the leader.
    pub(super) keeps_waiting: bool,
    /// The position of the response that the leader sends next without a new request for this partition.
    pub(super) next: Option<Continuation>,
    pub(super) result: PartitionResult,
}

impl PartitionResponse {
    pub(super) fn record_bytes(&self) -> usize {
        if let PartitionResult::Records { records, .. } = &self.result { records.len() } else { 0 }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum PartitionResult {
    Records {
        records: Bytes,
        high_watermark: Offset,
        log_start_offset: Offset,
        gap_end: Offset,
        cleaned_everywhere: Offset,
    },
    Other(FetchOutcome),
    /// OFFSET_OUT_OF_RANGE as Kafka sends it, without the bounds of its log.
    OutOfRange,
    Refused(ResponseError),
}

/// Decodes a Fetch response into its session id and its partitions.
///
/// # Errors
/// The frame is malformed, or the response has a top-level error, for example because the leader has lost the session.
pub(super) fn decode_response(frame: &Bytes) -> io::Result<(i32, Vec<PartitionResponse>)> {
    let mut partitions = Vec::new();
    let (error_code, session_id) =
        decode_frame(frame, &mut partitions).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    match ResponseError::try_from_code(error_code) {
        Some(error) => Err(io::Error::other(error.to_string())),
        None => Ok((session_id, partitions)),
    }
}

/// Adds the partitions of `frame` to `partitions`. Returns the error code and the session id.
fn decode_frame(frame: &Bytes, partitions: &mut Vec<PartitionResponse>) -> Result<(i16, i32), WireError> {
    let body = &mut Reader::new(frame, Encoding::Flexible);
    let _correlation_id = body.int32()?;
    body.skip_tagged_fields()?;

    let _throttle_time_ms = body.int32()?;
    let error_code = body.int16()?;
    let session_id = body.int32()?;
    body.array(1, |body| {
        let topic = body.uuid()?;
        body.array(1, |body| decode_partition(frame, body, topic).map(|partition| partitions.push(partition)))?;
        body.skip_tagged_fields()
    })?;
    Ok((error_code, session_id))
}

/// Reads one partition of `frame`. Its records are not copied.
fn decode_partition(frame: &Bytes, body: &mut Reader<'_>, topic: Uuid) -> Result<PartitionResponse, WireError> {
    let index = body.int32()?;
    let error_code = body.int16()?;
    let high_watermark = body.int64()?;
    let _last_stable_offset = body.int64()?;
    let log_start_offset = body.int64()?;
    let _aborted = body.nullable_array(1, |body| body.take(16).and_then(|_| body.skip_tagged_fields()))?;
    let _preferred_replica = body.int32()?;
    let record_bytes = body.unsigned_varint()?.saturating_sub(1);
    let records = frame.slice_ref(body.take(record_bytes as usize)?);

    let mut diverging = None;
    let mut leader_epoch = -1;
    let mut cleaned_everywhere = 0;
    let mut keeps_waiting = false;
    let mut position = None;
    let mut gap_end = 0;
    let mut next = None;
    body.tagged_fields(|tag, field| {
        match tag {
            0 => diverging = Some(EpochEndOffset { leader_epoch: field.int32()?, end_offset: field.int64()? }),
            1 => (_, leader_epoch) = (field.int32()?, field.int32()?),
            CLEANED_EVERYWHERE => cleaned_everywhere = field.int64()?,
            KEEPS_WAITING => keeps_waiting = true,
            READ_FOR => position = Some((field.int32()?, field.int64()?)),
            GAP_END => gap_end = field.int64()?,
            CONTINUATION => {
                next = Some(Continuation {
                    stream: field.int32()?,
                    last_fetched_epoch: field.int32()?,
                    fetch_offset: field.int64()?,
                });
            }
            _ => {}
        }
        Ok(())
    })?;

    let read_for = position.map(|(last_fetched_epoch, fetch_offset)| FetchPosition {
        leader_epoch,
        fetch_offset,
        last_fetched_epoch,
    });
    // Kafka does not name its gaps either.
    let gap_end = if read_for.is_some() { gap_end } else { Offset::MAX };
    let result = match (ResponseError::try_from_code(error_code), diverging.filter(|end| end.end_offset >= 0)) {
        (Some(ResponseError::OffsetOutOfRange), _) if log_start_offset.min(high_watermark) < 0 => {
            PartitionResult::OutOfRange
        }
        (Some(ResponseError::OffsetOutOfRange), _) => {
            PartitionResult::Other(FetchOutcome::OutOfRange { log_start_offset, log_end_offset: high_watermark })
        }
        (Some(error), _) => PartitionResult::Refused(error),
        (None, Some(end)) => PartitionResult::Other(FetchOutcome::Diverging(end)),
        (None, None) => {
            PartitionResult::Records { records, high_watermark, log_start_offset, gap_end, cleaned_everywhere }
        }
    };
    Ok(PartitionResponse { key: TopicIdPartition::new(topic, index), read_for, keeps_waiting, next, result })
}

#[cfg(test)]
mod tests {
    use milena_protocol::Chunk;
    use milena_protocol::fetch_response::{
        EpochEndOffset as Diverging, FetchResponse, LeaderIdAndEpoch, PartitionResponse as SentPartition, TopicResponse,
    };

    use super::*;

    /// The frame of a response with this partition.
    fn frame(sent: SentPartition) -> Bytes {
        let topic = TopicResponse { topic: Arc::default(), topic_id: Uuid::from_u128(7), partitions: vec![sent] };
        let response = FetchResponse { session_id: 5, responses: vec![topic], ..FetchResponse::default() };
        let chunks = response.encode_frame(FetchRequest::FOLLOWERS_VERSION, 0).into_iter();
        chunks.flat_map(|chunk| if let Chunk::Bytes(bytes) = chunk { bytes } else { unreachable!() }).skip(4).collect()
    }

    fn partition(error_code: i16) -> SentPartition {
        SentPartition { high_watermark: 9, log_start_offset: 4, ..SentPartition::new(3, error_code) }
    }

    #[test]
    fn an_answer_is_read_whole_or_not_at_all() {
        let records = Bytes::from_static(b"batches");
        let next = Some(Continuation { stream: 3, last_fetched_epoch: 2, fetch_offset: 12 });
        let frame = frame(SentPartition {
            current_leader: Some(LeaderIdAndEpoch { leader_id: -1, leader_epoch: 2 }),
            cleaned_everywhere: 6,
            keeps_waiting: true,
            read_for: Some(Diverging { epoch: 1, end_offset: 5 }),
            gap_end: 8,
            continuation: next,
            records: vec![Chunk::Bytes(records.clone())],
            ..partition(0)
        });
        let expected = PartitionResult::Records {
            records,
            high_watermark: 9,
            log_start_offset: 4,
            gap_end: 8,
            cleaned_everywhere: 6,
        };
        let read_for = Some(FetchPosition { leader_epoch: 2, fetch_offset: 5, last_fetched_epoch: 1 });
        let expected = PartitionResponse {
            key: TopicIdPartition::new(Uuid::from_u128(7), 3),
            read_for,
            keeps_waiting: true,
            next,
            result: expected,
        };
        assert_eq!(decode_response(&frame).unwrap(), (5, vec![expected]));
        assert!((0..frame.len() - 1).all(|end| decode_response(&frame.slice(..end)).is_err()));
    }

    #[test]
    fn a_row_is_told_by_its_error_and_its_diverging_epoch() {
        let result_of = |sent| decode_response(&frame(sent)).unwrap().1.remove(0).result;
        let records = |gap_end| PartitionResult::Records {
            records: Bytes::new(),
            high_watermark: 9,
            log_start_offset: 4,
            gap_end,
            cleaned_everywhere: 0,
        };
        let read_for = Some(Diverging { epoch: 1, end_offset: 5 });
        assert_eq!(result_of(SentPartition { read_for, ..partition(0) }), records(0));
        assert_eq!(result_of(partition(0)), records(Offset::MAX), "Kafka may have any gap");
        let diverging = SentPartition { diverging_epoch: Some(Diverging { epoch: 2, end_offset: 6 }), ..partition(0) };
        let end = EpochEndOffset { leader_epoch: 2, end_offset: 6 };
        assert_eq!(result_of(diverging), PartitionResult::Other(FetchOutcome::Diverging(end)));
        let bounds = FetchOutcome::OutOfRange { log_start_offset: 4, log_end_offset: 9 };
        assert_eq!(result_of(partition(ResponseError::OffsetOutOfRange.code())), PartitionResult::Other(bounds));
        let of_kafka = SentPartition::new(3, ResponseError::OffsetOutOfRange.code());
        assert_eq!(result_of(of_kafka), PartitionResult::OutOfRange, "its bounds of -1 must never truncate a log");
        let fenced = ResponseError::FencedLeaderEpoch;
        assert_eq!(result_of(partition(fenced.code())), PartitionResult::Refused(fenced));
    }
}
