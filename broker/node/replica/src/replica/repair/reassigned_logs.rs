//! Logs that a reassignment has removed from this broker. Each is kept until a comparison proves that another broker
//! has its committed records.
//!
//! Such a log already has its `-delete` name, and a marker in its directory. The marker is an empty file, so it can be
//! created even on a full disk. Its name holds the offsets that the comparison needs, so the comparison continues after
//! a restart. `scrubbing::old_logs` runs it.

use std::collections::VecDeque;
use std::path::Path;

use milena_metadata::PartitionRegistration;
use milena_protocol::{Offset, TopicIdPartition, TopicPartition};
use milena_storage::log_dir::PartitionDir;
use milena_storage::{Log, Reason, ScheduledDeletion};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::replica::Replicas;
use crate::replica::partition::Partition;

const PREFIX: &str = "awaits-proof.";
/// Opening a log removes the files with this suffix.
const SUFFIX: &str = ".tmp";

/// The logs that wait for their proof.
#[derive(Debug, Default)]
pub(crate) struct UnprovenLogs {
    waiting: Mutex<VecDeque<Unproven>>,
    added: Notify,
}

/// A log that waits for its proof.
#[derive(Debug)]
pub(crate) struct Unproven {
    pub(crate) partition_id: TopicIdPartition,
    pub(crate) name: TopicPartition,
    pub(crate) log_dir: usize,
    /// The deletion, whose only path is the log's directory.
    pub(crate) deletion: ScheduledDeletion,
    pub(crate) marker: Marker,
    /// Whether the log was found at startup. It may then have lost records, because it was not synced when it was
    /// removed.
    pub(crate) has_restarted: bool,
}

/// The state of the log when it was removed from this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) log_start_offset: Offset,
    pub(crate) last_stable_offset: Offset,
    /// The records below this offset may have been acknowledged.
    pub(crate) high_watermark: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) keys_end: Offset,
    pub(crate) is_compacted: bool,
    /// The replica that was added in the place of this one; -1 if none was.
    pub(crate) successor: i32,
    /// No key repeats below this offset. Release 0.7.0 does not write it.
    pub(crate) first_dirty_offset: Offset,
}

impl Marker {
    fn name(&self) -> String {
        let offsets =
            [self.log_start_offset, self.last_stable_offset, self.high_watermark, self.log_end_offset, self.keys_end];
        let fields =
            offsets.into_iter().chain([self.is_compacted.into(), self.successor.into(), self.first_dirty_offset]);
        format!("{PREFIX}{}{SUFFIX}", fields.map(|field| field.to_string()).collect::<Vec<_>>().join("."))
    }

    fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split('.').map(str::parse::<i64>);
        let mut next = || fields.next()?.ok();
        Some(Self {
            log_start_offset: next()?,
            last_stable_offset: next()?,
            high_watermark: next()?,
            log_end_offset: next()?,
            keys_end: next()?,
            is_compacted: next()? != 0,
            successor: next()?.try_into().ok()?,
            first_dirty_offset: next().unwrap_or(0),
        })
    }
}

/// The new replica that replaces `broker`. If several replicas leave, each is paired with a different new one.
pub(in crate::replica) fn successor(before: &PartitionRegistration, after: &PartitionRegistration, broker: i32) -> i32 {
    let is_new = |id: &&i32| before.adding_replicas.contains(id) || !before.replicas.contains(id);
    let added: Vec<i32> = after.replicas.iter().filter(is_new).copied().collect();
    let position = before.replicas.iter().filter(|id| !after.replicas.contains(id)).position(|id| *id == broker);
    position.and_then(|position| added.iter().cycle().nth(position).copied()).unwrap_or(-1)
}

impl UnprovenLogs {
    pub(crate) fn add(&self, log: Unproven) {
        self.waiting.lock().push_back(log);
        self.added.notify_one();
    }

    /// Waits until a log needs its proof, and then takes all such logs. Cancel-safe.
    pub(crate) async fn take(&self) -> VecDeque<Unproven> {
        while self.waiting.lock().is_empty() {
            self.added.notified().await;
        }
        std::mem::take(&mut *self.waiting.lock())
    }
}

impl Replicas {
    /// Renames a log that has moved to other brokers, and postpones its deletion. Returns false after a disk error.
    pub(in crate::replica) fn await_proof(
        &self,
        partition: &Partition,
        log: &mut Log,
        (successor, high_watermark): (i32, Offset),
        reason: Reason,
    ) -> bool {
        let (reader, log_dir) = (partition.reader(), partition.log_dir());
        let marker = Marker {
            log_start_offset: reader.log_start_offset(),
            last_stable_offset: partition.last_stable_offset(),
            high_watermark,
            log_end_offset: reader.log_end_offset(),
            keys_end: reader.keys_end(),
            is_compacted: reader.is_compacted(),
            successor,
            first_dirty_offset: reader.first_dirty_offset().unwrap_or(0),
        };
        let is_marked = self.directories.create_marker(log_dir, &log.dir(), &marker.name());
        let renamed = is_marked.then(|| log.rename_for_deletion(Uuid::from_u128(rand::random()), reason));
        let Some(Ok(deletion)) = renamed else { return false };

        self.directories.decrement_partitions(log_dir);
        let (partition_id, name) = (partition.id(), partition.topic_partition.clone());
        self.unproven.add(Unproven { partition_id, name, log_dir, deletion, marker, has_restarted: false });
        true
    }

    /// At startup, schedules the deletion of a `-delete` directory, unless it waits for a proof.
    pub(in crate::replica) fn delete_unless_unproven(
        &self,
        log_dir: usize,
        directory: PartitionDir,
        deletion: ScheduledDeletion,
    ) {
        match (directory.topic_id, self.marker_in(log_dir, &directory.path)) {
            (Some(topic_id), Some(marker)) => {
                let name = directory.topic_partition;
                let partition_id = TopicIdPartition::new(topic_id, name.partition);
                self.unproven.add(Unproven { partition_id, name, log_dir, deletion, marker, has_restarted: true });
            }
            _ => self.schedule_deletion(log_dir, deletion),
        }
    }

    fn marker_in(&self, log_dir: usize, dir: &Path) -> Option<Marker> {
        self.directories.names_in(log_dir, dir).iter().find_map(|name| Marker::parse(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_read_from_its_name() {
        let (log_start_offset, log_end_offset) = (3, Offset::MAX);
        let marker = Marker {
            log_start_offset,
            last_stable_offset: 5,
            high_watermark: 7,
            log_end_offset,
            keys_end: 4,
            is_compacted: true,
            successor: -1,
            first_dirty_offset: 2,
        };
        assert_eq!(Marker::parse(&marker.name()), Some(marker));
        assert_eq!(Marker::parse("awaits-proof.3.5.7.9.4.1.-1.tmp").map(|it| it.first_dirty_offset), Some(0));
        assert_eq!(Marker::parse("awaits-proof.1.2.tmp"), None);
    }
}
