//! Keeps the logs of deleted topics, and finds them at startup. See `docs/internals/decisions/0025-undelete.md`.
//!
//! A deletion only writes a note and renames the directory. `upkeep` syncs the records in the background, and removes the
//! logs. `undeleting` gives a kept log to a new topic.

pub(super) mod undeleting;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_metadata::deleted::{DeletedState, DeletedTopic};
use milena_metadata::{MetadataImage, PartitionRegistration, UNASSIGNED_DIRECTORY};
use milena_protocol::{Timestamp, TopicIdPartition, TopicPartition};
use milena_storage::error::DiskError;
use milena_storage::kept::{self, KeptLog, KeptLogs};
use milena_storage::log_dir::{PartitionDir, PartitionDirKind};
use milena_storage::{Disk, Log, LogDir, Reason, ScheduledDeletion};
use parking_lot::Mutex;
use uuid::Uuid;

use super::loading::strays::knows_broker;
use super::partition::Partition;
use super::{INTEGRITY, Replicas, listed_replicas};

const TARGET: &str = "kafka.log.LogManager";

/// A broker's state for deleted topics.
#[derive(Debug)]
pub(super) struct Kept {
    logs: Arc<KeptLogs>,
    /// For each log dir, whether it was too full for kept logs at the last check.
    lacks_space: Vec<AtomicBool>,
    /// For each log dir, the purged topics whose other directories are removed, or `false` if that has failed.
    purged: Vec<Mutex<BTreeMap<Uuid, bool>>>,
    /// The log dir of each log that an undelete has renamed, and not opened yet.
    renamed: Mutex<BTreeMap<TopicIdPartition, usize>>,
}

impl Kept {
    pub(super) fn new(logs: Arc<KeptLogs>, log_dirs: usize) -> Self {
        Self {
            logs,
            lacks_space: (0..log_dirs).map(|_| AtomicBool::new(false)).collect(),
            purged: (0..log_dirs).map(|_| Mutex::default()).collect(),
            renamed: Mutex::default(),
        }
    }
}

fn warn_not_kept(name: &TopicPartition, reason: &dyn std::fmt::Display) {
    tracing::warn!(
        target: TARGET,
        "Cannot keep the log of {name} after the deletion of its topic: {reason}. An undelete needs another replica"
    );
}

impl Replicas {
    /// The kept logs of a deleted topic, by partition.
    pub fn kept_logs(&self, topic_id: Uuid) -> Vec<KeptLog> {
        self.kept.logs.of_topic(topic_id)
    }

    /// Whether a log of a deleted topic is not renamed or not synced yet, so that [`Replicas::kept_logs`] will change.
    pub fn is_keeping(&self, topic_id: Uuid) -> bool {
        // A log is registered before its name is free, so the order matters.
        let is_renaming = self.host.newest_image().deleted.get(topic_id).is_some_and(|topic| self.is_leaving(topic));
        is_renaming || self.kept.logs.is_syncing(topic_id)
    }

    /// The disk from which to read kept logs.
    pub fn kept_disk(&self) -> Arc<dyn Disk> {
        Arc::clone(self.kept.logs.disk())
    }

    /// The size of the kept logs on a device. The space of a log dir counts them as free.
    pub fn kept_bytes_on(&self, device: u64) -> u64 {
        self.kept.logs.bytes_on(device)
    }

    /// Whether this broker would keep the logs of a topic that is deleted now.
    pub fn can_keep(&self) -> bool {
        self.settings.delete_topic_retention_ms(&self.image()) > 0
            && !self.kept.lacks_space.iter().any(|lacks_space| lacks_space.load(Ordering::Relaxed))
    }

    /// The directories that a purge removes besides the kept logs, with their sizes. Blocks on disk I/O.
    pub fn quarantined_of(&self, topic_id: Uuid) -> Vec<(PathBuf, u64)> {
        let topic_ids = BTreeSet::from([topic_id]);
        let found = (0..self.directories.len()).flat_map(|log_dir| self.other_directories(log_dir, &topic_ids));
        let with_size = |path: PathBuf| {
            let bytes = kept::size_of_files(&**self.kept.logs.disk(), &path).unwrap_or(0);
            (path, bytes)
        };
        found.map(with_size).collect()
    }

