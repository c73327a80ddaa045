//! ClusterMirrors, a request that Kafka does not have.
//!
//! It has only version 0, with header version 1. Its body is a [`Request`] as JSON. The answer has header version 0 and an error
//! code. A message in UTF-8 follows an error, and an [`Response`] as JSON follows the code 0.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The API key.
pub const KEY: i16 = 0x4D43;
/// How long the end offset of a source partition must stay unchanged before a cut-over.
pub const QUIET_MS: i64 = 10_000;

/// What an operator asks for. It may hold passwords, so there is no `Debug`.
///
/// Any broker takes it. `Describe` needs DESCRIBE on the cluster, and all others need ALTER. Each may be repeated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "camelCase")]
pub enum Request {
    /// Connects to the source, and stores the mirror if the source answers.
    CreateClusterMirror { mirror: String, config: BTreeMap<String, String> },
    /// The same for a mirror that exists. It replaces all keys, and the source must be the same cluster.
    AlterClusterMirror { mirror: String, config: BTreeMap<String, String> },
    /// Forgets a mirror whose topics are all stopped.
    DeleteClusterMirror { mirror: String },
    /// Mirrors the topics that match a pattern of `include` and none of `exclude`, also those that appear later.
    StartMirrorTopics { mirror: String, include: Vec<String>, exclude: Vec<String> },
    /// Changes the mirrored topics that match one of the patterns.
    ChangeMirrorTopics { mirror: String, topics: Vec<String>, change: Change },
    /// Makes each of these [diverged](Mirror::diverged) topics a failed one, which `Recover` can set aside.
    FailDivergedTopics { mirror: String, topics: Vec<String> },
    /// This broker copies its share of topics, configs, ACLs and group offsets now. It answers with an error if it could not.
    RefreshClusterMirror { mirror: String },
    /// What this broker knows of one mirror, or of all.
    DescribeClusterMirrors { mirror: Option<String> },
}

/// A change of mirrored topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Pauses the copy. The log start offset stops following the source too.
    Pause,
    /// Goes on after a pause, a failure, or a cut-over that has not reached `End`.
    Resume,
    /// Begins the cut-over. The copy goes on, and producers are told to try again.
    Stop,
    /// Ends the cut-over of stopping topics. Each partition becomes writable when it has all records and no open transaction.
    End,
    /// Ends the cut-over without the source, and aborts open transactions.
    Force,
    /// Sets the logs of failed topics aside, so that they are copied again.
    Recover,
}

/// What a broker answers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The topics that `ChangeMirrorTopics` has changed, or found in the wanted state.
    pub topics: Vec<String>,
    /// The answer to `DescribeClusterMirrors`.
    pub mirrors: Vec<Mirror>,
}

/// A mirror. Each broker reports the metadata, and what it has seen itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mirror {
    pub name: String,
    /// Its keys. A secret has no value.
    pub config: BTreeMap<String, Option<String>>,
    /// `cluster.id` of the source.
    pub source_cluster_id: String,
    /// The mirrored topics that the client may describe.
    pub topics: Vec<Topic>,
    /// What this broker cannot copy, and why.
    #[serde(rename = "troubles")]
    pub errors: Vec<MirrorError>,
    /// The source's groups whose coordinator here is this broker.
    pub groups: Vec<Group>,
    /// The users of copied ACLs, and the source's SCRAM users, that have no SCRAM credential here.
    pub missing_users: Vec<String>,
    /// Whether the source has listed all its groups.
    pub group_list: Option<Comparison>,
    /// The ACLs. Only the broker that copies them reports this.
    pub acls: Option<Comparison>,
    /// This cluster's topics that the source has taken over, and that have records of their own.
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
    /// They differ like this.
    Different(String),
    /// One side was not seen, for this reason.
    NotSeen(String),
}

/// A topic that cannot follow the source from its present end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diverged {
    /// Its name.
    pub topic: String,
    /// It names the offsets in each partition that differs.
    pub reason: String,
    /// [`Partition::own_from`] of each partition.
    pub own_from: Vec<i64>,
}

/// A problem that hinders a mirror, other than a failed topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorError {
    /// The topic that it concerns.
    pub topic: Option<String>,
    /// The group that it concerns.
    pub group: Option<String>,
    /// The cause, and how to fix it.
    pub message: String,
}

/// The states of KIP-1279.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// It follows the source, and refuses producers.
    #[default]
    Mirroring,
    /// It does not follow the source, and refuses producers.
    Paused,
    /// The cut-over has begun.
    Stopping,
    /// It is an ordinary topic.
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
    /// Whether it is stopping, and `Resume` can no longer undo that.
    pub is_ending: bool,
    /// Why it has failed.
    pub reason: Option<String>,
    /// All its partitions.
    pub partitions: Vec<Partition>,
    /// Its configs. Only the broker that copies them reports this.
    pub configs: Option<Comparison>,
    /// The options of `kafka-acls.sh` for each resource on which this cluster denies Write to everybody.
    pub fences: Vec<String>,
    /// Whether it is the topic of the schema registry.
    pub has_schemas: bool,
    /// The group of a registry that writes to this topic at the source.
    pub source_registry: Option<String>,
}

/// A partition of a mirrored topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Partition {
    pub index: i32,
    /// Its leader here, or -1.
    pub leader: i32,
    /// Where the source's records end, after the cut-over.
    pub stop_offset: Option<i64>,
    /// Only the leader reports it.
    pub progress: Option<Progress>,
    /// Where and when the cut-over has ended the copy. An older broker or controller does not store this.
    pub parting: Option<Parting>,
    /// For a diverged topic: the source has the records below this offset, except for their open transactions.
    pub own_from: Option<i64>,
    /// The first and the last of the offsets that are recorded as lost, in the source or in this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<(i64, i64)>,
}

/// Where and when a stopped partition has left its source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parting {
    /// Consumers of both clusters get the same records below this offset.
    pub shared_end: i64,
    /// The offset after the last copied batch. A forced cut-over writes its abort markers from there on.
    pub copied_end: i64,
    /// The checksum of the batch before `copied_end`.
    pub last_crc: Option<u32>,
    /// The time of the stop.
    pub at_ms: i64,
}

/// How far a partition is. `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The high watermark here.
    pub end: i64,
    /// The last high watermark that the source has reported, however long ago.
    pub source_end: Option<i64>,
    /// How many offsets the source is ahead. It is unknown unless the source has answered recently.
    pub lag_records: Option<i64>,
    /// How long ago the source had the end that the copy has reached.
    pub lag_ms: Option<i64>,
    /// For how long the source has reported the same high watermark.
    pub quiet_ms: Option<i64>,
    /// The transactions that are open in the copy.
    pub open_transactions: Vec<Transaction>,
    /// The transactions that a forced cut-over has aborted, until this broker stops leading.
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
    /// Its id.
    pub name: String,
    /// Whether it is a share group.
    pub is_share_group: bool,
    /// Whether it has members here, so that nothing is copied.
    pub has_members: bool,
    /// In how many partitions its offset here is below the one at the source.
    pub partitions_behind: usize,
    /// In how many partitions its offset here is above the source's: the group has read here, or was reset at the source.
    pub partitions_ahead: usize,
    /// How long ago the source reported the group's offsets.
    pub age_ms: i64,
    /// Whether the last round has not seen the group at the source.
    pub is_unseen: bool,
    /// In how many partitions it has an offset at the source, and the mirror has no copy.
    pub partitions_not_copied: usize,
    /// The first topics of these partitions.
    pub topics_not_copied: Vec<String>,
}
