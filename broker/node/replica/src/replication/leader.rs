//! The leader's side of replication: the fetch sessions of followers, and changes of the in-sync replicas.

pub(super) mod in_sync;
pub mod sessions;