    /// The directories with one of these topic ids in `partition.metadata`, except for those named `-delete`.
    fn other_directories(&self, log_dir: usize, topic_ids: &BTreeSet<Uuid>) -> Vec<PathBuf> {
        let is_wanted = |it: &PartitionDir| {
            matches!(it.kind, PartitionDirKind::Stray | PartitionDirKind::Future | PartitionDirKind::Current)
                && it.topic_id.is_some_and(|topic_id| topic_ids.contains(&topic_id))
        };
        self.directories.partitions(log_dir).into_iter().filter(is_wanted).map(|it| it.path).collect()
    }

    /// Whether a directory with the name of a deleted topic is being renamed, created or opened for an older image.
    fn is_leaving(&self, topic: &DeletedTopic) -> bool {
        let first = TopicPartition::new(Arc::clone(&topic.name), 0);
        let is_renaming = self.leaving.lock().range(first..).next().is_some_and(|it| it.topic == topic.name);
        is_renaming || self.creations.has_topic(topic.id)
    }

    /// The time of a topic's deletion, if its logs are to be kept. Those of a purged topic are registered too, so that the
    /// broker reports them as gone only after their removal.
    pub(super) fn kept_since(&self, image: &MetadataImage, topic_id: Uuid) -> Option<Timestamp> {
        let topic = image.deleted.get(topic_id)?;
        let is_kept = match topic.state {
            DeletedState::Kept => self.settings.delete_topic_retention_ms(image) > 0,
            DeletedState::Purged => true,
            DeletedState::NotKept(_) | DeletedState::Dropped => false,
        };
        is_kept.then_some(topic.deleted_ms)
    }

    /// Keeps an open log. Returns false if that fails. `is_sound` says that the replica has no known defect.
    pub(super) fn keep_open(
        &self,
        partition: &Partition,
        log: &mut Log,
        deleted_ms: Timestamp,
        is_sound: bool,
    ) -> bool {
        let (log_dir, name) = (partition.log_dir(), &partition.topic_partition);
        let Some(disk) = self.directories.with(log_dir, |dir| Arc::clone(dir.disk())) else { return false };
        let is_sound = is_sound && !self.directories.get(log_dir).health.is_offline();
        match KeptLog::keep_open(&*disk, log, partition.topic_id, partition.high_watermark(), is_sound) {
            Ok((kept, unsynced)) => {
                self.directories.decrement_partitions(log_dir);
                let path = kept.path.clone();
                if !self.kept.logs.add(kept, log_dir, deleted_ms, unsynced) {
                    self.directories.rename_to_stray(log_dir, &path, name);
                }
                true
            }
            Err(error) => {
                warn_not_kept(name, &error);
                false
            }
        }
    }

    /// Keeps a log that is not open. Returns false if it still has its name. The caller syncs the log dir.
    pub(super) fn keep_closed(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        topic: &DeletedTopic,
        is_sound: bool,
    ) -> bool {
        let keep = |dir: &LogDir| -> Result<_, DiskError> {
            let is_of_topic = dir.topic_id_in(&name.to_string())? == Some(topic.id);
            if is_of_topic { KeptLog::keep_closed(dir, name, topic.id, is_sound) } else { Ok(None) }
        };
        match self.directories.with(log_dir, keep) {
            Some(Ok(Some(kept))) => {
                let path = kept.path.clone();
                if !self.kept.logs.add(kept, log_dir, topic.deleted_ms, None) {
                    self.directories.rename_to_stray(log_dir, &path, name);
                }
                return true;
            }
            Some(Err(error)) => warn_not_kept(name, &error),
            Some(Ok(None)) | None => warn_not_kept(name, &"its log start offset is unknown"),
        }
        false
    }

