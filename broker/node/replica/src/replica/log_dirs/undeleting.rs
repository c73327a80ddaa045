//! The steps in a log dir that keep a log, or undelete it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_metadata::MetadataImage;
use milena_metadata::deleted::Source;
use milena_protocol::TopicPartition;
use milena_storage::error::DiskError;
use milena_storage::log_dir::LoadLog;
use milena_storage::{Disk, LogDir, StorageError};

use super::{Directories, OpenedLog};

fn sync_names(dir: &LogDir) -> Result<(), DiskError> {
    dir.disk().sync_dir(dir.path()).map_err(DiskError::new("sync", dir.path()))
}

impl Directories {
    /// Makes the names in a log dir durable.
    pub(in crate::replica) fn sync(&self, log_dir: usize) {
        match self.with(log_dir, sync_names) {
            Some(Err(error)) if error.is_full() => tracing::warn!(
                target: "kafka.log.LogManager",
                "The renaming of a deleted topic's logs may not survive a power cut: {error}. Free disk space"
            ),
            Some(Err(error)) => self.fail(log_dir, &error),
            Some(Ok(())) | None => {}
        }
    }

    /// The log dir of a log that could not be opened.
    pub(in crate::replica) fn with_unopened(&self, name: &TopicPartition) -> Option<usize> {
        self.iter().position(|directory| directory.unopened.lock().contains(name))
    }

    /// Quarantines whatever has a partition's name. Returns the disk, and the path for the partition.
    pub(in crate::replica) fn make_way(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        image: &MetadataImage,
    ) -> Result<(Arc<dyn Disk>, PathBuf), StorageError> {
        let make_way = |dir: &LogDir| -> Result<_, StorageError> {
            let path = dir.partition_path(name);
            if dir.disk().metadata(&path).is_ok() {
                self.free_name((log_dir, dir), name, image)?;
            }
            Ok((Arc::clone(dir.disk()), path))
        };
        self.with(log_dir, make_way).ok_or(StorageError::Offline)?
    }

    /// Recovers the renamed source of an undelete.
    pub(in crate::replica) fn open_undeleted(
        &self,
        log_dir: usize,
        load: LoadLog,
        source: &Source,
    ) -> Result<OpenedLog, StorageError> {
        let open = |dir: &LogDir| -> Result<_, StorageError> {
            // Opening removes the note. Without it, a directory that got its old name back would be deleted.
            sync_names(dir)?;
            dir.recover_one(load, source.log_start_offset, source.first_dirty_offset)
        };
        let opened = self.with(log_dir, open).ok_or(StorageError::Offline)?;
        let (log, report) = opened.inspect_err(|error| self.on_open_failure(log_dir, error))?;

        self.all[log_dir].has_unlisted_holes.fetch_or(report.has_unlisted_holes, Ordering::Relaxed);
        if report.quarantined_bytes > 0 {
            self.all[log_dir].note_quarantined();
            tracing::warn!(
                target: "kafka.log.UnifiedLog",
                "The kept log of {} was truncated to offset {}, where it is corrupt or has a gap. The {} bytes after \
                 that offset are quarantined: run \"milena storage aside\" to list them",
                log.topic_partition(), log.log_end_offset(), report.quarantined_bytes
            );
        }
        let has_lost_batches = report.quarantined_bytes + report.discarded_bytes > 0;
        Ok(OpenedLog { log, high_watermark: 0, has_lost_batches })
    }
}
