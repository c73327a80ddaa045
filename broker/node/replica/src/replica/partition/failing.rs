//! Takes a partition offline, with its log dir or alone. A restart brings it back online, and so does a repair of its
//! corruption.

use std::fmt::Display;

use milena_metadata::{LOST_DIRECTORY, MetadataImage};
use milena_partition_core::{PartitionCore, Settings, Standing};
use milena_protocol::BrokenInvariant;
use milena_storage::Log;
use milena_storage::error::CorruptFile;

use super::{AccessError, Partition, PartitionError};

impl Partition {
    /// Takes the partition offline, and fails the requests that wait for it. Returns false if it had failed already.
    /// Use this result, not an earlier [`Partition::is_offline`]: a repair may bring the replica online between the two
    /// calls.
    pub fn fail(&self) -> bool {
        let is_new = self.end(PartitionCore::on_failed) != Standing::Failed;
        if is_new {
            self.host.unreported.add([self.topic_id]);
        }
        is_new
    }

    /// Takes the partition offline if its log dir is.
    pub(in crate::replica) fn fail_with_log_dir(&self) {
        if self.directory().health.is_offline() {
            self.fail();
        }
    }

    pub(super) fn fail_log_dir(&self, reason: &dyn Display) {
        self.directory().fail(reason);
        self.fail();
    }

    /// Takes the partition offline because its log is corrupt. The log is neither read nor written until it is
    /// repaired.
    pub fn on_corruption(&self, corruption: &CorruptFile) -> PartitionError {
        self.host.on_corrupt_read(self.id(), corruption, self.fail_alone(corruption));
        AccessError::Offline.into()
    }

    /// Takes the partition offline after a bug in its log, replication, tier or coordinator. No record is added or
    /// removed after that.
    pub fn on_broken_invariant(&self, broken: &BrokenInvariant) -> PartitionError {
        self.host.change_findings(self.id(), |findings| findings.is_offline = false);
        self.fail_alone(broken);
        AccessError::Offline.into()
    }

    /// Brings a repaired replica back online as a follower. Returns false until the controller knows of the failure,
    /// because the replica must not resume a leadership that it has dropped.
    pub(in crate::replica) async fn revive(&self, settings: impl FnOnce(&MetadataImage) -> Settings) -> bool {
        let revive = |log: &mut Log| {
            let (image, id) = (self.host.newest_image(), self.host.id);
            let Some(known) = image.topics.partition_by_id(self.topic_id, self.topic_partition.partition) else {
                return false;
            };
            let is_reported =
                known.leader != id && (known.directory(id) == Some(LOST_DIRECTORY) || !known.isr.contains(&id));
            let mut core = self.core.lock();
            if !is_reported || log.is_offline() || !known.replicas.contains(&id) || !self.has_failed_alone() {
                return false;
            }

            *core = PartitionCore::new(id, settings(&image), log.position(), self.high_watermark());
            self.publish(&core);
            drop(core);
            // Only a new leader writes to the disk, so this cannot fail for a follower.
            _ = self.lead_or_follow(log, known, &image);
            true
        };

        let is_revived = self.with_log(revive).await;
        if is_revived {
            self.host.following.wake();
            self.host.unreported.add([self.topic_id]);
        }
        is_revived
    }

    /// Returns whether the partition was online until now.
    fn fail_alone(&self, reason: &dyn Display) -> bool {
        let goes_offline = self.fail() && !self.directory().health.is_offline();
        if goes_offline && !self.is_retired() {
            tracing::error!(
                target: "kafka.log.LogManager",
                "{} is now offline on this broker (other partitions are not affected): {reason}. Run \
                 \"milena doctor\", and see docs/recovery.md", self.topic_partition
            );
        }
        goes_offline
    }
}
