//! Events that a simulator observes, so that its checks do not depend on the wording of log lines.
//!
//! A real broker has no observer.

use std::path::PathBuf;
use std::sync::OnceLock;

use milena_protocol::{LeaderEpoch, TopicPartition};

static OBSERVER: OnceLock<fn(Event)> = OnceLock::new();

/// A finding or a repair that the broker also logs.
#[derive(Debug)]
pub enum Event {
    /// A scrub found a corrupt segment.
    CorruptionFound(TopicPartition),
    /// A verification found that the replicas differ.
    ReplicasDiffer(TopicPartition),
    /// A verification found corrupt or missing data that no replica can repair.
    Unrepairable(TopicPartition),
    /// A log that a reassignment removed has other records than a current replica.
    OldLogDiffers(TopicPartition),
    /// A range of offsets was copied from other replicas.
    RangeRepaired(TopicPartition),
    /// The replica began to copy the whole log of another replica.
    RebuildStarted(TopicPartition),
    /// The copy replaced the log. The [`Divergence`] is `None` if the rebuild had another reason.
    Rebuilt(TopicPartition, Option<Divergence>),
    /// The broker asks the operator to restore renamed logs: those in a log dir with `-stray` directories, or one `-delete` directory.
    RenamedLogsFound(PathBuf),
}

/// The epochs at the start of the rebuild of a diverged log.
#[derive(Debug, Clone, Copy)]
pub struct Divergence {
    /// The leader epoch of the log's last record, if it is known.
    pub last_epoch: Option<LeaderEpoch>,
    /// From the broker's metadata image; `None` if the image does not have the partition.
    pub partial_election_epoch: Option<LeaderEpoch>,
}

/// Passes all later events of this process to `observer`, which must not call into a broker. Only the first call has an effect.
pub fn observe(observer: fn(Event)) {
    OBSERVER.get_or_init(|| observer);
}

pub(crate) fn emit(event: Event) {
    if let Some(observer) = OBSERVER.get() {
        observer(event);
    }
}
