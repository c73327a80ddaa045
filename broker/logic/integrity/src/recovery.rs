//! The way out for a partition that waits: the plan of `milena recover-partitions`.
//!
//! ```text
//! replicas   a partition and its replicas, as their brokers describe them
//! plan       which way out gives up the fewest records
//! loss       what it costs to keep one log
//! api        the request RecoverPartitions
//! ```
//!
//! No plan gives up a committed record if another way out loses nothing. A replica that cannot be read counts as absent, never as empty.

pub mod api;
mod loss;
mod plan;
mod replicas;
#[cfg(test)]
mod tests;

pub use loss::{Loss, list_offsets};
pub use plan::{Plan, Way};
pub use replicas::{Condition, PartitionState, Replica, ReplicaLog};
