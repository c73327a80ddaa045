//! Fetch (key 1, version 18) as followers send it and leaders answer it.
//!
//! Between our brokers an answer says a little more than Kafka's: every row names the leader epoch in which it was asked for,
//! and a row with OFFSET_OUT_OF_RANGE has the bounds of the leader's log (its end in the place of the high watermark). A request
//! says which partitions have readers at the follower, and proves that it comes from that broker. Both say how far
//! replicas have compacted.

use std::io;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiKey, BrokerId, FetchRequest, FetchResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_partition::{FetchAnswer, FollowerFetch};
use milena_protocol::fetch_response::CLEANED_EVERYWHERE;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::leader_epochs::EpochEndOffset;
use uuid::Uuid;

use crate::brokers;
use crate::fetch::followers::{CLEANED, HAS_READERS, PROOF, SERVES_CONSUMERS, tagged_offset};
use crate::replica::following::Key;

const KEY: i16 = ApiKey::Fetch as i16;
const VERSION: i16 = 18;

/// Limits of a fetch, from the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// `replica.fetch.wait.max.ms`
    pub(super) wait_ms: i32,
    /// `replica.fetch.response.max.bytes`
    pub(super) response_bytes: i32,
    /// `replica.fetch.max.bytes`
    pub(super) partition_bytes: i32,
}

/// Who asks, and which request of its session this is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    pub(super) broker_id: i32,
    pub(super) broker_epoch: i64,
    pub(super) incarnation_id: Uuid,
    pub(super) id: i32,
    pub(super) epoch: i32,
}

/// What a follower says of one partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct Asked {
    pub(super) key: Key,
    pub(super) fetch: FollowerFetch,
    /// As the follower knows it.
    pub(super) high_watermark: Offset,
    /// Whether consumers read from the follower.
    pub(super) has_readers: bool,
}

/// The frame of a fetch. `asked` is sorted by topic.
pub(super) fn request(session: Session, limits: Limits, asked: &[Asked]) -> io::Result<BytesMut> {
    let state =
        ReplicaState::default().with_replica_id(BrokerId(session.broker_id)).with_replica_epoch(session.broker_epoch);
    let topics = asked.chunk_by(|one, next| one.key.0 == next.key.0).map(|topic| {
        let partitions = topic.iter().map(|Asked { key, fetch, high_watermark, has_readers }| {
            let readers = has_readers.then(|| (HAS_READERS, Bytes::new()));
            let cleaned = (fetch.cleaned > 0).then(|| (CLEANED, Bytes::copy_from_slice(&fetch.cleaned.to_be_bytes())));
            let mut row = FetchPartition::default();
            row.unknown_tagged_fields.extend(readers.into_iter().chain(cleaned));
            row.with_partition(key.1)
                .with_high_watermark(*high_watermark)
                .with_current_leader_epoch(fetch.leader_epoch)
                .with_fetch_offset(fetch.fetch_offset)
                .with_last_fetched_epoch(fetch.last_fetched_epoch)
                .with_log_start_offset(fetch.log_start_offset)
                .with_partition_max_bytes(limits.partition_bytes)
        });
        let id = topic.first().map(|asked| asked.key.0).unwrap_or_default();
        FetchTopic::default().with_topic_id(id).with_partitions(partitions.collect())
    });
    let proof = Bytes::copy_from_slice(session.incarnation_id.as_bytes());
    let request = FetchRequest::default()
        .with_unknown_tagged_fields([(SERVES_CONSUMERS, Bytes::new()), (PROOF, proof)].into())
        .with_replica_state(state)
        .with_max_wait_ms(limits.wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(limits.response_bytes)
        .with_session_id(session.id)
        .with_session_epoch(session.epoch)
        .with_topics(topics.collect());
    let mut body = BytesMut::new();
    request.encode(&mut body, VERSION).map_err(io::Error::other)?;
    brokers::request(session.broker_id, KEY, VERSION, &body)
}

/// What a leader says of one partition.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) key: Key,
    /// The leader epoch in which it was asked for.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) answer: Answer,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Answer {
    Records { records: Bytes, high_watermark: Offset, log_start_offset: Offset, cleaned_everywhere: Offset },
    Other(FetchAnswer),
    Refused(ResponseError),
}

/// The session's id and the rows of an answer.
///
/// # Errors
/// The frame is no answer, or the leader has forgotten the session.
pub(super) fn answer(frame: Bytes) -> io::Result<(i32, Vec<Row>)> {
    let mut body = brokers::body_of_answer(frame, KEY, VERSION)?;
    let response = FetchResponse::decode(&mut body, VERSION).map_err(io::Error::other)?;
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(io::Error::other(error.to_string()));
    }
    let rows = response.responses.into_iter().flat_map(|topic| {
        let id = topic.topic_id;
        topic.partitions.into_iter().map(move |row| Row {
            key: (id, row.partition_index),
            leader_epoch: row.current_leader.leader_epoch,
            answer: answer_of(row),
        })
    });
    Ok((response.session_id, rows.collect()))
}

fn answer_of(row: PartitionData) -> Answer {
    match ResponseError::try_from_code(row.error_code) {
        Some(ResponseError::OffsetOutOfRange) => Answer::Other(FetchAnswer::OutOfRange {
            log_start_offset: row.log_start_offset,
            log_end_offset: row.high_watermark,
        }),
        Some(error) => Answer::Refused(error),
        None if row.diverging_epoch.end_offset >= 0 => Answer::Other(FetchAnswer::Diverging(EpochEndOffset {
            leader_epoch: row.diverging_epoch.epoch,
            end_offset: row.diverging_epoch.end_offset,
        })),
        None => Answer::Records {
            records: row.records.unwrap_or_default(),
            high_watermark: row.high_watermark,
            log_start_offset: row.log_start_offset,
            cleaned_everywhere: tagged_offset(&row.unknown_tagged_fields, CLEANED_EVERYWHERE),
        },
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::EpochEndOffset as Diverging;

    use super::*;

    #[test]
    fn a_row_is_told_by_its_error_and_its_diverging_epoch() {
        let row = PartitionData::default().with_high_watermark(9).with_log_start_offset(4);
        let records =
            Answer::Records { records: Bytes::new(), high_watermark: 9, log_start_offset: 4, cleaned_everywhere: 0 };
        assert_eq!(answer_of(row.clone()), records);
        let diverging = row.clone().with_diverging_epoch(Diverging::default().with_epoch(2).with_end_offset(6));
        let end = EpochEndOffset { leader_epoch: 2, end_offset: 6 };
        assert_eq!(answer_of(diverging), Answer::Other(FetchAnswer::Diverging(end)));
        let out_of_range = row.clone().with_error_code(ResponseError::OffsetOutOfRange.code());
        let bounds = FetchAnswer::OutOfRange { log_start_offset: 4, log_end_offset: 9 };
        assert_eq!(answer_of(out_of_range), Answer::Other(bounds));
        let fenced = row.with_error_code(ResponseError::FencedLeaderEpoch.code());
        assert_eq!(answer_of(fenced), Answer::Refused(ResponseError::FencedLeaderEpoch));
    }
}
