//! The log dir that holds a partition's log, and which log dir a failure belongs to.

use std::sync::atomic::Ordering;

use milena_partition_core::Standing;
use milena_storage::error::DiskError;

use super::Partition;
use crate::replica::log_dirs::Directory;
use crate::replica::log_dirs::hang_detection::Progress;

impl Partition {
    /// The index in `log.dirs` of the log dir that holds the log.
    pub fn log_dir(&self) -> usize {
        self.log_dir.load(Ordering::Acquire)
    }

    pub(super) fn directory(&self) -> &Directory {
        &self.host.directories[self.log_dir()]
    }

    /// The hang detection of the partition's log dir.
    pub fn progress(&self) -> &Progress {
        &self.directory().health.progress
    }

    /// Whether the log has failed, and its log dir has not.
    pub fn has_failed_alone(&self) -> bool {
        self.published.get().standing == Standing::Failed && !self.directory().health.is_offline()
    }

    /// Records that the log has moved to another log dir. Call it under the append lock.
    pub fn set_log_dir(&self, log_dir: usize) {
        self.log_dir.store(log_dir, Ordering::Release);
        self.directory().mark_high_watermarks_dirty();
    }

    /// If a read or sync failed on a file that the log has left in another log dir, takes that log dir offline and
    /// returns true. The log itself stays online.
    pub(super) fn fail_former_log_dir(&self, error: &DiskError) -> bool {
        if self.directory().holds(&error.path) {
            return false;
        }
        let former = self.host.directories.iter().find(|directory| directory.holds(&error.path));
        former.inspect(|directory| directory.fail(error)).is_some()
    }
}
