//! The logs of deleted topics that a broker keeps for an undelete.

use std::path::PathBuf;

use milena_protocol::types::Offset;
use uuid::Uuid;

/// The closed log of a partition of a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptLog {
    pub path: PathBuf,
    pub topic_id: Uuid,
    pub partition: i32,
    /// The size of its files.
    pub bytes: u64,
    /// The records below were deleted on purpose. The first segment may begin above it.
    pub log_start_offset: Offset,
    /// `None` if the log was not open at the deletion.
    pub log_end_offset: Option<Offset>,
    pub high_watermark: Offset,
    /// Where its compaction has ended, if it was ever compacted.
    pub first_dirty_offset: Option<Offset>,
    /// Whether it was synced after its last append, and has no known defect.
    pub is_intact: bool,
}
