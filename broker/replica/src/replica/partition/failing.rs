//! How a partition goes offline: with its log dir, or alone. Only a restart brings it back.

use std::fmt::Display;

use milena_partition::{PartitionCore, Standing};
use milena_protocol::BrokenInvariant;
use milena_storage::error::CorruptFile;

use super::{Partition, PartitionError, Refusal};

impl Partition {
    /// Takes the partition offline, and answers the requests that wait for it.
    pub fn fail(&self) {
        let had_failed = self.published.borrow().standing == Standing::Failed;
        self.end(PartitionCore::on_failed);
        if !had_failed {
            self.host.unreported.add([self.topic_id]);
        }
    }

    pub(super) fn fail_log_dir(&self, reason: &dyn Display) {
        self.directory().fail(reason);
        self.fail();
    }

    /// The log holds other bytes than were written. It is neither read nor written any more.
    pub fn on_damage(&self, damage: &CorruptFile) -> PartitionError {
        self.fail_alone(damage)
    }

    /// A bug has shown in the log, its replication, its tier or its coordinator. No record is added or removed any more.
    pub fn on_broken_invariant(&self, broken: &BrokenInvariant) -> PartitionError {
        self.fail_alone(broken)
    }

    fn fail_alone(&self, reason: &dyn Display) -> PartitionError {
        if !self.is_offline() && !self.is_retired() {
            tracing::error!(
                target: "kafka.log.LogManager",
                "{} is offline from now on, the other partitions are not: {reason}", self.topic_partition
            );
        }
        self.fail();
        Refusal::Offline.into()
    }
}
