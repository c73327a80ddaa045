//! The topic that a restore asks the controller for.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

/// A topic that a restore creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredTopic {
    pub name: Arc<str>,
    pub restore_id: Uuid,
    pub partitions: i32,
    /// -1 for the default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
    /// Whether to run only the checks.
    pub validate_only: bool,
}
