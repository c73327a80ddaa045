//! The metadata of mirrors, and the changes that brokers request.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::deleted::DeletedChange;
pub use crate::restored_topic::RestoredTopic;

/// The reason in [`MirrorOutcome::refused`] for items that did not fit into one operation. Repeating the change
/// continues with them.
pub const NEXT_BATCH: &str = "It did not fit into one change of the metadata, and follows with the next.";
/// The key of a mirror that allows a cutover although it ends the schema validation of a topic.
pub const VALIDATION_FORCE: &str = "mirror.schema.validation.force";
/// The advice for a cutover that is refused because of schema validation.
pub const VALIDATION_ADVICE: &str =
    "To cut over without validation, use --alter to add mirror.schema.validation.force=true to the mirror's config";
/// The name in a [`ChangeMirror`] for the topics of restores. No mirror can have it.
pub const RESTORE: &str = "";

/// The keys of a mirror. They may hold passwords, so `Debug` shows only their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MirrorConfig(pub BTreeMap<String, String>);

impl std::fmt::Debug for MirrorConfig {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

/// Another cluster, and which of its topics this one follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    pub name: Arc<str>,
    /// `bootstrap.servers`, a client's security keys, and the keys `mirror.*`.
    pub config: MirrorConfig,
    /// `cluster.id` of the source.
    pub source_cluster_id: Arc<str>,
    /// The rules that starts and cutovers have added to `mirror.topics.include` and `.exclude`. The last rule that
    /// matches counts.
    pub rules: Vec<Rule>,
}

/// Includes or excludes the topics whose names match a regular expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// In Java's syntax.
    pub pattern: Arc<str>,
    /// Whether these topics are mirrored.
    pub includes: bool,
}

/// The state of a mirrored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorState {
    /// Leaders copy, and refuse producers.
    Mirroring,
    /// Leaders do not copy.
    Paused,
    /// Leaders copy, and tell producers to try again.
    Stopping,
    /// Each leader reports its stop offset when it has all records and no open transaction. There is no way back.
    Ending,
    /// Each leader aborts its open transactions, and reports its stop offset without the source.
    Forced,
    /// Every partition has a stop offset.
    Stopped,
    /// The source's log does not continue the copied log. Leaders do not copy.
    Failed,
}

/// A topic that is mirrored or restored, or once was.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirroredTopic {
    /// `None` for a restored topic, and after the mirror of a stopped topic was deleted.
    pub mirror: Option<Arc<str>>,
    /// Nil if the source has no topic ids.
    pub source_topic_id: Uuid,
    pub state: MirrorState,
    /// Why it has failed.
    pub reason: Option<Arc<str>>,
    /// The restore that has created the topic. Its states are `Stopping`, `Forced` and `Stopped`.
    pub restore_id: Option<Uuid>,
}

/// The state of one partition of a [`MirroredTopic`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirroredPartition {
    /// The offset at which the source's records end. The partition then accepts writes, and its replicas drop the state
    /// of the source's producers at this offset.
    pub stop_offset: Option<i64>,
    /// The leader epoch in which the copy has ended. Clients write only in later ones. Older records of a stop lack it.
    pub stop_epoch: Option<i32>,
    /// For a topic that had records before it was mirrored: the log must end here before anything is copied.
    pub joins_at: Option<i64>,
    /// The newest log end offset of the source that the copy is known to have reached, or the beginning of the copy.
    pub reached: Option<Reached>,
    /// The smallest `delete.retention.ms` with which the source has compacted since `reached`.
    pub tombstones_ms: Option<i64>,
    /// For a topic that had records before it was mirrored: where they ended.
    pub joined_at: Option<i64>,
    /// From this offset on, the source may lack this log's records. It has the earlier records, except for their open
    /// transactions.
    pub own_from: Option<i64>,
    /// `own_from` holds only for a log whose batch before that offset has this checksum.
    pub shared_crc: Option<u32>,
    /// Where and when the cutover has ended the copy. Older records of a stop lack it.
    pub parting: Option<Parting>,
}

/// The offsets and the time at which a stopped partition ended its copy of the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Parting {
    /// Consumers of both clusters get the same records below this offset. A transaction that the stop has aborted begins here.
    pub shared_end: i64,
    /// The offset after the last copied batch. A forced cutover writes its abort markers from there on.
    pub copied_end: i64,
    /// The checksum of the batch before `copied_end`.
    pub last_crc: Option<u32>,
    /// The log start offset at the stop.
    pub log_start: i64,
    /// The time of the stop, by this cluster's clocks. No client has written to this partition earlier.
    pub at_ms: i64,
    /// Whether the source may have had more records.
    pub is_forced: bool,
}

