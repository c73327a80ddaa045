//! The state that the partitions of a leader share: waiting followers, pending ISR changes and leadership handovers.
//!
//! The tasks that work on this state are in [`crate::replication::leader`].

pub mod deferred_fetches;
pub mod handover;
pub mod in_sync_changes;
pub mod inheriting;
pub mod named_positions;
pub mod waiting_followers;
