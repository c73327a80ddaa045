//! ClusterMirrors, a request that Kafka does not have.
//!
//! The API has only version 0, with header version 1. The request body is a [`Request`] as JSON. The response has
//! header version 0 and begins with an error code. After an error follows a message in UTF-8, and after the code 0 a
//! [`Response`] as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The API key.
pub const KEY: i16 = 0x4D43;
/// How long the end offset of a source partition must stay unchanged before a cutover.
pub const QUIET_MS: i64 = 10_000;

/// An operator's request. It may hold passwords, so it does not implement `Debug`.
///
/// Any broker accepts these requests. `DescribeClusterMirrors` needs DESCRIBE on the cluster, and all others need
/// ALTER. Each request may be repeated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "camelCase")]
pub enum Request {
    /// Connects to the source, and stores the mirror if the source responds.
    CreateClusterMirror { mirror: String, config: BTreeMap<String, String> },
    /// As `CreateClusterMirror`, for an existing mirror. Replaces all keys. The source must be the same cluster.
    AlterClusterMirror { mirror: String, config: BTreeMap<String, String> },
    /// Deletes a mirror whose topics are all stopped.
    DeleteClusterMirror { mirror: String },
    /// Mirrors the topics that match a pattern of `include` and none of `exclude`, also those that appear later.
    StartMirrorTopics { mirror: String, include: Vec<String>, exclude: Vec<String> },
    /// Changes the mirrored topics that match one of the patterns.
    ChangeMirrorTopics { mirror: String, topics: Vec<String>, change: Change },
    /// Marks these [diverged](Mirror::diverged) topics as failed, so that `Recover` can quarantine their logs.
    FailDivergedTopics { mirror: String, topics: Vec<String> },
    /// Makes this broker copy its share of topics, configs, ACLs and group offsets now. Returns an error if that fails.
    RefreshClusterMirror { mirror: String },
    /// Describes one mirror, or all, as this broker knows them.
    DescribeClusterMirrors { mirror: Option<String> },
}

/// A change of mirrored topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Pauses the copy. The log start offset stops following the source too.
    Pause,
    /// Resumes the copy after a pause, a failure, or a cutover that has not reached `End`.
    Resume,
    /// Begins the cutover. The copy continues, and producers get a retriable error.
    Stop,
    /// Ends the cutover of stopping topics. Each partition becomes writable when it has all records and no open transaction.
    End,
    /// Ends the cutover without the source, and aborts open transactions.
    Force,
    /// Quarantines the logs of failed topics, so that the topics are copied again.
    Recover,
}

/// A broker's response to a [`Request`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The topics that `ChangeMirrorTopics` has changed, or found in the wanted state.
    pub topics: Vec<String>,
    /// The result of `DescribeClusterMirrors`.
    pub mirrors: Vec<Mirror>,
}

/// The description of a mirror. Each broker reports the metadata and its own observations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    pub name: String,
    /// The mirror's configuration. The value of a secret is `None`.
    pub config: BTreeMap<String, Option<String>>,
    /// `cluster.id` of the source.
    pub source_cluster_id: String,
    /// The mirrored topics that the client may describe.
    pub topics: Vec<Topic>,
    /// The errors that keep this broker from copying something.
    #[serde(rename = "troubles")]
    pub errors: Vec<MirrorError>,
    /// The source's groups whose coordinator here is this broker.
    pub groups: Vec<Group>,
    /// The users of copied ACLs, and the source's SCRAM users, that have no SCRAM credential here.
    pub missing_users: Vec<String>,
    /// Whether the source has listed all its groups.
    pub group_list: Option<Comparison>,
    /// The comparison of the ACLs. Only the broker that copies them reports it.
    pub acls: Option<Comparison>,
    /// The topics that the source has copied from this cluster, and that have records here which the source lacks.
    pub diverged: Vec<Diverged>,
    /// Whether `Recover` keeps the logs. An older broker deletes them.
    #[serde(rename = "sets_aside")]
    pub quarantines: bool,
}

/// The result of comparing something in both clusters. Of several results, the greatest counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Comparison {
    /// Both sides were seen, and are equal.
    Equal,
    /// The sides differ, as the text describes.
    Different(String),
    /// One side was not seen, for this reason.
    NotSeen(String),
}

/// A topic whose log has diverged from the source, so that mirroring cannot continue at its end offset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diverged {
    pub topic: String,
    /// Names the differing offsets of each partition.
    pub reason: String,
    /// [`Partition::own_from`] of each partition.
    pub own_from: Vec<i64>,
}

/// A problem that hinders a mirror, other than a failed topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorError {
    /// The affected topic, if any.
    pub topic: Option<String>,
    /// The affected group, if any.
    pub group: Option<String>,
    /// The cause, and how to fix it.
    pub message: String,
}

