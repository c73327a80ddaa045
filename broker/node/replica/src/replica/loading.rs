//! Loads the logs at startup: finds them in the log dirs, matches them with the metadata, and opens them.

pub(super) mod discovery;
pub(super) mod duplicates;
pub(super) mod missing_logs;
pub(super) mod opening;
pub(super) mod strays;
