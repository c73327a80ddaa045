//! The state that repairs work on: known defects of logs, reports about them, and logs that must be kept.
//!
//! The tasks that compare and repair replicas are in [`crate::scrubbing`].

pub(crate) mod election_guard;
pub(crate) mod integrity;
pub(super) mod log_reports;
pub(crate) mod reassigned_logs;
pub(crate) mod reopening;
pub(crate) mod rewrite_locks;
