//! Quarantines logs, and counts the quarantined data in each log dir.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use milena_metadata::MetadataImage;
use milena_metrics::verification::LogProblem;
use milena_protocol::{Offset, TopicPartition};
use milena_storage::error::DiskError;
use milena_storage::log_dir::PartitionDir;
use milena_storage::{LogDir, StorageError, quarantine};
use uuid::Uuid;

use super::{Directories, Directory};

impl Directory {
    /// The number and total size of the quarantined directories and files, as last counted.
    pub fn quarantined(&self) -> (usize, u64) {
        *self.quarantined_size.lock()
    }

    /// The logs that a reassignment or a rebuild has quarantined, as last counted.
    pub(crate) fn kept(&self) -> Vec<LogProblem> {
        self.kept.lock().clone()
    }

    /// Whether something may have been quarantined since the last count.
    pub fn has_new_quarantined(&self) -> bool {
        self.has_new_quarantined.load(Ordering::Relaxed)
    }

    pub(crate) fn note_quarantined(&self) {
        self.has_new_quarantined.store(true, Ordering::Release);
    }
}

impl Directories {
    /// Renames a log that the metadata does not assign to this broker to `-stray`, and stores `own_from` in its
    /// directory.
    pub fn quarantine(&self, log_dir: usize, partition: &TopicPartition, own_from: Option<Offset>) {
        let Some(path) = self.with(log_dir, |dir| dir.partition_path(partition)) else { return };
        let Some(path) = self.rename_to_stray(log_dir, &path, partition) else { return };
        tracing::warn!(
            target: "kafka.log.LogManager",
            "The metadata does not assign a replica of {partition} to this broker. The log is quarantined: its \
             directory was renamed to {}",
            path.display()
        );
        let note = |offset| self.with(log_dir, |dir| quarantine::note_own_from(&**dir.disk(), &path, offset));
        if let Some(Err(error)) = own_from.and_then(note) {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "Cannot save the offset where the mirrored records of {partition} end: {error}. If you export its \
                 quarantined log with \"milena storage aside\", you get the mirrored records as well as those produced \
                 to this cluster"
            );
        }
    }

    /// Quarantines the file or directory that has a partition's name, unless it belongs to another live topic. On a
    /// file system that ignores case, `Orders-0` names the directory of `orders-0`.
    pub(super) fn free_name(
        &self,
        (log_dir, dir): (usize, &LogDir),
        partition: &TopicPartition,
        image: &MetadataImage,
    ) -> Result<PathBuf, StorageError> {
        let owner = match dir.topic_id_in(&partition.to_string()) {
            Err(error) if error.source.kind() == ErrorKind::NotADirectory => None,
            topic_id => topic_id?.and_then(|topic_id| image.topics.by_id(topic_id)),
        };
        if let Some(owner) = owner.filter(|owner| owner.name != partition.topic) {
            return Err(StorageError::DirectoryInUse(owner.name.to_string()));
        }

        let quarantined_path = dir.quarantine(partition, Uuid::from_u128(rand::random()))?;
        self.all[log_dir].note_quarantined();
        Ok(quarantined_path)
    }

    /// Renames a directory of a partition to `-stray`, and returns its new path.
    pub fn rename_to_stray(&self, log_dir: usize, path: &Path, partition: &TopicPartition) -> Option<PathBuf> {
        let renamed =
            self.with(log_dir, |dir| dir.quarantine_from(path, partition, Uuid::from_u128(rand::random())))?;
        self.all[log_dir].note_quarantined();
        let log = |error: &DiskError| {
            tracing::error!(
                target: "kafka.log.LogManager",
                "cannot rename the log of {partition} to a -stray directory. Check the disk: {error}"
            );
        };
        renamed.inspect_err(log).ok()
    }

    /// Whether a `-stray` directory was quarantined after a rebuild or a reassignment.
    pub(in crate::replica) fn was_replaced(&self, log_dir: usize, stray: &PartitionDir) -> bool {
        self.with(log_dir, |dir| quarantine::has_reason(&**dir.disk(), &stray.path)) == Some(true)
    }

    /// Renames a log that a reassignment must not delete to `-stray`, and notes the reason there.
    pub(crate) fn keep_unproven(
        &self,
        log_dir: usize,
        path: &Path,
        partition: &TopicPartition,
        reason: &str,
        is_alarm: bool,
    ) {
        // If there is no disk space for the reason, only the broker's log has it.
        _ = self.with(log_dir, |dir| quarantine::note_reason(&**dir.disk(), path, reason));
        if let Some(path) = self.rename_to_stray(log_dir, path, partition) {
            let path = path.display();
            if is_alarm {
                tracing::error!(
                    target: "kafka.log.LogManager",
                    "The old log of {partition} may have the last copy of some records. So it was not deleted after \
                     the reassignment, but quarantined (renamed to {path}): {reason}. Inspect it with \"milena storage \
                     aside\""
                );
            } else {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "The old log of {partition} could not be verified against the new replicas after the reassignment. \
                     So it was not deleted, but quarantined (renamed to {path}): {reason}"
                );
            }
        }
    }

    /// Counts the quarantined data in a log dir, for [`Directory::quarantined`]. Blocks on disk I/O.
    pub fn count_quarantined(&self, log_dir: usize) {
        let directory = &self.all[log_dir];
        // The listing must see every rename that set the flag which is cleared here.
        directory.has_new_quarantined.swap(false, Ordering::Acquire);
        if let Some(Ok(found)) = self.with(log_dir, |dir| quarantine::list(&**dir.disk(), dir.path())) {
            *directory.quarantined_size.lock() = (found.len(), found.iter().map(|it| it.bytes).sum());
            let kept = found.into_iter().filter_map(|it| {
                let (TopicPartition { topic, partition }, path) = (it.partition?, it.path.display());
                Some(LogProblem {
                    topic: topic.to_string(),
                    partition,
                    reason: format!("{path}: {}", it.kept_because?),
                })
            });
            *directory.kept.lock() = kept.collect();
        }
    }
}
