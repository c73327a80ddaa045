//! ReplicaCheck, a request of our own between brokers. It needs CLUSTER_ACTION.
//!
//! The request body is a [`Request`] as JSON. After the error code, the response has the length of its JSON in four
//! bytes, a [`CheckResponse`] or an error message as JSON, and the batches of a piece.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, Bytes};
use milena_integrity::recovery::Condition;
use milena_integrity::{Epochs, PeerLog};
use milena_metrics::verification::Verdict;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use milena_storage::scrub::{Digest, Piece, Question, Wanted};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    /// The id of the topic.
    pub(super) topic: (u64, u64),
    pub(super) partition: i32,
    #[serde(rename = "ask")]
    pub(super) operation: Operation,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Operation {
    Status,
    /// Begins the job with this random id, or waits for it.
    Job(u64, Job),
    Piece(Wanted),
    /// The leader sends a follower the progress of the scrub, so that the next leader continues from there.
    Note(Record),
    /// A comparison has found that the replica differs from the leader, or that it does not.
    Differs(bool),
    /// The replica lacks these offsets, which `milena repair` has removed on the sender's broker, and a third replica has them.
    Removed(Vec<Range<Offset>>),
    /// Pauses the log's cleaner, under this random id. The hold expires unless it is renewed.
    Hold(u64),
    Renew(u64),
    Release(u64),
    /// Requests the offset at which a copy of the held log begins.
    Start(u64),
    /// Requests about this many bytes from these offsets of the held log. It fails if the log was truncated since the
    /// hold began.
    Copy(u64, Range<Offset>, usize),
}

/// Work that may take longer than a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Job {
    Digest(Question, Urgency),
    /// Describes the log for the plan of a recovery. It reads the corrupt segments.
    Describe,
    /// Repairs the known defects of the replica's log.
    #[serde(rename = "Heal")]
    Repair,
    /// The operator has preferred this replica, so it declares the records that it lacks as lost.
    GiveUp,
    /// Fills the gaps in the segments that hold these offsets.
    Fill(Vec<Offset>),
    /// Replaces the segments that hold these offsets with the batches of the given broker. A compacted log is rebuilt.
    Replace(i32, Vec<Range<Offset>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Urgency {
    /// `log.scrub.max.bytes.per.second` applies.
    Scheduled,
    Now,
    /// `log.repair.max.bytes.per.second` applies.
    Check,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum CheckResponse {
    Status(Status),
    /// The job is still running. It is cancelled unless the request is repeated.
    Running,
    Digest(Digest),
    Condition(Condition),
    Piece(Piece),
    /// The base offset of the first segment, and the `.snapshot` of its producers.
    Start(Offset, Vec<u8>),
    /// The operation has finished. There is one message for each repair.
    Done(Vec<String>),
}

/// The state of a replica's log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) log_start_offset: Offset,
    /// The former log start offset, if the log has lost its oldest segments.
    pub(super) lost_from: Option<Offset>,
    /// The offsets that the replica's broker knows to be lost.
    pub(super) given_up_start: Offset,
    pub(super) given_up_end: Offset,
    /// The offsets of the segments that its compacted log has lost.
    pub(super) vanished: Vec<Range<Offset>>,
    pub(super) log_end_offset: Offset,
    pub(super) epochs: Epochs,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    /// How far the log is compacted; `None` if it never was.
    pub(super) first_dirty_offset: Option<Offset>,
    pub(super) is_compacted: bool,
    #[serde(rename = "is_healing")]
    pub(super) is_copying: bool,
    /// Whether other replicas may copy a range from this one.
    pub(super) is_source: bool,
    /// Whether other replicas may be rebuilt from this one.
    pub(super) may_give_log: bool,
    /// The leader epoch, if this replica is the leader.
    pub(super) leads_in: Option<LeaderEpoch>,
    pub(super) size_in_bytes: u64,
}

impl Status {
    pub(super) fn log(&self) -> PeerLog {
        PeerLog {
            offsets: self.log_start_offset..self.log_end_offset,
            epochs: self.epochs.clone(),
            deleted_end: self.lost_from.unwrap_or(self.log_start_offset),
            lost: self.given_up_start..self.given_up_end,
            vanished: self.vanished.clone(),
            is_compacted: self.is_compacted,
            may_give_range: self.is_source,
            may_give_log: self.may_give_log,
        }
    }
}

/// The progress and last result of a partition's scrubs. Each replica stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// When all replicas were last found equal.
    pub(super) verified: Option<Timestamp>,
    /// When the last attempt has ended; `None` before the first one has.
    pub(super) ended: Option<Timestamp>,
    /// When the current scrub is due to begin or to continue.
    pub(super) due: Option<Timestamp>,
    /// The current scrub has found the replicas equal below this offset.
    pub(super) resume_at: Offset,
    pub(super) verdict: Verdict,
    pub(super) finding: String,
}

/// A response, or an error message.
pub(super) type Reply = Result<CheckResponse, String>;

pub(super) fn encode(reply: &Reply) -> serde_json::Result<Vec<u8>> {
    let (json, mut body) = (serde_json::to_vec(reply)?, Vec::new());
    body.put_u32(json.len() as u32);
    body.extend(json);
    if let Ok(CheckResponse::Piece(piece)) = reply {
        body.extend_from_slice(&piece.batches);
    }
    Ok(body)
}

/// Decodes a response body, including its error code.
pub(super) fn decode(mut body: Bytes) -> Reply {
    let unreadable = || "its response cannot be decoded".to_owned();
    if body.try_get_i16().map_err(|_| unreadable())? != 0 {
        return Err(
            "the other broker rejected the request; the brokers need the ClusterAction permission on the cluster"
                .to_owned(),
        );
    }
    let len = body.try_get_u32().map_err(|_| unreadable())?;
    let (json, batches) = body.split_at_checked(len as usize).ok_or_else(unreadable)?;
    match serde_json::from_slice::<Reply>(json).map_err(|_| unreadable())?? {
        CheckResponse::Piece(piece) => Ok(CheckResponse::Piece(Piece { batches: batches.to_vec(), ..piece })),
        response => Ok(response),
    }
}
