//! The topic configurations that act on a log, typed, with Kafka's defaults.
//!
//! Names are those of the topic configs with `.` as `_`; units are in the name or in the doc comment. Configs that act on
//! replication (`min.insync.replicas`, `unclean.leader.election.enable`) are not here.

pub use milena_protocol::record_batch::TimestampType;
use milena_protocol::types::Offset;

/// `compression.type`: the codec with which the broker stores batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum CompressionType {
    /// Whatever the producer sent.
    #[default]
    Producer,
    /// No compression.
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// `cleanup.policy`; both may be absent, which keeps everything for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Delete segments by retention.
    pub delete: bool,
    /// Keep the last value per key.
    pub compact: bool,
}

/// The mirroring state of a log. It comes from the metadata, and is not a topic config.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum MirrorPhase {
    /// The log is not mirrored.
    #[default]
    None,
    /// The log takes the batches of another cluster. Only that cluster's retention applies.
    Copying,
    /// The other cluster's records end at this stop offset. Its producers are forgotten there, because their ids are used here, too.
    Stopped(Offset),
}

impl MirrorPhase {
    /// Where the other cluster's records end.
    pub fn stop_offset(self) -> Option<Offset> {
        if let Self::Stopped(offset) = self { Some(offset) } else { None }
    }
}

/// A configuration of one log. `Default` is Kafka's.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `cleanup.policy`.
    pub cleanup_policy: CleanupPolicy,
    /// `retention.ms`; -1: no limit.
    pub retention_ms: i64,
    /// `retention.bytes`; -1: no limit.
    pub retention_bytes: i64,
    /// `segment.bytes` (or `internal.segment.bytes` where set).
    pub segment_bytes: i32,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: i32,
    /// `index.interval.bytes`.
    pub index_interval_bytes: i32,
    /// `max.message.bytes`: a whole batch, its 12 bytes of overhead included.
    pub max_message_bytes: i32,
    /// `max.decompressed.message.bytes`: one record of a compressed batch, without the field that holds its size.
    pub max_decompressed_message_bytes: i32,
    /// `message.timestamp.type`.
    pub message_timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub message_timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub message_timestamp_after_max_ms: i64,
    /// `compression.type`.
    pub compression_type: CompressionType,
    /// `compression.gzip.level`; -1: the codec's default.
    pub compression_gzip_level: i32,
    /// `compression.lz4.level`.
    pub compression_lz4_level: i32,
    /// `compression.zstd.level`.
    pub compression_zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`.
    pub min_cleanable_dirty_ratio: f64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`.
    pub flush_messages: i64,
    /// `flush.ms`.
    pub flush_ms: i64,
    /// `remote.storage.enable`. The log is then only the local part of its partition.
    pub remote_storage_enable: bool,
    /// `remote.log.copy.disable`.
    pub remote_log_copy_disable: bool,
    /// `remote.copy.lag.ms`; -1: as the local retention.
    pub remote_copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`; -1: as the local retention.
    pub remote_copy_lag_bytes: i64,
    /// `local.retention.ms`; -2: as `retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`; -2: as `retention.bytes`.
    pub local_retention_bytes: i64,
    /// Whether the leader checks the schema ids of a client's records. The log itself does not.
    pub has_schema_validation: bool,
    /// Whether retention and compaction are paused, because these settings may come from outdated metadata.
    pub is_retention_paused: bool,
    /// The only value that differs between the partitions of a topic.
    pub mirror: MirrorPhase,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig {
            cleanup_policy: CleanupPolicy { delete: true, compact: false },
            retention_ms: 604_800_000,
            retention_bytes: -1,
            segment_bytes: 1_073_741_824,
            segment_ms: 604_800_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10_485_760,
            index_interval_bytes: 4096,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: 2_147_483_639,
            message_timestamp_type: TimestampType::CreateTime,
            message_timestamp_before_max_ms: i64::MAX,
            message_timestamp_after_max_ms: 3_600_000,
            compression_type: CompressionType::Producer,
            compression_gzip_level: -1,
            compression_lz4_level: 9,
            compression_zstd_level: 3,
            delete_retention_ms: 86_400_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_dirty_ratio: 0.5,
            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            remote_storage_enable: false,
            remote_log_copy_disable: false,
            remote_copy_lag_ms: 0,
            remote_copy_lag_bytes: -1,
            local_retention_ms: -2,
            local_retention_bytes: -2,
            has_schema_validation: false,
            is_retention_paused: false,
            mirror: MirrorPhase::None,
        }
    }
}

impl LogConfig {
    /// The milliseconds and the bytes that a tiered log keeps on its disk; -1: no limit.
    pub fn local_retention(&self) -> (i64, i64) {
        let or_total = |local, total| if local == -2 { total } else { local };
        (
            or_total(self.local_retention_ms, self.retention_ms),
            or_total(self.local_retention_bytes, self.retention_bytes),
        )
    }

    /// `max.decompressed.message.bytes` as a size.
    pub fn record_bytes_max(&self) -> usize {
        usize::try_from(self.max_decompressed_message_bytes).unwrap_or(usize::MAX)
    }

    /// The maximum age of the active segment. In a compacted log, records must not stay there for longer than
    /// `max.compaction.lag.ms`.
    pub(crate) fn segment_ms_max(&self) -> i64 {
        match self.max_compaction_lag_ms {
            lag_ms @ 1.. if self.cleanup_policy.compact => lag_ms.min(self.segment_ms),
            _ => self.segment_ms,
        }
    }
}