    /// At startup, handles a directory that belongs to a deleted topic, and returns `None`. Returns any other directory.
    /// A kept log that the metadata does not list is returned as `-stray`.
    pub(super) fn classify_deleted(
        &self,
        image: &MetadataImage,
        log_dir: usize,
        directory: PartitionDir,
    ) -> Option<PartitionDir> {
        // A node that is only a controller has not waited for current metadata.
        let is_current = knows_broker(image, self.host.id, self.host.broker_epoch);
        let name = &directory.topic_partition;
        let found = KeptLog::find(&**self.kept.logs.disk(), &directory).inspect_err(|error| warn_not_kept(name, error));
        if !matches!(found, Ok(None)) {
            if !is_current {
                return None;
            }
            if let Ok(Some(log)) = found
                && let Some(topic) = listed(image, log.topic_id)
                && self.kept.logs.add(log, log_dir, topic.deleted_ms, None)
            {
                return None;
            }
            let path = self.quarantine_kept(log_dir, &directory.path, name)?;
            return Some(PartitionDir { path, kind: PartitionDirKind::Stray, ..directory });
        }

        let topic = directory.topic_id.and_then(|topic_id| listed(image, topic_id));
        let (PartitionDirKind::Current, Some(topic), true) = (directory.kind, topic, is_current) else {
            return Some(directory);
        };
        let is_renamed = if topic.state == DeletedState::Kept {
            let registration = usize::try_from(name.partition).ok().and_then(|index| topic.partitions.get(index));
            registration.filter(|it| it.replicas.contains(&self.host.id)).is_some_and(|registration| {
                let is_sound = self.was_sound(log_dir, TopicIdPartition::new(topic.id, name.partition), registration);
                self.keep_closed(log_dir, name, topic, is_sound)
            })
        } else {
            let unique = Uuid::from_u128(rand::random());
            let renamed = kept::rename_as_deleted(&**self.kept.logs.disk(), &directory.path, name, unique);
            let deletion = |path| ScheduledDeletion::at_once(vec![path], Reason::TopicDeleted);
            renamed.map(|path| self.schedule_deletion(log_dir, deletion(path))).is_ok()
        };
        if is_renamed {
            self.directories.sync(log_dir);
        }
        (!is_renamed).then_some(directory)
    }

    /// Whether the last run knew no defect of a replica, and the metadata had this very log in this log dir.
    fn was_sound(&self, log_dir: usize, partition_id: TopicIdPartition, registration: &PartitionRegistration) -> bool {
        let here = [UNASSIGNED_DIRECTORY, self.directories.get(log_dir).id];
        let is_listed = |text: String| listed_replicas(&text).is_none_or(|listed| listed.contains(&partition_id));
        registration.directory(self.host.id).is_some_and(|assigned| here.contains(&assigned))
            && !may_be_older_copy(&registration.isr, self.host.id)
            && !(0..self.directories.len()).filter_map(|it| self.directories.read_note(it, INTEGRITY)).any(is_listed)
    }

    fn quarantine_kept(&self, log_dir: usize, path: &Path, name: &TopicPartition) -> Option<PathBuf> {
        let path = self.directories.rename_to_stray(log_dir, path, name)?;
        tracing::warn!(
            target: TARGET,
            "The log of {name} was kept after the deletion of its topic, but an undelete cannot use it: the metadata \
             may have been restored from a backup. It is quarantined as {}. Inspect it with \"milena storage aside\"",
            path.display()
        );
        Some(path)
    }
}

/// Whether a log that startup finds under its old name may come from a restored disk, while others have the newer records.
/// A broker that stops leaves the ISR, and one that runs renames the log.
fn may_be_older_copy(isr_at_deletion: &[i32], broker_id: i32) -> bool {
    isr_at_deletion.len() > 1 && isr_at_deletion.contains(&broker_id)
}

/// The deleted topic, unless its logs are treated as if it were not listed.
fn listed(image: &MetadataImage, topic_id: Uuid) -> Option<&Arc<DeletedTopic>> {
    image.deleted.get(topic_id).filter(|topic| !matches!(topic.state, DeletedState::NotKept(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_missed_its_deletion_is_doubted_only_if_it_was_in_sync_with_others() {
        let isrs: [&[i32]; 4] = [&[], &[1], &[2, 3], &[2, 1]];
        assert_eq!(isrs.map(|isr| may_be_older_copy(isr, 1)), [false, false, false, true]);
    }
}
