//! A partition and its replicas, as their brokers describe them.

use std::ops::Range;

use milena_metadata::log_report::LogTail;
use milena_protocol::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::peer::Epochs;
use crate::state::{Difference, Stale};

/// The state of a partition from which a recovery plan is made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The leader's broker.
    pub leader: Option<i32>,
    /// The last leader of a partition that has none.
    pub last_leader: Option<i32>,
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Always true. The tool of the previous release cannot decode a response without this field.
    pub may_declare_lost: bool,
    /// In the order of the assignment.
    pub replicas: Vec<Replica>,
    /// The offsets that remote storage has. A new leader continues after them, even if its own log is shorter.
    #[serde(default)]
    pub tiered: Range<Offset>,
}

/// One replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The broker id.
    pub id: i32,
    /// Whether a clean election may choose it.
    pub is_electable: bool,
    /// Whether it was in sync or eligible when the last record was committed.
    pub had_all_committed: bool,
    /// The leader epoch of an unclean election or a declared loss that may have given up its committed records.
    #[serde(default)]
    pub given_up_in: Option<LeaderEpoch>,
    /// The state of its log, as its broker reports it.
    pub condition: Condition,
}

/// What is known of a replica's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// Its broker is fenced or stopping.
    Down,
    /// Its broker is fenced, but the active controller has heard from its process within the last session timeout.
    Starting,
    /// Its broker counts as running, but has not responded.
    Silent,
    /// Its broker runs, and cannot read the log for this reason.
    Unreadable(String),
    /// Its broker does not find the log dir, which may only be unmounted.
    WithoutLogDir,
    /// The log dir is there, and the log is not.
    WithoutLog,
    /// Its broker has read the log.
    Read(ReplicaLog),
}

/// A log that its broker can read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaLog {
    /// From the first record to the log end offset.
    pub offsets: Range<Offset>,
    /// Its last known high watermark.
    pub high_watermark: Offset,
    /// Its last leader epochs.
    pub epochs: Epochs,
    /// Whether it can lead. Corruption takes a replica offline.
    pub is_online: bool,
    /// Whether it is compacted, or was at some time.
    pub is_compacted: bool,
    /// The offsets of its corrupt or missing batches, in order.
    pub corrupt: Vec<Range<Offset>>,
    /// The offsets of its lost oldest segments.
    pub lost_head: Range<Offset>,
    /// Ranges that cover the offsets which `milena repair` has removed. For a leader, also those that are recorded as lost.
    pub holes: Vec<Range<Offset>>,
    /// Why it may lack records that the replica has acknowledged.
    pub stale: Option<Stale>,
    /// Whether the replica has synced before each acknowledgement.
    pub is_synced: bool,
    /// How it differs from the logs of its peers.
    pub difference: Option<Difference>,
    /// Why its last repair failed. `None` if no repair has failed.
    pub obstacle: Option<String>,
    /// Whether remote storage may have some of its corrupt batches. Its repair tries until the store says that it does not.
    pub is_in_tier: bool,
    /// The open transactions whose markers may be lost. Only a broker that has begun to lead knows them.
    pub undecided: Option<Vec<OpenTransaction>>,
}

/// A transaction that blocks `read_committed` consumers, because its commit or abort marker may be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    /// The id of its producer.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: Offset,
    /// Whether its coordinator has failed to prove the result. Otherwise it may still end without an operator.
    pub is_checked: bool,
}

impl PartitionState {
    /// Makes the plan go ahead without these brokers, if they are starting.
    pub fn give_up(&mut self, brokers: &[i32]) {
        for replica in &mut self.replicas {
            if replica.condition == Condition::Starting && brokers.contains(&replica.id) {
                replica.condition = Condition::Unreadable("it is starting, and you have given it up".to_owned());
            }
        }
    }

    /// The leader's open transactions whose markers may be lost. `None` if no broker has said that it leads.
    pub fn undecided(&self) -> Option<&[OpenTransaction]> {
        self.log_of(self.leader?)?.undecided.as_deref()
    }

    /// The replicas whose logs were read.
    pub(super) fn logs(&self) -> impl DoubleEndedIterator<Item = (&Replica, &ReplicaLog)> {
        self.replicas.iter().filter_map(|replica| match &replica.condition {
            Condition::Read(log) => Some((replica, log)),
            _ => None,
        })
    }

    /// The log of this broker, if it was read.
    pub fn log_of(&self, id: i32) -> Option<&ReplicaLog> {
        self.logs().find(|(replica, _)| replica.id == id).map(|(_, log)| log)
    }

    /// The logs that had all committed records, as far as the metadata can tell. Restored metadata may be older than the logs.
    pub(super) fn trusted_logs(&self) -> impl Iterator<Item = (&Replica, &ReplicaLog)> {
        let has_older_metadata = self.logs().any(|(_, log)| log.stale == Some(Stale::OlderMetadata));
        self.logs()
            .filter(move |(replica, log)| replica.had_all_committed && log.stale.is_none() && !has_older_metadata)
    }

    /// The first broker whose replica is in this condition.
    pub(super) fn first_in(&self, condition: &Condition) -> Option<i32> {
        self.replicas.iter().find(|replica| replica.condition == *condition).map(|replica| replica.id)
    }

    /// The brokers whose replicas may have records, but cannot be read.
    pub(super) fn absent(&self) -> Vec<i32> {
        let is_absent = |replica: &&Replica| !matches!(replica.condition, Condition::Read(_) | Condition::WithoutLog);
        self.replicas.iter().filter(is_absent).map(|replica| replica.id).collect()
    }
}

impl ReplicaLog {
    /// Whether it has no known defect.
    pub fn is_complete(&self) -> bool {
        self.is_online && self.corrupt.is_empty() && self.lost_head.is_empty() && self.difference.is_none()
    }

    /// The leader epoch of its last record. A log whose records are all deleted keeps that epoch.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.tail().last_epoch()
    }

    /// The end of the log, as its broker reports it for an election.
    pub(super) fn tail(&self) -> LogTail {
        LogTail::new(self.offsets.end, self.epochs.0.iter().copied()).with_high_watermark(self.high_watermark)
    }

    /// The offset up to which both logs have the same history. Epochs that are unknown never count as equal.
    pub(super) fn shared_end(&self, other: &ReplicaLog) -> Offset {
        if std::ptr::eq(self, other) {
            return self.offsets.end;
        }

        // One of the logs has no records below this offset, so only its oldest epoch can show a difference there.
        let start = self.offsets.start.max(other.offsets.start);
        let mut end = self.offsets.end.min(other.offsets.end);
        while end > start {
            match (self.epochs.before(end), other.epochs.before(end)) {
                (Some((own, _)), Some((others, _))) if own == others => break,
                (Some((_, own_start)), Some((_, others_start))) => end = own_start.max(others_start),
                _ => end = start,
            }
        }
        if end > start { end } else { end.min(self.tail().shared_end(&other.tail())) }
    }

    /// Whether this log has intact batches for these offsets of `other`.
    pub(super) fn has_intact(&self, offsets: &Range<Offset>, other: &ReplicaLog) -> bool {
        let is_corrupt = self.corrupt.iter().any(|it| it.start < offsets.end && offsets.start < it.end);
        self.offsets.start <= offsets.start && offsets.end <= self.shared_end(other) && !is_corrupt
    }
}
