//! Reads of records for consumers and followers: long polls, cold reads, old formats, sessions and the limits of replication.

pub mod convert;
pub mod follower_sessions;
pub mod read;
pub mod replication_quota;
pub mod session;
mod warm;
