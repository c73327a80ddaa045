//! The leader's side of replication: the fetches and fetch sessions of followers, and changes of the in-sync replicas.

pub mod fetch;
pub(super) mod in_sync;
pub mod sessions;
