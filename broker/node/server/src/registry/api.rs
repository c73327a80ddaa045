//! The messages of SchemaLog, an API between brokers that Kafka does not have.
//!
//! The request, and the response after its error code, have the same form: the length of a JSON text in four bytes,
//! that text, and record batches.

use bytes::{Buf as _, BufMut as _};
use milena_protocol::{LeaderEpoch, Offset, ProducerId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size of the JSON text of a request.
pub(super) const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The position up to which a registry has read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub(super) topic_id: u128,
    /// The next offset to read.
    pub(super) offset: Offset,
    /// The leader epoch of the record before `offset`, or -1. A new leader uses it to check for divergence.
    pub(super) record_epoch: LeaderEpoch,
    /// The epoch of the leader that has confirmed the position. Within one epoch the log only grows.
    pub(super) leader_epoch: LeaderEpoch,
}

/// Why the topic cannot be read or written.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    /// The reason, for a person.
    pub message: String,
    /// Whether another attempt may succeed soon.
    #[serde(rename = "may_pass")]
    pub is_retriable: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SchemaLogRequest {
    Read {
        topic_id: u128,
        from: Option<Position>,
    },
    /// One batch follows.
    Append {
        at: Position,
        broker: i32,
        #[serde(rename = "patience_ms")]
        turn_timeout_ms: u64,
    },
    /// Requests the number of members from the coordinator of a classic group, whatever its protocol type is.
    Members {
        group: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SchemaLogResponse {
    /// The batches follow.
    Read(Span),
    Diverged,
    Committed(Position),
    Conflict,
    Unknown(String),
    Members(usize),
    Failed(Failure),
}

/// The offsets that the batches of a read cover.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) start: Offset,
    pub(super) end: Position,
    /// The first offset that the log has.
    pub(super) log_start: Offset,
    /// Whether `end` is the last stable offset.
    pub(super) is_at_end: bool,
    /// The producer, the first offset and the last offset of each aborted transaction.
    pub(super) aborted: Vec<(ProducerId, Offset, Offset)>,
}

impl Failure {
    /// A temporary failure.
    pub fn retriable(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: true }
    }

    pub(super) fn fatal(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_retriable: false }
    }
}

impl SchemaLogResponse {
    /// Converts an unexpected response into a failure.
    pub(super) fn into_failure(self) -> Failure {
        if let Self::Failed(failure) = self {
            failure
        } else {
            Failure::fatal("the response does not match the request")
        }
    }
}

pub(super) fn encode(head: &impl Serialize, batches: &[u8]) -> Vec<u8> {
    let json = serde_json::to_vec(head).expect("questions and answers are plain data");
    let mut body = Vec::with_capacity(4 + json.len() + batches.len());
    body.put_u32(json.len() as u32);
    body.extend_from_slice(&json);
    body.extend_from_slice(batches);
    body
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Option<(T, &[u8])> {
    let (json, batches) = split(body)?;
    Some((serde_json::from_slice(json).ok()?, batches))
}

/// Separates the JSON text from the batches.
pub(super) fn split(mut body: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = body.try_get_u32().ok()?;
    body.split_at_checked(length as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_survives_its_encoding_unless_it_is_cut() {
        let at = Position { topic_id: u128::MAX, offset: 7, record_epoch: -1, leader_epoch: 3 };
        let body = encode(&SchemaLogRequest::Append { at, broker: 2, turn_timeout_ms: 9 }, b"batch");
        let (schema_request, batch) = decode::<SchemaLogRequest>(&body).unwrap();
        assert!(
            matches!(schema_request, SchemaLogRequest::Append { at: same, broker: 2, turn_timeout_ms: 9 } if same == at)
        );
        assert_eq!(batch, b"batch");
        assert!((0..body.len() - batch.len()).all(|length| decode::<SchemaLogRequest>(&body[..length]).is_none()));
    }
}