/// The states of KIP-1279.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// The topic follows the source, and rejects producers.
    #[default]
    Mirroring,
    /// The topic does not follow the source, and rejects producers.
    Paused,
    /// The cutover has begun.
    Stopping,
    /// The cutover has ended, and the topic accepts writes.
    Stopped,
    /// The source's log no longer continues the copied log.
    Failed,
}

impl State {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "MIRRORING",
            Self::Paused => "PAUSED",
            Self::Stopping => "STOPPING",
            Self::Stopped => "STOPPED",
            Self::Failed => "FAILED",
        }
    }
}

/// A mirrored topic. It has the same name in both clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Topic {
    pub name: String,
    /// The id of the source's topic, as Kafka prints it. A source may have none.
    pub source_topic_id: Option<String>,
    pub state: State,
    /// Whether the topic is stopping, and `Resume` can no longer undo that.
    pub is_ending: bool,
    /// The reason, if the topic has failed.
    pub reason: Option<String>,
    pub partitions: Vec<Partition>,
    /// The comparison of the configs. Only the broker that copies them reports it.
    pub configs: Option<Comparison>,
    /// The options of `kafka-acls.sh` for each resource on which this cluster denies Write to everybody.
    pub fences: Vec<String>,
    /// Whether it is the topic of the schema registry.
    pub has_schemas: bool,
    /// The group of a registry that writes to this topic at the source.
    pub source_registry: Option<String>,
    /// Why a cutover would end the source's schema validation. Only the broker that copies the configs reports it.
    pub validation_refusal: Option<String>,
}

/// A partition of a mirrored topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Partition {
    pub index: i32,
    /// The leader in this cluster, or -1.
    pub leader: i32,
    /// Where the source's records end, after the cutover.
    pub stop_offset: Option<i64>,
    /// Only the partition's leader reports the progress.
    pub progress: Option<Progress>,
    /// Where and when the cutover has ended the copy. An older broker or controller does not store this.
    pub parting: Option<Parting>,
    /// For a diverged topic: the source has the records below this offset, except for their open transactions.
    pub own_from: Option<i64>,
    /// The first and the last of the offsets that are recorded as lost, in the source or in this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<(i64, i64)>,
}

/// The offsets and the time at which a stopped partition stopped following its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parting {
    /// Consumers of both clusters get the same records below this offset.
    pub shared_end: i64,
    /// The offset after the last copied batch. A forced cutover writes its abort markers from there on.
    pub copied_end: i64,
    /// The checksum of the batch before `copied_end`.
    pub last_crc: Option<u32>,
    /// The time of the stop.
    pub at_ms: i64,
}

/// The progress of a partition's copy. `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The high watermark in this cluster.
    pub end: i64,
    /// The last high watermark that the source has reported, however long ago.
    pub source_end: Option<i64>,
    /// How many offsets the source is ahead. Unknown unless the source has responded recently.
    pub lag_records: Option<i64>,
    /// How long ago the source had the end that the copy has reached.
    pub lag_ms: Option<i64>,
    /// For how long the source has reported the same high watermark.
    pub quiet_ms: Option<i64>,
    /// The transactions that are open in the copy.
    pub open_transactions: Vec<Transaction>,
    /// The transactions that a forced cutover has aborted, until this broker stops leading.
    pub aborted_transactions: Vec<Transaction>,
    /// How many offsets the source has beyond the stop offset.
    pub late_records: Option<i64>,
    /// Why the copy makes no progress, or why it may soon fail.
    #[serde(rename = "trouble")]
    pub error: Option<String>,
}

/// A transaction in one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Transaction {
    /// The producer's id at the source.
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The offset of its first record.
    pub first_offset: i64,
}

/// A group of the source that has offsets in mirrored topics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// The group id.
    pub name: String,
    /// Whether it is a share group.
    pub is_share_group: bool,
    /// Whether the group has members in this cluster. Then its offsets are not copied.
    pub has_members: bool,
    /// The number of partitions in which the group's offset here is below its offset at the source.
    pub partitions_behind: usize,
    /// The number of partitions in which the group's offset here is above its offset at the source. The group has
    /// consumed here, or was reset at the source.
    pub partitions_ahead: usize,
    /// How long ago the source reported the group's offsets.
    pub age_ms: i64,
    /// Whether the last round has not seen the group at the source.
    pub is_unseen: bool,
    /// The number of partitions that are not mirrored, and in which the group has an offset at the source.
    pub partitions_not_copied: usize,
    /// The first topics of these partitions.
    pub topics_not_copied: Vec<String>,
}
