//! Reads of records: a consumer's long poll ([`read`]), cold reads, old formats, sessions with their [`slots`], and the limits of replication.
//!
//! A follower's request waits in the server's `handlers/fetch/follower`.

pub mod convert;
pub mod read;
pub mod replication_quota;
pub mod session;
pub mod slots;
mod warm;

pub use warm::ColdReads;
