//! The pause of retention and compaction after a restore of the metadata.
//!
//! Restored metadata has the topic settings of its backup, which may remove records that the newer settings kept. The pause is a
//! default of all brokers, so it reaches brokers that start later, and every release reads its record.

use super::{MetadataImage, default_broker_config};
use crate::record::Record;

/// While this default of all brokers is true, no broker applies retention or compaction.
///
/// Earlier releases pause a topic if replaced metadata changes a key that contains "retention". So they follow this key, too.
pub const RETENTION_PAUSED: &str = "log.retention.paused";

impl MetadataImage {
    /// Whether retention and compaction wait for the operator. Only `false` or no value ends the pause.
    pub fn is_retention_paused(&self) -> bool {
        let value = self.configs.default_broker().get(RETENTION_PAUSED);
        value.is_some_and(|value| !value.trim().eq_ignore_ascii_case("false"))
    }
}

/// The record that pauses retention and compaction.
pub(crate) fn pause_retention() -> Record {
    default_broker_config(RETENTION_PAUSED, "true")
}
