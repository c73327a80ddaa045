//! Arguments of opening a log, and the report of its recovery.

use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::{Offset, Timestamp, TopicPartition};
use uuid::Uuid;

use crate::descriptors::Descriptors;
use crate::disk::Disk;
use crate::log_config::LogConfig;

/// Arguments of [`crate::Log::open`].
#[derive(Clone, Debug)]
pub struct OpenLog {
    /// The disk of the log dir.
    pub disk: Arc<dyn Disk>,
    /// Shared bound on open files and cached index files.
    pub descriptors: Arc<Descriptors>,
    /// The partition directory; created if it is missing.
    pub dir: PathBuf,
    pub topic_partition: TopicPartition,
    /// Id of its topic: written to `partition.metadata`, or compared with it.
    pub topic_id: Option<Uuid>,
    /// The topic's configuration.
    pub config: Arc<LogConfig>,
    /// From `recovery-point-offset-checkpoint`; 0 if it is not listed.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`; 0 if it is not listed.
    pub log_start_offset: Offset,
    /// From `cleaner-offset-checkpoint`; `None` if it is not listed. A log that is listed has been compacted, whatever its policy is now.
    pub first_dirty_offset: Option<Offset>,
    /// Whether `.kafka_cleanshutdown` was there.
    pub clean_shutdown: bool,
    /// The log dir was closed cleanly, and no checkpoint lists this log: an operator has put it here, or removed the checkpoints.
    /// It is verified, and its holes are not those of a power cut.
    pub is_foreign: bool,
    /// The wall clock.
    pub now: Timestamp,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
}

impl OpenLog {
    /// Whether compaction may have left holes between batches.
    pub(crate) fn may_have_holes(&self) -> bool {
        self.first_dirty_offset.is_some() || self.config.cleanup_policy.compact
    }

    /// Whether a hole after the recovery point may be the work of compaction, and not of a power cut.
    ///
    /// The policy alone does not tell: it may have changed while closed segments were not synced. It decides only for a log
    /// without a recovery point, which an operator may have copied here.
    pub(crate) fn may_have_unflushed_holes(&self) -> bool {
        self.first_dirty_offset.is_some() || (self.config.cleanup_policy.compact && self.recovery_point == 0)
    }
}

/// The recovery that opening a log needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Segments whose bytes were read and checked.
    pub recovered_segments: usize,
    /// Bytes read and checked.
    pub scanned_bytes: u64,
    /// Bytes cut from the tail.
    pub truncated_bytes: u64,
    /// The truncated bytes that were [quarantined](crate::quarantine).
    pub quarantined_bytes: u64,
    /// The truncated bytes that were valid batches, but were not quarantined because the disk was full.
    pub discarded_bytes: u64,
    /// Whether recovery removed more than an incomplete batch at the log end. A power cut can cause that, and so can a
    /// disk that has corrupted synced records.
    pub was_corrupt: bool,
    /// Segments taken out of the log because an earlier one was truncated.
    pub removed_segments: usize,
    /// Index files rebuilt because they were missing or wrong.
    pub rebuilt_indexes: usize,
    /// The log has holes of a compaction that the cleaner's checkpoint does not list. List it before its policy can change.
    pub has_unlisted_holes: bool,
}
