//! ReplicaCheck, a request of our own between brokers. It needs CLUSTER_ACTION.
//!
//! Its body is a [`Request`] as JSON. After the error code, the answer has the length of its JSON in four bytes, an [`CheckResponse`] or
//! the reason for a refusal as JSON, and the batches of a piece.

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
    /// The leader tells a follower how far the scrub has come, so that the next leader goes on from there.
    Note(Record),
    /// A comparison has found that the replica differs from the leader, or that it does not.
    Differs(bool),
    /// Keeps the cleaner away from the log, under this random id. It ends by itself unless it is renewed.
    Hold(u64),
    Renew(u64),
    Release(u64),
    /// Where a copy of the held log begins.
    Start(u64),
    /// About so many bytes of these offsets of the held log. It is refused if the log was truncated since the hold began.
    Copy(u64, Range<Offset>, usize),
}

/// Work that may take longer than a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Job {
    Digest(Question, Urgency),
    /// Describes the log for the plan of a recovery. It reads the corrupt segments. An older broker rejects it.
    Describe,
    /// Repairs what the replica knows against its log.
    #[serde(rename = "Heal")]
    Repair,
    /// The operator has preferred this replica: it gives up the records that it lacks.
    GiveUp,
    /// Fills the gaps in the segments that hold these offsets.
    Fill(Vec<Offset>),
    /// Takes the batches of this broker for the segments that hold these offsets. A compacted log is rebuilt.
    Replace(i32, Vec<Range<Offset>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Urgency {
    /// `log.scrub.max.bytes.per.second` applies.
    Scheduled,
    Now,
    /// `log.repair.max.bytes.per.second` applies. It needs `milena.version` 7.
    Check,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum CheckResponse {
    Status(Status),
    /// The job goes on. Ask again, or it ends.
    Running,
    Digest(Digest),
    Condition(Condition),
    Piece(Piece),
    /// The base offset of the first segment, and the `.snapshot` of its producers.
    Start(Offset, Vec<u8>),
    /// With a sentence for each repair.
    Done(Vec<String>),
}

/// Where a replica stands.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) log_start_offset: Offset,
    /// Where it began, if it has lost its oldest segments.
    pub(super) lost_from: Option<Offset>,
    /// The offsets that its broker knows to be lost. Release 0.7.0 names only their end.
    pub(super) given_up_start: Offset,
    pub(super) given_up_end: Offset,
    /// The offsets of the segments that its compacted log has lost.
    pub(super) vanished: Vec<Range<Offset>>,
    pub(super) log_end_offset: Offset,
    pub(super) epochs: Epochs,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    /// How far it has compacted; `None` if it never has.
    pub(super) first_dirty_offset: Option<Offset>,
    pub(super) is_compacted: bool,
    #[serde(rename = "is_healing")]
    pub(super) is_copying: bool,
    /// Whether others may copy a range from it.
    pub(super) is_source: bool,
    /// Whether others may be rebuilt from it.
    pub(super) may_give_log: bool,
    /// The leader epoch in which it leads.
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

/// What the replicas remember of a partition's scrubs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// When all replicas were last found equal.
    pub(super) verified: Option<Timestamp>,
    /// When the last attempt has ended; `None` before the first one has.
    pub(super) ended: Option<Timestamp>,
    /// When the present scrub is to begin or to go on.
    pub(super) due: Option<Timestamp>,
    /// The present scrub has found the replicas equal below this offset.
    pub(super) resume_at: Offset,
    pub(super) verdict: Verdict,
    pub(super) finding: String,
}

/// An answer, or why there is none.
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

/// Reads an answer with its error code.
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
