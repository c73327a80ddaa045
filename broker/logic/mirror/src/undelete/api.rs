//! DeletedTopics, a request that Kafka does not have.
//!
//! The API has only version 0, with header version 1. The request body is a [`Request`] as JSON. The response has
//! header version 0 and begins with an error code. After an error follows a message in UTF-8, and after the code 0 a
//! [`Response`] as JSON. Topic ids are in Kafka's Base64 form.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The API key.
pub const KEY: i16 = 0x4D4B;

/// An operator's request. Any broker accepts it, and each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "camelCase")]
pub enum Request {
    /// Returns [`Response::Topics`].
    List,
    /// Returns [`Response::Plan`], and changes nothing.
    Plan(Wanted),
    /// Plans again, and creates the closed topic. Returns [`Response::Plan`] with the new topic's id.
    Begin(Wanted),
    /// Writes the group offsets, and opens the topic. Returns [`Response::Done`].
    Finish { new_topic_id: String },
    /// Returns [`Response::Files`], and changes nothing.
    PlanPurge { topic_id: String },
    /// Returns [`Response::Done`] once the metadata has the purge.
    Purge { topic_id: String },
    /// Returns [`Response::Bytes`] for the partitions that this broker leads.
    Removable { topic: String, removal: Removal },
}

/// The undelete that the operator asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The id of the deleted topic.
    pub topic_id: String,
    /// The name of the new topic.
    pub name: String,
    /// The id of the live topic with that name, if it is to be deleted.
    pub replaces: Option<String>,
    /// Accepts partitions without a complete log.
    pub accepts_incomplete: bool,
    /// Accepts that the replaced topic is not kept.
    pub accepts_unkept: bool,
}

/// A change that removes records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Removal {
    /// New values of topic configs, such as `retention.ms`. `None` restores the default.
    Configs(BTreeMap<String, Option<String>>),
    /// DeleteRecords: each partition with its new log start offset, or -1 for the high watermark.
    Before(Vec<(i32, i64)>),
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// The request has not finished, for this reason. The client repeats it.
    Waiting(String),
    /// The deleted topics that the client may describe, newest first.
    Topics(Vec<Listed>),
    Plan(Box<Plan>),
    /// The files that a purge removes, and the brokers that could not list theirs.
    Files {
        files: Vec<File>,
        absent: Vec<i32>,
    },
    /// The bytes that the change would remove from one replica of each partition.
    Bytes(u64),
    Done,
}

/// A deleted topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    pub name: String,
    pub topic_id: String,
    pub deleted_ms: i64,
    pub deleted_by: Option<String>,
    /// `None` while retention is paused, and for a topic that is not kept.
    pub expires_ms: Option<i64>,
    /// The sum of each partition's largest kept log on the brokers that have responded.
    pub bytes: u64,
    /// Why it is not kept.
    pub not_kept: Option<String>,
    /// The name of the new topic, while an undelete is unfinished.
    pub undeleting_as: Option<String>,
    /// Whether an undelete or a restore has created the live topic that has this name now.
    pub has_restored_successor: bool,
}

/// What an undelete does.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Set once the new topic exists.
    pub new_topic_id: Option<String>,
    pub partitions: Vec<PlannedPartition>,
    /// The open transactions that are aborted without a proof of their result.
    pub aborted: Vec<Aborted>,
    /// The retention configs that are set to -1, each with the topic's own old value.
    pub suspended: BTreeMap<String, Option<String>>,
    /// The groups that get their offsets back.
    pub groups: Vec<String>,
    /// Whether the topic may have had offsets that are not kept.
    pub lacks_offsets: bool,
    /// Why the replaced topic cannot be kept.
    pub replaced_not_kept: Option<String>,
}

/// One partition of a [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPartition {
    pub partition: i32,
    /// The broker with the best kept log. `None` if the partition starts empty.
    pub broker_id: Option<i32>,
    pub log_start_offset: i64,
    pub log_end_offset: i64,
    /// Why records may be missing, with the absent brokers that may have them.
    pub incomplete: Option<String>,
}

/// A transaction of a [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    pub partition: i32,
    pub producer_id: i64,
    pub first_offset: i64,
}

/// A kept log, or a quarantined file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    pub broker_id: i32,
    pub path: String,
    pub bytes: u64,
    pub is_quarantined: bool,
}
