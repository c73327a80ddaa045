//! The form of DeletedTopics that brokers send to each other. It needs CLUSTER_ACTION.
//!
//! The body is [`PREFIX`] and a [`Request`] as JSON. After the error code 0, the response has a [`Reply`] as JSON.

use milena_protocol::{Offset, ProducerEpoch, ProducerId};
use milena_storage::kept_scan::Scanned;
use serde::{Deserialize, Serialize};

use super::api::File;

/// No JSON begins with it, so it tells these requests from those of clients.
pub const PREFIX: &[u8] = b"\0";

/// A request for one broker's part of the work. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The receiver first applies the metadata up to this offset.
    pub metadata_offset: i64,
    /// The id of the deleted topic, or that of the new topic where the step says so.
    pub topic_id: u128,
    pub step: Step,
}

/// What the receiver does, and which fields of the [`Reply`] it sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// `sizes`, for all deleted topics.
    Sizes,
    /// `files`.
    Files,
    /// `groups`, `running`, `lacks_offsets`, `shards` and `can_keep`.
    Groups { replaced: Option<u128> },
    /// Verifies the kept logs: `logs`.
    Logs,
    /// `verdicts` and `shards`.
    Fates(Vec<OpenTransaction>),
    /// Writes the kept offsets for the new topic: `shards`.
    RestoreOffsets,
    /// Ends the transactions in the partitions of the new topic that the receiver leads, and reports their ends.
    Close,
}

/// The result of a [`Step`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    /// Why the step has not finished.
    pub waiting: Option<String>,
    /// The topic id, partition and size of each kept log.
    pub sizes: Vec<(u128, i32, u64)>,
    pub files: Vec<File>,
    /// The partitions of the coordinators' topic that have done the step.
    pub shards: Vec<i32>,
    /// The groups with kept offsets.
    pub groups: Vec<String>,
    /// The running groups that have read the replaced topic.
    pub running: Vec<String>,
    /// Whether the topic may have had offsets that are not kept.
    pub lacks_offsets: bool,
    /// Whether the broker would keep the logs of a topic that is deleted now.
    pub can_keep: bool,
    pub logs: Vec<Found>,
    /// The transactions whose producers these shards know, by their positions in the request.
    pub verdicts: Vec<(usize, Verdict)>,
}

/// A verified kept log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    pub broker_id: i32,
    pub partition: i32,
    pub bytes: u64,
    pub high_watermark: Offset,
    pub first_dirty_offset: Option<Offset>,
    /// It was synced at the deletion or later, and its broker knows of no defect.
    pub is_intact: bool,
    pub scanned: Scanned,
}

/// A transaction without a marker in a kept log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub partition: i32,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub first_offset: Offset,
}

/// What a coordinator knows about an [`OpenTransaction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// It may be in progress.
    Pending,
    Committed,
    Aborted,
    /// It is over, but its result cannot be proven.
    Unknown,
}
