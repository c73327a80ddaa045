//! Loads the logs at startup: finds them in the log dirs, matches them with the metadata, and opens them.
//!
//! | the directory | result |
//! |---|---|
//! | belongs to a replica of this broker | It is opened. |
//! | belongs to a deleted topic that the metadata lists | It is kept for an undelete, or removed: see `kept`. |
//! | has another topic id, or is not assigned to this broker | It is renamed to `-stray`, because the metadata may be older than the disk. |
//! | is one of several copies of a replica | The copy in the assigned log dir is opened. The others become `-stray`. |
//! | is `-stray`, has no `kept-because.tmp`, and belongs to a replica without a log | The replica fetches the records from the in-sync replicas. If there are none, it stays offline, and the broker logs the command that renames the directory back. |
//! | has no readable `partition.metadata` | It is identified by its name if it is the only copy and is in the assigned log dir. Otherwise the broker reports it and does not open it. |

pub(super) mod discovery;
pub(super) mod duplicates;
pub(super) mod missing_logs;
pub(super) mod opening;
pub(super) mod strays;
