//! The metadata of deleted topics whose logs the brokers keep, and the changes that brokers request.
//!
//! See `docs/internals/decisions/0025-undelete.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_protocol::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use uuid::Uuid;

use crate::registration::PartitionRegistration;
use crate::restored_topic::RestoredTopic;

/// The broker key for how long the logs of a deleted topic stay. With 0, none is kept.
pub const DELETE_TOPIC_RETENTION_MS: &str = "delete.topic.retention.ms";
/// One day.
pub const DELETE_TOPIC_RETENTION_MS_DEFAULT: i64 = 86_400_000;
/// Maximum deleted topics in the metadata.
pub const DELETED_TOPICS_MAX: usize = 10_000;
/// Maximum partitions of all kept topics.
pub const KEPT_PARTITIONS_MAX: usize = 100_000;

/// A deleted topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: Uuid,
    pub name: Arc<str>,
    /// By the controller's clock.
    pub deleted_ms: Timestamp,
    /// The principal, if a broker has reported it.
    pub deleted_by: Option<Arc<str>>,
    pub state: DeletedState,
    /// The brokers that may still have its files.
    pub holders: BTreeSet<i32>,
    /// The topic's own configs. Empty unless it is kept.
    pub configs: BTreeMap<String, String>,
    /// The partitions at the deletion, by index. Empty unless it is kept.
    pub partitions: Vec<Arc<PartitionRegistration>>,
    /// Set from the start of an undelete until its topic has opened or was deleted.
    pub undelete: Option<Arc<Undelete>>,
}

/// What the brokers do with the files of a [`DeletedTopic`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedState {
    /// They keep its logs until these expire, or the disk needs the space.
    Kept,
    /// They treat its logs as if there were no entry.
    NotKept(NotKept),
    /// They remove its logs: the topic is undeleted, or too many topics are kept.
    Dropped,
    /// They remove its logs and its quarantined files.
    Purged,
}

/// Why a deleted topic is not kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotKept {
    #[error("delete.topic.retention.ms is 0, or milena.version is below 10")]
    Disabled,
    #[error("it is tiered")]
    Tiered,
    #[error("it is mirrored")]
    Mirrored,
    #[error("its restore has not finished")]
    Restoring,
    #[error("it is internal")]
    Internal,
    #[error("it is a repartition topic of Kafka Streams")]
    Repartition,
    #[error("too many partitions were deleted at once")]
    TooMany,
}

/// An undelete in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undelete {
    /// The id of the new topic.
    pub topic_id: Uuid,
    /// By partition index. `None` for a partition without any kept log, which starts empty.
    pub sources: Vec<Option<Source>>,
}

/// The kept log that becomes the first leader's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub broker_id: i32,
    pub log_start_offset: Offset,
    /// The end of its verified batches, exclusive.
    pub log_end_offset: Offset,
    /// Whether it has all acknowledged records. Otherwise the other kept logs stay until they expire.
    pub is_complete: bool,
    /// The highest leader epoch of the partition's kept logs, or -1.
    pub last_epoch: LeaderEpoch,
    /// Where its compaction has ended, if it was ever compacted.
    pub first_dirty_offset: Option<Offset>,
    /// The open transactions that their coordinators have committed. All others are aborted.
    pub commits: Vec<(ProducerId, ProducerEpoch)>,
}

/// The live topic that an undelete or a restore deletes in the same change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replaced {
    pub topic_id: Uuid,
    /// Whether the operator accepts that it is not kept.
    pub may_be_lost: bool,
}

/// The metadata record for deleted topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeletedRecord {
    /// The whole entry.
    Set(Arc<DeletedTopic>),
    /// Sets `deleted_by`.
    DeletedBy { topic_id: Uuid, principal: Arc<str> },
    /// Removes a broker from `holders`.
    Released { topic_id: Uuid, broker_id: i32 },
    /// Removes the entry.
    Removed { topic_id: Uuid },
}

/// A change that concerns deleted topics. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeletedChange {
    /// Names the principal that has deleted these topics. An earlier name stays.
    Attribute { topic_ids: Vec<Uuid>, principal: Arc<str> },
    /// The broker has no files of these topics. Each has `true` if the broker saw it as purged.
    Release { broker_id: i32, broker_epoch: i64, topics: Vec<(Uuid, bool)> },
    /// Makes all brokers remove the topic's logs and quarantined files.
    Purge { topic_id: Uuid },
    /// Creates a closed topic for the kept logs.
    Undelete(NewFromKept),
    /// Deletes a topic, and creates the topic of a restore with its name.
    Replace { replaced: Replaced, topic: RestoredTopic },
}

/// The topic that an undelete creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFromKept {
    /// The id of the deleted topic.
    pub deleted_id: Uuid,
    pub name: Arc<str>,
    /// All its configs: the old ones, with the retention suspended where necessary.
    pub configs: BTreeMap<String, String>,
    /// See [`Undelete::sources`].
    pub sources: Vec<Option<Source>>,
    pub replaced: Option<Replaced>,
    /// Whether to run only the checks.
    pub validate_only: bool,
}