/// The source ended at `offset` at the time `at_ms`, and everything below is committed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reached {
    /// Exclusive.
    pub offset: i64,
    /// By this cluster's clocks.
    pub at_ms: i64,
}

/// A change of one mirror. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeMirror {
    /// The mirror's name, or [`RESTORE`].
    pub mirror: Arc<str>,
    /// What changes.
    pub change: MirrorChange,
}

/// The kinds of change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates the mirror.
    Create { config: MirrorConfig, source_cluster_id: Arc<str> },
    /// Replaces its keys. The source must be the same cluster.
    Alter { config: MirrorConfig, source_cluster_id: Arc<str> },
    /// Removes the mirror, if all its topics are stopped.
    Delete,
    /// Appends rules, and drops earlier ones with the same pattern.
    AddRules(Vec<Rule>),
    /// Creates each topic as a mirrored one, or adds the partitions that it lacks.
    Follow(Vec<SourceTopic>),
    /// Changes the state of all these topics or of none, and appends rules, in one entry of the metadata log.
    SetState { topics: Vec<Uuid>, state: MirrorState, rules: Vec<Rule> },
    /// Fails each topic with its reason, unless it is forced or stopped.
    Fail(Vec<(Uuid, Arc<str>)>),
    /// Removes these failed topics. Their brokers quarantine the logs.
    Recover(Vec<Uuid>),
    /// Reports of a leader. A report from another leader or leader epoch is ignored.
    Report { broker_id: i32, broker_epoch: i64, reports: Vec<PartitionReport> },
    /// The source's ACLs. Adds those that are missing, and removes those that this mirror has added and the source lacks.
    Acls(Vec<crate::acl::Acl>),
    /// Creates the topic of a restore, unless that restore has created it.
    Restore(RestoredTopic),
    /// A change that concerns deleted topics. It is sent for [`RESTORE`].
    Deleted(DeletedChange),
}

/// A topic of the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTopic {
    /// Its name in both clusters.
    pub name: Arc<str>,
    /// Nil if the source has no topic ids.
    pub source_topic_id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
    /// The configs of a topic that is created.
    pub configs: BTreeMap<String, String>,
    /// Takes over this cluster's own topic.
    pub joins: Option<Join>,
}

/// A topic of this cluster, of which the source has a stopped copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Join {
    /// The topic's id in this cluster.
    pub topic_id: Uuid,
    /// Where each partition must end.
    pub offsets: Vec<i64>,
    /// When the source stopped its copy, or 0 if that is unknown.
    pub stopped_at_ms: i64,
    /// The ACLs of this cluster that follow the source from now on.
    pub acls: Vec<crate::acl::Acl>,
    /// If the logs do not end at `offsets`: the reason with which the topic fails at once, and the tail of each partition.
    pub divergence: Option<(Arc<str>, Vec<Tail>)>,
}

/// [`MirroredPartition::own_from`] and [`MirroredPartition::shared_crc`].
pub type Tail = (i64, Option<u32>);

/// A leader's report about one mirrored partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionReport {
    /// The topic's id in this cluster.
    pub topic_id: Uuid,
    pub partition_id: i32,
    /// The epoch in which the broker leads it.
    pub leader_epoch: i32,
    pub finding: Finding,
}

/// The kinds of report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// The log ends at `joins_at`, with the source's batch.
    Joined,
    /// The copy has reached this offset. The second value is `tombstones_ms`.
    Reached(Reached, Option<i64>),
    /// The log ends at this offset, all records are committed, and the leader appends no more in this epoch. Raises the
    /// leader epoch.
    Ended(i64, Option<Parting>),
}

/// The response to a [`ChangeMirror`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MirrorOutcome {
    /// Kafka's error code and a message, if the whole change is refused.
    pub error: Option<(i16, String)>,
    /// The topics of `Follow` and the ACLs of `Acls` that are left out: a name, and the reason. A topic that was created is listed
    /// once for each config that it did not get. For `Restore`, the names are the keys of these configs.
    pub refused: Vec<(String, String)>,
}
