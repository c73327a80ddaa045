//! Reads of records: a consumer's long poll ([`read`]), cold reads, old formats, sessions with their [`slots`], and the limits of replication.
//!
//! A follower's request waits in [`crate::replication::leader::fetch`].

pub mod convert;
pub mod read;
pub mod replication_quota;
pub mod session;
pub mod slots;
mod warm;

pub use warm::{ColdReads, Copies};
