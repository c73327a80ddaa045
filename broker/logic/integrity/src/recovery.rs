//! Plans the recovery of a partition that needs an operator, for `milena recover-partitions`.
//!
//! ```text
//! replicas   a partition and its replicas, as their brokers describe them
//! plan       which recovery option gives up the fewest records
//! loss       the offsets that are lost if one log is kept
//! api        the request RecoverPartitions
//! ```
//!
//! No plan gives up a committed record if another recovery option loses nothing. A replica that cannot be read counts
//! as absent, never as empty.

pub mod api;
mod loss;
mod plan;
mod replicas;
#[cfg(test)]
mod sweep;
#[cfg(test)]
mod tests;

pub use loss::{Loss, list_offsets};
pub use plan::{Plan, Way};
pub use replicas::{Condition, OpenTransaction, PartitionState, Replica, ReplicaLog};
