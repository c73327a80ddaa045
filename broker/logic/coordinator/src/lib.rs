//! Coordinators: groups with their committed offsets, transactions and the state of share groups, as state machines over Kafka's own records.
//!
//! A coordinator owns one partition of an internal topic, such as `__consumer_offsets`, and all keys that hash to it.
//! It is a [`Shard`]: a decision reads the state without changing it. Durable state changes only through records in
//! that partition, so a replay restores it. The broker's runtime appends the records, waits for the high watermark, and
//! releases the responses.
//!
//! Absent on purpose: IO, clocks, global randomness, hash order. The time and a seed are arguments.

pub mod group;
#[cfg(test)]
mod model;
mod re2;
pub mod record;
pub mod shard;
pub mod share_state;
mod small_map;
#[cfg(test)]
#[allow(dead_code, reason = "each coordinator's tests take what they need")]
pub(crate) mod test_support;
pub mod transaction;
mod weight;

pub use record::{CoordinatorRecord, RecordError, ValueVersions};
pub use shard::{Client, Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
